"""The partitions that one member holds, and its steps towards its target assignment (KIP-848).

Pure. A member first gives up what its target lacks, and keeps its epoch meanwhile. When it has confirmed that, it gets
the epoch of the target, and each partition of it as soon as no other member holds it. Invariant (G1): a partition stays
in its holder's `assigned` or `revoking` until the holder's owned partitions lack it.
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
    """With the numbers of Kafka's records."""

    SETTLED = 0
    REVOKING = 1
    WAITING = 2
    """For partitions that other members hold."""


class CurrentAssignment(NamedTuple):
    epoch: int = 0
    previous_epoch: int = 0
    """The epoch of the request that made this holding: the member still has it if the answer was lost."""
    progress: AssignmentState = AssignmentState.SETTLED
    assigned: Grants = NO_GRANTS
    revoking: Grants = NO_GRANTS

    def partitions(self) -> Iterator[Partition]:
        yield from self.assigned
        yield from self.revoking

    def held_since(self, partition: Partition) -> int | None:
        """The epoch at which the member got the partition; None if it does not hold it."""
        return self.assigned.get(partition, self.revoking.get(partition))


def next_holding(
    holding: CurrentAssignment,
    target: AbstractSet[Partition],
    target_epoch: int,
    *,
    owned: AbstractSet[Partition] | None,
    is_free: Callable[[Partition], bool],
) -> CurrentAssignment:
    """The holding after a request of the member; `owned`: what it says that it has, None if it does not say."""
    if _may_own(owned, holding.revoking):
        return holding
    kept = {one: since for one, since in holding.assigned.items() if one in target}
    lost = {one: since for one, since in holding.assigned.items() if one not in target}
    if _may_own(owned, lost):
        return holding._replace(progress=AssignmentState.REVOKING, assigned=kept, revoking=lost)
    assigned = kept | {one: target_epoch for one in target if one not in kept and is_free(one)}
    progress = AssignmentState.SETTLED if len(assigned) == len(target) else AssignmentState.WAITING
    return CurrentAssignment(target_epoch, holding.previous_epoch, progress, assigned)


def _may_own(owned: AbstractSet[Partition] | None, partitions: Grants) -> bool:
    return bool(partitions) and (owned is None or not owned.isdisjoint(partitions))
