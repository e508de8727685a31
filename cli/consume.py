"""`kraft consume`: the console consumer. It prints a range of offsets or a group's records, or exports them."""

import io
import os
import signal
import threading
import time
from collections.abc import Callable
from contextlib import ExitStack
from functools import partial
from typing import TYPE_CHECKING, Final

import click

from cli.client.http_client import HttpClient
from cli.completion import complete_groups, complete_topics
from cli.records.consuming.consumer import ISOLATIONS, READ_COMMITTED
from cli.records.consuming.printed_range import print_range
from cli.records.consuming.reading import Reading
from cli.records.outputs.printer import Printer, TableOptions
from cli.terminal.durations import Duration
from cli.terminal.invocation import FORMATS, Invocation, command, current
from cli.terminal.offsets import END, START, Span, parse_span
from cli.terminal.plain_text import printable
from cli.terminal.strict_parsing import any_text, name_of

if TYPE_CHECKING:
    from cli.records.consuming.decoded_records import DecodedRecords
    from cli.records.consuming.record_search import RecordSearch

FILTERS: Final = ("--contains", "--key", "--header", "--field")
CONTENT_OPTIONS: Final = frozenset(
    {*FILTERS, "--ignore-case", "--isolation", "--template", "--decode", "--json-values", "--exact-cells", "--bom"}
)
"""The options that decide, with --format, what the files of an export contain."""


@command(only_prints=True, formats=(*FORMATS, "csv", "parquet"), needs={"--ignore-case": " ".join(FILTERS)})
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
    "--drain",
    is_flag=True,
    help="With -g, read up to the partitions' present ends, commit, and exit. A new group starts at the beginning.",
)
@click.option(
    *("--to", "destination"),
    metavar="FOLDER",
    help='Export to files in this folder, or at s3://BUCKET/PREFIX. It implies --drain. See "Exports" above.',
)
@click.option("--contains", metavar="TEXT", help="Only records with this text in their key, value or headers.")
@click.option("--key", metavar="KEY", help="Only records with this key.")
@click.option(
    "--header", metavar="CONDITION", help="Only records with such a header, as in trace, trace:abc123 or 'retries>3'."
)
@click.option(
    "--field",
    metavar="CONDITION",
    help="Only records whose value has such a field, in JSON or a schema, as in customer.name:Ann or 'total>200'.",
)
@click.option("--ignore-case", is_flag=True, help="Let the filters match both upper and lower case.")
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
    drain: bool,
    destination: str | None,
    contains: str | None,
    key: str | None,
    header: str | None,
    field: str | None,
    ignore_case: bool,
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
    Exports: -g GROUP --drain --to FOLDER
      Writes the records that FOLDER/TOPIC lacks as files, commits, and exits.
      Each record is there exactly once, also after kill -9. -g is optional.

    \b
    Files for pandas, DuckDB and spreadsheets
      --format parquet         typed columns, from the records' schemas
      --format json | ndjson   one array, or one document per line
      --format csv             a row for each record
      --json-values            keep JSON values as JSON, not as escaped text
      After Ctrl-C or SIGTERM, the file is valid and has all records read so far.

    On a terminal, control characters of records appear as escapes such as \\x1b.
    """  # noqa: D301 - click's mark for "keep these lines"
    invocation = current()
    is_drain = drain or destination is not None
    if invocation.format == "parquet":
        _check_parquet(template_text, decode=decode, is_member=group_id is not None and not is_drain)
    _check_mode(group_id, destination, drain=drain, follow=follow, limit=limit, rebalance_timeout_s=rebalance_timeout_s)
    span = _span(span_text, from_beginning=from_beginning)
    if group_id is not None:
        _check_group_start(span, partitions_text)
    # A member commits what it has printed, so it can't hold its rows back until the end.
    will_end = is_drain or (group_id is None and not follow and (limit is not None or span is not None))
    table = TableOptions(exact_cells=exact_cells, bom=bom, is_whole=will_end and (json_values or decode))
    new_printer: Callable[..., Printer] = partial(Printer, invocation, template_text, table, json_values=json_values)
    partitions = _partitions(partitions_text) if partitions_text is not None else None
    client = HttpClient.of_one_cluster(invocation) if is_drain else HttpClient.of(invocation)
    if invocation.format == "parquet" and destination is None:
        from cli.records.parquet.printing import ParquetPrinter  # noqa: PLC0415 - it needs pyarrow

        new_printer = partial(ParquetPrinter, invocation, client, topics, table, json_values=json_values)
    reading = Reading(
        invocation=invocation,
        client=client,
        topics=list(dict.fromkeys(topics)),
        span=span,
        partitions=partitions,
        isolation=isolation,
        decoded=_decoded_records(invocation) if decode else None,
        search=_search(client, contains=contains, key=key, header=header, field=field, ignore_case=ignore_case),
        limit=limit,
    )
    if group_id is not None or is_drain:
        # Treat SIGTERM like Ctrl-C, so that the command leaves its group in both cases.
        _interrupt_at_sigterm()
    if destination is not None:
        _export(reading, group_id, destination, new_printer, has_template=template_text is not None)
    elif group_id is None:
        print_range(reading, new_printer(), span_text, follow=follow)
    elif drain:
        from cli.records.consuming.printed_drain import print_drain  # noqa: PLC0415 - other reads start sooner

        print_drain(reading, group_id, new_printer())
    else:
        from cli.records.consuming.printed_group import print_group  # noqa: PLC0415 - as above

        print_group(reading, group_id, new_printer(), rebalance_timeout_s)


def _check_parquet(template_text: str | None, *, decode: bool, is_member: bool) -> None:
    from cli.records.parquet.extra import require_pyarrow  # noqa: PLC0415 - other formats are printed sooner without it

    if template_text is not None:
        raise click.UsageError("-f can't be combined with --format parquet.")
    if decode:
        raise click.UsageError("--format parquet always decodes: leave out --decode.")
    if is_member:
        raise click.UsageError("-g with --format parquet needs --to or --drain, to commit only complete files.")
    require_pyarrow()


def _check_mode(
    group_id: str | None,
    destination: str | None,
    *,
    drain: bool,
    follow: bool,
    limit: int | None,
    rebalance_timeout_s: float | None,
) -> None:
    """Refuse the options that do not go with a member, a drain or an export."""
    if drain and group_id is None and destination is None:
        raise click.UsageError("--drain needs -g GROUP or --to FOLDER. To print what exists, use --from-beginning.")
    if drain or destination is not None:
        mode = "--drain" if drain else "--to"
        if follow:
            raise click.UsageError(f"{mode} can't be combined with --follow: run it again and again, as with cron.")
        if rebalance_timeout_s is not None:
            raise click.UsageError(f"{mode} can't be combined with --rebalance-timeout, which is for members.")
    if destination is not None and limit is not None:
        raise click.UsageError("--to can't be combined with -n. For a part of the topic, give a range with -o.")
    if rebalance_timeout_s is not None and group_id is None:
        raise click.UsageError("--rebalance-timeout is for a member of a group: add -g GROUP.")


def _search(
    client: HttpClient,
    *,
    contains: str | None,
    key: str | None,
    header: str | None,
    field: str | None,
    ignore_case: bool,
) -> "RecordSearch | None":
    if (contains, key, header, field) == (None, None, None, None):
        return None
    from broker.search.record_filter import Criteria  # noqa: PLC0415 - other reads start sooner
    from cli.records.consuming.record_search import RecordSearch  # noqa: PLC0415 - as above

    criteria = Criteria(
        contains=None if contains is None else os.fsencode(contains),
        key=None if key is None else os.fsencode(key),
        json=field,
        header=header,
        ignore_case=ignore_case,
    )
    return RecordSearch(criteria, client, current().notice)


def _export(
    reading: Reading, group_id: str | None, url_text: str, new_printer: Callable[..., Printer], *, has_template: bool
) -> None:
    from cli.records.exporting import export, export_files  # noqa: PLC0415 - other reads start sooner

    invocation = reading.invocation
    new_printer(out=io.BytesIO()).close()  # refuses wrong options before a folder is made for them
    file_format = export_files.FileFormat(
        extension="txt" if has_template or invocation.format in ("text", "wide") else invocation.format,
        open=lambda _: export_files.PrintedFiles(lambda out: new_printer(out=out)),
    )
    with ExitStack() as reports:
        if invocation.format == "parquet":
            from cli.records.parquet import stretch, tables  # noqa: PLC0415 - they need pyarrow

            shared = tables.ParquetTables(reading.client, invocation.notice)
            reports.callback(shared.report)
            file_format = file_format._replace(open=partial(stretch.ParquetFiles, shared))
        destination = export.Destination(url_text, file_format, _export_settings(invocation, reading.span))
        export.export_topics(reading, group_id, destination)


def _export_settings(invocation: Invocation, span: Span | None) -> dict[str, str]:
    """Return the options that every export to one folder must share, each with its value. A flag's value is empty."""
    context = click.get_current_context()
    settings = {"--format": invocation.format}
    for parameter in context.command.params:
        if name_of(parameter) in CONTENT_OPTIONS and (value := context.params[str(parameter.name)]):
            settings[name_of(parameter)] = "" if value is True else printable(value)
    if span is not None and span.until is not None and span.until.kind == "timestamp":
        # Unlike other ranges, this one passes over records.
        settings["-o"] = f"@{span.start.value if span.start.kind == 'timestamp' else 'start'}:@{span.until.value}"
    return settings


def _decoded_records(invocation: Invocation) -> "DecodedRecords":
    from cli.records.consuming.decoded_records import DecodedRecords  # noqa: PLC0415 - other records are printed sooner without it

    return DecodedRecords(invocation.notice)


def _check_group_start(span: Span | None, partitions_text: str | None) -> None:
    if partitions_text is not None:
        raise click.UsageError("-g and -p can't be combined: the group assigns partitions to its members.")
    if span not in (None, Span(START), Span(END)):
        raise click.UsageError("-g starts at committed offsets: -o can only be start or end. See kraft group seek.")


def _interrupt_at_sigterm() -> None:
    def interrupt(*_: object) -> None:
        raise KeyboardInterrupt

    if threading.current_thread() is threading.main_thread():  # no other thread gets signals
        signal.signal(signal.SIGTERM, interrupt)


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
