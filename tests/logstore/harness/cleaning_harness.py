"""Write keyed records to a log, read them, and run its cleanings step by step."""

from logstore.compaction.cleaned_file import CleanedSegment
from logstore.compaction.cleaner import complete, find_cleanable, plan_cleaning, replace_segments
from logstore.compaction.cleaning import Cleaning
from logstore.log_config import LogConfig
from logstore.partition_log import PartitionLog
from wire.record_batch import build_batch, check_batches, iterate_batches

COMPACT = LogConfig(cleanup_policy="compact", segment_bytes=700, index_interval_bytes=100, segment_ms=10**9)


def append_keyed(log: PartitionLog, records, *, timestamp_ms: int = 1000, epoch: int = 1, **options):
    """Append one batch of (key, value) pairs."""
    buffer = build_batch(
        [(key, value, (), timestamp_ms + index) for index, (key, value) in enumerate(records)], **options
    )
    return log.append(buffer, check_batches(buffer, max_batch_bytes=1 << 20), leader_epoch=epoch, now_ms=0)


def commit(owner, log: PartitionLog) -> None:
    """Make everything durable, committed and checkpointed."""
    owner.settle()
    log.advance_high_watermark(log.log_end_offset)
    owner.directory.checkpoint()
    owner.settle()


def begin(log: PartitionLog, *, now_ms=0, drops_tombstones=True, buffer_bytes=1 << 16, room_bytes=None, **options):
    """Start a cleaning of all that can be cleaned; None if there is nothing. Its copies may take `room_bytes`."""
    found = find_cleanable(log, now_ms, drops_tombstones=drops_tombstones)
    if found is None:
        return None
    plan = plan_cleaning(found, now_ms, drops_tombstones=drops_tombstones)
    if room_bytes is not None:
        free_bytes = log.disk.storage.free_bytes("")
        plan = plan._replace(reserved_bytes=free_bytes - room_bytes, writers_reserved_bytes=1 << 62)
    return Cleaning(log.disk.storage, plan, buffer_bytes=buffer_bytes, **options)


def clean(log: PartitionLog, **options) -> Cleaning | None:
    """Clean what can be cleaned, due or not."""
    cleaning = begin(log, **options)
    if cleaning is None:
        return None
    while (done := cleaning.step()) is not None:
        if isinstance(done, CleanedSegment):
            assert replace_segments(log, cleaning.plan, done)
    complete(log, cleaning)
    return cleaning


def clean_before_a_truncation(log: PartitionLog, **options) -> None:
    """Clean while an uncommitted record follows the log's last batch, and then truncate that record.

    A cleaning gives the last batch no delete horizon. This is one way in which a log still ends with such a batch.
    """
    following = append_keyed(log, [(b"uncommitted", b"1")])
    clean(log, **options)
    log.truncate_to(following.base_offset)


def read_batches(log: PartitionLog, start: int | None = None, *, max_bytes: int = 400):
    offset = log.log_start_offset if start is None else start
    found = []
    while offset < log.log_end_offset:
        got = log.read(offset, max_bytes=max_bytes, upper_offset=log.log_end_offset)
        assert got.next_offset > offset, f"a reader is stuck at {offset}"
        found += list(iterate_batches(got.data))
        offset = got.next_offset
    return found


def read_keyed(log: PartitionLog, start: int | None = None, **options):
    """(offset, key, value) of every record from `start` on."""
    first = log.log_start_offset if start is None else start
    return [
        (record.offset, record.key, record.value)
        for batch in read_batches(log, start, **options)
        for record in batch.records()
        if record.offset >= first
    ]


def as_map(records) -> dict:
    """The last value of each key, as a consumer of the topic keeps it."""
    found: dict = {}
    for _, key, value in records:
        if value is None:
            found.pop(key, None)
        else:
            found[key] = value
    return found
