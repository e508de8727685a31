"""Logs the changes that clients make to a group from outside: setting or deleting offsets, and deleting the group.

The commits of members and of transactions are a consumer's normal work, and are not logged. But in Kafka's protocol, an
administrator's commit looks like the commit of a consumer that assigns its partitions itself and commits all the time.
So one connection gets at most `LINES_MAX` lines for a group in `PERIOD_S`, and as many again for commits that move an
offset back. When the period ends, one more line shows the last commit that was left out, and how many were left out.
"""

import asyncio
from collections.abc import Callable, Collection, Hashable, Iterable, Mapping
from dataclasses import dataclass
from itertools import islice
from typing import Final, NamedTuple

from broker.access.changes import LISTED_MAX, Fields, log_change, old_fields
from broker.access.identity import Identity
from broker.groups.offsets import ChangeResult, GroupOffsets, OffsetsToCommit, TopicPartition
from broker.now_or_later import NowOrLater
from wire.errors import ErrorCode

LINES_MAX: Final = 10
PERIOD_S: Final = 3600.0
SERIES_MAX: Final = 10_000
"""The most series that the audit tracks in one period. Commits that would begin a further series are all logged."""

Answer = NowOrLater[ChangeResult] | NowOrLater[ErrorCode]
OldOffsets = Mapping[TopicPartition, int]
"""The offsets that a change replaces or deletes. Those of a queue are its first unfinished jobs."""


class _Commit(NamedTuple):
    commit: OffsetsToCommit
    old: OldOffsets
    requester: Identity | None
    outcome: str


@dataclass(slots=True)
class _Series:
    """The commits of one period that share a limit of `LINES_MAX` lines, such as those of a connection for a group."""

    count: int = 0
    last: _Commit | None = None


class OffsetAudit:
    """Writes the audit log's lines for changes of groups.

    Each method logs its change once the coordinator's `answer` is known. A `requester` of None is the node itself.
    """

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        self._series: dict[Hashable, _Series] = {}

    def commit(
        self,
        answer: Answer,
        commit: OffsetsToCommit,
        old: OldOffsets,
        requester: Identity | None,
        *,
        series: Hashable | None,
    ) -> None:
        """Log a commit. Commits with the same `series` share a limit of lines. With None there is no limit."""

        def ended(outcome: str) -> None:
            found = None if series is None else self._series_of((series, commit.group_id, requester, outcome))
            if found is not None:
                found.count += 1
                found.last = _Commit(commit, old, requester, outcome)
            if found is None or found.count <= LINES_MAX:
                log_change(_set_offsets(commit, old), outcome, requester)

        _when_answered(answer, ended)

    def delete_offsets(
        self,
        answer: Answer,
        group_id: str,
        partitions: Collection[TopicPartition],
        old: OldOffsets,
        requester: Identity | None,
    ) -> None:
        names = [_name(partition) for partition in islice(partitions, LISTED_MAX)]
        change: Fields = {"change": "delete offsets", "name": group_id, "count": len(partitions), "partitions": names}
        _when_answered(answer, lambda outcome: log_change(change | _old(old), outcome, requester))

    def delete_group(self, answer: Answer, group_id: str, old: OldOffsets, requester: Identity | None) -> None:
        change: Fields = {"change": "delete group", "name": group_id} | _old(old)
        _when_answered(answer, lambda outcome: log_change(change, outcome, requester))

    def end_period(self) -> None:
        """Log the last commit of each series that went over its limit of lines, and reset all limits."""
        for series in self._series.values():
            if series.last is not None and series.count > LINES_MAX:
                commit, old, requester, outcome = series.last
                log_change(_set_offsets(commit, old) | {"repeated": series.count - LINES_MAX}, outcome, requester)
        self._series.clear()

    def _series_of(self, key: Hashable) -> _Series | None:
        if not self._series:
            self._loop.call_later(PERIOD_S, self.end_period)
        if key not in self._series and len(self._series) < SERIES_MAX:
            self._series[key] = _Series()
        return self._series.get(key)


def old_offsets(committed: GroupOffsets, partitions: Iterable[TopicPartition]) -> dict[TopicPartition, int]:
    """Return the committed offset of each of these partitions that has one."""
    return {partition: old.offset for partition in partitions if (old := committed.get(partition)) is not None}


def _old(old: OldOffsets) -> Fields:
    return old_fields(((_name(partition), offset) for partition, offset in old.items()), len(old))


def _set_offsets(commit: OffsetsToCommit, old: OldOffsets) -> Fields:
    offsets = {_name(partition): new.offset for partition, new in islice(commit.offsets.items(), LISTED_MAX)}
    return {"change": "set offsets", "name": commit.group_id, "count": len(commit.offsets), "offsets": offsets} | _old(
        old
    )


def _name(partition: TopicPartition) -> str:
    return f"{partition.topic}-{partition.partition}"


def _when_answered(answer: Answer, on_outcome: Callable[[str], None]) -> None:
    # The write goes on if the client disconnects, so a cancelled answer means that the outcome is unknown.
    if isinstance(answer, asyncio.Future):
        answer.add_done_callback(lambda done: on_outcome("unknown" if done.cancelled() else _outcome(done.result())))
    else:
        on_outcome(_outcome(answer))


def _outcome(answer: ChangeResult) -> str:
    """Return `done` if the change succeeded for at least one partition, else the name of the error."""
    codes = [answer] if isinstance(answer, ErrorCode) else list(answer.values())
    return "done" if not codes or ErrorCode.NONE in codes else codes[0].name
