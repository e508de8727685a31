"""The partitions that one member holds, and the member's steps toward its target assignment (KIP-848).

Pure. A member first gives up the partitions that are not in its target, and keeps its epoch meanwhile. When it has
confirmed that, it gets the epoch of the target. It then gets each partition of the target as soon as no other member
holds that partition. Invariant (G1): a partition stays in a member's `assigned` or `revoking` until the member reports
owned partitions that do not include it.
"""

from collections.abc import Callable, Iterator, Mapping
from collections.abc import Set as AbstractSet
from enum import IntEnum
from types import MappingProxyType
from typing import Final, NamedTuple

from broker.groups.assigning.subscriptions import Partition

Grants = Mapping[Partition, int]
"""Partitions, each with the epoch since which the member has held it (KIP-1251)."""
NO_GRANTS: Final[Grants] = MappingProxyType({})


class AssignmentState(IntEnum):
    """How far a member has come toward its target assignment. The numbers are those in Kafka's records."""

    SETTLED = 0
    REVOKING = 1
    WAITING = 2
    """The member waits for partitions of its target that other members still hold."""


class CurrentAssignment(NamedTuple):
    """A member's epoch, the partitions that it may read, and those that it must still give up."""

    epoch: int = 0
    previous_epoch: int = 0
    """The epoch in the request that led to this state. The member sends that epoch again if the answer was lost."""
    progress: AssignmentState = AssignmentState.SETTLED
    assigned: Grants = NO_GRANTS
    revoking: Grants = NO_GRANTS

    def partitions(self) -> Iterator[Partition]:
        yield from self.assigned
        yield from self.revoking

    def held_since(self, partition: Partition) -> int | None:
        """The epoch at which the member got the partition; None if it does not hold it."""
        return self.assigned.get(partition, self.revoking.get(partition))


def next_assignment(
    current: CurrentAssignment,
    target: AbstractSet[Partition],
    target_epoch: int,
    *,
    owned: AbstractSet[Partition] | None,
    is_free: Callable[[Partition], bool],
) -> CurrentAssignment:
    """Return the member's current assignment after one step toward `target`.

    `owned` has the partitions that the member's request says it owns, or is None if the request does not say. `is_free`
    returns whether no other member holds a partition.
    """
    if _may_own(owned, current.revoking):
        return current
    kept = {partition: since for partition, since in current.assigned.items() if partition in target}
    lost = {partition: since for partition, since in current.assigned.items() if partition not in target}
    if _may_own(owned, lost):
        return current._replace(progress=AssignmentState.REVOKING, assigned=kept, revoking=lost)
    assigned = kept | {partition: target_epoch for partition in target if partition not in kept and is_free(partition)}
    progress = AssignmentState.SETTLED if len(assigned) == len(target) else AssignmentState.WAITING
    return CurrentAssignment(target_epoch, current.previous_epoch, progress, assigned)


def _may_own(owned: AbstractSet[Partition] | None, partitions: Grants) -> bool:
    """Whether the member may still own any of `partitions`. A member that does not say what it owns may own all."""
    return bool(partitions) and (owned is None or not owned.isdisjoint(partitions))
