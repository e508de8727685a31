"""The routes that move partitions to other brokers while clients use them (KIP-455), and watch or cancel the moves.

The controller checks a new assignment. The progress of a move comes from the partition's leader.
"""

from collections.abc import AsyncIterator, Iterable, Iterator, Sequence
from typing import Annotated, Final

from aiohttp import web
from msgspec import UNSET, Meta, Struct, UnsetType

from api.http.access.needs import ALTER_CLUSTER, DESCRIBE_CLUSTER
from api.http.cluster.partition_outcomes import (
    PARTITIONS_MAX,
    NamedPartition,
    PartitionFailure,
    check_no_duplicates,
    failures_of,
    refusal_error,
)
from api.http.forwarding.unanswered import silent_partitions
from api.http.protocol.answers import Answer, PartialListing, Relationship, Resource
from api.http.protocol.errors import NOT_FOUND, ApiError
from api.http.protocol.replies import json_reply
from api.http.routing.consequences import (
    NO_CONSEQUENCES,
    Consequence,
    ProposedRequest,
    protection_ends,
)
from api.http.routing.context import Context, context_of
from api.http.routing.declaration import route
from api.http.routing.path_templates import CLUSTER, PARTITION, TOPIC
from api.http.routing.paths import is_forwarded
from api.http.routing.resources import Links, next_path
from api.http.routing.route import SecondCopy
from api.http.topics.partition_listing import PageQuery, TopicPartitions, page_of, partitions_of, take_page
from api.http.topics.partition_resources import BrokerIds
from api.http.topics.partition_states import (
    FollowerState,
    PartitionState,
    StateQuery,
    partition_states,
    states_reply,
)
from broker.controller.partition_admin import change_partitions
from metadata.answers import AdminAnswer
from metadata.bounds import MAX_REPLICAS
from metadata.image import Topic
from metadata.integers import MAX_INT32, MAX_INT64
from metadata.requests import PartitionReassignment, ReassignPartitionsRequest
from metadata.retention_changes import counted

ReplicasField = Annotated[list[Annotated[int, Meta(ge=0, le=MAX_INT32)]], Meta(min_length=1, max_length=MAX_REPLICAS)]
ThrottleField = Annotated[int, Meta(ge=1, le=MAX_INT64)]


class NewReplicas(Struct, forbid_unknown_fields=True, omit_defaults=True):
    """The brokers to move a partition to, the preferred leader first."""

    replicas: ReplicasField
    throttle_bytes_per_s: ThrottleField | None = None
    """How many bytes per second each broker may fetch for its new replicas. The limit applies to all reassignments."""


class Reassignment(NamedPartition, forbid_unknown_fields=True, frozen=True, kw_only=True):
    replicas: ReplicasField | None
    """The brokers to move the partition to; null cancels the reassignment in progress."""


class Reassignments(Struct, forbid_unknown_fields=True, omit_defaults=True):
    reassignments: Annotated[list[Reassignment], Meta(min_length=1, max_length=PARTITIONS_MAX)]
    throttle_bytes_per_s: ThrottleField | None = None
    validate_only: bool = False


class ReassignmentData(Resource, tag="KafkaReassignment"):
    """A reassignment in progress. The offsets, the size and `followers` are null if the leader does not respond."""

    topic_name: str
    partition_id: int
    leader_id: int | None
    replica_ids: BrokerIds
    """All brokers that have or get a replica during the reassignment."""
    target_replica_ids: list[int]
    """The replicas after the reassignment, the preferred leader first."""
    adding_replica_ids: BrokerIds
    removing_replica_ids: BrokerIds
    adding_replicas: BrokerIds
    """The same as `adding_replica_ids`, by Confluent's name."""
    removing_replicas: BrokerIds
    in_sync_replica_ids: BrokerIds
    log_start_offset: int | None
    high_watermark: int | None
    log_end_offset: int | None
    size_bytes: int | None
    followers: list[FollowerState] | None
    remaining_offsets: int | None
    """How many offsets the slowest of the new replicas still lacks. Null if that is unknown."""
    replicas: Relationship
    unanswered: list[str] | UnsetType = UNSET
    """What has not responded, as in a list. It is absent if nothing is missing, and in the entries of a list."""


class ReassignmentDataList(PartialListing, tag="KafkaReassignmentList"):
    data: list[ReassignmentData]


class ReassignmentOutcomes(Answer):
    successes: list[NamedPartition]
    failures: list[PartitionFailure]


EVERY: Final = "-"


@route(
    "GET",
    PARTITION + "/reassignment",
    "getKafkaReassignment",
    needs=DESCRIBE_CLUSTER,
    errors={404: "the partition is not being reassigned"},
)
async def get_reassignment(request: web.Request, topic: Topic, partition: int) -> ReassignmentData:
    """Show the progress of a partition's reassignment."""
    if not topic.partitions[partition].is_reassigning:
        raise ApiError(404, NOT_FOUND, f"partition {partition} of topic {topic.name!r} is not being reassigned")
    return await _reassignment_body(request, topic, partition)


@route(
    "GET",
    CLUSTER + "/topics/-/partitions/-/reassignment",
    "listKafkaAllReassignments",
    needs=DESCRIBE_CLUSTER,
    answers={200: ReassignmentDataList},
)
async def list_reassignments(request: web.Request, context: Context, query: PageQuery) -> web.Response:
    """List the reassignments in progress, in pages."""
    return await _list(request, context, None, query)


@route(
    "GET",
    TOPIC + "/partitions/-/reassignment",
    "listKafkaReassignmentsByTopic",
    needs=DESCRIBE_CLUSTER,
    answers={200: ReassignmentDataList},
)
async def list_reassignments_of_topic(
    request: web.Request, context: Context, topic: Topic, query: PageQuery
) -> web.Response:
    """List a topic's reassignments in progress, in pages."""
    return await _list(request, context, topic, query)


async def _list(request: web.Request, context: Context, topic: Topic | None, query: PageQuery) -> web.Response:
    """Answer with a page of the moves in progress, for one topic, or for all topics if `topic` is None."""
    name = EVERY if topic is None else topic.name
    page = page_of(query)
    everything = partitions_of(context.node.image, page, topic)
    found, after = await take_page(everything, page, lambda listed, index: listed.partitions[index].is_reassigning)
    path = f"/topics/{name}/partitions/-/reassignment"
    state_query = StateQuery(path, dict(request.query))
    # Another node builds the answer, and asks only for the states of the partitions that this node leads.
    if is_forwarded(request):
        return states_reply(await partition_states(context, found, state_query, may_forward=False))
    data, unanswered = await _resources(request, found, state_query)
    following = None if after is None else next_path(path, request, after)
    listed = Links(request).list_of(ReassignmentDataList, path, data, following=following, unanswered=unanswered)
    return json_reply(listed)


async def _reassignment_body(request: web.Request, topic: Topic, index: int) -> ReassignmentData:
    state_query = StateQuery(f"/topics/{topic.name}/partitions/{index}", topic_id=topic.topic_id, as_node=True)
    (resource,), unanswered = await _resources(request, [(topic, index)], state_query)
    resource.unanswered = unanswered or UNSET
    return resource


async def _resources(
    request: web.Request, found: TopicPartitions, state_query: StateQuery
) -> tuple[list[ReassignmentData], list[str]]:
    """Return the reassignments of these partitions, and the names of what has not responded."""
    context = context_of(request)
    links = Links(request)
    states = await partition_states(context, found, state_query, may_forward=not is_forwarded(request))
    data = [_resource(context, links, topic, index, states.get((topic.name, index))) for topic, index in found]
    return data, silent_partitions(context, found, states)


def _resource(
    context: Context, links: Links, topic: Topic, index: int, state: PartitionState | None
) -> ReassignmentData:
    partition = topic.partitions[index]
    leader = context.node.image.leader_of(topic, index)
    path = f"/topics/{topic.name}/partitions/{index}"
    followers = [] if state is None else [f for f in state.followers if f.broker_id in partition.adding_replicas]
    lags = [follower.lag for follower in followers if follower.lag is not None]
    is_known = state is not None and len(lags) == len(partition.adding_replicas)
    return ReassignmentData(
        metadata=links.metadata(f"{path}/reassignment"),
        cluster_id=links.cluster_id,
        topic_name=topic.name,
        partition_id=index,
        leader_id=None if leader is None else leader.broker_id,
        replica_ids=partition.replicas,
        target_replica_ids=[b for b in partition.replicas if b not in partition.removing_replicas],
        adding_replica_ids=partition.adding_replicas,
        removing_replica_ids=partition.removing_replicas,
        adding_replicas=partition.adding_replicas,
        removing_replicas=partition.removing_replicas,
        in_sync_replica_ids=partition.in_sync_replicas,
        log_start_offset=None if state is None else state.log_start_offset,
        high_watermark=None if state is None else state.high_watermark,
        log_end_offset=None if state is None else state.log_end_offset,
        size_bytes=None if state is None else state.size_bytes,
        followers=None if state is None else state.followers,
        remaining_offsets=max(lags, default=0) if is_known else None,
        replicas=links.relationship(f"{path}/replicas"),
    )


def _fewer_replicas(wanted: Iterable[tuple[Topic, int, Sequence[int]]]) -> Iterator[Consequence]:
    """Yield a consequence if some of these partitions would have fewer replicas than they are meant to have now."""
    shrinking = []
    for topic, index, replicas in wanted:
        partition = topic.partitions[index]
        if len(replicas) < (old_count := len(partition.replicas) - len(partition.removing_replicas)):
            shrinking.append((len(replicas), f"{topic.name}-{index}", old_count))
    if shrinking:
        new_count, name, old_count = min(shrinking)
        sentence = f"{name} goes from {counted(old_count, 'replica')} to {new_count}, so fewer failures can lose it."
        if others_count := len(shrinking) - 1:
            sentence += f" Replicas are also removed from {counted(others_count, 'other partition')}."
        yield protection_ends(sentence, partitions=len(shrinking))


async def _consequences_of_one(proposed: ProposedRequest) -> AsyncIterator[Consequence]:
    topic = await proposed.topic()
    body = await proposed.body(NewReplicas)
    for consequence in _fewer_replicas([(topic, proposed.partition(topic), body.replicas)]):
        yield consequence


@route(
    "PUT",
    PARTITION + "/reassignment",
    "updateKafkaReassignment",
    needs=ALTER_CLUSTER,
    second_copy=SecondCopy.HARMLESS,
    consequences=_consequences_of_one,
    example={"replicas": [1]},
    status=202,
)
async def put_reassignment(
    request: web.Request, context: Context, topic: Topic, partition: int, body: NewReplicas
) -> ReassignmentData:
    """Reassign a partition to other brokers, without downtime."""
    await _reassign_one(context, topic, partition, tuple(body.replicas), body.throttle_bytes_per_s)
    topic = context.node.image.topics.get(topic.topic_id, topic)
    return await _reassignment_body(request, topic, partition)


@route(
    "DELETE",
    PARTITION + "/reassignment",
    "deleteKafkaReassignment",
    needs=ALTER_CLUSTER,
    second_copy=SecondCopy.FINDS_IT_DONE,
    consequences=NO_CONSEQUENCES,
    errors={404: "the partition is not being reassigned"},
)
async def delete_reassignment(context: Context, topic: Topic, partition: int) -> None:
    """Cancel a reassignment: the partition returns to its former replicas."""
    await _reassign_one(context, topic, partition, None, None)


async def _reassign_one(
    context: Context, topic: Topic, index: int, replicas: tuple[int, ...] | None, throttle: int | None
) -> None:
    change = PartitionReassignment(name=topic.name, topic_id=topic.topic_id, partition=index, replicas=replicas)

    async def reassign(changes: tuple[PartitionReassignment, ...]) -> AdminAnswer:
        return await context.admin(ReassignPartitionsRequest(assignments=changes, throttle_bytes_per_s=throttle))

    for refusal in (await change_partitions([change], reassign)).values():
        raise refusal_error(context.node.image, refusal)


async def _consequences_of_many(proposed: ProposedRequest) -> AsyncIterator[Consequence]:
    body = await proposed.body(Reassignments)
    wanted = [
        (topic, move.partition_id, move.replicas)
        for move in body.reassignments
        if (topic := proposed.node.image.topic(move.topic_name)) is not None
        if move.replicas is not None and move.partition_id < len(topic.partitions)
    ]
    for consequence in () if body.validate_only else _fewer_replicas(wanted):
        yield consequence


@route(
    "POST",
    CLUSTER + "/partitions:reassign",
    "updateKafkaReassignments",
    needs=ALTER_CLUSTER,
    second_copy=SecondCopy.HARMLESS,
    consequences=_consequences_of_many,
    example={"reassignments": [{"topic_name": "orders", "partition_id": 0, "replicas": [1]}]},
    status=207,
)
async def post_reassign(context: Context, body: Reassignments) -> ReassignmentOutcomes:
    """Reassign many partitions, or cancel their reassignments."""
    keys = [(reassignment.topic_name, reassignment.partition_id) for reassignment in body.reassignments]
    check_no_duplicates(keys)
    assignments = [
        PartitionReassignment(
            name=reassignment.topic_name,
            partition=reassignment.partition_id,
            replicas=None if reassignment.replicas is None else tuple(reassignment.replicas),
        )
        for reassignment in body.reassignments
    ]

    async def reassign(some: tuple[PartitionReassignment, ...]) -> AdminAnswer:
        throttle = body.throttle_bytes_per_s
        validate_only = body.validate_only
        return await context.admin(
            ReassignPartitionsRequest(assignments=some, throttle_bytes_per_s=throttle, validate_only=validate_only)
        )

    refusals = await change_partitions(assignments, reassign)
    successes = [NamedPartition(*key) for key in keys if key not in refusals]
    failures = failures_of(context.node.image, refusals)
    return ReassignmentOutcomes(successes=successes, failures=failures)
