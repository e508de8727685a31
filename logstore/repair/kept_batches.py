"""Find batches in the former log that a replica keeps under `cut-tails/` while it copies its leader (S18).

If that copy meets a gap in the leader's log, the former log may have the only intact batches. Its files have no
indexes, so a search reads a segment from its start.
"""

from collections.abc import Iterator
from functools import partial
from typing import Final

from logstore.partition_log import PartitionLog
from logstore.segments.batch_walk import BrokenBatchError, scan_batches
from logstore.segments.gaps import next_intact
from logstore.set_aside import SegmentFile, measure, tails_of
from logstore.storage import Storage
from wire.record_batch import RecordBatch

NAME_DIGITS: Final = 20


def kept_files(log: PartitionLog, offset: int) -> tuple[SegmentFile, ...]:
    """Return the segment of each kept log that may have `offset`. Any thread may call this. Raises OSError."""
    storage = log.disk.storage
    found = list[SegmentFile]()
    for folder in tails_of(storage, log.disk.path, [log.key]):
        _, files = measure(storage, folder)
        candidates = [file for file in files if 0 <= _base_offset(file) <= offset]
        if candidates:
            found.append(max(candidates))  # the paths sort by base offset
    return tuple(found)


def intact_batches(storage: Storage, file: SegmentFile) -> Iterator[RecordBatch]:
    """Yield the batches of a kept segment, and skip its damage. Any thread may continue this. Raises OSError."""
    read_at = partial(storage.read_uncached, file.path)
    start: tuple[int, int] | None = 0, _base_offset(file)
    while start is not None:
        position, offset = start
        try:
            for _, batch in scan_batches(read_at, position, file.size_bytes, offset, may_have_holes=True):
                offset = batch.next_offset
                yield batch
        except BrokenBatchError as broken:
            start = next_intact(read_at, broken.position, file.size_bytes, offset)
        else:
            return


def _base_offset(file: SegmentFile) -> int:
    digits = file.path.rpartition("/")[2][:NAME_DIGITS]
    return int(digits) if digits.isdecimal() else -1
