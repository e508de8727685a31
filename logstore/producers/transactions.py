"""The transactions of one log that hold back its last stable offset. They are a part of the producer state.

A transaction is open from its producer's first transactional batch to that producer's next marker. After that it is
unstable until the high watermark has passed the marker, because the next leader may lack the marker (T1). The module
uses no files and no clocks.
"""

from __future__ import annotations

import struct
from collections import deque
from typing import Final, NamedTuple

from logstore.segments.aborted_transactions import Abort
from wire.identifiers import NO_OFFSET

_HEAD: Final = struct.Struct(">qqII")  # first_abort_offset last_abort_offset open unstable
_PAIR: Final = struct.Struct(">qq")


class TransactionStart(NamedTuple):
    """The first offset of an open transaction, and the monotonic time at which this process learned of it."""

    offset: int
    time_ms: int


class Transactions:
    """The open and unstable transactions of a log, and the offsets of its first and last abort marker."""

    __slots__ = ("_first_open_offset", "_unstable", "first_abort_offset", "last_abort_offset", "open")

    def __init__(self) -> None:
        self.open: dict[int, TransactionStart] = {}
        """The start of each open transaction, by producer id, oldest first."""
        self.first_abort_offset = NO_OFFSET
        self.last_abort_offset = NO_OFFSET
        self._first_open_offset = NO_OFFSET
        self._unstable: deque[tuple[int, int]] = deque()
        """The (first offset, marker offset) of the ended transactions whose marker may not be committed yet.

        Both values ascend. A transaction that lies within another transaction is left out, because the outer
        transaction already holds the last stable offset back.
        """

    def begin(self, producer_id: int, offset: int, *, now_ms: int) -> None:
        """Open a transaction at `offset`, unless the producer has an open transaction already."""
        if not self.open:
            self._first_open_offset = offset
        if producer_id not in self.open:
            self.open[producer_id] = TransactionStart(offset, now_ms)

    def end(self, producer_id: int, marker_offset: int, *, commits: bool) -> Abort | None:
        """End the producer's open transaction, if it has one. If that is an abort, return its index entry."""
        start = self.open.get(producer_id)
        if start is None:
            return None
        self.forget(producer_id)
        while self._unstable and self._unstable[-1][0] > start.offset:
            self._unstable.pop()
        self._unstable.append((start.offset, marker_offset))
        if commits:
            return None
        if self.first_abort_offset == NO_OFFSET:
            self.first_abort_offset = marker_offset
        self.last_abort_offset = marker_offset
        return Abort(marker_offset, producer_id, start.offset, self.first_open_offset(marker_offset + 1))

    def forget(self, producer_id: int) -> None:
        """Remove the producer's open transaction, without recording a commit or an abort."""
        if self.open.pop(producer_id).offset == self._first_open_offset and self.open:
            self._first_open_offset = next(iter(self.open.values())).offset

    def first_open_offset(self, end_offset: int) -> int:
        """Return the first offset of the oldest open transaction, or `end_offset` if that is lower or none is open."""
        return min(self._first_open_offset, end_offset) if self.open else end_offset

    def settle(self, high_watermark: int) -> None:
        """Forget the ended transactions whose marker is below the high watermark, because they are stable."""
        while self._unstable and self._unstable[0][1] < high_watermark:
            self._unstable.popleft()

    def stable_offset(self, high_watermark: int) -> int:
        """Return the last stable offset, below which every transaction has a marker under the high watermark."""
        self.settle(high_watermark)
        offset = self.first_open_offset(high_watermark)
        return min(offset, self._unstable[0][0]) if self._unstable else offset

    def render(self) -> bytes:
        """Return the transactions as bytes, which form the last part of a snapshot file."""
        parts = [_HEAD.pack(self.first_abort_offset, self.last_abort_offset, len(self.open), len(self._unstable))]
        parts += [_PAIR.pack(producer_id, start.offset) for producer_id, start in self.open.items()]
        parts += [_PAIR.pack(*offsets) for offsets in self._unstable]
        return b"".join(parts)

    @classmethod
    def parse(cls, data: bytes, *, now_ms: int) -> Transactions:
        """Parse the bytes that `render` has made. Raise struct.error if they are malformed."""
        found = cls()
        found.first_abort_offset, found.last_abort_offset, open_count, unstable_count = _HEAD.unpack_from(data)
        pairs: list[tuple[int, int]] = list(_PAIR.iter_unpack(data[_HEAD.size :]))
        if len(pairs) != open_count + unstable_count:
            raise struct.error("the counts do not fit the bytes")
        for producer_id, offset in pairs[:open_count]:
            found.begin(producer_id, offset, now_ms=now_ms)
        found._unstable.extend(pairs[open_count:])
        return found
