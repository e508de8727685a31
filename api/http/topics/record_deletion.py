"""`POST .../partitions/{p}/records:trim`: deletes the oldest records of a partition in all replicas (KIP-107).

Any node forwards the request to the leader. Repeating a trim up to an offset does no harm, because the start of a log
only moves forward. So a node turns "all records" into an offset before it forwards the request (P4).
"""

from collections.abc import AsyncIterator
from typing import Annotated, Final

import msgspec
from aiohttp import web
from msgspec import Meta, Struct

from api.http.access.needs import DELETE_TOPIC
from api.http.forwarding.forwarder import RelayedRequest, forwarder_of
from api.http.forwarding.leading import Target, at_leader
from api.http.protocol.answers import Answer
from api.http.protocol.errors import ApiError, Outcome
from api.http.protocol.node_headers import TOPIC_ID
from api.http.protocol.replies import Reply, json_reply
from api.http.reads.isolation import READ_UNCOMMITTED, forwarded_isolation
from api.http.routing.consequences import (
    Proposal,
    ProposedRequest,
    Trimming,
)
from api.http.routing.context import Context
from api.http.routing.declaration import route
from api.http.routing.path_templates import PARTITION
from api.http.routing.paths import ABOUT_LEADER, check_topic_id, is_forwarded, leader_headers
from api.http.routing.route import SecondCopy
from broker.record_deletion import UP_TO_HIGH_WATERMARK, delete_records
from broker.replication.replica import Replica
from metadata.image import Broker, Topic
from metadata.integers import MAX_INT64
from wire.identifiers import uuid_to_text

GRACE_S: Final = 1.0


class Trim(Struct, forbid_unknown_fields=True, omit_defaults=True):
    before_offset: Annotated[int, Meta(ge=0, le=MAX_INT64)] | None
    """The first offset to keep. With null, all records that consumers can read at the moment are deleted."""
    mirror_topic_id: str | None = None
    """Delete only if the topic has this id, and still has `mirror.source`."""


class TrimmedPartition(Answer):
    topic_name: str
    partition_id: int
    log_start_offset: int
    """The first offset that the partition still has."""
    high_watermark: int


async def _consequences(proposed: ProposedRequest) -> AsyncIterator[Proposal]:
    topic = await proposed.topic()
    before_offset = (await proposed.body(Trim)).before_offset
    yield Trimming(topic, proposed.partition(topic), MAX_INT64 if before_offset is None else before_offset)


@route(
    "POST",
    PARTITION + "/records:trim",
    "trimKafkaPartition",
    needs=DELETE_TOPIC,
    second_copy=SecondCopy.RESOLVES_AGAIN,
    consequences=_consequences,
    example={"before_offset": 0},
    answer_headers=ABOUT_LEADER,
    errors={
        409: "`mirror_topic_id` is given, and the topic has no `mirror.source`",
        416: "`before_offset` is beyond the records that can be read",
    },
)
async def post_trim(
    request: web.Request, context: Context, topic: Topic, partition: int, body: Trim
) -> Reply[TrimmedPartition | msgspec.Raw]:
    """Delete the oldest records of a partition.

    Deletes the records below `before_offset`, or all records if `before_offset` is null.
    """
    before_offset = UP_TO_HIGH_WATERMARK if body.before_offset is None else body.before_offset
    node = context.node
    timeout_s = context.settings.admin_timeout_s
    only_mirror = body.mirror_topic_id is not None
    if only_mirror:
        check_topic_id(topic, body.mirror_topic_id)

    async def locally(replica: Replica, leader: Broker) -> tuple[TrimmedPartition | msgspec.Raw, Broker]:
        # The partition's queues must first note which offsets are jobs, so that they can count the lost jobs (Q2).
        await node.shares.before_trim(topic.topic_id, partition)
        log_start_offset = await delete_records(
            replica,
            before_offset,
            image=lambda: node.image,
            purgatory=node.purgatory,
            timeout_s=timeout_s,
            only_mirror=only_mirror,
        )
        trimmed = TrimmedPartition(
            topic_name=topic.name,
            partition_id=partition,
            log_start_offset=log_start_offset,
            high_watermark=replica.high_watermark,
        )
        return trimmed, leader

    async def remotely(leader: Broker) -> tuple[TrimmedPartition | msgspec.Raw, Broker]:
        nonlocal before_offset
        is_relative = before_offset == UP_TO_HIGH_WATERMARK
        offset = await _ask_for_end(target, leader) if is_relative else before_offset
        path = f"/v3/clusters/{node.cluster_id}/topics/{topic.name}/partitions/{partition}/records:trim"
        headers = {"Content-Type": "application/json", TOPIC_ID: uuid_to_text(topic.topic_id)}
        relayed = RelayedRequest(
            "POST",
            path,
            headers,
            msgspec.json.encode(Trim(offset, body.mirror_topic_id)),
            timeout_s + GRACE_S,
            is_repeatable=True,
        )
        try:
            answer = await forwarder_of(context).relay(leader, relayed)
        except ApiError as error:
            # After a clear refusal the next leader is asked for the end again, because it may have more records (S23).
            if error.outcome is Outcome.UNKNOWN:
                before_offset = offset
            raise
        return msgspec.Raw(answer.body), leader

    target = Target(context, topic, partition, may_forward=not is_forwarded(request))
    result, leader = await at_leader(
        target, locally=locally, remotely=remotely, wait_s=context.settings.admin_timeout_s
    )
    return json_reply(result, headers=leader_headers(context, leader))


async def _ask_for_end(target: Target, leader: Broker) -> int:
    """Return the leader's high watermark. The node asks as itself, so that a trim needs no further right."""
    context, topic, partition, _ = target
    answer = await forwarder_of(context).get(
        leader,
        f"/topics/{topic.name}/partitions/{partition}/offset",
        query=forwarded_isolation(READ_UNCOMMITTED),
        topic_id=topic.topic_id,
        timeout_s=context.settings.fetch_timeout_s,
        as_node=True,
    )
    return int(msgspec.json.decode(answer.body)["latest_offset"])
