"""Decides whether the part of a log that a truncation would leave is still a whole replica (S25).

A replica removes old records on account of newer ones. Compaction removes a record whose key comes again, and retention
removes the oldest records to make space. A recovery or an unclean election may give the newer records up, while the new
leader still has the old ones. An ordinary change of the leader never does, because only committed records cause such
removals.
"""

from logstore.partition_log import PartitionLog


def lacks_records_after_truncation(log: PartitionLog, offset: int, *, leader_start_offset: int) -> bool:
    """Whether a follower that must truncate its log to `offset` has to copy the leader's whole log instead.

    `leader_start_offset` is the start of the leader's log, or -1 if it is not known.
    """
    if offset < log.basis.end_offset:
        return True
    if any(gap.offset < offset < gap.next_offset for gap in log.gaps):
        return True  # the whole gap would go, and the log would no longer know that it lacks the first batches (S3)
    if offset >= log.high_watermark or not 0 <= leader_start_offset < log.next_start_offset:
        return False
    # Each replica applies retention by itself, so a later start alone is normal and no reason to copy a large log.
    # But if the truncation takes most of the log, the records that made retention delete the older ones are gone.
    return offset - log.next_start_offset <= log.log_end_offset - offset
