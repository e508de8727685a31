"""`kraft consume`: the console consumer. It reads a range of offsets, or consumes as a member of a group."""

import signal
import sys
import threading
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from typing import TYPE_CHECKING, Final, NamedTuple

import click

from cli.client.completion import complete_groups, complete_topics
from cli.client.concurrent_requests import ask_each
from cli.client.http_client import HttpClient
from cli.records.consuming.consumer import ISOLATIONS, READ_COMMITTED, TopicConsumer
from cli.records.outputs.record_format import PLAIN, WIDE, ConsumedRecords, Formatter, json_documents, template
from cli.terminal.durations import Duration
from cli.terminal.failure import ExitCode, Failure, NoRecordFailure
from cli.terminal.interruption import Interruption
from cli.terminal.invocation import FORMATS, Invocation, command, current
from cli.terminal.offsets import END, START, Span, parse_span
from cli.terminal.output import check_reader
from cli.terminal.strict_parsing import any_text

if TYPE_CHECKING:
    from cli.records.consuming.command_member import CommandMember
    from cli.records.consuming.decoded_records import DecodedRecords
    from cli.records.outputs.table_output import CsvTable

WAIT_MS: Final = 5_000
WAIT_AMONG_TOPICS_MS: Final = 100
UNREADABLE_PAUSE_S: Final = 0.2
UNREADABLE_TIMEOUT_S: Final = 30.0
WAITING: Final = "Waiting for new records (Ctrl-C stops). For existing ones, add --from-beginning."
GROUP_WAITING: Final = (
    "Waiting for records (Ctrl-C stops). The group resumes at its committed offsets.\n"
    "A new group skips existing records, unless it starts with --from-beginning."
)
GROUP_WAITING_AFTER_S: Final = 2.0
"""How long after its join a member without records says that it waits. A group with a lag gets records sooner."""


@command(only_prints=True, formats=(*FORMATS, "csv"))
@click.argument("topics", metavar="TOPIC...", nargs=-1, required=True, shell_complete=complete_topics)
@click.option(
    *("-o", "--offset", "span_text"),
    metavar="OFFSET",
    help='Start at this offset or time, or read a range. See "Start and end" above.',
)
@click.option("--from-beginning", is_flag=True, help="The same as -o start.")
@click.option("-n", "--num", "limit", type=click.IntRange(min=1), metavar="N", help="Stop after N records.")
@click.option(
    *("-f", "--template", "template_text"),
    type=any_text,
    metavar="TEMPLATE",
    help='Print each record with this template. See "Templates" above.',
)
@click.option("-F", "--follow", is_flag=True, help="After the existing records, wait for new ones.")
@click.option("-p", "--partition", "partitions_text", metavar="N[,N...]", help="Read only these partitions.")
@click.option(
    *("-g", "--group", "group_id"),
    metavar="GROUP",
    shell_complete=complete_groups,
    help='Read as a member of this consumer group. See "Groups" above.',
)
@click.option(
    "--rebalance-timeout",
    "rebalance_timeout_s",
    type=Duration(seconds_min=1, seconds_max=3600),
    metavar="DURATION",
    help="With -g, how long a rebalance waits for this member while its output is blocked.  [default: 5m]",
)
@click.option(
    "--isolation",
    type=click.Choice(ISOLATIONS),
    default=READ_COMMITTED,
    metavar="LEVEL",
    help="With read_uncommitted, also print the records of open and aborted transactions.  [default: read_committed]",
)
@click.option(
    "--decode",
    is_flag=True,
    help="Decode records that were written with a schema (Avro, Protobuf or JSON Schema), and print them as JSON.",
)
@click.option(
    "--json-values",
    is_flag=True,
    help="Print JSON values as JSON instead of escaped strings. With --format csv, each field gets a column.",
)
@click.option(
    "--exact-cells",
    is_flag=True,
    help="With --format csv, write every cell unchanged. Otherwise a cell that a spreadsheet would run as a formula "
    "gets a ' in front.",
)
@click.option(
    "--bom",
    is_flag=True,
    help="With --format csv, begin with a byte-order mark, so that Excel reads the file as UTF-8.",
)
def consume(
    *,
    topics: tuple[str, ...],
    span_text: str | None,
    from_beginning: bool,
    limit: int | None,
    template_text: str | None,
    follow: bool,
    partitions_text: str | None,
    group_id: str | None,
    rebalance_timeout_s: float | None,
    isolation: str,
    decode: bool,
    json_values: bool,
    exact_cells: bool,
    bom: bool,
) -> None:
    """Print the records of topics, by default one value per line.

    \b
    Start and end
      no option              only new records, like Kafka's consumer
      --from-beginning       all existing records, then exit (see --follow)
      -o start | end | 47    from there; +2 after the start, -3 before the end
      -o 10:20 | :end        a range of offsets; its end is not included
      -o @2025-01-31T08:00   from a time, also @1735689600000, @-1h, @-1h:end
      -o @-2h:@-1h           the records of that time, in whatever order
      -n 10                  wait for 10 records, then exit
      --timeout 5            exit with code 5 after 5 s without a record

    \b
    Templates: -f '%t %p %o %k %v\\n'
      %t topic   %p partition   %o offset   %T timestamp (ms)   %k key   %v value
      %h headers   %K %V length of key and value (-1: null)   %%   \\n \\t \\xNN

    \b
    Groups: -g GROUP
      Starts at the group's committed offsets (if it has none: at new records, or
      with --from-beginning at the start). Shares the partitions with the other
      members, commits printed records, and leaves on Ctrl-C. A partition goes
      to another member only after its printed records are committed.

    \b
    Files for pandas, DuckDB and spreadsheets
      --format json | ndjson   one array, or one document per line
      --format csv             a row for each record
      --json-values            keep JSON values as JSON, not as escaped text
      After Ctrl-C or SIGTERM, the file is valid and has all records read so far.

    On a terminal, control characters of records appear as escapes such as \\x1b.
    """  # noqa: D301 - click's mark for "keep these lines"
    invocation = current()
    decoded = _decoded_records(invocation) if decode else None
    # A member commits what it has printed, so it can't hold its rows back until the end.
    will_end = group_id is None and not follow and (limit is not None or from_beginning or span_text is not None)
    table = TableOptions(exact_cells=exact_cells, bom=bom, is_whole=will_end and (json_values or decode))
    printer = Printer(invocation, template_text, table, json_values=json_values)
    is_default_start = span_text is None and not from_beginning
    if group_id is not None:
        from cli.records.consuming.command_member import CommandMember  # noqa: PLC0415 - a read without a group starts sooner

        start = _reset(span_text, partitions_text, from_beginning=from_beginning)
        member = CommandMember(
            invocation,
            group_id,
            topics,
            start=start,
            isolation=isolation,
            rebalance_timeout_s=rebalance_timeout_s,
            decoded=decoded,
        )
        # Treat SIGTERM like Ctrl-C, so that the consumer leaves its group in both cases.
        signal.signal(signal.SIGTERM, _interrupt)
        with printer.printing():
            _print_group(invocation, member, printer, limit, hint=GROUP_WAITING if is_default_start else None)
        return
    if rebalance_timeout_s is not None:
        raise click.UsageError("--rebalance-timeout is for a member of a group: add -g GROUP.")
    span = _span(span_text, from_beginning=from_beginning)
    ends = span is not None and not follow and limit is None
    if span is None:
        span = Span(END)
    elif ends and span.until is None:
        span = Span(span.start, END)
    partitions = _partitions(partitions_text) if partitions_text is not None else None
    client = HttpClient.of(invocation)
    begin = partial(
        TopicConsumer, client, span=span, partitions=partitions, waits=not ends, isolation=isolation, decoded=decoded
    )
    consumers = list(ask_each(client, begin, dict.fromkeys(topics)))
    if all(consumer.is_outside for consumer in consumers):
        raise Failure(f"-o {span_text}: no record is in this range: {next(iter(consumers[0].outside.values()))}")
    _say_waiting(invocation, WAITING if is_default_start else None)
    with printer.printing():
        _print_all(invocation, consumers, printer, limit, ends=ends)
    if skipped := [clause for consumer in consumers for clause in consumer.skipped.summaries(consumer.topic)]:
        raise Failure(f"{', '.join(skipped)}; the rest was printed")


def _say_waiting(invocation: Invocation, hint: str | None) -> None:
    """Tell a user at a terminal why the topic's existing records do not appear. Scripts and their logs get nothing."""
    if hint is not None and sys.stderr.isatty():
        invocation.notice(hint)


def _decoded_records(invocation: Invocation) -> "DecodedRecords":
    from cli.records.consuming.decoded_records import DecodedRecords  # noqa: PLC0415 - other records are printed sooner without it

    return DecodedRecords(invocation.notice)


def _print_all(
    invocation: Invocation,
    consumers: Sequence[TopicConsumer],
    printer: "Printer",
    limit: int | None,
    *,
    ends: bool,
) -> None:
    """Print the consumers' records until all consumers have finished, or until `limit` records are printed."""
    printed = 0
    found_any = True
    last_record_s = time.monotonic()
    while waiting := [consumer for consumer in consumers if not consumer.is_finished]:
        # After a round that found records, poll every topic again without waiting. With several topics each wait is
        # short, because a long wait for one topic would hold up the others.
        if found_any:
            wait_ms = 0
        elif len(waiting) == 1:
            wait_ms = WAIT_MS
        else:
            wait_ms = WAIT_AMONG_TOPICS_MS
        if invocation.timeout_s is not None:
            wait_ms = min(wait_ms, int(invocation.timeout_s * 1000))
        found_any = False
        for consumer in waiting:
            left = None if limit is None else limit - printed
            for pulled in consumer.pull(wait_ms=wait_ms, max_records=left, notice=invocation.notice):
                records = pulled if limit is None else pulled[: limit - printed]
                printer.write(records)
                printed += len(records)
                found_any = True
                last_record_s = time.monotonic()
                if limit is not None and printed >= limit:
                    return
            if consumer.is_searching or consumer.is_finished:
                last_record_s = time.monotonic()
        silent_s = time.monotonic() - last_record_s
        if invocation.timeout_s is not None and silent_s >= invocation.timeout_s:
            raise NoRecordFailure(f"no record arrived for {invocation.timeout_s:g} s", ExitCode.UNAVAILABLE)
        _check_unreadable(waiting, silent_s, ends=ends)


def _reset(span_text: str | None, partitions_text: str | None, *, from_beginning: bool) -> str:
    """Return the group's `auto.offset.reset`, `earliest` or `latest`. Refuse the options that do not go with -g."""
    if partitions_text is not None:
        raise click.UsageError("-g and -p can't be combined: the group assigns partitions to its members.")
    span = _span(span_text, from_beginning=from_beginning) or Span(END)
    if span not in (Span(START), Span(END)):
        raise click.UsageError("-g starts at committed offsets: -o can only be start or end. See kraft group seek.")
    return "earliest" if span == Span(START) else "latest"


def _print_group(
    invocation: Invocation, member: "CommandMember", printer: "Printer", limit: int | None, *, hint: str | None
) -> None:
    printed = 0
    hint_timer = threading.Timer(GROUP_WAITING_AFTER_S, _say_waiting, (invocation, hint))
    with member:
        hint_timer.start()
        while limit is None or printed < limit:
            try:
                taken = member.take(None if limit is None else limit - printed, invocation.timeout_s)
            finally:
                hint_timer.cancel()
            if not taken:
                raise NoRecordFailure(f"no record arrived for {invocation.timeout_s:g} s", ExitCode.UNAVAILABLE)
            for records in taken:
                printer.write(records)
                printed += len(records)
            member.mark_printed()
    if skipped := member.skipped.summaries():
        raise Failure(f"{', '.join(skipped)}; the rest was printed")


def _interrupt(*_: object) -> None:
    raise KeyboardInterrupt


def _check_unreadable(consumers: Sequence[TopicConsumer], silent_s: float, *, ends: bool) -> None:
    """Pause briefly if a partition can't be read at present.

    If the command is meant to end by itself (`ends`), raise Failure once no record has come for UNREADABLE_TIMEOUT_S.
    """
    for consumer in consumers:
        for partition, reason in consumer.unreadable.items():
            if ends and silent_s >= UNREADABLE_TIMEOUT_S:
                raise Failure(f"{consumer.topic} partition {partition}: {reason}", ExitCode.UNAVAILABLE)
    if any(consumer.unreadable for consumer in consumers):
        time.sleep(UNREADABLE_PAUSE_S)


class TableOptions(NamedTuple):
    """The options for `--format csv`."""

    exact_cells: bool = False
    bom: bool = False
    is_whole: bool = False
    """Whether the rows wait until the last record is read, so that every field gets a column."""


class Printer:
    """Writes records to stdout as bytes, and flushes them at once."""

    def __init__(
        self,
        invocation: Invocation,
        template_text: str | None,
        table: TableOptions | None = None,
        *,
        json_values: bool = False,
    ) -> None:
        is_csv = invocation.format == "csv"
        table = table or TableOptions()
        if template_text is not None and (is_csv or json_values):
            raise click.UsageError("-f can't be combined with --format csv or --json-values.")
        if json_values and not (is_csv or invocation.is_machine_readable):
            raise click.UsageError("--json-values needs --format json, ndjson or csv.")
        if (table.exact_cells or table.bom) and not is_csv:
            raise click.UsageError(f"{'--bom' if table.bom else '--exact-cells'} is for --format csv.")
        self._notice = invocation.notice
        self._table: CsvTable | None = None
        self._is_array = invocation.format == "json" and template_text is None
        self._written = False
        self._interruption = Interruption()
        self._format: Formatter
        if is_csv:
            from cli.records.outputs import table_output  # noqa: PLC0415 - other formats are printed sooner without it

            self._table = table_output.CsvTable(
                exact_cells=table.exact_cells,
                is_for_terminal=sys.stdout.isatty(),
                is_whole=table.is_whole,
                has_byte_order_mark=table.bom,
            )
            self._format = self._table.format
        elif template_text is None and invocation.is_machine_readable:
            self._format = _array_items if self._is_array else _document_lines
        else:
            try:
                text = template_text or (WIDE if invocation.format == "wide" else PLAIN)
                self._format = template(text, is_for_terminal=sys.stdout.isatty())
            except ValueError as error:
                raise click.UsageError(f"-f: {error}") from None
        if json_values:
            from cli.records.outputs.table_output import with_json_values  # noqa: PLC0415 - as above

            format_marked = self._format
            self._format = lambda records: format_marked(with_json_values(records))

    def write(self, records: ConsumedRecords) -> None:
        """Print records; raises OutputClosed if the reader of stdout has left."""
        out = sys.stdout.buffer
        with self._interruption.deferred():
            if self._is_array:
                out.write(b",\n" if self._written else b"[")
            out.write(self._format(records))
            out.flush()
            self._written = True
        check_reader()

    @contextmanager
    def printing(self) -> Iterator[None]:
        """Close the JSON array or the table at the end of the block, also after a failure, Ctrl-C or SIGTERM."""
        if self._table is None and not self._is_array:
            yield
            return
        with self._interruption:
            try:
                yield
            finally:
                with self._interruption.deferred():
                    self._close()

    def _close(self) -> None:
        out = sys.stdout.buffer
        if self._table is not None:
            out.writelines(self._table.finish(self._notice))
        else:
            out.write(b"]\n" if self._written else b"[]\n")
        out.flush()


def _array_items(records: ConsumedRecords) -> bytes:
    return json_documents(records, ",\n")


def _document_lines(records: ConsumedRecords) -> bytes:
    return json_documents(records, "\n") + b"\n"


def _span(text: str | None, *, from_beginning: bool) -> Span | None:
    if text is None:
        return Span(START) if from_beginning else None
    if from_beginning:
        raise click.UsageError("--from-beginning and -o can't be combined.")
    try:
        return parse_span(text, now_ms=time.time_ns() // 1_000_000)
    except ValueError as error:
        raise click.UsageError(f"-o {text}: {error}") from None


def _partitions(text: str) -> list[int]:
    items = [item.strip() for item in text.split(",")]
    if not all(item.isdecimal() for item in items):
        raise click.UsageError(f"-p {text}: expected partition numbers, such as 0 or 0,2.")
    return [int(item) for item in items]
