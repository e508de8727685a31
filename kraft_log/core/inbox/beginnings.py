"""Gives the partitions of a topic their first positions.

Invariant (P10): `start` decides only where a topic begins that is new to the inbox. Without it, no partition begins
where another consumer has committed. A partition that is added later begins at offset 0.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, Literal, NamedTuple

from kraft_log.core.inbox import stops
from kraft_log.core.inbox.facts import Facts
from kraft_log.core.inbox.pages import Position
from kraft_log.core.inbox.store import Change

if TYPE_CHECKING:
    from collections.abc import Mapping

    from kraft_log.core.databases.database import Execute
    from kraft_log.core.inbox.facts import Commit
    from kraft_log.core.inbox.marks import Mark
    from kraft_log.core.inbox.pages import Bounds
    from kraft_log.core.inbox.store import PositionRow, Store

Start = Literal["earliest", "latest", "group"]

_PLACES: Final[Mapping[Start | None, str]] = {
    None: "at its earliest records",
    "earliest": "at its earliest records",
    "latest": "behind its present records",
    "group": "at the offsets of its group",
}


class NewTopic(NamedTuple):
    """What the application and the cluster say about a topic. The commits were read without a consumer in the group."""

    name: str
    start: Start | None
    bounds: Bounds
    commits: Mapping[tuple[str, int], Commit]

    def marks_of(self, database_id: str | None) -> dict[int, Mark]:
        """Return the marks that the inbox of this database has committed in the topic's present log."""
        marks = {partition: commit.mark for (name, partition), commit in self.commits.items() if name == self.name}
        own = database_id, self.bounds.topic_id
        return {number: mark for number, mark in marks.items() if mark and (mark.database_id, mark.topic_id) == own}


def waits_for_start(row: PositionRow) -> bool:
    return row.stop_reason is not None and stops.Stop.of(row.stop_reason).kind == "start"


def begin(store: Store, execute: Execute, topic: NewTopic) -> str | None:
    """Give each partition a position, and return where the topic begins if it has begun now.

    Raises KraftError if `latest` needs the end of a partition that is offline.
    """
    now_ms = store.facts.lock(execute)
    rows = {row.partition: row for row in store.rows(execute) if row.topic == topic.name}
    left_facts = store.facts.read(execute)
    marks = topic.marks_of(store.facts.database_id(execute))
    bounds = topic.bounds
    new: dict[int, Change] = {}
    chosen: dict[int, Change] = {}
    for partition in range(bounds.partitions_count):
        commit = topic.commits.get((topic.name, partition))
        left = left_facts.get((topic.name, partition))
        if (row := rows.get(partition)) is not None:
            if waits_for_start(row) and topic.start is not None:
                chosen[partition] = _first_change(topic, partition, commit, now_ms)
                store.save(execute, row, chosen[partition])
        elif rows:
            new[partition] = Change(Position(rows[min(rows)].position.topic_id, 0), facts=Facts())
        elif left is not None and left.facts.first_topic_id in (None, bounds.topic_id):
            # An earlier release's reset has deleted the position, and no reset uses `start`.
            facts = overruling(left.facts.without_repeats(), commit, now_ms)
            new[partition] = Change(Position(bounds.topic_id, facts.first_offset), facts=facts)
        elif (mark := marks.get(partition)) is not None:  # the database was restored from a backup without the topic
            facts = Facts(first_offset=mark.first_offset, adopted_offset=mark.adopted_offset)
            offset = max(mark.first_offset, mark.adopted_offset)
            new[partition] = Change(Position(bounds.topic_id, offset), facts=facts)
        elif marks and topic.start != "group":
            new[partition] = Change(Position(bounds.topic_id, 0), facts=Facts())
        else:
            new[partition] = chosen[partition] = _first_change(topic, partition, commit, now_ms)
    store.add_positions(execute, topic.name, new)
    return _news_of(topic, chosen)


def overruling(facts: Facts, commit: Commit | None, now_ms: int) -> Facts:
    """Return the facts after a choice of the position, which overrules this commit. A clock may have gone back."""
    marked_ms = 0 if commit is None or commit.mark is None else commit.mark.chosen_ms
    is_unmarked = commit is not None and commit.mark is None
    return facts._replace(
        chosen_ms=max(now_ms, facts.chosen_ms + 1, marked_ms + 1),
        overruled_offset=commit.offset if commit is not None and is_unmarked else None,
    )


def _first_change(topic: NewTopic, partition: int, commit: Commit | None, now_ms: int) -> Change:
    bounds = topic.bounds
    earliest = bounds.starts.get(partition)  # that of an offline partition is found at its first read
    facts = overruling(Facts(first_topic_id=bounds.topic_id, first_offset=earliest or 0), commit, now_ms)
    if topic.start == "latest":
        bounds.check()
        end = bounds.ends[partition]
        return Change(Position(bounds.topic_id, end), facts=facts._replace(first_offset=end))
    if topic.start == "group":
        offset = earliest if commit is None else commit.offset
        facts = facts._replace(first_offset=0, adopted_offset=offset or 0)
        return Change(Position(bounds.topic_id, offset), facts=facts)
    if topic.start is None and commit is not None and commit.mark is None:
        return Change(Position(bounds.topic_id), stop_reason=stops.without_start(commit.offset), facts=facts)
    return Change(Position(bounds.topic_id, earliest), facts=facts)


def _news_of(topic: NewTopic, chosen: Mapping[int, Change]) -> str | None:
    offsets = {partition: change.position.offset for partition, change in chosen.items() if change.stop_reason is None}
    if not offsets:
        return None
    ends = topic.bounds.ends
    count = sum(max(0, ends[partition] - (offset or 0)) for partition, offset in offsets.items() if partition in ends)
    amount = f"{count:,}" if offsets.keys() <= ends.keys() else f"at least {count:,}"
    waiting = "record waits" if amount == "1" else "records wait"
    return f"{topic.name} begins {_PLACES[topic.start]}, where {amount} {waiting}"
