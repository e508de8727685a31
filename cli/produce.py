"""`kraft produce`: the console producer. It reports exactly which records were acknowledged."""

import os
import stat
import time
from collections.abc import Iterator, Sequence
from typing import Any, NamedTuple

import click

from cli.client.completion import complete_topics
from cli.client.http_client import HttpClient
from cli.records.line_runs import Run
from cli.records.line_source import NEWLINE, LineFormat, Parser, one_by_one, runs, stdin_descriptor, whole_files
from cli.records.producer import ProduceOptions, Producer, Receipts
from cli.records.text_encoding import check_encoding
from cli.terminal.failure import ExitCode, Failure
from cli.terminal.invocation import Invocation, command, current
from cli.terminal.progress import StatusLine
from cli.terminal.rendering import count, print_document, size
from wire.compression import Compression


@command()
@click.argument("topic", shell_complete=complete_topics)
@click.argument("value", required=False)
@click.option("-f", "--file", "files", metavar="FILE", multiple=True, help="Write this whole file as one record.")
@click.option("-k", "--key", metavar="KEY", help="The key of every record.")
@click.option("-K", "--key-separator", metavar="TEXT", help="Each line is key, this text, value; \\t is a tab.")
@click.option("-H", "--header", "headers", metavar="NAME=VALUE", multiple=True, help="A header of every record.")
@click.option("-p", "--partition", type=click.IntRange(min=0), metavar="N", help="Write to this partition only.")
@click.option("--null-marker", metavar="TEXT", help="Write a key or value that equals TEXT as null (a tombstone).")
@click.option(
    *("--input", "input_format"),
    type=click.Choice(["lines", "ndjson"]),
    default="lines",
    show_default=True,
    help="ndjson: each line is a record as kraft consume --format ndjson, kcat -J or a stream prints it.",
)
@click.option("--by-key", is_flag=True, help="With ndjson: choose partitions by key, not from the lines.")
@click.option("-D", "--delimiter", metavar="TEXT", help="End records at TEXT, not at a newline: \\0, \\r\\n, ;")
@click.option("--encoding", callback=check_encoding, metavar="NAME", help="Convert utf-16, cp1252... to UTF-8.")
@click.option(
    *("--schema", "value_subject"),
    is_flag=False,
    flag_value="",
    metavar="[SUBJECT]",
    help="Values are JSON: encode them by the latest schema of TOPIC-value, or of SUBJECT. Blank lines are skipped.",
)
@click.option(
    *("--key-schema", "key_subject"), is_flag=False, flag_value="", metavar="[SUBJECT]", help="The same for keys."
)
@click.option("--acks", type=click.Choice(["all", "-1", "1", "0"]), default="all", show_default=True)
@click.option(
    *("-z", "--compression"),
    type=click.Choice([codec.name.lower() for codec in Compression]),
    default="none",
    show_default=True,
    help="Compression of the record batches.",
)
def produce(
    *,
    topic: str,
    value: str | None,
    files: tuple[str, ...],
    headers: tuple[str, ...],
    partition: int | None,
    by_key: bool,
    delimiter: str | None,
    encoding: str | None,
    acks: str,
    compression: str,
    value_subject: str | None,
    key_subject: str | None,
    **of_lines: Any,
) -> None:
    """Write records to TOPIC: the lines of stdin, or VALUE, or files.

    \b
      kraft produce orders hello              one record
      kraft produce orders < lines.txt        one record per line, byte for byte
      kraft produce orders -K : < pairs.txt   one key:value per line
      kraft produce orders --schema < a.json  JSON lines, as Avro or Protobuf
      kraft consume orders --from-beginning --format ndjson |
        kraft produce copy --input ndjson     the same records in another topic

    Records with a key go to the partition that every Kafka client would choose. Batches of records without a key rotate
    over the partitions. With --acks all, the default, a record counts once all in-sync replicas have it on disk.

    After a failure it prints how many records were acknowledged and the line from which to resume.
    """  # noqa: D301 - click's mark for "keep these lines"
    invocation = current()
    noun = "file" if files else "line" if delimiter is None else "record"
    options = ProduceOptions(
        topic=topic,
        partition=partition,
        acks=acks,
        compression=Compression[compression.upper()],
        headers=tuple(_header(text) for text in headers),
        by_key=by_key,
        noun=noun,
    )
    if value is None and value_subject and value_subject.startswith(("{", "[", '"')):  # VALUE stands after --schema
        value, value_subject = value_subject, ""
    began_s = time.monotonic()
    parser = _parser(**of_lines)
    if value_subject is not None and value is None and not files and isinstance(parser, LineFormat):
        parser = parser._replace(skips_blank_lines=True)
    source = _source(value, files, parser, delimiter=delimiter, encoding=encoding, topic=topic)
    client = HttpClient.of(invocation)
    producer = Producer(client, options)
    source = _encoded(source, client, options, {"key": key_subject, "value": value_subject})
    with StatusLine(invocation, reads=source.descriptor) as status_line:
        _write_all(producer, source, status_line, options)
    _report(invocation, topic, producer.receipts, time.monotonic() - began_s)


class Source(NamedTuple):
    """The input."""

    runs: Iterator[Run]
    descriptor: int | None = None
    """Of stdin, if the records come from there."""
    tail_resumes: bool = False
    """Whether `tail -n` can skip written records, since each is a line."""


def _source(
    value: str | None,
    files: Sequence[str],
    parser: Parser,
    *,
    delimiter: str | None,
    encoding: str | None,
    topic: str,
) -> Source:
    if sum((value is not None, bool(files), delimiter is not None)) > 1:
        raise click.UsageError("VALUE, -f and -D exclude each other: -D is for stdin, which is read without them.")
    if value is not None and encoding is not None:
        raise click.UsageError("--encoding is for stdin and files: VALUE is written as it was typed.")
    if files and not isinstance(parser, LineFormat):
        raise click.UsageError("-f writes a whole file as one record: read a file of ndjson with < FILE.")
    notice = current().notice
    if value is not None:
        return Source(one_by_one([os.fsencode(value)], parser))
    if files:
        return Source(one_by_one(whole_files(files, encoding, notice), parser))
    descriptor = stdin_descriptor()
    if os.isatty(descriptor):
        notice(f"Each line becomes a record of {topic}; end with Ctrl-D.")
    ends = NEWLINE if delimiter is None else _unescape("-D", delimiter)
    lines = runs(descriptor, parser, delimiter=ends, encoding=encoding, notice=notice)
    return Source(lines, descriptor, tail_resumes=delimiter is None and encoding is None)


def _encoded(source: Source, client: HttpClient, options: ProduceOptions, subjects: dict[str, str | None]) -> Source:
    for part, subject in subjects.items():
        if subject is not None:
            from cli.records.schema_encoding import SchemaEncoder  # noqa: PLC0415 - plain lines start sooner without it

            encoder = SchemaEncoder(client, options.topic, part=part, subject=subject, noun=options.noun)
            source = source._replace(runs=encoder.encode_all(source.runs))
    return source


def _parser(*, key: str | None, key_separator: str | None, null_marker: str | None, input_format: str) -> Parser:
    if input_format == "ndjson":
        if (key, key_separator, null_marker) != (None, None, None):
            raise click.UsageError("-k, -K and --null-marker are for plain lines: ndjson has a key in each line.")
        from cli.records.record_documents import DocumentFormat  # noqa: PLC0415 - plain lines start sooner without it

        return DocumentFormat(current().notice)
    if key is not None and key_separator is not None:
        raise click.UsageError("-k gives all records one key, -K takes it from the line: use one of them.")
    return LineFormat(
        os.fsencode(key) if key is not None else None,
        _unescape("-K", key_separator) if key_separator is not None else None,
        os.fsencode(null_marker) if null_marker is not None else None,
    )


def _write_all(producer: Producer, source: Source, status_line: StatusLine, options: ProduceOptions) -> None:
    began_s = time.monotonic()
    receipts = producer.receipts
    try:
        for run in source.runs:
            producer.write(run)
            if status_line.is_due:
                status_line.show(_progress(options.topic, receipts, time.monotonic() - began_s, source.descriptor))
    except (Failure, KeyboardInterrupt) as ended:
        status_line.clear()
        receipts_text = _receipts_text(receipts, options.noun, tail_resumes=source.tail_resumes)
        if isinstance(ended, KeyboardInterrupt):
            raise Failure(f"interrupted; {receipts_text}", ExitCode.INTERRUPTED) from None
        raise Failure(f"{ended.message}\nkraft: {receipts_text}", ended.exit_code) from None


def _receipts_text(receipts: Receipts, noun: str, *, tail_resumes: bool) -> str:
    text = f"{count(receipts.records, 'record')} acknowledged"
    if receipts.records == 0:
        return text
    text += f"; resume at {noun} {receipts.first_missing}"
    text += f" (tail -n +{receipts.first_missing})" if tail_resumes else ""
    if receipts.after_missing > 0:
        text += f", which writes {count(receipts.after_missing, 'record')} of later {noun}s again"
    return text


def _progress(topic: str, receipts: Receipts, seconds: float, descriptor: int | None) -> str:
    share = "" if descriptor is None else _share_read(descriptor)
    rate = f"{receipts.records / seconds:,.0f}/s" if seconds > 0 else ""
    return f"{topic}: {count(receipts.records, 'record')}{share}  {size(receipts.bytes)}  {rate}"


def _share_read(descriptor: int) -> str:
    found = os.fstat(descriptor)
    if not stat.S_ISREG(found.st_mode) or found.st_size == 0:
        return ""
    return f"  {min(99, 100 * os.lseek(descriptor, 0, os.SEEK_CUR) // found.st_size)}%"


def _report(invocation: Invocation, topic: str, receipts: Receipts, seconds: float) -> None:
    document = {
        "topic_name": topic,
        "records": receipts.records,
        "bytes": receipts.bytes,
        "partitions": [
            {
                "partition_id": partition,
                "records": receipt.records,
                "first_offset": receipt.first_offset,
                "last_offset": receipt.last_offset,
            }
            for partition, receipt in sorted(receipts.partitions.items())
        ],
    }
    text = f"Wrote {count(receipts.records, 'record')} ({size(receipts.bytes)}) to {topic} in {seconds:.1f} s."
    if receipts.records == 0:
        text = "Nothing to write: stdin was empty."
    if invocation.quiet and not invocation.is_machine_readable:
        return
    print_document(invocation, document, [text])


def _header(text: str) -> tuple[str, bytes | None]:
    name, equals, value = text.partition("=" if "=" in text else ":")
    if not equals or not name:
        raise click.UsageError(f"-H {text}: expected name=value.")
    return name, os.fsencode(value)


def _unescape(option: str, text: str) -> bytes:
    for escape, character in (("\\t", "\t"), ("\\0", "\0"), ("\\n", "\n"), ("\\r", "\r")):
        text = text.replace(escape, character)
    if not text:
        raise click.UsageError(f"{option} must not be empty.")
    return os.fsencode(text)
