"""Write transactions to a log, and read it as a consumer with read_committed does."""

from broker.replication.fetched import Fetched, visible_batches
from logstore.log_answers import DamagedRangeError
from logstore.partition_log import PartitionLog
from wire.markers import Marker
from wire.record_batch import build_batch, check_batches


def send(log: PartitionLog, producer_id: int, *records, epoch=0, sequence=-1, is_transactional=True):
    """Append (key, value) pairs, or values that are their own keys; without a sequence as a group coordinator does."""
    pairs = [record if isinstance(record, tuple) else (record, record) for record in records]
    buffer = build_batch(
        [(key, value, (), 1000) for key, value in pairs],
        producer_id=producer_id,
        producer_epoch=epoch,
        base_sequence=sequence,
        is_transactional=is_transactional,
    )
    batches = check_batches(buffer, max_batch_bytes=1 << 20, has_sequences=sequence >= 0)
    return log.append(buffer, batches, leader_epoch=1, now_ms=0)


def end(log: PartitionLog, producer_id: int, *, commits: bool, epoch=0, coordinator_epoch=0, **options):
    marker = Marker(producer_id, epoch, commits, coordinator_epoch)
    return log.append_marker(marker, leader_epoch=1, now_ms=1000, **options)


def read_committed(log: PartitionLog, start: int | None = None, *, max_bytes: int = 300):
    """(offset, key, value) of the visible records from `start` on, around any damage."""
    found, offset = [], log.log_start_offset if start is None else start
    while offset < log.last_stable_offset:
        try:
            got = log.read(offset, max_bytes=max_bytes, upper_offset=log.last_stable_offset)
        except DamagedRangeError as damaged:
            offset = damaged.next_offset
            continue
        if got.next_offset == offset:
            break  # the end is inside a hole
        fetched = Fetched(got, -1, -1, -1, aborted=log.aborted_transactions(offset, got.next_offset))
        records = [record for batch in visible_batches(fetched) for record in batch.records()]
        found += [(record.offset, record.key, record.value) for record in records if record.offset >= offset]
        offset = got.next_offset
    return found


def committed_values(log: PartitionLog) -> list[bytes]:
    return [value for _, _, value in read_committed(log)]


def copy(leader: PartitionLog, follower: PartitionLog, *, fetches: int = 10_000) -> None:
    """Fetch as a follower does."""
    if follower.log_end_offset < leader.log_start_offset:
        follower.truncate_fully_and_start_at(leader.log_start_offset)
    for _ in range(fetches):
        got = leader.read(follower.log_end_offset, max_bytes=300, upper_offset=leader.log_end_offset)
        if follower.append_replicated(got.data, now_ms=0) is None:
            break
    follower.advance_high_watermark(min(leader.high_watermark, follower.log_end_offset))
