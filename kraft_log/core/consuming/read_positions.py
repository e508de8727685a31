"""Follows the positions of a read without a group, for `read` and for `kraft consume`. No I/O and no clock.

The `Pager` reports what each response has shown. It learns which records to pass on, where each partition continues,
whose turn it is, and when to try another node.

Invariants:
- No offset of a partition is passed on twice, unless the reader has called `move`, and none outside the wanted range.
- The positions belong to one topic id, and never apply to a recreated topic (S17).
"""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Final

from msgspec import Struct

from kraft_log.core.protocol.error_codes import OFFSET_OUT_OF_RANGE, PARTITION_NOT_FOUND, TOPIC_NOT_FOUND

if TYPE_CHECKING:
    from kraft_log.api_types import TimeSpanData
    from kraft_log.core.consuming.time_spans import TimeSpans

TOPIC_ID: Final = "topic-id"
"""The header with the id of the topic that a node has read."""
MAY_BE_RECREATED: Final = frozenset({TOPIC_NOT_FOUND, PARTITION_NOT_FOUND, OFFSET_OUT_OF_RANGE})
"""The errors that a read at the offsets of an earlier topic of the same name can get. They have no `TOPIC_ID`."""
STAY_S: Final = 3.0
"""How long a reader stays with a node that serves some partitions but not others."""
GAP_S_MAX: Final = 10.0
"""How much of the time between two failures counts as outage. A slow application may not have asked for much longer."""
NO_END: Final = 1 << 63
"""The end of a partition that is followed for ever. It is above every offset."""


class Outage(Struct):
    """Why a partition can't be read at present, and since when."""

    reason: str
    since_s: float
    last_failure_s: float


class ReadPositions:
    """Where a read stands in each partition of one topic."""

    def __init__(self, spans: TimeSpans | None = None) -> None:
        """With `spans`, the read selects records by their time, and each partition is read span by span."""
        self.spans = spans
        self.topic_id: str | None = None
        self.offsets: dict[int, int] = {}
        """The next offset of each partition that is being read. A partition leaves at its end, or that of its span."""
        self.wanted: dict[int, range] = {}
        """The offsets to pass on, for each partition that has begun. With `spans`, they are those of the last span."""
        self.behind: dict[int, None] = {}
        """The partitions that are known to have unread records and are not failing, in the order of their turns."""
        self.outages: dict[int, Outage] = {}
        self._readable_ends: dict[int, int] = {}
        self._changed_node_s = -math.inf

    @property
    def is_finished(self) -> bool:
        """Whether all partitions that have begun were read to their end."""
        return not self.offsets and not (self.spans is not None and self.spans.due)

    def is_of_topic(self, topic_id: str | None) -> bool:
        """Return False if a response with this id is about another topic of the same name. The first id counts."""
        self.topic_id = self.topic_id or topic_id
        return topic_id in (None, self.topic_id)

    def offsets_of(self, only: int | None) -> dict[int, int]:
        """Return `offsets`, or with `only` just that partition's entry, if it has one."""
        if only is None:
            return self.offsets
        return {only: self.offsets[only]} if only in self.offsets else {}

    def begin(self, partition: int, offset: int, wanted: range, readable_end: int = 0) -> None:
        """Read a partition from `offset`, which is before `wanted` if the first wanted record does not exist yet."""
        self.wanted[partition] = wanted
        self._readable_ends[partition] = readable_end
        self.outages.pop(partition, None)
        if self.spans is not None:
            self.spans.begin(partition, offset, wanted.stop)
        else:
            self.move(partition, offset)

    def take_span(self, partition: int, span: TimeSpanData) -> None:
        """Continue a partition with the response to its `TimeSpans.call`. It may have no offsets to read."""
        assert self.spans is not None
        self.outages.pop(partition, None)
        if offsets := self.spans.take(partition, span):
            self.wanted[partition] = offsets
            self.move(partition, offsets.start)

    def unread_count(self, partition: int) -> int:
        """Return how many offsets a partition in `offsets` is known to have before its end."""
        return min(self._readable_ends[partition], self.wanted[partition].stop) - self.offsets[partition]

    def has_had_end(self, partition: int) -> bool:
        """Whether a leader has ever reported that the partition can be read up to the end of `wanted`."""
        return self._readable_ends[partition] >= self.wanted[partition].stop

    def advance(self, partition: int, next_offset: int, readable_end: int = 0) -> range:
        """Note that a partition was read up to `next_offset`, and return the offsets whose records are to be passed on.

        With `spans`, the reader must also leave out the records whose timestamp is not in `spans.times`.
        """
        offset = self.offsets[partition]
        wanted = self.wanted[partition]
        self.outages.pop(partition, None)
        if not self.has_had_end(partition):
            self._readable_ends[partition] = readable_end
        self.move(partition, max(offset, next_offset))
        return range(max(offset, wanted.start), wanted.stop)

    def move(self, partition: int, offset: int) -> None:
        """Continue a partition at this offset, such as the one after records that are deleted or damaged."""
        end = self.wanted[partition].stop
        self.behind.pop(partition, None)
        if offset < end:
            self.offsets[partition] = offset
            if self.unread_count(partition) > 0:
                self.behind[partition] = None
            return
        self.offsets.pop(partition, None)
        self.outages.pop(partition, None)
        if self.spans is not None:
            self.spans.on_read(partition, end)

    def note_outage(self, partition: int, reason: str, now_s: float) -> bool:
        """Note that a partition can't be read. Return True if the reader should now switch to another node.

        The present node's link to the partition's leader may be blocked, while another node reaches that leader.
        """
        self.behind.pop(partition, None)
        outage = self.outages.setdefault(partition, Outage(reason, now_s, now_s))
        outage.reason = reason
        outage.since_s += max(0.0, now_s - outage.last_failure_s - GAP_S_MAX)
        outage.last_failure_s = now_s
        if now_s <= max(outage.since_s, self._changed_node_s) + STAY_S:
            return False
        self._changed_node_s = now_s
        return True
