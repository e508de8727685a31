"""Turn a leader's request to change its in-sync replicas into a command (AlterPartition, KIP-497, KIP-903).

Pure. Refuses a partition's change if the partition has changed since, the sender is not its leader, or a replica may
not join (S9). A replica that leaves stays an eligible leader while too few are in sync for the high watermark to move
(S3).
"""

from uuid import UUID

from metadata.answers import PartitionsChanged
from metadata.applying.broker_entries import registered_broker
from metadata.applying.partition_entries import check_change, partition_of
from metadata.commands import ChangePartitions, PartitionChange
from metadata.deciding.decision_context import DecisionContext
from metadata.deciding.elections import eligible_after
from metadata.deciding.named_partitions import collect_changes
from metadata.image import Partition
from metadata.requests import AlterPartitionRequest, InSyncReplicasChange
from wire.errors import ErrorCode, RefusedError


def alter_partitions(request: AlterPartitionRequest, context: DecisionContext) -> ChangePartitions | PartitionsChanged:
    """Return the command that changes the in-sync replicas, or the answer if every change is refused.

    Raises RefusedError(STALE_BROKER_EPOCH | BROKER_ID_NOT_REGISTERED) unless the sender is registered in its epoch.
    """
    registered_broker(context.image, request.broker_id, request.broker_epoch)
    recalls = set(request.recalls or ())
    changes, refusals = collect_changes(
        context.image, request.changes, lambda requested: _change(request, requested, context, recalls)
    )
    if not changes:
        return PartitionsChanged(index=context.image.applied_index, changed=0, refusals=tuple(refusals))
    return ChangePartitions(
        cause=f"leader {request.broker_id} changed its in-sync replicas",
        changes=tuple(changes),
        refused=tuple(refusals),
    )


def _change(
    request: AlterPartitionRequest,
    requested: InSyncReplicasChange,
    context: DecisionContext,
    recalls: set[tuple[UUID, int]],
) -> PartitionChange:
    image = context.image
    current = partition_of(image, requested.topic_id, requested.partition)
    epochs = dict(requested.in_sync_replicas)
    in_sync = _in_replica_order(current, [broker_id for broker_id, _ in requested.in_sync_replicas])
    is_recall = (requested.topic_id, requested.partition) in recalls
    change = PartitionChange(
        topic_id=requested.topic_id,
        partition=requested.partition,
        expected_partition_epoch=requested.partition_epoch,
        expected_leader_epoch=requested.leader_epoch,
        leader=request.broker_id,
        leader_broker_epoch=request.broker_epoch,
        in_sync_replicas=in_sync,
        eligible_leader_replicas=eligible_after(
            current, in_sync, image.brokers, context.rules_of(image.topics[requested.topic_id])
        ),
        joining_broker_epochs=tuple((r, epochs[r]) for r in in_sync if r not in current.in_sync_replicas),
        last_known_leader=request.broker_id,
        ends_leader_epoch=is_recall and set(in_sync) == set(current.in_sync_replicas),
    )
    check_change(image.brokers, current, change)
    # `check_change` also accepts elections, so without this check an in-sync follower could make itself the leader.
    if (current.leader, current.leader_broker_epoch) != (request.broker_id, request.broker_epoch):
        raise RefusedError(
            ErrorCode.INVALID_REQUEST,
            f"broker {request.broker_id} does not lead in leader epoch {current.leader_epoch}: only the leader changes "
            "the in-sync replicas",
        )
    return change


def _in_replica_order(current: Partition, in_sync: list[int]) -> tuple[int, ...]:
    """Sort `in_sync` in the partition's replica order. A broker that is no replica comes last, and is refused later."""
    order = {broker_id: position for position, broker_id in enumerate(current.replicas)}
    return tuple(sorted(in_sync, key=lambda broker_id: order.get(broker_id, len(order))))
