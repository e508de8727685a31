"""Sends an operator's call to the leader of one of a queue's partitions, and retries while the leader changes."""

from typing import Final

from aiohttp import web

from api.http.access.rights import client_rights
from api.http.forwarding.coordinating import GroupRequest, at_coordinator
from api.http.protocol.errors import NOT_FOUND, RETRIABLE, ApiError, Outcome
from api.http.protocol.group_errors import SHOWN_MAX, share_errors, share_group_not_found
from api.http.routing.context import Context
from api.http.routing.declaration import Responder
from broker.calls.messages import Answer, BrokerCall
from broker.errors import OutcomeUnknownError
from broker.groups.share.group import ShareGroup
from broker.groups.share.state import NOT_STARTED, SharedPartition
from broker.shares.calls import OPEN_WAIT_S, SAVE_WAIT_S
from metadata.access.acls import ResourceType
from metadata.image import Image
from wire.errors import RefusedError

CALL_S: Final = OPEN_WAIT_S + SAVE_WAIT_S + 1.0


async def at_queue_coordinator(request: web.Request, respond: Responder) -> web.StreamResponse:
    """Handle the request at the queue's coordinator, which may take as long as a call to a leader."""
    return await at_coordinator(request, respond, wait_s=CALL_S, not_found=share_group_not_found)


def find_partitions(received: GroupRequest, names: list[tuple[str, int]]) -> list[SharedPartition]:
    """Return the partition for each topic name and number.

    Raise ApiError unless the client may read them all, and the queue reads them all.
    """
    node = received.context.node
    client_rights().check(ResourceType.TOPIC, [topic for topic, _ in names])
    with share_errors(received.group_id):
        partitions = started_partitions(node.shares.coordinator.group(received.group_id), node.image)
    for topic, index in names:
        if (topic, index) not in partitions:
            name = f"partition {index} of topic {topic[:SHOWN_MAX]!r}"
            raise ApiError(404, NOT_FOUND, f"no worker of this group has asked for the jobs of {name}")
    return [partitions[name] for name in names]


def started_partitions(group: ShareGroup, image: Image) -> dict[tuple[str, int], SharedPartition]:
    """Return the partitions that the group reads, by topic name and partition number."""
    return {
        (state.topic_name, partition.partition): partition
        for partition, state in group.partitions()
        if partition.topic_id in image.topics and state.next_offset != NOT_STARTED
    }


async def call_leader(
    context: Context, partition: SharedPartition, call: BrokerCall[Answer], *, is_write: bool
) -> Answer:
    """Send a call to the partition's leader and return its response.

    A failed call is retried for up to `leader_wait_s`, at the new leader if the leader has changed. After that this
    raises ApiError (503), whose outcome is unknown if the request `is_write`.
    """
    node = context.node
    budget = context.retry_budget()
    while True:
        topic = node.image.topics.get(partition.topic_id)
        message = "a topic has been deleted meanwhile: retry"
        if topic is not None:
            message = f"{topic.name}-{partition.partition} has no leader now: retry"
            if (leader := node.presumed_leader(node.image, topic, partition.partition)) is not None:
                try:
                    return await node.shares.context.ask_leader(leader.broker_id, call, CALL_S)
                except (RefusedError, OutcomeUnknownError) as error:
                    message = error.message
        if topic is None or budget.is_spent:
            failure = ApiError(503, RETRIABLE, message)
            if is_write:
                failure.outcome = Outcome.UNKNOWN
            raise failure
        await budget.pause()
