"""Turns a broker's reports of lost, shortened and returned replicas into commands (pure, S3, S18, S19, S30)."""

from collections.abc import Collection
from typing import Final, Literal

from msgspec import UNSET, UnsetType, structs

from metadata import features
from metadata.answers import AdminAnswer, Done
from metadata.applying.broker_entries import registered_broker
from metadata.applying.failure_entries import with_returned_replica
from metadata.commands import ChangePartitions, Command, PartitionChange
from metadata.deciding.decision_context import DecisionContext
from metadata.deciding.elections import next_state, raise_partition_epoch
from metadata.image import Image, Partition, SyncedEnds
from metadata.requests import LostReplicasRequest, ReturnedReplicasRequest
from wire.errors import ErrorCode, RefusedError

COPIES_MIN: Final = 2
"""How many other replicas must have all records before a full follower deletes its own."""
_CAUSES: Final[dict[str, Literal["hole", "damage"] | UnsetType]] = {
    "SHORTENED": UNSET,
    "HOLE": "hole",
    "ACCEPTED": "damage",
}


def lost_replicas(request: LostReplicasRequest, context: DecisionContext) -> Command | AdminAnswer:
    """Return the command that takes a broker's lost replicas out of the in-sync and eligible replicas, or `Done`."""
    broker = context.image.brokers.get(request.broker_id)
    if broker is None or broker.epoch != request.broker_epoch:
        raise RefusedError(
            ErrorCode.STALE_BROKER_EPOCH,
            f"broker_epoch {request.broker_epoch} of broker {request.broker_id} is not its current one",
        )
    if request.loss in _CAUSES:
        return _log_losses(request, context.image)
    changes = []
    for topic_id, index in dict.fromkeys(request.replicas):
        partition = context.image.partition(topic_id, index)
        if partition is None or broker.broker_id not in partition.replicas:
            continue
        if request.loss == "DAMAGED" and len(partition.replicas) == 1:
            continue  # S18: the only replica goes on serving its intact records
        rules = context.rules_of(context.image.topics[topic_id])
        minimum = rules.min_in_sync_replicas
        if request.loss == "GAP" and not can_spare(partition, broker.broker_id, minimum):
            continue
        gap_ids = context.fitness.gap_ids(topic_id, index)
        if request.loss == "FULL" and not can_drop_copy(partition, broker.broker_id, minimum, gap_ids):
            continue
        lost = frozenset((broker.broker_id,))
        change = next_state(
            topic_id,
            index,
            partition,
            context.image.brokers,
            rules,
            lost=lost,
            full=context.passed_over,
            gap_ids=gap_ids,
        )
        # The epochs rise even if nothing else changes, so that a leader with an old state can't add the replica to the
        # in-sync replicas.
        change = change or raise_partition_epoch(topic_id, index, partition, context.image.brokers)
        changes.append(structs.replace(change, ends_leader_epoch=True))
    if not changes:
        return Done(index=context.image.applied_index)
    return ChangePartitions(
        cause=f"broker {broker.broker_id} lost replicas",
        changes=tuple(changes),
        offline_ends=_ends_of_last_replicas(request, context.image, changes) or UNSET,
    )


def can_spare(partition: Partition, broker_id: int, min_in_sync_replicas: int) -> bool:
    """Return whether a replica with an inner gap may be emptied now.

    A leader never may, so the last complete replica keeps leading. If writes would stop, replicas go one at a time.
    """
    in_sync = partition.in_sync_replicas
    if partition.leader in (-1, broker_id):
        return False
    has_spare = len(in_sync) > partition.in_sync_replicas_needed(min_in_sync_replicas)
    return broker_id not in in_sync or has_spare or len(in_sync) == len(partition.replicas)


def can_drop_copy(
    partition: Partition, broker_id: int, min_in_sync_replicas: int, gap_ids: Collection[int] = ()
) -> bool:
    """Return whether a follower may delete its intact log, in order to copy its leader's smaller log (S21).

    Only replicas that are in sync and have no gap count, so followers that ask at once never count on each other.
    """
    is_electable = broker_id in (*partition.in_sync_replicas, *partition.eligible_leader_replicas)
    if is_electable or partition.leader == -1:
        return False
    intact_ids = set(partition.in_sync_replicas).difference(gap_ids)
    return len(intact_ids) >= max(COPIES_MIN, min_in_sync_replicas)


def _ends_of_last_replicas(request: LostReplicasRequest, image: Image, changes: list[PartitionChange]) -> SyncedEnds:
    """Return the reported ends of the replicas with which their partitions lose the last complete replica."""
    if image.cluster_metadata_version < features.RETURNED_REPLICAS:
        return ()
    if image.brokers[request.broker_id].lost_everything:
        return ()  # its replicas are empty, even if no election has taken them out of the in-sync replicas yet
    last = set()
    for change in changes:
        before = image.topics[change.topic_id].partitions[change.partition]
        was_complete = request.broker_id in (*before.in_sync_replicas, *before.eligible_leader_replicas)
        if was_complete and not (change.in_sync_replicas or change.eligible_leader_replicas):
            last.add((change.topic_id, change.partition, request.broker_id))
    ends = request.synced_ends or ()
    return tuple((topic_id, index, end) for topic_id, index, end in ends if (topic_id, index, end.broker_id) in last)


def returned_replicas(request: ReturnedReplicasRequest, context: DecisionContext) -> Command | AdminAnswer:
    """Return the command that elects the broker in those of the partitions that still wait for it, or `Done`."""
    image = context.image
    changes = []
    broker = registered_broker(image, request.broker_id, request.broker_epoch)
    for topic_id, index, partition_epoch in dict.fromkeys(request.replicas):
        partition = image.partition(topic_id, index)
        if partition is None or partition.partition_epoch != partition_epoch:
            continue
        if (topic := image.topics[topic_id]).offline_end(index) is not None:
            returned = with_returned_replica(topic, index, partition)
            change = next_state(topic_id, index, returned, image.brokers, context.rules_of(topic))
            if change is not None and change.leader == broker.broker_id:
                changes.append(change)
    if not changes:
        return Done(index=image.applied_index)
    return ChangePartitions(
        cause=f"replicas of broker {broker.broker_id} are back", changes=tuple(changes), election="returned"
    )


def _log_losses(request: LostReplicasRequest, image: Image) -> Command | AdminAnswer:
    """Return the command that notes a log loss in each partition that the broker with the shorter log may lead next.

    The note lets groups move their commits back (G4). A partition that has a leader loses nothing, because the shorter
    log only catches up with that leader. An accepted loss is the leader's own. Return `Done` if no partition needs
    the note.
    """
    if image.cluster_metadata_version < features.LOG_LOSSES:
        return Done(index=image.applied_index)
    changes = []
    for topic_id, index in dict.fromkeys(request.replicas):
        partition = image.partition(topic_id, index)
        if partition is None:
            continue
        has_leader = image.leader_of(image.topics[topic_id], index) is not None
        if (partition.leader != request.broker_id) if request.loss == "ACCEPTED" else has_leader:
            continue
        # A last leader that has crashed is not eligible now, but it will be again if the others have crashed too.
        candidates = (*partition.in_sync_replicas, *partition.eligible_leader_replicas, partition.last_known_leader)
        if request.broker_id in candidates:
            change = raise_partition_epoch(topic_id, index, partition, image.brokers)
            changes.append(structs.replace(change, ends_leader_epoch=True))
    if not changes:
        return Done(index=image.applied_index)
    return ChangePartitions(
        cause=f"logs of broker {request.broker_id} are shorter",
        changes=tuple(changes),
        is_cut=True,
        loss_cause=_CAUSES[request.loss],
    )
