"""Kafka's `.index` file, which maps offsets to positions in a segment, in entries of 8 bytes.

An entry holds the last offset of a batch and the batch's position, as `kafka-dump-log` expects. Files of earlier
releases have the batch's first offset instead. There is at most one entry per `index_interval_bytes`, so a lookup walks
the log from the last entry at or before its offset.
"""

import struct
from bisect import bisect_right

from logstore.segments.sparse_index import SparseIndex


class OffsetIndex(SparseIndex):
    """An index from offsets, relative to the segment's base offset, to byte positions. Both are signed 32-bit."""

    ENTRY = struct.Struct(">ii")
    SUFFIX = ".index"
    __slots__ = ()

    def offset_before(self, position: int) -> int:
        """Return the relative offset of the last entry at or before the byte `position`, or 0 if there is none."""
        count = bisect_right(range(len(self)), position, key=lambda index: self._entries(index, 1)[0][1])
        return self._entries(count - 1, 1)[0][0] if count else 0

    def truncate_to_position(self, position: int) -> None:
        """Remove the entries at or beyond `position`."""
        count = len(self)
        while count and self._entries(count - 1, 1)[0][1] >= position:
            count -= 1
        if count < len(self):
            self.keep(count)
