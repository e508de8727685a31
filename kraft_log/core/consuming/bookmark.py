"""Follows what a read has handed to the application, and writes that as the text `position`. No I/O and no clock.

The text is `TOPIC_ID/all/` or `TOPIC_ID/some/`, by whether the read covers partitions that are added later. One entry
for each partition follows, with commas between them and a full stop at the end, which shows that no entry was cut off.
An entry is `PARTITION:OFFSET:LEADER_EPOCH`, with `:OFFSET:TIMESTAMP` of its last record if one was read. Programs
store these texts, so every later release must parse them.

Invariant: a read from a position gets exactly the records that the application has not been handed yet.
"""

from __future__ import annotations

import re
from collections import deque
from typing import TYPE_CHECKING, Final, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Sequence

    from kraft_log.api_types import CheckedPosition, PartitionPosition, PositionCheck
    from kraft_log.records import Record

LOSS_MARK: Final = "loss-mark"
"""The header with a number that grows whenever a partition of the topic may have lost records."""
_ENTRY: Final = r"[0-9]{1,9}:[0-9]{1,19}:[0-9]{1,10}(?::[0-9]{1,19}:-?[0-9]{1,19})?"
_TEXT: Final = rf"([A-Za-z0-9_-]{{22}})/(all|some)/({_ENTRY}(?:,{_ENTRY})*)\."


class _Run(NamedTuple):
    """The records of one partition in a page, and the offset at which the partition continues after them."""

    partition: int
    records: Sequence[Record]
    next_offset: int


class Bookmark:
    """Where the application stands in each partition. The reader itself is up to a page ahead of that."""

    def __init__(self) -> None:
        self.topic_id: str | None = None
        self.covers_all = False
        self.offsets: dict[int, int] = {}
        self.loss_mark = 0
        """The topic's mark at the last check."""
        self._leader_epochs: dict[int, int] = {}
        self._last_records: dict[int, tuple[int, int]] = {}
        self._runs: deque[_Run] = deque()
        self._runs_records_count = 0

    @classmethod
    def parse(cls, text: str) -> Bookmark | None:
        """Return the bookmark of a position, or None if the text is no whole position."""
        if (match := re.fullmatch(_TEXT, text)) is None:
            return None
        bookmark = cls()
        bookmark.topic_id = match[1]
        bookmark.covers_all = match[2] == "all"
        for entry in match[3].split(","):
            partition, offset, leader_epoch, *last_record = map(int, entry.split(":"))
            bookmark.offsets[partition] = offset
            bookmark._leader_epochs[partition] = leader_epoch
            if last_record:
                bookmark._last_records[partition] = last_record[0], last_record[1]
        return bookmark

    def text(self) -> str:
        """Return the position."""
        entries = (
            (partition, offset, self._leader_epochs.get(partition, 0), *self._last_records.get(partition, ()))
            for partition, offset in sorted(self.offsets.items())
        )
        listed = ",".join(":".join(map(str, entry)) for entry in entries)
        return f"{self.topic_id}/{'all' if self.covers_all else 'some'}/{listed}."

    def note_epoch(self, partition: int, leader_epoch: int) -> None:
        """Note in which leader epoch the partition's first offset was found. Earlier losses do not concern it."""
        self._leader_epochs[partition] = leader_epoch

    def add(self, partition: int, records: Sequence[Record], next_offset: int) -> None:
        """Note the next records of the page, which may be none."""
        self._runs.append(_Run(partition, records, next_offset))
        self._runs_records_count += len(records)

    def hand_out(self, left_count: int) -> None:
        """Move past the page's records, except for the last `left_count`."""
        while self._runs:
            partition, records, next_offset = self._runs[0]
            handed_count = min(len(records), self._runs_records_count - left_count)
            if handed_count > 0:
                last = records[handed_count - 1]
                self._last_records[partition] = last.offset, last.timestamp
                self.offsets[partition] = last.offset + 1
            if handed_count < len(records):
                return
            self.offsets[partition] = max(self.offsets[partition], next_offset)
            self._runs.popleft()
            self._runs_records_count -= len(records)

    def check_request(self, loss_mark: int) -> PositionCheck:
        """Return the request by which a node that knows the losses up to `loss_mark` checks this position."""
        partitions: list[PartitionPosition] = []
        for partition, offset in self.offsets.items():
            epoch = self._leader_epochs.get(partition, 0)
            partitions.append({"partition_id": partition, "offset": offset, "leader_epoch": epoch})
            if (last := self._last_records.get(partition)) is not None:
                partitions[-1]["last_record"] = {"offset": last[0], "timestamp": last[1]}
        return {"topic_id": self.topic_id, "loss_mark": loss_mark, "partitions": partitions}

    def on_checked(self, checked: CheckedPosition) -> None:
        """Note that the offsets hold in the logs as they are now."""
        self.loss_mark = checked["loss_mark"]
        self._leader_epochs = dict(enumerate(checked["leader_epochs"]))
