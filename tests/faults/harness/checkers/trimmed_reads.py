"""Checks that no reader gets a record below a trim that was acknowledged before its read began (S36).

It shares no code with the product. Times are those of the machine's monotonic clock. Of the invariant's exceptions it
knows those that a campaign can meet: its rounds have no unclean election, no restore and no node of an older release.
"""

from collections import defaultdict
from collections.abc import Iterable
from typing import NamedTuple

from tests.faults.harness.checkers.checker import Violation


class Trim(NamedTuple):
    """An acknowledged trim, with the partition's state as its leader knew it right afterwards."""

    partition: str
    before_offset: int
    acknowledged_s: float
    leader_epoch: int
    in_sync_ids: tuple[int, ...]
    eligible_ids: tuple[int, ...] = ()
    """The replicas that were not in sync, but could be elected."""


class Read(NamedTuple):
    """A read that returned records, the first of them at `first_offset`."""

    partition: str
    began_s: float
    served_by: int
    leader_epoch: int
    """The partition's leader epoch, as the asked node knew it right before the read."""
    first_offset: int
    batch_last_offset: int | None = None
    """The last offset of the first batch of a Kafka fetch, or None for a read over HTTP."""


def check_trimmed_reads(trims: Iterable[Trim], reads: Iterable[Read]) -> list[Violation]:
    """Return one violation for each read that got a trimmed record."""
    by_partition = defaultdict[str, list[Trim]](list)
    for trim in trims:
        by_partition[trim.partition].append(trim)
    found = []
    for read in reads:
        undone = next((trim for trim in by_partition[read.partition] if _undoes(read, trim)), None)
        if undone is not None:
            found.append(Violation("trimmed-read", read.partition, f"{read} came after {undone}"))
    return found


def _undoes(read: Read, trim: Trim) -> bool:
    if read.began_s <= trim.acknowledged_s or read.first_offset >= trim.before_offset:
        return False
    is_rest_of_batch = read.batch_last_offset is not None and read.batch_last_offset >= trim.before_offset
    is_from_eligible_replica = read.served_by in trim.eligible_ids
    is_from_replaced_leader = read.leader_epoch < trim.leader_epoch and read.served_by not in trim.in_sync_ids
    return not (is_rest_of_batch or is_from_eligible_replica or is_from_replaced_leader)
