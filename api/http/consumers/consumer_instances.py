"""The handlers of the v2 routes under `/consumers/{group}`.

An instance runs at its group's coordinator, and any other node forwards the requests there. The bodies are those of
Confluent's REST proxy, Pandaproxy, Karapace and the Strimzi bridge. Where those products differ, as in the meaning of a
committed offset, an instance follows the dialect with which it was created (`dialects/table.py`).
"""

from collections.abc import Awaitable, Callable, Iterable
from functools import partial
from typing import Annotated, Any, Final
from urllib.parse import quote

from aiohttp import web
from msgspec import UNSET, Meta, Struct, UnsetType, field, json, structs

from api.http.access.needs import JOIN_GROUP, READ_IN_GROUP
from api.http.access.rights import client_rights
from api.http.consumers.consumer_instance import ConsumerInstance
from api.http.consumers.instance_settings import NewInstance, check_settings, parse_settings
from api.http.consumers.instances import INSTANCES
from api.http.consumers.request_order import IncarnationQuery, NumberedQuery, numbers_in, origin_of
from api.http.dialects.table import Dialect, Extension, dialect_for
from api.http.forwarding.coordinating import GroupRequest, at_coordinator, client_host, confirm_coordinator
from api.http.groups.group_offsets import OFFSETS_MAX, OffsetField, find_topic_partition
from api.http.protocol import json_guard
from api.http.protocol.answers import Answer
from api.http.protocol.errors import ApiError, bad_request
from api.http.protocol.fields import PartitionField
from api.http.protocol.group_errors import consumer_config_error, coordinator_unavailable, instance_not_found
from api.http.protocol.media import V2_MEDIA_TYPES, content_type
from api.http.protocol.replies import Reply, json_reply, no_content
from api.http.routing.consequences import (
    NO_CONSEQUENCES,
)
from api.http.routing.context import Context
from api.http.routing.declaration import route
from api.http.routing.declared_input import parse_json_body, query_of
from api.http.routing.path_templates import INSTANCE
from api.http.routing.paths import path_text
from api.http.routing.public_url import public_prefix, public_url
from api.http.routing.route import SecondCopy
from broker.groups.offsets import CommittedOffset, TopicPartition
from broker.groups.stored_members import Claim
from broker.now_or_later import result_of
from broker.steps import collect
from metadata.access.acls import ResourceType
from metadata.integers import MAX_INT64
from metadata.topic_names import check_name
from runtime.background.client_tasks import pause
from wire.errors import RefusedError

TOPICS_MAX: Final = 1_000

InstanceWork = Callable[[GroupRequest, ConsumerInstance], Awaitable[web.StreamResponse]]
_A_PARTITION: Final[dict[str, Any]] = {"topic": "orders", "partition": 0}
_IF_NOT_ASSIGNED: Final = {409: "a partition is not assigned to the instance"}


class NewSubscription(Struct, forbid_unknown_fields=True, omit_defaults=True):
    topics: Annotated[list[str], Meta(max_length=TOPICS_MAX)] | None = None
    topic_pattern: str | None = None
    """Not supported: a request with a pattern is refused."""


class InstancePartition(Struct, forbid_unknown_fields=True, omit_defaults=True):
    topic: str
    partition: PartitionField


class InstancePartitions(Struct, forbid_unknown_fields=True, omit_defaults=True):
    partitions: Annotated[list[InstancePartition], Meta(max_length=OFFSETS_MAX)]


class InstanceOffset(Struct, forbid_unknown_fields=True, omit_defaults=True):
    topic: str
    partition: PartitionField
    offset: OffsetField
    metadata: str | None = None


class InstanceOffsets(Struct, forbid_unknown_fields=True, omit_defaults=True):
    offsets: Annotated[list[InstanceOffset], Meta(max_length=OFFSETS_MAX)]


class _LastOffset(InstanceOffset):
    offset: Annotated[int, Meta(ge=-1, le=MAX_INT64)]


class _Commit(Struct, forbid_unknown_fields=True, omit_defaults=True):
    """The body of a commit in any dialect. The OpenAPI document has only Kraft's form, `InstanceOffsets`."""

    offsets: Annotated[list[_LastOffset], Meta(max_length=OFFSETS_MAX)] | UnsetType = UNSET
    partitions: Annotated[list[_LastOffset], Meta(max_length=OFFSETS_MAX)] | UnsetType = UNSET


_commit_decoder: Final = json.Decoder(_Commit)


class CommitQuery(NumberedQuery):
    is_async: bool | None = field(default=None, name="async")
    """Only with `http.proxy.dialect=confluent`. It changes nothing: the response always waits for the commit."""


class Resumption(Struct, forbid_unknown_fields=True):
    settings: NewInstance
    """The settings with which the instance was created."""
    topics: Annotated[list[str], Meta(max_length=TOPICS_MAX)]
    """The topics to which the instance is subscribed."""
    offsets: Annotated[list[InstanceOffset], Meta(max_length=OFFSETS_MAX)]
    """The next offset to read, for each partition of which the client has received records that are not committed."""


class ResumedInstance(Answer):
    incarnation: str
    """The value of the parameter `incarnation` for all further requests."""


class CreatedInstance(Answer):
    instance_id: str
    base_uri: str
    """The URL with which all further requests to the instance begin."""
    incarnation: str | UnsetType = UNSET
    """With `numbered.requests`: the value of the parameter `incarnation` for all further requests."""


class Subscription(Answer):
    topics: list[str]
    partitions: list[dict[str, list[int]]] | UnsetType = UNSET
    """Only with `http.proxy.dialect=strimzi`: the assigned partitions of each topic."""


class AssignedPartition(Answer):
    topic: str
    partition: int


class Assignment(Answer):
    partitions: list[AssignedPartition]
    must_release: bool | UnsetType = UNSET
    """Whether a rebalance waits until the client calls `release`. Only with the setting `rebalance.timeout.ms`."""


class InstanceCommit(AssignedPartition):
    offset: int
    """The committed offset, which is the next offset to read."""
    metadata: str


class InstanceCommits(Answer):
    offsets: list[InstanceCommit]


def _no_instance(request: web.Request, group_id: str) -> ApiError:
    return instance_not_found(group_id, request.match_info.get("instance", ""))


async def at_instance(
    request: web.Request,
    work: InstanceWork,
    *,
    query: NumberedQuery | None = None,
    only_reads: bool = False,
    **how: Any,
) -> web.StreamResponse:
    """Call `work(received, instance)` at the group's coordinator, which holds the instance that the path names.

    Raise 404 if there is no such instance. A numbered request waits for its turn (P3). A request that `only_reads` may
    always come without numbers. Pass `query` if the route has further parameters. `how` goes to `at_coordinator`.
    """
    numbers = query or query_of(request, NumberedQuery)
    has_numbers = (numbers.incarnation, numbers.sequence, numbers.received) != (None, None, None)

    async def with_instance(received: GroupRequest) -> web.StreamResponse:
        with request.app[INSTANCES].borrow(received.group_id, path_text(request, "instance")) as instance:
            order = instance.order
            if has_numbers or (order is not None and not only_reads):
                incarnation, sequence, last_received = numbers_in(numbers)
                if order is None or order.incarnation != incarnation:
                    raise _no_instance(request, received.group_id)
                return await order.run(sequence, last_received, partial(work, received, instance))
            return await work(received, instance)

    return await at_coordinator(request, with_instance, not_found=partial(_no_instance, request), **how)


@route(
    "POST",
    "/consumers/{group}",
    "createConsumerInstance",
    media_types=V2_MEDIA_TYPES,
    needs=JOIN_GROUP,
    second_copy=SecondCopy.RECOGNIZED_BY_ID,
    consequences=NO_CONSEQUENCES,
    via=partial(at_coordinator, makes_topic=True, is_repeatable=False),
    body=NewInstance,
    body_is_optional=True,
    example={"name": "one", "format": "json", "auto.offset.reset": "earliest"},
    answer_headers={"Location": "The address of the instance."},
    errors={
        409: "the group has an instance of this name",
        422: "a setting is unknown, or its value invalid",
        429: "the node holds as many instances as it can: delete unused ones",
    },
)
async def post_instance(received: GroupRequest) -> Reply[CreatedInstance]:
    """Create a consumer instance: a member of a group that reads over HTTP.

    Without a body the instance has the defaults.
    """
    request = received.request
    dialect = dialect_for(content_type(request), received.context.settings.proxy_dialect)
    settings = check_settings(await parse_settings(received.body), dialect)
    made = received.request.app[INSTANCES].make(received.group_id, settings, client_host())
    path = f"{request.rel_url.raw_path.rstrip('/')}/instances/{quote(made.instance_id, safe='')}"
    incarnation = UNSET if made.order is None else made.order.incarnation
    created = CreatedInstance(
        instance_id=made.instance_id, incarnation=incarnation, base_uri=public_url(request) + path
    )
    return json_reply(created, headers={"Location": public_prefix(request) + path})


@route(
    "POST",
    INSTANCE + "/resume",
    "resumeConsumerInstance",
    needs=READ_IN_GROUP,
    second_copy=SecondCopy.RECOGNIZED_BY_ID,
    consequences=NO_CONSEQUENCES,
    query=NumberedQuery,
    body=Resumption,
    example={
        "settings": {"numbered.requests": True, "rebalance.timeout.ms": 60000},
        "topics": ["orders"],
        "offsets": [{**_A_PARTITION, "offset": 1}],
    },
    answers={200: ResumedInstance},
    errors={
        404: "the instance has lost its partitions: delete it, drop its records, and create a new instance",
        409: "the sequence is used up (40912): retry with a higher sequence",
        422: "the value of a setting is invalid",
    },
)
async def post_resume(request: web.Request) -> web.StreamResponse:
    """Resume an instance with `numbered.requests` at its group's new coordinator.

    Send this after the error 40403. The instance keeps its partitions, and the group does not rebalance.
    """
    # The instance is recreated as the member that the group still has (G7).
    return await at_coordinator(request, _resume, not_found=partial(_no_instance, request))


async def _resume(received: GroupRequest) -> web.Response:
    request, context, group_id, body = received
    wanted = await parse_json_body(request, Resumption, body)
    client_rights().check(ResourceType.TOPIC, wanted.topics)
    incarnation, sequence, last_received = numbers_in(query_of(request, NumberedQuery))
    claim = _claim_of(request, incarnation)
    instances = request.app[INSTANCES]
    settings = check_settings(structs.replace(wanted.settings, name=claim.name), None)
    if not settings.is_numbered:
        raise consumer_config_error("only an instance with numbered.requests can be resumed: create a new instance")
    positions = {TopicPartition(position.topic, position.partition): position.offset for position in wanted.offsets}
    try:
        group = context.node.groups.group(group_id)
    except RefusedError as refused:
        raise coordinator_unavailable(refused.message) from None
    stored = claim.find(group, context.node.image, wanted.topics)
    if group is None or stored is None or not stored.assignment >= positions.keys():
        raise _no_instance(request, group_id)
    # The instance exists already if another copy of this request has come first, or its answer was lost.
    if (earlier := instances.find(group_id, claim.name)) is not None:
        if earlier.order is None or earlier.order.origin != claim.origin:
            raise _no_instance(request, group_id)
        earlier.order.check_new(sequence)
        earlier.detach()
    instance = instances.make(group_id, settings, client_host(), origin=claim.origin)
    instance.resume(stored, wanted.topics, positions)
    assert instance.order is not None
    unread = [partition for partition in _partitions_of(context, wanted.topics) if group.offsets.get(partition) is None]
    with instances.keep(instance):
        await instance.order.run(sequence, last_received, partial(instance.record_end_offsets, unread))
    return json_reply(ResumedInstance(incarnation=instance.order.incarnation))


def _claim_of(request: web.Request, incarnation: str) -> Claim:
    return Claim(path_text(request, "instance"), client_rights().identity.principal, origin_of(incarnation))


@route(
    "DELETE",
    INSTANCE,
    "deleteConsumerInstance",
    needs=JOIN_GROUP,
    second_copy=SecondCopy.FINDS_IT_DONE,
    consequences=NO_CONSEQUENCES,
    answers={204: None},
)
async def delete_instance(request: web.Request, query: IncarnationQuery) -> web.StreamResponse:
    """Delete a consumer instance; its partitions go to the other members."""
    incarnation = query.incarnation
    work = _delete if incarnation is None else partial(_delete_with_member, _claim_of(request, incarnation))
    return await at_coordinator(
        request, work, is_repeatable=incarnation is not None, not_found=partial(_no_instance, request)
    )


async def _delete(received: GroupRequest) -> web.Response:
    instances = received.request.app[INSTANCES]
    with instances.borrow(received.group_id, path_text(received.request, "instance")) as instance:
        member_ids = instance.member_ids
        await instances.delete(instance)
    await _store_departure(received, member_ids)
    return no_content()


async def _delete_with_member(claim: Claim, received: GroupRequest) -> web.Response:
    """Delete a numbered instance, or the member that it has left behind at a former coordinator. Both may be gone."""
    instance = received.request.app[INSTANCES].find(received.group_id, claim.name)
    if instance is not None and instance.order is not None and instance.order.origin == claim.origin:
        return await _delete(received)
    await _store_departure(received, claim.member_ids(received.context.node.groups.group(received.group_id)))
    await confirm_coordinator(received)  # a successor could have a member that this broker lacks (S23)
    return no_content()


async def _store_departure(received: GroupRequest, member_ids: list[str]) -> None:
    """Remove the members, and wait until that is stored, at this coordinator or at its successor (G6)."""
    if member_ids:
        leaves = received.context.node.coordinators.leaves
        await result_of(leaves.leave(received.group_id, [(member_id, None) for member_id in member_ids]))


@route(
    "POST",
    INSTANCE + "/subscription",
    "subscribeConsumerInstance",
    needs=READ_IN_GROUP,
    second_copy=SecondCopy.HARMLESS,
    consequences=NO_CONSEQUENCES,
    via=at_instance,
    query=NumberedQuery,
    example={"topics": ["orders"]},
    errors={409: "the instance has a manual assignment"},
)
async def post_subscription(received: GroupRequest, instance: ConsumerInstance, body: NewSubscription) -> None:
    """Subscribe an instance to topics, replacing its earlier subscription.

    The group shares the partitions of the topics among its members.
    """
    if body.topic_pattern is not None:
        raise bad_request('topic_pattern is not supported: name the topics, as in {"topics":["orders"]}')
    if not body.topics:
        raise bad_request('topics must name at least one, as in {"topics":["orders"]}; DELETE ends a subscription')
    client_rights().check(ResourceType.TOPIC, body.topics)
    for name in body.topics:
        check_name(name)
    await instance.record_end_offsets(_partitions_of(received.context, body.topics))
    instance.check()  # an instance that has ended meanwhile would stay in the group for ever
    instance.subscribe(body.topics)


def _partitions_of(context: Context, names: Iterable[str]) -> Iterable[TopicPartition]:
    """Return all partitions of those of the topics that exist."""
    existing = [topic for name in dict.fromkeys(names) if (topic := context.node.image.topic(name)) is not None]
    return (TopicPartition(topic.name, index) for topic in existing for index in range(len(topic.partitions)))


@route(
    "GET",
    INSTANCE + "/subscription",
    "getConsumerInstanceSubscription",
    media_types=V2_MEDIA_TYPES,
    needs=JOIN_GROUP,
    via=partial(at_instance, only_reads=True),
    query=NumberedQuery,
)
async def get_subscription(_: GroupRequest, instance: ConsumerInstance) -> Subscription:
    """List the topics that an instance is subscribed to."""
    if not instance.settings.dialect.subscription_lists_partitions:
        return Subscription(topics=instance.topics)
    assigned: dict[str, list[int]] = {}
    for topic, partition in sorted(instance.assignment):
        assigned.setdefault(topic, []).append(partition)
    partitions = [{topic: indexes} for topic, indexes in assigned.items()]
    return Subscription(topics=instance.topics or list(assigned), partitions=partitions)


@route(
    "DELETE",
    INSTANCE + "/subscription",
    "unsubscribeConsumerInstance",
    needs=JOIN_GROUP,
    second_copy=SecondCopy.HARMLESS,
    consequences=NO_CONSEQUENCES,
    via=at_instance,
    query=NumberedQuery,
)
async def delete_subscription(_: GroupRequest, instance: ConsumerInstance) -> None:
    """End the subscription or the assignment of an instance."""
    await instance.unsubscribe()


@route(
    "POST",
    INSTANCE + "/assignments",
    "assignConsumerInstance",
    needs=READ_IN_GROUP,
    second_copy=SecondCopy.HARMLESS,
    consequences=NO_CONSEQUENCES,
    via=at_instance,
    query=NumberedQuery,
    example={"partitions": [_A_PARTITION]},
    errors={409: "the instance is subscribed to topics"},
)
async def post_assignments(received: GroupRequest, instance: ConsumerInstance, body: InstancePartitions) -> None:
    """Assign partitions to an instance manually."""
    partitions = await _partitions(received.context, body)
    await instance.record_end_offsets(partitions)
    instance.assign(partitions)


@route(
    "GET",
    INSTANCE + "/assignments",
    "getConsumerInstanceAssignment",
    media_types=V2_MEDIA_TYPES,
    needs=JOIN_GROUP,
    via=partial(at_instance, only_reads=True),
    query=NumberedQuery,
)
async def get_assignments(_: GroupRequest, instance: ConsumerInstance) -> Assignment:
    """List the partitions that an instance reads."""
    own = [AssignedPartition(topic=topic, partition=partition) for topic, partition in sorted(instance.assignment)]
    must_release = UNSET if instance.settings.rebalance_timeout_ms is None else instance.must_release
    return Assignment(partitions=own, must_release=must_release)


# A late repetition could give up partitions whose records the client has polled since.
@route(
    "POST",
    INSTANCE + "/release",
    "releaseConsumerInstance",
    needs=JOIN_GROUP,
    second_copy=SecondCopy.RECOGNIZED_BY_ID,
    consequences=NO_CONSEQUENCES,
    via=partial(at_instance, is_repeatable=False),
    query=NumberedQuery,
)
async def post_release(_: GroupRequest, instance: ConsumerInstance) -> None:
    """Give back an instance's uncommitted records, and let a waiting rebalance continue.

    Every partition continues at its committed offset, at this instance or at its next owner. An instance with
    `rebalance.timeout.ms` keeps its partitions in a rebalance until this request.
    """
    instance.release()


@route(
    "POST",
    INSTANCE + "/positions",
    "seekConsumerInstance",
    needs=READ_IN_GROUP,
    second_copy=SecondCopy.HARMLESS,
    consequences=NO_CONSEQUENCES,
    via=at_instance,
    query=NumberedQuery,
    example={"offsets": [{**_A_PARTITION, "offset": 0}]},
    errors=_IF_NOT_ASSIGNED,
)
async def post_positions(received: GroupRequest, instance: ConsumerInstance, body: InstanceOffsets) -> None:
    """Seek to the given offsets."""
    wanted = body.offsets
    partitions = await _find_partitions(received.context, wanted)
    instance.seek({partition: position.offset for partition, position in zip(partitions, wanted, strict=True)})


@route(
    "POST",
    INSTANCE + "/positions/beginning",
    "seekConsumerInstanceToBeginning",
    needs=READ_IN_GROUP,
    second_copy=SecondCopy.HARMLESS,
    consequences=NO_CONSEQUENCES,
    via=at_instance,
    query=NumberedQuery,
    example={"partitions": [_A_PARTITION]},
    errors=_IF_NOT_ASSIGNED,
)
async def post_beginning(received: GroupRequest, instance: ConsumerInstance, body: InstancePartitions) -> None:
    """Seek to the beginning of partitions."""
    await instance.seek_to(await _partitions(received.context, body), "earliest")


@route(
    "POST",
    INSTANCE + "/positions/end",
    "seekConsumerInstanceToEnd",
    needs=READ_IN_GROUP,
    second_copy=SecondCopy.RECOGNIZED_BY_ID,
    consequences=NO_CONSEQUENCES,
    via=at_instance,
    query=NumberedQuery,
    example={"partitions": [_A_PARTITION]},
    errors=_IF_NOT_ASSIGNED,
)
async def post_end(received: GroupRequest, instance: ConsumerInstance, body: InstancePartitions) -> None:
    """Seek to the end of partitions."""
    await instance.seek_to(await _partitions(received.context, body), "latest")


@route(
    "POST",
    INSTANCE + "/offsets",
    "commitConsumerInstanceOffsets",
    media_types=V2_MEDIA_TYPES,
    needs=READ_IN_GROUP,
    second_copy=SecondCopy.HARMLESS,
    consequences=NO_CONSEQUENCES,
    answers={204: None, 200: list[InstanceCommit]},
    body=InstanceOffsets,
    body_is_optional=True,
    example={"offsets": [{**_A_PARTITION, "offset": 0}]},
    errors=_IF_NOT_ASSIGNED,
)
async def post_offsets(request: web.Request, query: CommitQuery) -> web.StreamResponse:
    """Commit the records that an instance has processed.

    `offset` names the last processed record, so the group continues at the next record, and after -1 at offset 0.
    Without a body, the request commits all records that the instance has returned. For the clients of a REST proxy,
    `http.proxy.dialect` can change the meaning of `offset`, and the dialect `confluent` responds with 200 and an empty
    list.
    """
    return await at_instance(request, partial(_commit, query), query=query)


async def _commit(query: CommitQuery, received: GroupRequest, instance: ConsumerInstance) -> web.StreamResponse:
    dialect = instance.settings.dialect
    if query.is_async is not None:
        dialect.require(Extension.ASYNC_COMMIT)
    await instance.commit(await _offsets_to_commit(received, dialect) if received.body.strip() else None)
    return json_reply([]) if dialect.commit_returns_list else no_content()


async def _offsets_to_commit(received: GroupRequest, dialect: Dialect) -> dict[TopicPartition, CommittedOffset] | None:
    """Return the next offsets to read according to a commit's body, or None if it covers all delivered records."""
    body = await json_guard.decode(_commit_decoder, received.body)
    wanted = body.offsets
    if body.partitions is not UNSET:
        dialect.require(Extension.COMMIT_OF_PARTITIONS)
        if wanted is not UNSET:
            raise bad_request("offsets and partitions mean the same: leave one out")
        wanted = body.partitions
    if wanted is UNSET or (not wanted and dialect.empty_list_commits_all):
        return None
    offsets = {}
    metadata_bytes_max = received.context.node.groups.settings.offset_metadata_bytes_max
    for partition, given in zip(await _find_partitions(received.context, wanted), wanted, strict=True):
        metadata = given.metadata or ""
        if len(metadata.encode()) > metadata_bytes_max:
            raise bad_request(f"metadata of {given.topic}-{given.partition} is above {metadata_bytes_max} bytes")
        next_offset = given.offset if dialect.commits_next_offset else min(given.offset + 1, MAX_INT64)
        if next_offset < 0:
            raise bad_request(f"offset of {given.topic}-{given.partition} names the next record, and can't be negative")
        offsets[partition] = CommittedOffset(next_offset, metadata=metadata)
    # Let other requests run first, because the coordinator handles all offsets without a pause.
    await pause()
    return offsets


@route(
    "GET",
    INSTANCE + "/offsets",
    "getConsumerInstanceOffsets",
    media_types=V2_MEDIA_TYPES,
    needs=READ_IN_GROUP,
    via=partial(at_instance, only_reads=True),
    query=NumberedQuery,
    body=InstancePartitions,
    body_is_optional=True,
    example={"partitions": [_A_PARTITION]},
)
async def get_offsets(received: GroupRequest, instance: ConsumerInstance) -> InstanceCommits:
    """List committed offsets of an instance's group.

    Without a body, the response covers the partitions that the instance reads.
    """
    if received.body.strip():
        wanted = await parse_json_body(received.request, InstancePartitions, received.body)
        partitions = await _partitions(received.context, wanted)
    else:
        partitions = sorted(instance.assignment)
    found = await instance.committed_offsets(partitions)
    offsets = [
        InstanceCommit(topic=topic, partition=partition, offset=committed.offset, metadata=committed.metadata)
        for (topic, partition), committed in found.items()
    ]
    return InstanceCommits(offsets=offsets)


async def _partitions(context: Context, wanted: InstancePartitions) -> list[TopicPartition]:
    return list(dict.fromkeys(await _find_partitions(context, wanted.partitions)))


async def _find_partitions(
    context: Context, wanted: Iterable[InstancePartition | InstanceOffset]
) -> list[TopicPartition]:
    return await collect(find_topic_partition(context, named.topic, named.partition) for named in wanted)
