"""Turns a request to reassign partitions, or to cancel reassignments, into a command (pure, KIP-455).

A target is refused if it names a broker twice, names an unknown broker, or adds a broker that is not in service. A
change that would leave the partition without a leader is refused too.
"""

from metadata.answers import PartitionsChanged
from metadata.commands import ChangePartitions, PartitionChange, Placement
from metadata.deciding.decision_context import DecisionContext
from metadata.deciding.elections import next_state, removes_donor
from metadata.deciding.named_partitions import collect_changes, find_partition
from metadata.image import Partition
from metadata.reassignments import original_placement, placement_of, placement_towards, with_placement
from metadata.requests import PartitionReassignment, ReassignPartitionsRequest
from wire.errors import ErrorCode, RefusedError


def reassign_partitions(
    request: ReassignPartitionsRequest, context: DecisionContext
) -> ChangePartitions | PartitionsChanged:
    """Return the command that starts or cancels the moves, or the answer if nothing changes or with `validate_only`."""
    changes, refusals = collect_changes(
        context.image,
        request.assignments,
        lambda requested: _change(requested, context, may_resize=request.allow_replication_factor_change),
    )
    if not changes or request.validate_only:
        return PartitionsChanged(index=context.image.applied_index, changed=len(changes), refusals=tuple(refusals))
    return ChangePartitions(
        cause="an operator moves partitions",
        changes=tuple(changes),
        refused=tuple(refusals),
        replication_throttle_bytes_per_s=request.throttle_bytes_per_s,
    )


def _change(requested: PartitionReassignment, context: DecisionContext, *, may_resize: bool) -> PartitionChange | None:
    topic, partition = find_partition(context.image, requested)
    if requested.replicas and not may_resize and len(requested.replicas) != partition.target_count:
        raise RefusedError(
            ErrorCode.INVALID_REPLICATION_FACTOR,
            f"replicas {list(requested.replicas)} would change the replication factor from {partition.target_count}, "
            "which the request forbids",
        )
    placement = _requested_placement(requested, partition, context)
    if placement == placement_of(partition):
        return None
    _check_keeps_all_records(partition, placement)
    gap_ids = context.fitness.gap_ids(topic.topic_id, requested.partition)
    if removes_donor(partition.in_sync_replicas, placement, context.image.brokers, gap_ids):
        raise RefusedError(
            ErrorCode.INVALID_REPLICA_ASSIGNMENT,
            "a replica that would stay is damaged, and one that would go may have the only intact copy: run "
            f"`kraft partition repair {topic.name}-{requested.partition}` first",
        )
    change = next_state(
        topic.topic_id,
        requested.partition,
        partition,
        context.image.brokers,
        context.rules_of(topic),
        placement=placement,
        full=context.passed_over,
        gap_ids=gap_ids,
    )
    if change is not None and change.leader == -1 and partition.leader != -1:
        raise RefusedError(
            ErrorCode.INVALID_REPLICA_ASSIGNMENT,
            f"partition {requested.partition} of topic {topic.name!r} would have no leader: of the replicas "
            f"{list(placement.replicas)} none is online and in sync; wait until one is",
        )
    return change


def _requested_placement(requested: PartitionReassignment, partition: Partition, context: DecisionContext) -> Placement:
    if requested.replicas is None:
        if not partition.is_reassigning:
            raise RefusedError(
                ErrorCode.NO_REASSIGNMENT_IN_PROGRESS,
                f"partition {requested.partition} is not being moved: nothing to cancel",
            )
        return original_placement(partition)
    _check_target(requested.replicas, context)
    placement = placement_towards(partition, requested.replicas)
    absent = [r for r in placement.adding_replicas if r not in context.usable_brokers]
    if absent:
        raise RefusedError(
            ErrorCode.INVALID_REPLICA_ASSIGNMENT,
            f"broker {absent[0]} is offline and could not catch up: bring it back first; online are "
            f"{list(context.usable_brokers)}",
        )
    return placement


def _check_target(replicas: tuple[int, ...], context: DecisionContext) -> None:
    problem = None
    if not replicas:
        problem = "replicas is empty: name at least one broker, or cancel the move"
    elif len(set(replicas)) != len(replicas):
        problem = f"replicas {list(replicas)} name a broker twice"
    elif unknown := [r for r in replicas if r not in context.image.brokers]:
        problem = f"broker {unknown[0]} is not registered; registered are {sorted(context.image.brokers)}"
    if problem is not None:
        raise RefusedError(ErrorCode.INVALID_REPLICA_ASSIGNMENT, problem)


def _check_keeps_all_records(partition: Partition, placement: Placement) -> None:
    """Raise RefusedError if no replica that holds all acknowledged records would be left (S3)."""
    after = with_placement(partition, placement)
    held_by = {*partition.in_sync_replicas, *partition.eligible_leader_replicas}
    if held_by and not (after.in_sync_replicas or after.eligible_leader_replicas):
        raise RefusedError(
            ErrorCode.INVALID_REPLICA_ASSIGNMENT,
            f"only {sorted(held_by)} hold all acknowledged records and none of them is among {list(after.replicas)}: "
            "wait until one of those is in sync",
        )
