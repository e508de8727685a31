"""Commits the offsets of an atomic batch at the group's coordinator, as a compare-and-set.

The offsets are pending until the transaction's marker arrives (T5).

Invariant: the offsets are written only if no other commit of their partitions is under way, and each consumed range
begins at the committed offset. A range may also begin later if no record lies in between, because markers and aborted
or deleted records use up offsets. So if two batches have consumed the same record, one of them is refused. If the group
has no committed offset, the instance's first position takes its place.
"""

import asyncio
from collections.abc import Collection, Mapping
from typing import Final

from api.http.atomic.calls import CommitConsumed, ConsumedRange, OffsetsRefusal
from api.http.consumers.consumer_instance import AT_ONCE, OUT_OF_RANGE, ConsumerInstance
from api.http.consumers.instances import Instances
from api.http.protocol.errors import DAMAGED, ApiError, bad_request, topic_not_found
from api.http.protocol.group_errors import OFFSET_MOVED, coordinator_error, group_not_empty, instance_not_found
from api.http.protocol.in_flight import count_request_bytes
from api.http.reads.batch_records import records_in
from api.http.reads.leader_reads import FetchQuery, fetch_batches
from api.http.routing.context import Context
from broker.access.audit import REQUESTER
from broker.access.identity import Identity, node_principal
from broker.appends.retries import Retries
from broker.groups.group import GroupState
from broker.groups.offsets import CommittedOffset, TopicPartition
from broker.node import Node
from broker.transactions.calls import REPLICAS_WAIT_MS
from broker.transactions.host import RETRIABLE
from metadata.access.access_state import AccessControl
from wire.errors import ErrorCode, RefusedError

GAP_FETCH_BYTES: Final = 16 * 1024
_RETRIABLE: Final = RETRIABLE | {
    ErrorCode.ILLEGAL_GENERATION,
    ErrorCode.REBALANCE_IN_PROGRESS,
    ErrorCode.REQUEST_TIMED_OUT,
    ErrorCode.UNKNOWN_MEMBER_ID,
    ErrorCode.UNSTABLE_OFFSET_COMMIT,
    ErrorCode.UNSUPPORTED_VERSION,  # the coordinator is starting
}

_Committed = dict[TopicPartition, int | None]


async def send_offsets(node: Node, call: CommitConsumed, retries: Retries) -> None:
    """Ask the group's coordinator to add the offsets to the transaction, and raise its refusal as an ApiError."""
    group_id = call.offsets.consumer_group_id
    if not node.groups.has_topic:
        raise instance_not_found(group_id, call.offsets.instance_id)
    refusal = await retries.run(
        lambda: node.calls.call(node.groups.coordinator_of(group_id).broker_id, call), _RETRIABLE
    )
    if refusal is not None:
        raise ApiError(refusal.status, refusal.error_code, refusal.message, details=refusal.details)


async def commit_consumed(context: Context, instances: Instances, asked: CommitConsumed) -> OffsetsRefusal | None:
    """Handle a `CommitConsumed` call at the group's coordinator. Return None, or the refusal for the client."""
    instance = instances.find(asked.offsets.consumer_group_id, asked.offsets.instance_id)
    # To another principal, the instance looks as if it did not exist.
    if instance and instance.owner != asked.principal and context.node.authorizer.control is AccessControl.ON:
        instance = None
    try:
        async with asyncio.timeout(REPLICAS_WAIT_MS / 1000):
            await _compare_and_set(context, instances, instance, asked)
    except TimeoutError:
        raise RefusedError(ErrorCode.REQUEST_TIMED_OUT, "the group's offsets were not written in time") from None
    except ApiError as error:
        # Confirm before refusing that this broker is still the coordinator (S23). At a successor the instance may
        # exist, and an earlier attempt of this write may have been committed.
        await context.node.groups.shard(asked.offsets.consumer_group_id).confirm()
        if instance is not None and error.status == 409:  # the client drops the batch, and reads its records again
            instance.rewind(_ranges_of(asked))
        return OffsetsRefusal(error.status, error.error_code, error.message, error.details)
    return None


def _ranges_of(asked: CommitConsumed) -> dict[TopicPartition, ConsumedRange]:
    return {
        TopicPartition(consumed.topic_name, consumed.partition_id): consumed for consumed in asked.offsets.partitions
    }


async def _compare_and_set(
    context: Context, instances: Instances, instance: ConsumerInstance | None, asked: CommitConsumed
) -> None:
    """Write the offsets into the transaction. Refuse if they skip or repeat records, or the instance may not commit."""
    group_id = asked.offsets.consumer_group_id
    ranges = _ranges_of(asked)
    shard = context.node.groups.shard(group_id)
    # An earlier try of this call has written the offsets. They are pending, so the check below would wait for this very
    # transaction. The caller aborts it and starts another.
    if shard.replica.log.has_open_transaction(*asked.producer):
        raise RefusedError(ErrorCode.TRANSACTION_ABORTABLE, "the outcome of writing the group's offsets is unknown")
    if instance is not None and instance.settings.auto_commit:
        raise bad_request(
            f"instance {instance.instance_id!r} auto-commits even the records of a failed batch: create one"
            " without auto.commit.enable"
        )
    committed = _stable_offsets(context.node, group_id, ranges)
    # Compare the offsets before checking the instance, so that a repeated request learns that its records are consumed
    # even if the instance is gone.
    for partition, offset in committed.items():
        if offset is not None and offset > ranges[partition].start:
            raise _moved_error(ranges[partition], f"the group has committed offset {offset}", committed)
    if instance is None:
        raise instance_not_found(group_id, asked.offsets.instance_id)
    with instances.keep(instance):
        await _check_owner(context.node, instance, ranges)
        await _check_nothing_skipped(context, instance, ranges, committed)
        await _write(context.node, instance, asked, committed)


def _stable_offsets(node: Node, group_id: str, partitions: Collection[TopicPartition]) -> _Committed:
    """Return each partition's committed offset, or None. Raise a retriable error if a commit is under way for any."""
    stable = node.groups.stable_offsets(group_id, partitions)
    if len(stable) < len(partitions):
        raise _unstable_error(group_id)
    return {partition: None if found is None else found.offset for partition, found in stable.items()}


async def _check_owner(node: Node, instance: ConsumerInstance, ranges: Collection[TopicPartition]) -> None:
    """Raise an error unless the instance owns these partitions and may commit their offsets for the group."""
    if not await instance.wait_until_assigned(0):
        raise RefusedError(ErrorCode.REBALANCE_IN_PROGRESS, f"group {instance.group_id!r} is rebalancing")
    instance.check_owned(ranges)
    group = node.groups.group(instance.group_id)
    # An instance whose client assigned the partitions is no member, so it may commit only while the group is empty.
    if group is not None and not instance.topics and group.state is not GroupState.EMPTY:
        raise group_not_empty(instance.group_id, max(1, len(group.members)))


async def _write(node: Node, instance: ConsumerInstance, asked: CommitConsumed, committed: _Committed) -> None:
    """Write the offsets as pending in the transaction, provided that the group's offsets still equal `committed`."""
    ends = {partition: consumed.end for partition, consumed in _ranges_of(asked).items()}

    # The earlier checks were followed by awaits, so this repeats them in the same loop iteration as the write.
    def precondition() -> None:
        instance.check()
        if _stable_offsets(node, instance.group_id, ends) != committed or not instance.assignment >= ends.keys():
            raise _unstable_error(instance.group_id)
        for partition in ends:
            if node.image.topic(partition.topic) is None:  # a new topic of its name would inherit the offset (S17)
                raise topic_not_found(partition.topic)
        instance.on_pending_commit(ends)

    commit = instance.commit_of({partition: CommittedOffset(end) for partition, end in ends.items()})
    codes = await node.participant.commit_offsets(
        asked.transactional_id, asked.producer, commit, adds=True, precondition=precondition
    )
    for code in filter(None, codes.values()):
        if code in (ErrorCode.INVALID_COMMIT_OFFSET_SIZE, ErrorCode.POLICY_VIOLATION):
            raise coordinator_error(code, instance.group_id)
        raise RefusedError(code, f"the group's coordinator has not taken the offsets ({code.name})")


async def _check_nothing_skipped(
    context: Context, instance: ConsumerInstance, ranges: Mapping[TopicPartition, ConsumedRange], committed: _Committed
) -> None:
    """Raise 409 if a record lies between a partition's committed offset and the start of its consumed range."""
    starts = {
        partition: instance.first_positions.get(partition) if at is None else at for partition, at in committed.items()
    }
    gaps = [
        (ranges[partition], at) for partition, at in starts.items() if at is not None and at < ranges[partition].start
    ]
    for first in range(0, len(gaps), AT_ONCE):
        some = gaps[first : first + AT_ONCE]
        found = await asyncio.gather(*(_find_skipped(context, instance, *gap) for gap in some))
        for (consumed, _), skipped in zip(some, found, strict=True):
            if skipped is not None:
                raise _moved_error(consumed, f"the group has not consumed offset {skipped}", committed)


async def _find_skipped(context: Context, instance: ConsumerInstance, consumed: ConsumedRange, at: int) -> int | None:
    """Return the first offset from `at` up to the consumed range that has a record or may still get one, or None.

    Run it in a task of its own, because it sets the task's requester to this node.
    """
    if (topic := context.node.image.topic(consumed.topic_name)) is None:
        raise topic_not_found(consumed.topic_name)
    REQUESTER.set(Identity(node_principal(context.node.broker_id), "", is_node=True))
    held = count_request_bytes(context.in_flight)
    while at < consumed.start:
        query = FetchQuery(at, None, GAP_FETCH_BYTES, 1, 0, instance.settings.isolation, max_records=1)
        try:
            batches = await fetch_batches(context, topic, consumed.partition_id, query, may_forward=True)
            runs, following = records_in(batches, max_records=1)
        except ApiError as error:
            if error.status != OUT_OF_RANGE and error.error_code != DAMAGED:
                raise RefusedError(ErrorCode.REQUEST_TIMED_OUT, error.message) from None
            # Deleted records do not count as skipped, so go on at the log's start. Damage counts as a record.
            runs = []
            following = error.details.get("earliest_offset", at)
        finally:
            held.set_answer_unchecked(0)
        if runs:
            offset = runs[0][1][0].offset
            return offset if offset < consumed.start else None
        if following <= at:
            return at
        at = following
    return None


def _unstable_error(group_id: str) -> RefusedError:
    return RefusedError(ErrorCode.UNSTABLE_OFFSET_COMMIT, f"another commit of group {group_id!r} is under way")


def _moved_error(consumed: ConsumedRange, reason: str, committed: _Committed) -> ApiError:
    message = (
        f"from is {consumed.start} for partition {consumed.partition_id} of topic {consumed.topic_name!r}, but"
        f" {reason}: drop this batch and poll again; the instance resumes at the committed offsets"
    )
    offsets = [
        {"topic_name": partition.topic, "partition_id": partition.partition, "offset": at}
        for partition, at in committed.items()
    ]
    return ApiError(409, OFFSET_MOVED, message, details={"offsets": offsets})
