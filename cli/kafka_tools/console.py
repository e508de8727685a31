"""`kafka-console-producer` and `kafka-console-consumer` as shims for `kraft produce` and `kraft consume`."""

import re
from collections.abc import Sequence
from pathlib import Path
from typing import Final

import click

from cli.client.bootstrap import Server
from cli.kafka_tools.options import (
    bootstrap_arguments,
    bootstrap_options,
    chosen_servers,
    matching_topics,
    properties,
    refuse_unknown,
    shim,
    typed_config,
)
from cli.terminal.failure import ExitCode, Failure, failing_with
from kraft_log.core.access.client_properties import read_properties

_READER_PROPERTIES: Final = ("parse.key", "key.separator", "null.marker", "ignore.error")
_PRODUCER_PROPERTIES: Final = ("acks", "compression.type", "client.id", "linger.ms", "batch.size", "enable.idempotence")
_FORMATTER_PROPERTIES: Final = (
    *("print.timestamp", "print.partition", "print.offset", "print.headers", "print.key", "print.value"),
    *("key.separator", "line.separator"),
)
_CONSUMER_PROPERTIES: Final = ("group.id", "auto.offset.reset", "client.id", "isolation.level", "enable.auto.commit")
_UNSUPPORTED_IN_FILE: Final = {
    "producer": ("partitioner.class", "partitioner.ignore.keys", "transactional.id", "interceptor.classes"),
    "consumer": ("group.instance.id", "interceptor.classes"),
}
"""The settings in a client's file that would change the outcome. All others are for the login, or only tune."""
_COMPRESSIONS: Final = ("none", "gzip", "snappy", "lz4", "zstd")


@shim()
@bootstrap_options
@click.option("--topic", required=True, metavar="NAME")
@click.option("--compression-codec", type=click.Choice(_COMPRESSIONS), is_flag=False, flag_value="gzip")
@click.option(
    *("--property", "--reader-property", "reader_texts"),
    metavar="KEY=VALUE",
    multiple=True,
    help="Set how lines are read, such as parse.key=true, key.separator=: or null.marker=NULL.",
)
@click.option("--producer-property", "--command-property", "producer_texts", metavar="KEY=VALUE", multiple=True)
@click.option("--request-required-acks", "acks", type=click.Choice(["all", "-1", "1", "0"]))
@click.option(
    "--sync", is_flag=True, help="Ignored, because a record always counts as written only when it is acknowledged."
)
@click.option(
    "--timeout", "linger_ms", metavar="MS", help="Ignored, because lines are sent as soon as the input pauses."
)
@click.option("--batch-size", metavar="N", help="Ignored, for the same reason as --timeout.")
def kafka_console_producer(
    *,
    bootstrap_server: str | None,
    zookeeper: str | None,
    topic: str,
    compression_codec: str | None,
    reader_texts: tuple[str, ...],
    producer_texts: tuple[str, ...],
    acks: str | None,
    sync: bool,  # noqa: ARG001 - accepted, as its help says
    linger_ms: str | None,  # noqa: ARG001 - accepted, as its help says
    batch_size: str | None,  # noqa: ARG001 - accepted, as its help says
) -> list[str]:
    """Write lines from stdin to a topic. This takes the options of Kafka's tool, and runs kraft produce."""
    reader = properties("--property", reader_texts)
    refuse_unknown("--property", reader, _READER_PROPERTIES)
    producer = properties("--producer-property", producer_texts)
    refuse_unknown("--producer-property", producer, _PRODUCER_PROPERTIES)
    producer = _file_properties("producer") | producer
    arguments = [*bootstrap_arguments(chosen_servers(bootstrap_server, zookeeper)), "-q", "produce"]
    if acks := acks or producer.get("acks"):
        arguments += ["--acks", acks]
    if compression := compression_codec or producer.get("compression.type"):
        arguments += ["-z", compression]
    if _is_true(reader, "parse.key"):
        arguments += ["-K", _key_separator(reader)]
    if "null.marker" in reader:
        arguments += ["--null-marker", reader["null.marker"]]
    return [*arguments, "--", topic]


@shim(needs={"--partition": "--topic"})
@bootstrap_options
@click.option("--topic", metavar="NAME")
@click.option("--include", "--whitelist", "include", metavar="REGEX", help="Read all topics whose name matches.")
@click.option("--from-beginning", is_flag=True, help="Print existing records, then new ones.")
@click.option("--max-messages", type=click.IntRange(min=1), metavar="N", help="Stop after N records.")
@click.option("--timeout-ms", type=click.IntRange(min=1), metavar="MS", help="Stop after this time without a record.")
@click.option("--partition", type=click.IntRange(min=0), metavar="N")
@click.option("--offset", metavar="OFFSET", help="Start at earliest, latest or this offset. This needs --partition.")
@click.option("--group", metavar="GROUP", help="Share the partitions with the other members of this group.")
@click.option(
    *("--property", "--formatter-property", "formatter_texts"),
    metavar="KEY=VALUE",
    multiple=True,
    help="Set how records are printed, such as print.key=true or key.separator=:",
)
@click.option("--consumer-property", "--command-property", "consumer_texts", metavar="KEY=VALUE", multiple=True)
@click.option(
    "--isolation-level",
    metavar="LEVEL",
    help="Either read_committed or read_uncommitted. Unlike in Kafka's tool, the default is read_committed.",
)
@click.option(
    "--skip-message-on-error", is_flag=True, help="Ignored, because records are printed as they are, without decoding."
)
def kafka_console_consumer(
    *,
    bootstrap_server: str | None,
    zookeeper: str | None,
    topic: str | None,
    include: str | None,
    from_beginning: bool,
    max_messages: int | None,
    timeout_ms: int | None,
    partition: int | None,
    offset: str | None,
    group: str | None,
    formatter_texts: tuple[str, ...],
    consumer_texts: tuple[str, ...],
    isolation_level: str | None,
    skip_message_on_error: bool,  # noqa: ARG001 - accepted, as its help says
) -> list[str]:
    """Print the records of a topic until Ctrl-C. This takes the options of Kafka's tool, and runs kraft consume."""
    formatter = properties("--property", formatter_texts)
    refuse_unknown("--property", formatter, _FORMATTER_PROPERTIES)
    consumer = properties("--consumer-property", consumer_texts)
    refuse_unknown("--consumer-property", consumer, _CONSUMER_PROPERTIES)
    in_file = _file_properties("consumer")
    group = _group(group, consumer, in_file)
    consumer = in_file | consumer
    chosen = chosen_servers(bootstrap_server, zookeeper)
    arguments = [*bootstrap_arguments(chosen), "-q", "consume"]
    start = _start(from_beginning=from_beginning, offset=offset, partition=partition, consumer=consumer)
    if group is not None:
        arguments += ["-g", group, *(["--from-beginning"] if start == "start" else [])]
        if partition is not None:
            raise click.UsageError("--group and --partition can't be combined.")
    elif start is not None:
        arguments += ["-o", start, "--follow"]
    if max_messages is not None:
        arguments += ["-n", str(max_messages)]
    if timeout_ms is not None:
        arguments += ["--timeout", f"{timeout_ms / 1000:g}"]
    if partition is not None:
        arguments += ["-p", str(partition)]
    if isolation := isolation_level or consumer.get("isolation.level"):
        arguments += ["--isolation", isolation]
    if formatter:
        arguments += ["-f", _template(formatter)]
    return [*arguments, "--", *_topics(chosen, topic, include)]


def _key_separator(reader: dict[str, str]) -> str:
    separator = reader.get("key.separator", "\t")
    if re.search(r"\\[t0nr]", separator):  # Kafka's tool would look for the backslash, and `kraft produce` would not
        raise click.UsageError(f"key.separator={separator}: give the character itself, such as $'\\t' in Bash.")
    if _is_true(reader, "ignore.error"):
        raise click.UsageError("ignore.error=true is not supported: each line needs its key separator.")
    return separator


def _file_properties(client: str) -> dict[str, str]:
    """Return the settings in the file that the command line names. Raise UsageError for one that can't be honoured."""
    if (path := typed_config()) is None:
        return {}
    with failing_with(ExitCode.USAGE):
        found = read_properties(Path(path))
    for key in _UNSUPPORTED_IN_FILE[client]:
        if found.get(key, "").lower() not in ("", "false"):
            raise click.UsageError(f"{path}: {key} is not supported: use a file without it.")
    return found


def _group(option: str | None, consumer: dict[str, str], in_file: dict[str, str]) -> str | None:
    """Return the group that --group, the properties or the file name. As in Kafka's tool, they must agree."""
    names = {name for name in (option, consumer.get("group.id"), in_file.get("group.id")) if name is not None}
    if len(names) > 1:
        raise click.UsageError(f"The options and the file name different groups: {', '.join(sorted(names))}.")
    if names and (in_file | consumer).get("enable.auto.commit", "true").lower() != "true":
        raise click.UsageError("enable.auto.commit=false is not supported: a group commits what it has printed.")
    return next(iter(names), None)


def _topics(chosen: Sequence[Server] | None, topic: str | None, include: str | None) -> list[str]:
    if (topic is None) == (include is None):
        raise click.UsageError("Name the topics: --topic NAME, or --include REGEX.")
    if include is None:
        return [str(topic)]
    found = list(matching_topics(chosen, include, exclude_internal=True))
    if not found:
        raise Failure(f"no topic matches {include}", ExitCode.NOT_FOUND)
    return found


def _start(*, from_beginning: bool, offset: str | None, partition: int | None, consumer: dict[str, str]) -> str | None:
    """Return the value for `kraft consume -o` that Kafka's options mean, or None to read only new records."""
    reset = consumer.get("auto.offset.reset", "earliest" if from_beginning else "latest")
    if reset not in ("earliest", "smallest", "latest", "largest"):
        raise click.UsageError(f"auto.offset.reset={reset}: not supported. Use earliest or latest.")
    is_earliest = reset in ("earliest", "smallest")
    if from_beginning and not is_earliest:
        raise click.UsageError(f"--from-beginning can't be combined with auto.offset.reset={reset}.")
    if offset is not None:
        if partition is None or from_beginning:
            raise click.UsageError("--offset needs --partition, and can't be combined with --from-beginning.")
        named = {"earliest": "start", "latest": "end"}.get(offset, offset)
        if named not in ("start", "end") and not named.isdecimal():
            raise click.UsageError(f"--offset {offset}: expected earliest, latest or a number.")
        return named
    if from_beginning or (is_earliest and partition is None):  # with --partition, Kafka's tool seeks to the end
        return "start"
    return None


def _template(formatter: dict[str, str]) -> str:
    """Return the `kraft consume -f` template that prints what Kafka's DefaultMessageFormatter would print."""
    separator = _literal(formatter.get("key.separator", "\t"))
    fields = [
        template
        for name, template in (
            ("print.timestamp", "CreateTime:%T"),
            ("print.partition", "Partition:%p"),
            ("print.offset", "Offset:%o"),
            ("print.headers", "%h"),
            ("print.key", "%k"),
        )
        if _is_true(formatter, name)
    ]
    if formatter.get("print.value", "true").lower() == "true":
        fields.append("%v")
    return separator.join(fields) + _literal(formatter.get("line.separator", "\n"))


def _literal(text: str) -> str:
    return text.replace("\\", "\\\\").replace("%", "%%").replace("\t", "\\t").replace("\n", "\\n")


def _is_true(given: dict[str, str], name: str) -> bool:
    return given.get(name, "false").lower() == "true"
