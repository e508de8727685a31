"""Computes the placements of a partition at the start, the end and the cancellation of a reassignment (pure, KIP-455).

Invariants: The original replicas stay until the reassignment completes or is cancelled. It completes only if the target
has as many in-sync replicas as the partition had without the move, and enough for `min.insync.replicas`, as far as the
target's size allows. Kafka completes as soon as the added replicas are in sync, which may leave a single good copy.
"""

from collections.abc import Collection

from msgspec import structs

from metadata.commands import Placement
from metadata.image import Partition


def placement_of(partition: Partition) -> Placement:
    """The partition's current placement."""
    return Placement(
        replicas=partition.replicas,
        adding_replicas=partition.adding_replicas,
        removing_replicas=partition.removing_replicas,
        original_replicas=partition.original_replicas,
    )


def placement_towards(partition: Partition, target: tuple[int, ...]) -> Placement:
    """Return the placement that starts a reassignment to `target`. It replaces any reassignment in progress.

    The target's replicas come first, so that the target's preferred leader is the first candidate in an election.
    """
    original = partition.original_replicas or partition.replicas
    adding = tuple(r for r in target if r not in original)
    removing = tuple(r for r in original if r not in target)
    moving = bool(adding or removing)
    return Placement(
        replicas=(*target, *removing),
        adding_replicas=adding,
        removing_replicas=removing,
        original_replicas=original if moving else (),
    )


def original_placement(partition: Partition) -> Placement:
    """Return the placement that cancels the reassignment: the earlier replicas, in their original order."""
    assert partition.is_reassigning, partition
    return Placement(replicas=partition.original_replicas)


def final_placement(partition: Partition, in_sync: Collection[int], min_in_sync_replicas: int) -> Placement | None:
    """Return the placement that completes the reassignment, or None if there is none or it can't complete yet.

    `in_sync` are the in-sync replicas whose brokers are in service.
    """
    if not partition.is_reassigning or not set(partition.adding_replicas).issubset(in_sync):
        return None
    target = tuple(r for r in partition.replicas if r not in partition.removing_replicas)
    in_sync_before = [r for r in in_sync if r not in partition.adding_replicas]
    needed = min(len(target), max(len(in_sync_before), min_in_sync_replicas))
    if len([r for r in in_sync if r in target]) < needed:
        return None
    return Placement(replicas=target)


def with_placement(partition: Partition, placement: Placement) -> Partition:
    """Return the partition with this placement. Removed replicas stop being in sync or eligible, but `leader` stays."""
    replicas = placement.replicas
    return structs.replace(
        partition,
        replicas=replicas,
        in_sync_replicas=tuple(r for r in partition.in_sync_replicas if r in replicas),
        eligible_leader_replicas=tuple(r for r in partition.eligible_leader_replicas if r in replicas),
        last_known_leader=partition.last_known_leader if partition.last_known_leader in replicas else -1,
        adding_replicas=placement.adding_replicas,
        removing_replicas=placement.removing_replicas,
        original_replicas=placement.original_replicas,
    )
