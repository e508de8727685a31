"""Follows the spans of offsets in which partitions have records of a range of time, for `read` and `kraft consume`."""

from __future__ import annotations

import datetime as dt
from typing import TYPE_CHECKING, Final

from kraft_log.core.requests.session import CALLS

if TYPE_CHECKING:
    from kraft_log.api_types import TimeSpanData
    from kraft_log.core.protocol.calls import Call

_EPOCH: Final = dt.datetime(1970, 1, 1, tzinfo=dt.UTC)


def milliseconds_of(moment: dt.datetime) -> int:
    """Return a time in ms since 1970, rounded down as the times of records are. Without a zone, it is local time."""
    return (moment.astimezone(dt.UTC) - _EPOCH) // dt.timedelta(milliseconds=1)


class TimeSpans:
    """Says where each partition continues. Its reader reads up to a span's end, and then asks for the next span."""

    def __init__(self, topic: str, since_ms: int, until_ms: int) -> None:
        self.times = range(max(since_ms, 0), max(since_ms, until_ms, 0))
        """The wanted timestamps. A span has other records too, which the reader must leave out."""
        self.due: dict[int, int] = {}
        """The partitions whose next span must be looked up, each with the offset that it has reached."""
        self._topic = topic
        self._ends: dict[int, int] = {}

    def begin(self, partition: int, offset: int, end_offset: int) -> None:
        """Search the partition from `offset` up to `end_offset`."""
        self._ends[partition] = end_offset
        self.on_read(partition, offset)

    def on_read(self, partition: int, offset: int) -> None:
        """Note that the reader has finished the partition's span, and has reached `offset`."""
        if offset < self._ends[partition]:
            self.due[partition] = offset

    def call(self, partition: int) -> Call[TimeSpanData]:
        """Return the request for the next span of a partition in `due`."""
        offset = self.due[partition]
        return CALLS.find_partition_time_span(
            self._topic, partition, offset=offset, timestamp=self.times.start, until=self.times.stop
        )

    def take(self, partition: int, span: TimeSpanData) -> range:
        """Return the offsets to read for this response to `call`. If there are none, the partition may be due again."""
        del self.due[partition]
        if span["end_offset"] is None:
            offsets = range(span["start_offset"], self._ends[partition])
        else:
            offsets = range(span["start_offset"], min(span["end_offset"], self._ends[partition]))
        if not offsets:
            self.on_read(partition, offsets.start)
        return offsets
