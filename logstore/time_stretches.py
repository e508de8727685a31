"""The file `time-stretches`, which remembers the lowest and highest timestamp in stretches of a partition's offsets.

A batch's header has no lowest timestamp, so only a walk through all records shows that a part of a log has none of an
earlier time. A leader makes that walk in the background, or when a read needs it, and this file spares it from
repeating the walk.

The file is only a cache, so it is never fsynced. Stretches are about offsets, and not about files, so they stay true
through compaction, repairs and uploads. A truncation removes the file. It is also ignored if its CRC is wrong, or if
the log has another leader epoch at its last offset (S4).
"""

from __future__ import annotations

import struct
import zlib
from bisect import bisect_right
from contextlib import suppress
from typing import TYPE_CHECKING, Final, NamedTuple

from logstore.files.partition_folder import TIME_STRETCHES_FILE
from logstore.storage import read_whole_file, write_fully
from wire.errors import RefusedError

if TYPE_CHECKING:
    from logstore.partition_log import PartitionLog

STRETCH_BYTES: Final = 4 << 20
"""The size of records up to which neighbouring stretches are joined. A read scans up to so much at each of its ends."""
STRETCHES_MAX: Final = 4096
"""Above this number the stretches double in size, so that the file stays below 200 kB."""
_HEAD: Final = struct.Struct(">Ii")
"""The CRC of the rest of the file, and the leader epoch of the last stretch's last offset."""
_ENTRY: Final = struct.Struct(">5q")


class TimeStretch(NamedTuple):
    """The committed offsets from `first_offset` up to `end_offset`. Without records, no time lies in its bounds."""

    first_offset: int
    end_offset: int
    lowest_ms: int
    highest_ms: int
    size_bytes: int

    def joined(self, following: TimeStretch) -> TimeStretch:
        return TimeStretch(
            first_offset=self.first_offset,
            end_offset=following.end_offset,
            lowest_ms=min(self.lowest_ms, following.lowest_ms),
            highest_ms=max(self.highest_ms, following.highest_ms),
            size_bytes=self.size_bytes + following.size_bytes,
        )


class TimeStretches:
    """The known stretches of one log, in the order of their offsets. They do not overlap."""

    def __init__(self, log: PartitionLog, start_offset: int) -> None:
        """Read the log's file, without the stretches that end before the partition's `start_offset`."""
        self._log = log
        self._path = f"{log.folder}/{TIME_STRETCHES_FILE}"
        self._generation = log.generation
        self._stretches: list[TimeStretch] = []
        self._learned_bytes = 0
        with suppress(OSError, RefusedError, struct.error):
            self._stretches = [stretch for stretch in self._read() if stretch.end_offset > start_offset]

    def _read(self) -> list[TimeStretch]:
        data = read_whole_file(self._log.disk.storage, self._path)
        crc, leader_epoch = _HEAD.unpack_from(data)
        if crc != zlib.crc32(data[4:]):
            return []
        stretches = list(map(TimeStretch._make, _ENTRY.iter_unpack(data[_HEAD.size :])))
        last_offset = stretches[-1].end_offset - 1
        is_uploaded = last_offset < self._log.log_start_offset
        is_same_log = last_offset < self._log.high_watermark and self._epoch_at(last_offset) == leader_epoch
        return stretches if is_uploaded or is_same_log else []

    def _epoch_at(self, offset: int) -> int:
        epoch = self._log.leader_epochs.epoch_for(offset)
        return -1 if epoch is None else epoch

    def at_or_after(self, offset: int) -> TimeStretch | None:
        """Return the stretch that has `offset`, or else the next stretch, or None if there is neither."""
        index = bisect_right(self._stretches, offset, key=lambda stretch: stretch.end_offset)
        return self._stretches[index] if index < len(self._stretches) else None

    def add(self, stretch: TimeStretch) -> None:
        """Remember a stretch that overlaps no known one."""
        self._learned_bytes += stretch.size_bytes
        index = bisect_right(self._stretches, stretch.first_offset, key=lambda known: known.end_offset)
        if index and _may_join(self._stretches[index - 1], stretch, STRETCH_BYTES):
            self._stretches[index - 1] = self._stretches[index - 1].joined(stretch)
        else:
            self._stretches.insert(index, stretch)

    def store(self) -> None:
        """Write the file, if so much was learned that this is cheaper than learning it again. A failure is ignored."""
        log = self._log
        is_current = log.is_usable and log.generation == self._generation
        if self._learned_bytes < STRETCH_BYTES // 4 or not is_current or log.disk.is_full:
            return
        if len(self._stretches) > STRETCHES_MAX:
            self._coarsen()
        storage = log.disk.storage
        with suppress(OSError, RefusedError):
            leader_epoch = self._epoch_at(self._stretches[-1].end_offset - 1)
            entries = b"".join(_ENTRY.pack(*stretch) for stretch in self._stretches)
            rest = _HEAD.pack(0, leader_epoch)[4:] + entries
            handle = storage.open(self._path, create=True)
            try:
                write_fully(storage, handle, zlib.crc32(rest).to_bytes(4) + rest, 0)
                storage.truncate(handle, 4 + len(rest))
            finally:
                storage.close(handle)

    def _coarsen(self) -> None:
        """Join small neighbours. If too few stretches have one, forget the oldest."""
        size_bytes_max = 2 * sum(stretch.size_bytes for stretch in self._stretches) // len(self._stretches)
        joined = self._stretches[:1]
        for stretch in self._stretches[1:]:
            if _may_join(joined[-1], stretch, size_bytes_max):
                joined[-1] = joined[-1].joined(stretch)
            else:
                joined.append(stretch)
        self._stretches = joined[-STRETCHES_MAX:]


def _may_join(stretch: TimeStretch, following: TimeStretch, size_bytes_max: int) -> bool:
    is_adjacent = stretch.end_offset == following.first_offset
    return is_adjacent and stretch.size_bytes < size_bytes_max
