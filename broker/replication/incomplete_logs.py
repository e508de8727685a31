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
    truncates_basis = offset < log.basis.end_offset
    if truncates_basis:
        return True
    is_within_gap = any(gap.offset < offset < gap.next_offset for gap in log.gaps)
    if is_within_gap:
        return True  # the whole gap would go, and the log would no longer know that it lacks the first batches (S3)
    truncates_committed = offset < log.high_watermark
    if not truncates_committed:
        return False
    leader_starts_earlier = 0 <= leader_start_offset < log.next_start_offset
    if not leader_starts_earlier:
        return False
    # A replica may have applied retention by itself, so a later start alone is no reason to copy a large log.
    # But if the truncation takes most of the log, the records that made retention delete the older ones are gone.
    kept_count = offset - log.next_start_offset
    truncated_count = log.log_end_offset - offset
    return kept_count <= truncated_count
