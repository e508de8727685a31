"""Moves the start of a partition with remote storage, and the start of its log on the disk.

The leader proposes both offsets to the quorum, and deletes records only when the image shows the new offsets. Followers
take over the leader's start with their next fetch. Functions raise OSError and KAFKA_STORAGE_ERROR.

Invariant (R1): a record leaves the disk only if a committed manifest has it, or if it is below the committed start.
"""

from broker.event_log import logger
from broker.remote.led_partition import LedPartition
from broker.replication.tiered_records import earliest_offset, freed_newest_ms
from logstore.tiered_log import newest_ms_below, retained_offset
from metadata.remote.remote_changes import NewStart
from metadata.remote.remote_state import UNKNOWN_NEWEST_MS


def next_start(
    led: LedPartition, now_ms: int, *, may_free: bool, is_retention_due: bool, is_full: bool
) -> NewStart | None:
    """Return the new start offsets that retention asks for, or None if neither the partition's nor the log's moves.

    This looks only at the log on the disk. When uploaded objects expire, the next manifest moves the start instead.
    `may_free` allows the log's start to pass records that the store has. `is_full` says that a disk is full.
    """
    log = led.log
    uploaded = led.uploaded
    start_offset = _partition_start(led, now_ms, is_retention_due=is_retention_due, is_full=is_full)
    local_offset = _new_local_start(led, now_ms, is_full=is_full) if may_free else 0
    moves_partition_start = start_offset > uploaded.start_offset
    moves_local_start = local_offset != 0
    if not moves_partition_start and not moves_local_start:
        return None
    newest_ms = -1
    if moves_local_start:
        is_known = freed_newest_ms(log, uploaded) is not None
        newest_ms = newest_ms_below(log, local_offset) if is_known else UNKNOWN_NEWEST_MS
    return NewStart(
        topic_id=log.topic_id,
        partition=log.partition,
        leader_epoch=led.leader_epoch,
        start_offset=start_offset,
        local_start_offset=local_offset,
        freed_newest_ms=newest_ms,
    )


def _partition_start(led: LedPartition, now_ms: int, *, is_retention_due: bool, is_full: bool) -> int:
    """Return the offset at which the partition should start. That is its committed start if nothing has expired."""
    log = led.log
    uploaded = led.uploaded
    if not log.config.is_tiered:
        return log.log_start_offset if uploaded.has_records else uploaded.start_offset
    if not is_retention_due:
        return uploaded.start_offset
    is_oldest_on_disk = earliest_offset(log, uploaded) >= log.log_start_offset
    if not is_oldest_on_disk:
        return uploaded.start_offset
    retention = log.unless_suspended(log.config.total_retention)
    offset = retained_offset(log, retention, now_ms, upper_offset=log.high_watermark, is_full=is_full)
    has_expired_records = offset > log.log_start_offset
    if not has_expired_records:
        return uploaded.start_offset
    log.note_expiry(offset)
    return offset


def _new_local_start(led: LedPartition, now_ms: int, *, is_full: bool) -> int:
    """Return the offset to which local retention moves the start of the log on the disk, or 0 if that start stays."""
    log = led.log
    uploaded = led.uploaded
    if not log.config.is_tiered or not uploaded.has_records:
        return 0
    # S32: a topic can't be compacted any more once some of its records are only in the store.
    if not is_full and log.lacks_compaction:
        return 0
    offset = retained_offset(log, log.config.local_retention, now_ms, upper_offset=uploaded.end_offset, is_full=is_full)
    is_new = offset > max(uploaded.local_start_offset, uploaded.start_offset)
    is_uploaded = offset <= uploaded.end_offset
    return offset if is_new and is_uploaded else 0


def deletable_offset(led: LedPartition, *, may_free: bool) -> int:
    """Return the offset below which the image allows the log's records to be deleted.

    That is the partition's committed start. With `may_free`, the committed start of the local log counts too.
    """
    log = led.log
    uploaded = led.uploaded
    if not log.config.is_tiered:
        return log.log_start_offset
    local_offset = uploaded.local_start_offset if may_free else 0
    committed_offset = max(uploaded.start_offset, local_offset)
    return min(committed_offset, log.high_watermark)


def follow_image(led: LedPartition, *, freeable_offset: int = 0) -> None:
    """Delete the log's records below the partition's committed start.

    Also delete the records below `freeable_offset` that the image allows to leave the disk, since the store has them.
    """
    log = led.log
    freed_offset = min(deletable_offset(led, may_free=True), freeable_offset)
    offset = max(deletable_offset(led, may_free=False), freed_offset)
    if offset > log.log_start_offset:
        log.begin_trim(offset, lambda _: None)  # the start moves at once, and the disk reports its own failures
        led.replica.announce_change()
        logger().debug("old segments deleted", log=log.name, offset=offset)
