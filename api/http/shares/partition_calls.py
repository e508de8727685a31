"""Sends an operator's call to the leader of one of a queue's partitions, and retries while the leader changes."""

from typing import Final

from api.http.protocol.errors import RETRIABLE, ApiError, Outcome
from api.http.routing.context import Context
from broker.calls.messages import Answer, BrokerCall
from broker.errors import OutcomeUnknownError
from broker.groups.share.group import ShareGroup
from broker.groups.share.state import NOT_STARTED, SharedPartition
from broker.shares.calls import OPEN_WAIT_S, SAVE_WAIT_S
from metadata.image import Image
from wire.errors import RefusedError

CALL_S: Final = OPEN_WAIT_S + SAVE_WAIT_S + 1.0


def started_partitions(group: ShareGroup, image: Image) -> dict[tuple[str, int], SharedPartition]:
    """Return the partitions that the group reads, by topic name and partition number."""
    return {
        (state.topic_name, partition.partition): partition
        for partition, state in group.partitions()
        if partition.topic_id in image.topics and state.next_offset != NOT_STARTED
    }


async def call_leader(
    context: Context,
    partition: SharedPartition,
    call: BrokerCall[Answer],
    *,
    is_write: bool,
    is_repeatable: bool = True,
) -> Answer:
    """Send a call to the partition's leader and return its response.

    A failed call is retried for up to `leader_wait_s`, at the new leader if the leader has changed. After that this
    raises ApiError (503), whose outcome is unknown if the request `is_write`.
    """
    node, budget = context.node, context.retry_budget()
    while True:
        topic, message = node.image.topics.get(partition.topic_id), "a topic has been deleted meanwhile: retry"
        if topic is not None:
            message = f"{topic.name}-{partition.partition} has no leader now: retry"
            if (leader := node.presumed_leader(node.image, topic, partition.partition)) is not None:
                try:
                    return await node.shares.context.ask_leader(leader.broker_id, call, CALL_S)
                except (RefusedError, OutcomeUnknownError) as error:
                    message = error.message
                if not is_repeatable:  # a leader that refuses may have stored the change all the same
                    raise ApiError(503, RETRIABLE, message, outcome=Outcome.UNKNOWN)
        if topic is None or budget.is_spent:
            failure = ApiError(503, RETRIABLE, message)
            if is_write:
                failure.outcome = Outcome.UNKNOWN
            raise failure
        await budget.pause()
