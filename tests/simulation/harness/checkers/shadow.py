"""The records of one replica's log (leader epoch, value), kept in memory so that checks read no disk.

When a process opens a log, its files are read once, so the checks see what a crash has left.
"""

import contextlib
import zlib
from functools import lru_cache
from typing import Any, Final

from logstore.partition_log import PartitionLog
from logstore.segments.segment import LOG_SUFFIX
from tests.broker.replication.model_log import Record
from wire.errors import RefusedError
from wire.record_batch import RecordBatch, iterate_batches, read_header

OFFSETS_MAX: Final = 1 << 20
NOT_KNOWN: Final[Record] = (-1, -1)
"""A record hidden by damage."""
BROKERS_VALUE_MAX: Final = -2
"""Markers, dead letters and the records of coordinators have a digest of their batch as their value, at most this."""
CLIENT_KEY: Final = b"key of a client "
"""The beginning of each key that a client sends."""


@lru_cache(maxsize=4096)
def _values(batch: bytes) -> tuple[int, ...]:
    (one,) = iterate_batches(batch)
    records = one.records()
    key = records[0].key
    if not (key is None or key.startswith(CLIENT_KEY)) or records[0].headers:  # clients send no headers
        return (BROKERS_VALUE_MAX - zlib.crc32(batch),) * one.record_count
    return tuple(int(record.value or b"-1") for record in records)


def values_of(batch: RecordBatch) -> tuple[int, ...]:
    """The values of a batch's records, cached, since several replicas and readers get the same batch."""
    return _values(bytes(memoryview(batch.source)[batch.position : batch.position + batch.size_bytes]))


def _intact_batch(data: bytes, at: int) -> RecordBatch | None:
    with contextlib.suppress(RefusedError):
        one = read_header(data, at)
        return one if one is not None and one.crc_is_valid() else None
    return None


class Shadow:
    """The content of one replica's log, also while no process has it open."""

    def __init__(self) -> None:
        self.log: PartitionLog | None = None
        self.records: list[Record] = []
        self.first_offset = 0
        self._left = (0, 0, 0, 0)
        self._on_disk = 0
        """The end of the data that survives any crash; a process that has just opened the log may know less."""
        self.truncating_to: int | None = None
        """The target of a running truncation; if the process dies now, records beyond it may be lost."""

    @property
    def log_start_offset(self) -> int:
        return self._left[0] if self.log is None else self.log.log_start_offset

    @property
    def log_end_offset(self) -> int:
        return self._left[1] if self.log is None else self.log.log_end_offset

    @property
    def durable_end_offset(self) -> int:
        if self.log is None:
            return self._left[2]
        return max(self.log.durable_end_offset, min(self._on_disk, self.log.log_end_offset))

    @property
    def high_watermark(self) -> int:
        return self._left[3] if self.log is None else self.log.high_watermark

    def unsynced_bytes_called_durable(self) -> int:
        """How many bytes of the active segment the log takes for synced, although the disk could still lose them."""
        if self.log is None or (active := self.log.segments.active) is None:
            return 0
        point, storage = self.log.recovery_point, self.log.disk.storage
        if point.segment_base_offset != active.base_offset or self.log.disk.failure is not None:
            return 0
        file = storage.file(active.file.path)
        return max(0, point.position - len(file.durable)) if file.pending else 0

    def record(self, offset: int) -> Record:
        return self.records[offset - self.first_offset]

    def opened(self, log: PartitionLog) -> None:
        """Read the files of a log that a process has recovered, without using the log, since its reads have side
        effects.

        Records hidden by damage keep their earlier values.
        """
        earlier = dict(enumerate(self.records, self.first_offset))
        self.log = log
        self.records = []
        self.first_offset = log.log_start_offset
        storage: Any = log.disk.storage
        names = sorted(name for name in storage.list_directory(log.folder) if name.endswith(LOG_SUFFIX))
        bases = [int(name.removesuffix(LOG_SUFFIX)) for name in names]
        for name, base_offset, end_offset in zip(names, bases, [*bases, log.log_end_offset][1:], strict=True):
            self._fill_up_to(base_offset, earlier)
            self._read(bytes(storage.file(f"{log.folder}/{name}").live), base_offset, end_offset, earlier)
        self._fill_up_to(log.log_end_offset, earlier)
        del self.records[log.log_end_offset - self.first_offset :]

    def _read(self, data: bytes, due_offset: int, end_offset: int, earlier: dict[int, Record]) -> None:
        """Read each intact batch of a segment, including those after damage."""
        at, is_after_damage = 0, False
        while at < len(data):
            one = _intact_batch(data, at)
            fits = one is not None and due_offset <= one.base_offset < one.next_offset <= end_offset
            if one is not None and (one.base_offset == due_offset or (is_after_damage and fits)):
                self._fill_up_to(one.base_offset, earlier)
                self.add(data[at : at + one.size_bytes])
                due_offset, at, is_after_damage = one.next_offset, at + one.size_bytes, False
            else:
                at, is_after_damage = at + 1, True

    def _fill_up_to(self, offset: int, earlier: dict[int, Record]) -> None:
        end = self.first_offset + len(self.records)
        assert offset - end < OFFSETS_MAX, f"offset {offset}, where {end} is due: no run writes so many records"
        self.records += [earlier.get(at, NOT_KNOWN) for at in range(end, offset)]

    def add(self, data: Any) -> None:
        for one in iterate_batches(data):
            end = self.first_offset + len(self.records)
            if one.next_offset > end:
                values = values_of(one)[max(0, end - one.base_offset) :]
                self.records += [(one.partition_leader_epoch, value) for value in values]

    def end_truncation(self) -> None:
        """Handle the end of a truncation, complete or interrupted."""
        self.truncating_to = None
        if self.log is None:
            return
        self._on_disk = min(self._on_disk, self.log.log_end_offset)
        if self.log.log_end_offset == self.log.log_start_offset:
            self.records.clear()
            self.first_offset = self.log.log_start_offset
        del self.records[self.log.log_end_offset - self.first_offset :]

    def left(self, *, keeps_unsynced: bool) -> None:
        """Handle the end of the process; after a power failure only synced data counts."""
        log = self.log
        if log is None:
            return
        self._on_disk = max(log.safe_point.offset, min(self._on_disk, log.log_end_offset))
        end = log.log_end_offset if keeps_unsynced else max(log.log_start_offset, self._on_disk)
        if self.truncating_to is not None:
            end = min(end, self.truncating_to)
            self._on_disk = min(self._on_disk, end)
        self._left = (log.log_start_offset, end, self._on_disk, min(log.high_watermark, end))
        self.log = None
        del self.records[max(0, end - self.first_offset) :]

    def wiped(self) -> None:
        self.log = None
        self.records.clear()
        self.first_offset = self._on_disk = 0
        self._left = (0, 0, 0, 0)
