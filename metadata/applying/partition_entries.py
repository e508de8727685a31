"""Apply changes of leaders, in-sync replicas and placements: a compare-and-set for each partition (S9).

A change that is stale or breaks an invariant is refused; the others of the same entry are applied.

Invariants (S4): every change raises the partition epoch by one. A change of the leader or its broker epoch raises the
leader epoch by one, so no two leaders share a leader epoch, and a restarted leader gets a new one (S10). Only a replica
that was in sync or eligible can become eligible or leader, except in an unclean election (S3, L2), and except
for the last such replica when it returns after an error of its disk (S30).
"""

from collections.abc import Mapping
from uuid import UUID

from msgspec import structs

from metadata import bounds, features
from metadata.answers import PartitionRefusal, PartitionsChanged
from metadata.applying.apply_result import ApplyResult
from metadata.applying.failure_entries import with_failures, with_returned_replica, without_past_crashes
from metadata.applying.keeping_entries import with_moves
from metadata.applying.log_loss_entries import with_log_losses, with_loss
from metadata.commands import ChangePartitions, PartitionChange, Placement
from metadata.delta import NOTHING, Delta
from metadata.image import EPOCH_STEP, Broker, Image, LossCause, Partition, Topic
from wire.errors import ErrorCode, RefusedError


def change_partitions(image: Image, index: int, command: ChangePartitions) -> ApplyResult:
    partitions: dict[UUID, list[Partition]] = {}
    changed: dict[UUID, set[int]] = {}
    unclean_epochs: dict[UUID, dict[int, int]] = {}
    lost: dict[UUID, list[int]] = {}
    refusals: list[PartitionRefusal] = []
    moves: list[PartitionChange] = []
    for change in command.changes:
        try:
            current = partition_of(image, change.topic_id, change.partition)
            # Check against the state that earlier changes of this same command have left.
            if (changing := partitions.get(change.topic_id)) is not None:
                current = changing[change.partition]
            _check_in_command(image, command, current, change)
        except RefusedError as error:
            refusals.append(_refusal(change, error))
            continue
        if change.topic_id not in partitions:
            partitions[change.topic_id] = list(image.topics[change.topic_id].partitions)
        partitions[change.topic_id][change.partition] = state = _next(current, change)
        if change.unclean and _may_have_two_histories(image, current):
            unclean_epochs.setdefault(change.topic_id, {})[change.partition] = state.leader_epoch
        if change.unclean or command.is_cut:
            lost.setdefault(change.topic_id, []).append(change.partition)
        changed.setdefault(change.topic_id, set()).add(change.partition)
        if change.placement is not None:
            moves.append(change)
    answer = PartitionsChanged(
        index=index, changed=len(command.changes) - len(refusals), refusals=(*command.refused, *refusals)
    )
    if not changed:
        return ApplyResult(image, NOTHING, answer)
    throttle = command.replication_throttle_bytes_per_s or image.replication_throttle_bytes_per_s
    topics = {t: structs.replace(image.topics[t], partitions=tuple(states)) for t, states in partitions.items()}
    topics |= {topic_id: _with_unclean_epochs(topics[topic_id], epochs) for topic_id, epochs in unclean_epochs.items()}
    topics |= {topic_id: with_log_losses(image, topics[topic_id], indexes) for topic_id, indexes in lost.items()}
    topics = {topic_id: with_failures(image, topic, changed[topic_id], command) for topic_id, topic in topics.items()}
    after = structs.replace(image, topics={**image.topics, **topics}, replication_throttle_bytes_per_s=throttle)
    cause: LossCause = command.loss_cause or ("shorter log" if command.is_cut else "unclean election")
    after = with_loss(without_past_crashes(after), index, cause, lost)
    if moves:
        after = with_moves(image, after, command, moves)
    return ApplyResult(
        after,
        Delta(
            changed_brokers=frozenset(b for b, broker in after.brokers.items() if broker is not image.brokers[b]),
            changed_partitions={t: frozenset(indexes) for t, indexes in changed.items()},
            replication_throttle_changed=throttle != image.replication_throttle_bytes_per_s,
        ),
        answer,
    )


def _check_in_command(image: Image, command: ChangePartitions, current: Partition, change: PartitionChange) -> None:
    if command.election == "returned":
        current = with_returned_replica(image.topics[change.topic_id], change.partition, current)
    check_change(image.brokers, current, change)


def _with_unclean_epochs(topic: Topic, epochs: Mapping[int, int]) -> Topic:
    return structs.replace(topic, unclean_epochs={**(topic.unclean_epochs or {}), **epochs})


def _may_have_two_histories(image: Image, partition: Partition) -> bool:
    """Whether the partition has been through a recovery, and the metadata version allows `Topic.unclean_epochs`.

    A recovery shows in the leader epoch, which it raises by at least `EPOCH_STEP`.
    """
    return partition.leader_epoch >= EPOCH_STEP and image.cluster_metadata_version >= features.TIMELINES


def _next(current: Partition, change: PartitionChange) -> Partition:
    """Return the partition after a change that has passed `check_change`, with its new epochs."""
    elected = (change.leader, change.leader_broker_epoch) != (current.leader, current.leader_broker_epoch)
    placement = placement_after(current, change)
    loses_one = not set(current.replicas) <= set(placement.replicas)
    return Partition(
        replicas=placement.replicas,
        in_sync_replicas=change.in_sync_replicas,
        eligible_leader_replicas=change.eligible_leader_replicas,
        leader=change.leader,
        leader_epoch=current.leader_epoch + (elected or loses_one or change.ends_leader_epoch),
        leader_broker_epoch=change.leader_broker_epoch,
        partition_epoch=current.partition_epoch + 1,
        last_known_leader=change.last_known_leader,
        adding_replicas=placement.adding_replicas,
        removing_replicas=placement.removing_replicas,
        original_replicas=placement.original_replicas,
    )


def placement_after(current: Partition, change: PartitionChange) -> Placement:
    """The partition's placement after the change."""
    if change.placement is not None:
        return change.placement
    return Placement(
        replicas=current.replicas,
        adding_replicas=current.adding_replicas,
        removing_replicas=current.removing_replicas,
        original_replicas=current.original_replicas,
    )


def _refusal(change: PartitionChange, error: RefusedError) -> PartitionRefusal:
    message = error.message[: bounds.MAX_MESSAGE_CHARACTERS]
    return PartitionRefusal(topic_id=change.topic_id, partition=change.partition, code=error.code, message=message)


def partition_of(image: Image, topic_id: UUID, partition: int) -> Partition:
    """Return the partition's state. Raises RefusedError(UNKNOWN_TOPIC_ID | UNKNOWN_TOPIC_OR_PARTITION)."""
    topic = image.topics.get(topic_id)
    if topic is None:
        raise RefusedError(ErrorCode.UNKNOWN_TOPIC_ID, f"topic_id {topic_id} does not exist")
    if not 0 <= partition < len(topic.partitions):
        raise RefusedError(
            ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
            f"partition {partition} of topic {topic.name!r} does not exist: it has {len(topic.partitions)}",
        )
    return topic.partitions[partition]


def check_change(brokers: Mapping[int, Broker], current: Partition, change: PartitionChange) -> None:
    """Raise RefusedError if the change is stale or breaks an invariant of the partition."""
    _check_epochs(current, change)
    if change.placement is not None:
        _check_placement(brokers, current, change.placement)
    _check_sets(current, change)
    if change.leader != -1:
        _check_leader(brokers, current, change)
    for broker_id in set(change.in_sync_replicas).difference(current.in_sync_replicas):
        _check_joiner(brokers, broker_id, dict(change.joining_broker_epochs).get(broker_id))


def _check_epochs(current: Partition, change: PartitionChange) -> None:
    if change.expected_leader_epoch > current.leader_epoch:
        raise RefusedError(
            ErrorCode.UNKNOWN_LEADER_EPOCH,
            f"expected_leader_epoch {change.expected_leader_epoch} is above the current {current.leader_epoch}",
        )
    if change.expected_leader_epoch != current.leader_epoch:
        raise RefusedError(
            ErrorCode.FENCED_LEADER_EPOCH,
            f"the partition is at leader epoch {current.leader_epoch}; the change expects "
            f"{change.expected_leader_epoch}",
        )
    if change.expected_partition_epoch != current.partition_epoch:
        raise RefusedError(
            ErrorCode.INVALID_UPDATE_VERSION,
            f"the partition is at partition epoch {current.partition_epoch}; the change expects "
            f"{change.expected_partition_epoch}",
        )


def _check_placement(brokers: Mapping[int, Broker], current: Partition, placement: Placement) -> None:
    """Raise RefusedError unless the placement is consistent and its new replicas are marked as being added."""
    replicas = set(placement.replicas)
    adding, removing, original = (
        set(ids) for ids in (placement.adding_replicas, placement.removing_replicas, placement.original_replicas)
    )
    lengths = [len(ids) for ids in (replicas, adding, removing, original)]
    consistent = (
        lengths == list(map(len, structs.astuple(placement)))
        and adding | removing <= replicas
        and not adding & removing
        and original == (replicas - adding if adding or removing else set())
    )
    if not consistent:
        raise RefusedError(
            ErrorCode.INVALID_REPLICA_ASSIGNMENT,
            f"replicas {placement.replicas}, adding {placement.adding_replicas}, removing "
            f"{placement.removing_replicas} and original {placement.original_replicas} are no placement",
        )
    unknown = sorted(replicas - brokers.keys())
    if unknown or not adding.issuperset(replicas - set(current.replicas)):
        raise RefusedError(
            ErrorCode.INVALID_REPLICA_ASSIGNMENT,
            f"replicas {placement.replicas} name brokers that are not registered ({unknown}) or not added first",
        )


def _check_sets(current: Partition, change: PartitionChange) -> None:
    in_sync = change.in_sync_replicas
    eligible = change.eligible_leader_replicas
    named = {*in_sync, *eligible}
    replicas = placement_after(current, change).replicas
    if len(named) != len(in_sync) + len(eligible) or not named.issubset(replicas):
        raise RefusedError(
            ErrorCode.INVALID_REQUEST,
            f"in_sync_replicas {in_sync} and eligible_leader_replicas {eligible} must be disjoint parts of the "
            f"replicas {replicas}",
        )
    if change.last_known_leader not in (-1, *replicas):
        raise RefusedError(ErrorCode.INVALID_REQUEST, f"last_known_leader {change.last_known_leader} is no replica")
    sources = {*current.in_sync_replicas, *current.eligible_leader_replicas}
    # If every candidate has crashed, the last known leader may become eligible again (`elections._eligible`).
    last_resort = not in_sync and eligible == (current.last_known_leader,)
    if not sources.issuperset(eligible) and not last_resort:
        raise RefusedError(
            ErrorCode.INELIGIBLE_REPLICA,
            f"eligible_leader_replicas {eligible} must come from those in sync or eligible before: {sorted(sources)}",
        )


def _check_leader(brokers: Mapping[int, Broker], current: Partition, change: PartitionChange) -> None:
    broker = brokers.get(change.leader)
    if broker is None or broker.epoch != change.leader_broker_epoch:
        raise RefusedError(
            ErrorCode.STALE_BROKER_EPOCH,
            f"leader {change.leader} is not registered under broker_epoch {change.leader_broker_epoch}",
        )
    stays = (change.leader, change.leader_broker_epoch) == (current.leader, current.leader_broker_epoch)
    # A stopping broker may keep a leadership that it has, but must not get a new one.
    if broker.fenced or not (stays or broker.in_service):
        raise RefusedError(ErrorCode.INELIGIBLE_REPLICA, f"leader {change.leader} is fenced or about to stop")
    if change.leader not in change.in_sync_replicas:
        raise RefusedError(ErrorCode.INVALID_REQUEST, f"leader {change.leader} must be one of in_sync_replicas")
    sources = (*current.in_sync_replicas, *current.eligible_leader_replicas)
    if change.leader not in sources and not change.unclean:
        raise RefusedError(
            ErrorCode.INELIGIBLE_REPLICA,
            f"leader {change.leader} was neither in sync nor eligible: only an unclean election may choose it",
        )


def _check_joiner(brokers: Mapping[int, Broker], broker_id: int, epoch: int | None) -> None:
    broker = brokers.get(broker_id)
    if broker is None or broker.epoch != epoch or not broker.in_service:
        raise RefusedError(
            ErrorCode.INELIGIBLE_REPLICA,
            f"replica {broker_id} can't join in_sync_replicas: not in service under broker_epoch {epoch}",
        )
