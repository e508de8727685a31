"""The routes that show a topic's partitions and replicas, and the offsets of one partition."""

from typing import Any, Final, Literal

import msgspec
from aiohttp import web
from msgspec import UNSET, UnsetType

from api.http.access.needs import DESCRIBE_TOPIC
from api.http.forwarding.forwarder import forwarder_of
from api.http.forwarding.leading import Target, at_leader
from api.http.forwarding.unanswered import silent_partitions
from api.http.protocol.answers import Resource
from api.http.protocol.errors import NOT_FOUND, ApiError, bad_request
from api.http.protocol.fields import TimestampField
from api.http.protocol.query import parse_integer
from api.http.protocol.replies import json_reply
from api.http.reads.isolation import READ_COMMITTED, Isolation, IsolationQuery, forwarded_isolation
from api.http.reads.leader_reads import store_wait_s
from api.http.routing.context import Context, context_of
from api.http.routing.declaration import route
from api.http.routing.path_templates import PARTITION, TOPIC
from api.http.routing.paths import (
    ABOUT_LEADER,
    find_partition,
    find_topic,
    is_forwarded,
    leader_headers,
    redirect_to_leader,
)
from api.http.routing.resources import Links
from api.http.topics.partition_resources import (
    PartitionData,
    PartitionDataList,
    ReplicaData,
    ReplicaDataList,
    condition_of,
    partition_resource,
    replica_resource,
)
from api.http.topics.partition_states import StateQuery, States, partition_states, states_reply
from broker.replication.leader_sync_wait import wait_for_leader_syncs
from broker.replication.replica import Replica
from metadata.image import Broker, Topic

BOTH_OFFSETS: Final = "earliest_and_latest"


class OffsetQuery(IsolationQuery):
    timestamp: TimestampField | None = None
    """Also return the offset of the first record with this timestamp or a later one, in ms since the epoch."""
    redirect: bool = False
    """If another node leads the partition, respond with a redirect (307) to that node instead of forwarding."""
    offset_type: Literal["earliest_and_latest"] = BOTH_OFFSETS
    """This parameter has no effect, because the response always has both the earliest and the latest offset."""


class PartitionWithOffsetsData(Resource, tag="KafkaPartitionWithOffsets"):
    topic_name: str
    partition_id: int
    earliest_offset: int
    latest_offset: int
    """The offset after the last record that consumers can read."""
    leader_epoch: int
    offset: int | UnsetType = UNSET
    """The offset of the first record at or after the requested `timestamp`, or the latest offset if there is none."""
    timestamp: int | UnsetType | None = UNSET
    """The timestamp of the record at `offset`, or null if there is none.

    Present only if a `timestamp` was requested.
    """


@route("GET", TOPIC + "/partitions", "listKafkaPartitions", needs=DESCRIBE_TOPIC, answers={200: PartitionDataList})
async def list_partitions(request: web.Request, context: Context, topic: Topic) -> web.StreamResponse:
    """List the partitions of a topic."""
    path = f"/topics/{topic.name}/partitions"
    partitions = [(topic, index) for index in range(len(topic.partitions))]
    states = await partition_states(
        context, partitions, StateQuery(path, topic_id=topic.topic_id), may_forward=not is_forwarded(request)
    )
    if is_forwarded(request):
        return states_reply(states)
    links = Links(request)
    data = (partition_body(context, links, topic, index, states) for _, index in partitions)
    return await links.reply(PartitionDataList, path, data, unanswered=silent_partitions(context, partitions, states))


@route(
    "GET",
    PARTITION,
    "getKafkaPartition",
    needs=DESCRIBE_TOPIC,
    answers={200: PartitionData},
    answer_headers=ABOUT_LEADER,
)
async def get_partition(request: web.Request, context: Context, topic: Topic, partition: int) -> web.Response:
    """Describe a partition: leader, replicas, offsets, size."""
    states = await _states_of_one(request, topic, partition)
    if is_forwarded(request):
        return states_reply(states)
    headers = leader_headers(context, context.node.image.leader_of(topic, partition))
    described = partition_body(context, Links(request), topic, partition, states)
    described.unanswered = silent_partitions(context, [(topic, partition)], states) or UNSET
    return json_reply(described, headers=headers)


def partition_body(context: Context, links: Links, topic: Topic, index: int, states: States) -> PartitionData:
    condition = condition_of(context.node.image, topic, index, context.node.topic_defaults)
    return partition_resource(links, topic, index, condition, states.get((topic.name, index)))


async def _states_of_one(request: web.Request, topic: Topic, partition: int) -> States:
    state_query = StateQuery(f"/topics/{topic.name}/partitions/{partition}", topic_id=topic.topic_id)
    return await partition_states(
        context_of(request), [(topic, partition)], state_query, may_forward=not is_forwarded(request)
    )


@route("GET", PARTITION + "/replicas", "listKafkaReplicas", needs=DESCRIBE_TOPIC)
async def list_replicas(request: web.Request) -> ReplicaDataList:
    """List the replicas of a partition, and how far each is behind."""
    listed, _ = await _replicas(request)
    return listed


@route("GET", PARTITION + "/replicas/{broker_id}", "getKafkaReplica", needs=DESCRIBE_TOPIC)
async def get_replica(request: web.Request) -> ReplicaData:
    """Describe the replica of a partition on one broker."""
    text = request.match_info["broker_id"]
    broker_id = parse_integer(text)
    if broker_id is None:
        raise bad_request(f"broker_id must be an integer, not {text[:64]!r}")
    listed, path = await _replicas(request)
    for replica in listed.data:
        if replica.broker_id == broker_id:
            replica.unanswered = listed.unanswered or UNSET
            return replica
    raise ApiError(404, NOT_FOUND, f"broker {broker_id} has no replica of this partition: see {path}")


async def _replicas(request: web.Request) -> tuple[ReplicaDataList, str]:
    """Return the replicas of the request's partition, and the path of that list."""
    context = context_of(request)
    topic = await find_topic(context, request)
    index = find_partition(request, topic)
    states = await _states_of_one(request, topic, index)
    state = states.get((topic.name, index))
    links = Links(request)
    leader = context.node.image.leader_of(topic, index)
    leader_id = None if leader is None else leader.broker_id
    found = [
        replica_resource(links, topic, index, broker_id, leader_id=leader_id, state=state)
        for broker_id in topic.partitions[index].replicas
    ]
    path = f"/topics/{topic.name}/partitions/{index}/replicas"
    unanswered = silent_partitions(context, [(topic, index)], states)
    return links.list_of(ReplicaDataList, path, found, unanswered=unanswered), path


@route(
    "GET",
    PARTITION + "/offset",
    "listKafkaPartitionOffsets",
    needs=DESCRIBE_TOPIC,
    answers={200: PartitionWithOffsetsData},
    answer_headers=ABOUT_LEADER,
)
async def get_offset(
    request: web.Request, context: Context, topic: Topic, partition: int, query: OffsetQuery
) -> web.Response:
    """Show the earliest and the latest offset of a partition, or the first offset from a time on."""
    if query.redirect:
        redirect_to_leader(context, request, topic, partition)
    found, leader = await offsets_body(request, topic, partition, query.timestamp, query.isolation)
    # Another node gets only the plain fields, and adds the links for its client itself.
    answer = found if is_forwarded(request) else _offsets_resource(Links(request), found)
    return json_reply(answer, headers=leader_headers(context, leader))


def _offsets_resource(links: Links, found: dict[str, Any]) -> PartitionWithOffsetsData:
    topic_name = found["topic_name"]
    partition = found["partition_id"]
    return PartitionWithOffsetsData(
        metadata=links.metadata(f"/topics/{topic_name}/partitions/{partition}/offset"),
        cluster_id=links.cluster_id,
        topic_name=topic_name,
        partition_id=partition,
        earliest_offset=found["earliest_offset"],
        latest_offset=found["latest_offset"],
        leader_epoch=found["leader_epoch"],
        offset=found.get("offset", UNSET),
        timestamp=found.get("timestamp", UNSET),
    )


async def offsets_body(
    request: web.Request, topic: Topic, partition: int, timestamp_ms: int | None, isolation: Isolation
) -> tuple[dict[str, Any], Broker]:
    """Return a partition's offsets and its leader, as `offsets_at_leader` does.

    A forwarded request is not passed on.
    """
    may_forward = not is_forwarded(request)
    return await offsets_at_leader(
        context_of(request), topic, partition, timestamp_ms, isolation=isolation, may_forward=may_forward
    )


async def offsets_at_leader(
    context: Context,
    topic: Topic,
    partition: int,
    timestamp_ms: int | None = None,
    *,
    isolation: Isolation = READ_COMMITTED,
    may_forward: bool = True,
) -> tuple[dict[str, Any], Broker]:
    """Ask a partition's leader for its earliest and latest offset. Return the fields of its answer, and the leader.

    With `timestamp_ms`, the fields also have the offset and the timestamp of the first record from that time on.
    """

    async def locally(replica: Replica, leader: Broker) -> tuple[dict[str, Any], Broker]:
        await wait_for_leader_syncs([replica], context.node.purgatory)
        committed_only = isolation == READ_COMMITTED
        return await _offsets_of(replica, topic, partition, timestamp_ms, committed_only=committed_only), leader

    async def remotely(leader: Broker) -> tuple[dict[str, Any], Broker]:
        query = {} if timestamp_ms is None else {"timestamp": str(timestamp_ms)}
        query |= forwarded_isolation(isolation)
        path = f"/topics/{topic.name}/partitions/{partition}/offset"
        store_s = store_wait_s(context.node.image, topic, partition, None, timestamp_ms)
        timeout_s = context.settings.fetch_timeout_s + store_s
        answer = await forwarder_of(context).get(
            leader, path, query=query, topic_id=topic.topic_id, timeout_s=timeout_s
        )
        return msgspec.json.decode(answer.body, type=dict[str, Any]), leader

    target = Target(context, topic, partition, may_forward)
    return await at_leader(target, locally=locally, remotely=remotely, wait_s=context.settings.fetch_timeout_s)


async def _offsets_of(
    replica: Replica, topic: Topic, partition: int, timestamp_ms: int | None, *, committed_only: bool
) -> dict[str, Any]:
    found = None if timestamp_ms is None else await replica.find_timestamp(timestamp_ms, committed_only=committed_only)
    answer: dict[str, Any] = {
        "topic_name": topic.name,
        "partition_id": partition,
        "earliest_offset": replica.earliest_offset,
        "latest_offset": replica.latest_offset(committed_only=committed_only),
        "leader_epoch": replica.leader_epoch,
    }
    if timestamp_ms is not None:
        answer["offset"] = answer["latest_offset"] if found is None else found.offset
        answer["timestamp"] = None if found is None else found.timestamp_ms
    return answer
