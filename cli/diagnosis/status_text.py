"""The text output of `kraft status`: verdict, reasons, nodes and troubled partitions.

The text fits into 80 columns if ids and names are short. Colours only repeat what the words say.
"""

import sys
import textwrap
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Final

from broker.health.conditions import CONDITIONS
from cli.client.cluster_partitions import name_of
from cli.cluster import state_text
from cli.diagnosis.status_document import NodeStatus, Status
from cli.diagnosis.verdict import OFFLINE, VERDICT_COLORS, size_text, verdict_of
from cli.local.data_directory import display_path
from cli.partitions.state_texts import TROUBLES, behind_of, state_of
from cli.terminal.invocation import wants_colour
from cli.terminal.plain_text import styled
from cli.terminal.rendering import Column, Columns, Document, count, fitting_columns, table_lines, terminal_columns
from kraft_log.api_types import ConditionData, PartitionData
from kraft_log.core.requests.session import CALLS
from runtime.manual import MANUAL

_STATE_COLOURS: Final = {"ready": "green", "down": "red", OFFLINE: "red"}


def _in_sync(row: NodeStatus) -> str | None:
    if row["replicas_count"] is None or row["out_of_sync_replicas_count"] is None:
        return None
    in_sync = row["replicas_count"] - row["out_of_sync_replicas_count"]
    return f"{in_sync:,} of {row['replicas_count']:,}"


def _behind(row: NodeStatus) -> str | None:
    lag = row["lag_offsets_total"]
    return None if lag is None else f"{lag:,}"


def _memory(row: NodeStatus) -> str | None:
    used_bytes = row.get("memory_used_bytes")
    limit_bytes = row.get("memory_limit_bytes")
    return f"{used_bytes >> 20:,}/{limit_bytes >> 20:,} MiB" if used_bytes and limit_bytes else None


NODES: Final[Columns[NodeStatus]] = (
    Column("NODE", lambda row: row["node_id"]),
    Column("STATE", lambda row: row["state"]),
    Column("ROLE", lambda row: "controller" if row["role"] == "leader" else row["role"]),
    Column("LEADS", lambda row: row["leaders_count"]),
    Column("IN SYNC", _in_sync),
    Column("BEHIND", _behind),
    Column("MEMORY", _memory, spare=1),
    Column("PID", lambda row: row["pid"], spare=1),
    Column("HTTP", lambda row: row["http"].removeprefix("http://")),
    Column("KAFKA", lambda row: row["kafka"], wide=True),
    Column("PEER", lambda row: row["peer"], wide=True),
    Column("LOG", lambda row: row["log_file"], wide=True),
)
PARTITIONS: Final[Columns[PartitionData]] = (
    Column("PARTITION", name_of),
    Column("LEADER", lambda row: "none" if row["leader_id"] is None else row["leader_id"]),
    Column("REPLICAS", lambda row: row["replica_ids"]),
    Column("ISR", lambda row: row["in_sync_replica_ids"]),
    Column("BEHIND", lambda row: behind_of(row) or None),
    Column("STATE", state_of),
)


def lines(document: Status, *, wide: bool) -> Iterator[str]:
    """Yield the lines of the text that `kraft status` prints."""
    word, facts = _verdict(document)
    first, *more = _wrap(f"{word}: {facts}", indent="")
    yield _style(word, VERDICT_COLORS[word]) + first.removeprefix(word)
    yield from more
    for reason in document["reasons"]:
        yield from _wrap(reason, indent="  - ")
    yield ""
    columns = [column for column in NODES if document["data_dir"] or column.heading not in ("PID", "LOG")]
    columns = [column for column in columns if column.heading != "MEMORY" or any(map(_memory, document["nodes"]))]
    nodes: list[NodeStatus] = [
        row | {"state": OFFLINE} if row["state"] == "fenced" else row for row in document["nodes"]
    ]
    yield from _table(columns, nodes, wide=wide)
    if troubled := document["troubled_partitions"]:
        yield ""
        yield from _table(PARTITIONS, troubled, wide=wide)
        if rest := _total_text(document):
            yield rest
    yield ""
    yield from _runbooks(document)
    version = document["metadata_version"]
    if version is not None and version["version"] < version["latest_version"]:
        yield from _wrap(state_text(version), indent="")
    for notice in document["notices"]:
        yield from _wrap(f"Notice: {notice}", indent="")
    for note in document["keeping"]:
        yield from _wrap(f"Automatic repair: {note}", indent="")
    for hint in document["hints"]:
        yield from _wrap(hint, indent="")
    where = f"Data: {display_path(Path(document['data_dir']))}  " if document["data_dir"] else ""
    where += f"Server: {document['server']}  " if document["server"] else ""
    where += f"Cluster: {document['cluster_id']}"
    summary = _summary(document)
    yield from [summary + where] if len(summary + where) <= (terminal_columns() or 10_000) else [summary, where]


def _runbooks(document: Status) -> Iterator[str]:
    """Yield a table with one row for each condition."""
    columns: Columns[ConditionData] = (
        Column("CONDITION", lambda row: row["name"]),
        Column("SEVERITY", lambda row: row["severity"]),
        Column("RUNBOOK", lambda row: _runbook_of(row, document["nodes"])),
    )
    if conditions := list({condition["name"]: condition for condition in document["conditions"]}.values()):
        yield from _table(columns, conditions, wide=False)
        yield ""


def _runbook_of(condition: ConditionData, nodes: Sequence[NodeStatus]) -> str:
    """Return the path of a condition's runbook on this machine, and after a space the anchor of its heading.

    The node's own `recipe` may name a page of another release. It is used only for a condition that this release does
    not know, and then as an address at a node, which is newer and so has that page.
    """
    if (known := CONDITIONS.get(condition["name"])) is None:
        node = min(nodes, key=lambda row: row["state"] != "ready")
        return f"{node['http']}{CALLS.get_console().target}/manual/{condition['recipe'].removeprefix('docs/')}"
    page, _, anchor = known.recipe.removeprefix("docs/").partition("#")
    return display_path(MANUAL / page) + (f" #{anchor}" if anchor else "")


def _verdict(document: Status) -> tuple[str, str]:
    nodes = document["nodes"]
    ready = sum(row["state"] in ("ready", "draining") for row in nodes)
    facts = [f"{ready} of {count(len(nodes), 'node')} ready"]
    leader = document["leader_id"]
    if leader is not None and leader >= 0:
        facts.append(f"node {leader} is the controller")
    elif any(row["state"] != "down" for row in nodes):
        facts.append("no controller")
    counted = [(document[trouble.counted_in], trouble.words) for trouble in TROUBLES]
    facts += [f"{count(number, 'partition')} {words}" for number, words in counted if number]
    return verdict_of(document["reasons"], document["conditions"]), ", ".join(facts)


def _wrap(text: str, *, indent: str) -> list[str]:
    """Wrap to the terminal's width; one line if stdout is not a terminal."""
    columns = terminal_columns()
    width = 10_000 if columns is None else max(40, min(columns, 120) - 1)
    return textwrap.wrap(text, width, initial_indent=indent, subsequent_indent="    ", break_on_hyphens=False)


def _table(columns: Columns[Document], rows: Sequence[Document], *, wide: bool) -> Iterator[str]:
    kept = fitting_columns(columns, rows, is_wide=wide)
    cells = [[column.text(row) for column in kept] for row in rows]
    heading, *body = table_lines([column.heading for column in kept], cells)
    yield heading
    for line, row in zip(body, rows, strict=True):
        yield _style_state(line, row.get("state"))


def _style_state(line: str, state: object) -> str:
    if not isinstance(state, str) or not wants_colour(sys.stdout):
        return line
    return line.replace(f" {state} ", f" {_style(state, _STATE_COLOURS.get(state, 'yellow'))} ", 1)


def _style(text: str, colour: str) -> str:
    return styled(text, colour=colour, bold=True) if wants_colour(sys.stdout) else text


def _total_text(document: Status) -> str | None:
    """Return a line that says how many partitions are troubled, or None if the table already lists them all."""
    most, state = max((document[trouble.counted_in] or 0, trouble.state) for trouble in TROUBLES)
    rows_count = len(document["troubled_partitions"])
    return f"... {most:,} in total: kraft partition list --{state}" if most > rows_count else None


def _summary(document: Status) -> str:
    if document["topics_count"] is None or document["partitions_count"] is None:
        return ""
    internal = document["internal_topics"]
    text = size_text(
        topics_count=document["topics_count"],
        partitions_count=document["partitions_count"],
        internal_topics=len(internal),
        internal_partitions=sum(internal.values()),
    )
    return f"{text}.  "
