"""Kafka's `.timeindex` file, which maps timestamps to offsets in a segment, in entries of 12 bytes.

An entry (t, o) means that t is the greatest timestamp up to offset o, and that the batch with offset o has that
timestamp. The offset is the last offset of that batch, or its first offset in files of earlier releases. The timestamps
in the index strictly increase, even if those of the records do not (S20).
"""

import struct

from logstore.segments.sparse_index import SparseIndex


class TimeIndex(SparseIndex):
    """An index from timestamps in milliseconds to offsets, which are relative to the segment's base offset."""

    ENTRY = struct.Struct(">qi")
    SUFFIX = ".timeindex"
    __slots__ = ()

    def append_if_later(self, timestamp_ms: int, relative_offset: int) -> None:
        last = self.last()
        if timestamp_ms >= 0 and (last is None or timestamp_ms > last[0]):
            self.append(timestamp_ms, relative_offset)

    def truncate_to_offset(self, relative_offset: int) -> None:
        """Remove the entries at or beyond this offset."""
        count = len(self)
        while count and self._entries(count - 1, 1)[0][1] >= relative_offset:
            count -= 1
        if count < len(self):
            self.keep(count)
