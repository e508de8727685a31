"""`kraft mirror` and `kraft mirror promote`."""

import asyncio
import contextlib
import re
import signal
import threading
from collections.abc import AsyncIterator, Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from pathlib import Path
from typing import Any, Final

import click

from cli.backups.arguments import topic_pattern
from cli.client.http_client import DEFAULT_TIMEOUT_S, HttpClient
from cli.completion import complete_topics
from cli.mirroring import promotion
from cli.mirroring.mirror_run import MirrorChoices, MirrorRun
from cli.mirroring.progress import MirrorProgress, summary_text
from cli.mirroring.source import Source
from cli.mirroring.source_connection import Address
from cli.mirroring.source_login import read_registry_access, read_source_login
from cli.mirroring.target import THREADS_MAX, Target, TargetReplacedError
from cli.schemas.other_registry import registry_client
from cli.terminal.failure import ExitCode, Failure
from cli.terminal.invocation import KraftCommand, command, current
from cli.terminal.rendering import count, print_document, print_rows

KAFKA_PORT: Final = 9092
_ADDRESS: Final = re.compile(r"(?:\w+://)?(?:\[(?P<v6>[^\]]+)\]|(?P<host>[^\s:/@\[\]]+))(?::(?P<port>[0-9]{1,5}))?")


def source_addresses(text: str) -> list[Address]:
    """Parse the value of --from, a list of `host:port` with commas. Raises click.BadParameter."""
    addresses = []
    for address in text.split(","):
        found = _ADDRESS.fullmatch(address.strip())
        port = 0 if found is None else int(found["port"] or KAFKA_PORT)
        if found is None or not 0 < port <= 65535 or address.strip().startswith(("http://", "https://")):
            raise click.BadParameter("expected host:port,... of Kafka listeners, such as kafka-1:9092,kafka-2:9092.")
        addresses.append(Address(found["v6"] or found["host"], port))
    return addresses


def _source_options(function: Callable[..., None]) -> Callable[..., None]:
    for option in (
        click.option(
            *("--schemas", "registry_url"),
            metavar="URL",
            help="Also copy the schemas of the registry at URL, with their ids. Its credentials go into --from-config.",
        ),
        click.option(
            *("--groups", "group_pattern"),
            type=topic_pattern,
            metavar="REGEX",
            help="Copy only the groups whose whole name matches.  [default: all]",
        ),
        click.option(
            *("--from-config", "config"),
            type=click.Path(dir_okay=False, path_type=Path),
            metavar="FILE",
            help="Client properties for the source: TLS (PEM or PKCS12) and SASL (PLAIN or SCRAM).",
        ),
        click.option(
            *("--from", "addresses"),
            type=source_addresses,
            metavar="SERVERS",
            help="The source cluster's Kafka listeners, as host:port,...",
        ),
    ):
        function = option(function)
    return function


class _CommandWithCommands(KraftCommand, click.Group):
    """A command that runs by itself and also has subcommands, which its help lists after the options."""

    def format_options(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        super().format_options(ctx, formatter)
        self.format_commands(ctx, formatter)


@command(cls=_CommandWithCommands, invoke_without_command=True, subcommand_metavar="[promote ...]")
@_source_options
@click.option(
    *("--topics", "pattern"),
    type=topic_pattern,
    metavar="REGEX",
    help="Copy only the topics whose whole name matches.  [default: all except the internal topics]",
)
@click.option(
    *("--acls", "copies_acls"),
    is_flag=True,
    help="Also copy the source's ACLs, and list the users that you have to create in this cluster.",
)
@click.option(
    *("-r", "--replication-factor"),
    type=click.IntRange(min=1),
    metavar="N",
    help="The number of replicas for the topics that the mirror creates.  "
    "[default: as at the source, but at most the number of brokers]",
)
@click.option("--once", is_flag=True, help="Copy the records that the source has now, and exit.")
def mirror(
    *,
    addresses: list[Address] | None,
    config: Path | None,
    group_pattern: re.Pattern[str] | None,
    registry_url: str | None,
    pattern: re.Pattern[str] | None,
    copies_acls: bool,
    replication_factor: int | None,
    once: bool,
) -> None:
    """Migrate from Kafka: continuously copy its committed records at their offsets, its settings and its groups.

    Mirrored topics are read-only until they are promoted. The command changes nothing at the source, and keeps no
    state, so after any failure you can run it again. If a partition can't be copied, the command reports it, continues
    with the other partitions, and exits with code 1. It never replaces a group's offsets that were set in this cluster,
    and it reports the offsets and settings that stay different from the source's.

    \b
      kraft mirror --from kafka:9092 --from-config client.properties
      kraft mirror --from kafka:9092 --topics 'orders|logs-.*' --once
      kraft mirror promote --from kafka:9092 orders
    """  # noqa: D301 - click's mark for "keep these lines"
    context = click.get_current_context()
    if context.invoked_subcommand is not None:
        if any(context.params.values()):
            raise click.UsageError("The options of promote come after it: kraft mirror promote --from SERVERS TOPIC.")
        return
    if addresses is None:
        raise click.UsageError("Name the source: kraft mirror --from kafka:9092.")
    choices = MirrorChoices(
        is_topic_selected=_selection(pattern),
        is_group_selected=_selection(group_pattern),
        replication_factor=replication_factor,
        stops=once,
        copies_acls=copies_acls,
        registry=_registry(registry_url, config),
        timeout_s=current().timeout_s or DEFAULT_TIMEOUT_S,
    )
    login = read_source_login(config)
    while True:
        try:
            asyncio.run(_mirror(Source(addresses, login), Target(current()), choices, needs_topics=pattern is not None))
        except TargetReplacedError as error:
            click.echo(f"kraft: {error}: the mirror restarts there", err=True)
        else:
            return


def _selection(pattern: re.Pattern[str] | None) -> Callable[[str], object]:
    return (lambda _: True) if pattern is None else pattern.fullmatch


def _registry(url: str | None, config: Path | None) -> tuple[HttpClient, str] | None:
    if url is None:
        return None
    return registry_client(url, read_registry_access(config), option="--schemas", login_option="--from-config")


@contextlib.asynccontextmanager
async def _running(source: Source, target: Target, choices: MirrorChoices) -> AsyncIterator[MirrorRun]:
    progress = MirrorProgress(current())
    with progress.line, contextlib.closing(source):
        asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(THREADS_MAX))
        await source.refresh()
        yield MirrorRun(source, target, progress, choices)


async def _mirror(source: Source, target: Target, choices: MirrorChoices, *, needs_topics: bool) -> None:
    async with _running(source, target, choices) as run:
        if not run.topics.selected():
            nothing = "has no such topic" if needs_topics else "has no topic"
            nothing += " that its user may describe" if source.login.user or source.login.tls else ""
            if needs_topics and choices.stops:
                raise Failure(f"--topics matches whole names, and the source {nothing}", ExitCode.NOT_FOUND)
            run.troubles.notice_once(f"The source {nothing}.")
        working = asyncio.ensure_future(run.supervise(run.copy_once() if choices.stops else run.run_on()))
        received = _cancel_on_signals(working)
        with contextlib.suppress(asyncio.CancelledError):
            await working
        run.troubles.show(is_last=not received)
    facts = run.facts()
    print_document(current(), facts, [summary_text(facts)])
    if received and choices.stops:
        raise Failure("stopped before it had caught up with the source", ExitCode.INTERRUPTED)
    if facts["troubles"]:
        raise Failure(f"the mirror is not complete: see {count(len(facts['troubles']), 'trouble')} above")
    if signal.SIGINT in received:
        raise KeyboardInterrupt


def _cancel_on_signals(task: "asyncio.Future[None]") -> list[int]:
    """Cancel `task` at the first SIGINT or SIGTERM. A second signal ends the process at once.

    Returns a list, to which the number of the signal is added when it arrives.
    """
    loop = asyncio.get_running_loop()
    received = list[int]()
    numbers = (signal.SIGINT, signal.SIGTERM) if threading.current_thread() is threading.main_thread() else ()

    def on_signal(number: int) -> None:
        received.append(number)
        task.cancel()
        for signal_number in numbers:
            loop.remove_signal_handler(signal_number)
            signal.signal(signal_number, signal.SIG_DFL)

    for number in numbers:
        loop.add_signal_handler(number, on_signal, number)
    return received


@command(short_help="Cut over: make mirrored topics writable.", takes={"--force": ""})
@click.argument("names", metavar="TOPIC...", nargs=-1, required=True, shell_complete=complete_topics)
@_source_options
@click.option(
    "--force",
    is_flag=True,
    help="Promote the topics as they are, without contacting the source. Use this if the source is lost.",
)
def promote(
    *,
    names: tuple[str, ...],
    addresses: list[Address] | None,
    config: Path | None,
    group_pattern: re.Pattern[str] | None,
    registry_url: str | None,
    force: bool,
) -> None:
    """Cut over: make mirrored topics writable once their producers at the source have stopped. This can't be undone.

    The command refuses with exit code 4 if a partition at the source has an open transaction, or grows during a wait
    of two seconds. Otherwise it copies the last records and the groups' offsets. You can run it while `kraft mirror`
    is running, and you can repeat it.

    It also refuses while a share group would lose its dead-letter queue, or dead letters that wait at a Kraft source.
    So name a queue's dead-letter topic together with its topics.

    \b
      kraft mirror promote --from kafka:9092 orders payments
      kraft mirror promote --force orders
    """  # noqa: D301 - click's mark for "keep these lines"
    if force == (addresses is not None):
        raise click.UsageError("Give either --from SERVERS, or --force if the source is lost.")
    source = None if addresses is None else Source(addresses, read_source_login(config))
    choices = MirrorChoices(
        is_topic_selected=bool,
        is_group_selected=_selection(group_pattern),
        stops=True,
        evens_ends=True,
        registry=_registry(registry_url, config),
        timeout_s=current().timeout_s or DEFAULT_TIMEOUT_S,
    )
    rows = asyncio.run(_promote(source, Target(current()), list(dict.fromkeys(names)), choices, group_pattern))
    if current().is_machine_readable:
        print_rows(current(), (), rows)
        return
    for row in rows:
        name = row["topic_name"]
        click.echo(f"Promoted topic {name}." if row["was_mirror"] else f"Topic {name} is already writable.")


async def _promote(
    source: Source | None,
    target: Target,
    names: Sequence[str],
    choices: MirrorChoices,
    group_pattern: re.Pattern[str] | None,
) -> list[dict[str, Any]]:
    """Promote the topics, and return a row of output for each. With --force, `source` is None and nothing is copied."""
    rows = await promotion.find_topics(target, names)
    mirrors = {name: row for name, row in rows.items() if "mirror_source" in row}
    protected = set[str]()
    if source is not None:
        async with _running(source, target, replace(choices, is_topic_selected=mirrors.__contains__)) as run:
            await run.supervise(promotion.catch_up(run, rows, timeout_s=choices.timeout_s, group_pattern=group_pattern))
            protected = run.topics.protected
    await asyncio.gather(
        *(promotion.open_topic(target, mirrors[name], is_protected=name in protected) for name in mirrors)
    )
    return [{"topic_name": name, "was_mirror": name in mirrors} for name in names]


assert isinstance(mirror, click.Group)
mirror.add_command(promote)
