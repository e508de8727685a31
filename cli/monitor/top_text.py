"""Formats the report of `kraft top` to fit the terminal: problems first, then nodes, groups and topics.

Colours only repeat what the text says.
"""

import sys
import textwrap
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final, NamedTuple

from cli.diagnosis.verdict import OFFLINE, VERDICT_COLORS, size_text, verdict_of
from cli.terminal.invocation import wants_colour
from cli.terminal.plain_text import fit, printable, styled, width_of
from cli.terminal.rendering import age, at_least, count, size
from kraft_log.api_types import QueueCounts

Row = Mapping[str, Any]
ROWS_MAX: Final = 20
"""The most rows in each table of a report that is printed, and not shown on the full screen."""
NAME_WIDTH_MIN: Final = 12
STEADY_PER_S: Final = 0.5
_GAP: Final = "  "
ORDERS: Final = {
    "traffic": lambda row: (-(row["bytes_in_per_s"] + row["bytes_out_per_s"]), row["topic_name"]),
    "records": lambda row: (-row["records_in_per_s"], row["topic_name"]),
    "name": lambda row: row["topic_name"],
}
"""How topics can be sorted."""


class _Column(NamedTuple):
    heading: str
    text: Callable[[Row], str]
    to_right: bool = True
    is_usually_zero: bool = False
    """Whether the column is the first to be dropped from a table that is too wide, while it has only zeros."""


class Space(NamedTuple):
    """The size of the screen."""

    columns: int
    rows: int


def _number_text(value: float | None) -> str:
    if value is None:
        return "-"
    if 0 < value < 10 and value % 1:
        return f"{value:,.1f}"
    return f"{value:,.0f}"


def _number(name: str) -> Callable[[Row], str]:
    return lambda row: _number_text(row[name])


def _of_queue(
    pick: Callable[[QueueCounts], int | None], text: Callable[[int | None], str] = _number_text
) -> Callable[[Row], str]:
    """Return a column's text function for the count that `pick` takes from a group's `queue`, as the node sent it."""
    return lambda row: text(pick(row["queue"]))


def _of_lag(name: str, text: Callable[[int | None], str]) -> Callable[[Row], str]:
    return lambda row: at_least(text(row[name]), is_lower_bound=row["is_lower_bound"])


def _size(name: str) -> Callable[[Row], str]:
    return lambda row: "-" if row[name] is None else size(row[name])


def _growth(row: Row) -> str:
    growth = row["lag_growth_per_s"]
    if growth is None:
        return "-"
    if abs(growth) < STEADY_PER_S:
        return "steady"
    return f"{'grows' if growth > 0 else 'falls'} {abs(growth):,.0f}/s"


def _percent(key: str) -> Callable[[Row], str]:
    return lambda row: "-" if row[key] is None else f"{row[key]:.0f}%"


def _group_name(row: Row) -> str:
    name: str = row["consumer_group_id"]
    inbox = row.get("inbox")
    if inbox and inbox["stopped_count"]:
        return f"{name} (stopped)"
    if row["stuck_count"]:
        return f"{name} (stuck)"
    if row["unattended_count"]:
        return f"{name} (gone)"
    return f"{name} ({inbox['parked_count']:,} parked)" if inbox and inbox["parked_count"] else name


def _behind_most(row: Row) -> str:
    return "" if row["max_lag_topic_name"] is None else f"{row['max_lag_topic_name']}-{row['max_lag_partition_id']}"


_TRAFFIC: Final = (
    _Column("RECORDS/S", _number("records_in_per_s")),
    _Column("IN/S", _size("bytes_in_per_s")),
    _Column("OUT/S", _size("bytes_out_per_s")),
)
STATE_WORDS: Final = {"down": OFFLINE, "fenced": OFFLINE, "no answer": "unreachable"}
"""The words for three states of the JSON report. An unreachable node serves the cluster, but not this machine."""
NODES: Final = (
    _Column("NODE", lambda row: str(row["node_id"]), to_right=False),
    _Column("STATE", lambda row: STATE_WORDS.get(row["state"]) or row["state"], to_right=False),
    _Column("BUSY", _percent("busy_percent")),
    _Column("CPU", _percent("cpu_percent")),
    _Column("MEMORY", _size("memory_bytes")),
    _Column("REQ/S", _number("requests_per_s")),
    *_TRAFFIC,
    _Column("DISK FREE", _size("free_bytes")),
)
GROUPS: Final = (
    _Column("GROUP", _group_name, to_right=False),
    _Column("MEMBERS", _number("members_count")),
    _Column("LAG", _of_lag("lag", _number_text)),
    _Column("CHANGE", _growth),
    _Column("OLDEST", _of_lag("oldest_age_ms", age)),
    _Column("STALLED", _of_lag("stalled_ms", age)),
    _Column("MAX LAG IN", _behind_most, to_right=False),
    _Column("TYPE", lambda row: row["type"].lower(), to_right=False),
)
QUEUES: Final = (
    _Column("QUEUE", lambda row: row["consumer_group_id"] + " (paused)" * (row["state"] == "PAUSED"), to_right=False),
    _Column("WAITING", _of_queue(lambda queue: queue["waiting_count"])),
    _Column("ACQUIRED", _of_queue(lambda queue: queue["acquired_count"])),
    _Column("DELAYED", _of_queue(lambda queue: queue["delayed_count"])),
    _Column("DEAD", _of_queue(lambda queue: queue["dead_count"]), is_usually_zero=True),
    _Column("DROPPED", _of_queue(lambda queue: queue["dropped_count"]), is_usually_zero=True),
    _Column("EXPIRED", _of_queue(lambda queue: queue["expired_count"]), is_usually_zero=True),
    _Column("OLDEST", _of_queue(lambda queue: queue["oldest_age_ms"], age)),
    _Column("WORKERS", _number("members_count")),
    _Column("FINISHED/S", lambda row: _number_text(row["queue"]["finished_per_s"])),
    _Column("FAILED/S", lambda row: _number_text(row["queue"]["failed_per_s"])),
)
TOPICS: Final = (_Column("TOPIC", lambda row: row["topic_name"], to_right=False), *_TRAFFIC)


def lines(report: Row, *, space: Space | None = None, order: str = "traffic") -> list[str]:
    """Return the report's lines. With `space`, they are truncated to fit that many columns and rows."""
    columns = sys.maxsize if space is None else space.columns
    shown = _summary(report, columns, reasons_max=len(report["reasons"]) if space is None else max(2, space.rows // 4))
    topics = sorted(
        (row for row in report["topics"] if row["records_in_per_s"] or row["bytes_out_per_s"]), key=ORDERS[order]
    )
    queues = [row for row in report["groups"] if "queue" in row]
    tables = [
        (definition, rows, rows_count)
        for definition, rows, rows_count in (
            (NODES, report["nodes"], len(report["nodes"])),
            (GROUPS, [row for row in report["groups"] if "queue" not in row], report["groups_count"] - len(queues)),
            (QUEUES, queues, len(queues)),
            (TOPICS, topics, len(topics)),
        )
        if rows
    ]
    wanted = [len(rows) for _, rows, _ in tables]
    shares = [min(ROWS_MAX, number) for number in wanted]
    if space is not None:
        shares = _shares(space.rows - len(shown), wanted)
    for (definition, rows, rows_count), share in zip(tables, shares, strict=False):
        shown += ["", *_table(definition, rows[:share], rows_count, columns)]
    return shown


def _summary(report: Row, columns: int, *, reasons_max: int) -> list[str]:
    counts = [count(len(report["nodes"]), "node")]
    if report["topics_count"] is not None:
        counts.append(
            size_text(
                topics_count=report["topics_count"],
                partitions_count=report["partitions_count"],
                internal_topics=report["internal_topics_count"],
                internal_partitions=report["internal_partitions_count"],
            )
        )
    word = verdict_of(report["reasons"], report["conditions"])
    first = _styled(word, VERDICT_COLORS[word]) + f": {', '.join(counts)}"
    reasons = [line for reason in report["reasons"] for line in _wrapped(printable(reason), columns)]
    if len(reasons) > reasons_max:
        reasons = [*reasons[: reasons_max - 1], "  ... more: kraft status"]
    traffic = (
        f"{_number('records_in_per_s')(report)} records/s, {_size('bytes_in_per_s')(report)}/s in,"
        f" {_size('bytes_out_per_s')(report)}/s out, {_number('requests_per_s')(report)} requests/s"
    )
    lacks_node = any(row["state"] == "no answer" for row in report["nodes"])
    if lacks_node and report["records_in_per_s"] is not None:
        traffic = f"at least {traffic}"
    notice = _wrapped(printable(report["notice"]), columns) if report.get("notice") else []
    return [first, *reasons, *notice, traffic]


def _wrapped(text: str, columns: int) -> list[str]:
    """Wrap a reason; on a screen it takes two lines at most."""
    if columns == sys.maxsize:
        return [f"  - {text}"]
    return textwrap.wrap(
        text, columns, initial_indent="  - ", subsequent_indent="    ", max_lines=2, placeholder=" ..."
    )


def _shares(space: int, wanted: Sequence[int]) -> list[int]:
    """Return how many rows each table may show in `space` lines, given how many rows each table wants.

    All tables get the same number of rows, and rows that one table does not need go to the others. Each table also
    takes a blank line and a heading. The last tables are left out if not even two rows of each table would fit.
    """
    while wanted and space < sum(2 + min(2, number) for number in wanted):
        wanted = wanted[:-1]
    space -= 2 * len(wanted)
    shares = [0] * len(wanted)
    while space > 0 and shares != list(wanted):
        for index, number in enumerate(wanted):
            if shares[index] < number and space > 0:
                shares[index] += 1
                space -= 1
    return shares


def _table(definition: Sequence[_Column], rows: Sequence[Row], rows_count: int, columns: int) -> list[str]:
    """Return a table's heading and rows. If it is too wide, columns are dropped and the first is shortened."""
    more = f" ({len(rows)} of {rows_count:,})" if rows_count > len(rows) else ""
    texts = [
        [column.heading + (more if index == 0 else "") for index, column in enumerate(definition)],
        *([printable(column.text(row)) for column in definition] for row in rows),
    ]
    widths = [max(width_of(line[index]) for line in texts) for index in range(len(definition))]
    name_min = min(widths[0], max(NAME_WIDTH_MIN, len(texts[0][0])))
    while len(widths) > 1 and name_min + sum(widths[1:]) + len(_GAP) * (len(widths) - 1) > columns:
        zeros = [
            at
            for at, column in enumerate(definition)
            if column.is_usually_zero and all(column.text(row) == "0" for row in rows)
        ]
        index = zeros[-1] if zeros else len(widths) - 1
        definition = [*definition[:index], *definition[index + 1 :]]
        del widths[index]
        for cells in texts:
            del cells[index]
    widths[0] = min(widths[0], columns - sum(widths[1:]) - len(_GAP) * (len(widths) - 1))
    found = []
    for line, row in zip(texts, [None, *rows], strict=True):
        fitted = [
            cell.rjust(width) if column.to_right else fit(cell, width)
            for column, cell, width in zip(definition, line, widths, strict=True)
        ]
        found.append(_coloured(_GAP.join(fitted).rstrip(), row))
    return found


def _coloured(line: str, row: Row | None) -> str:
    if row is None:
        return styled(line, bold=True) if wants_colour(sys.stdout) else line
    if row.get("node_id") is not None and row["state"] != "ready":
        return _styled(line, "red")
    is_growing = (row.get("lag_growth_per_s") or 0) >= STEADY_PER_S
    return _styled(line, "yellow") if is_growing or row.get("stuck_count") or row.get("unattended_count") else line


def _styled(text: str, colour: str) -> str:
    return styled(text, colour=colour) if wants_colour(sys.stdout) else text
