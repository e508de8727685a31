"""The handlers of the v2 routes under `/consumers/{group}`.

An instance runs at its group's coordinator, and any other node forwards the requests there. The bodies are those of
Confluent's REST proxy, Pandaproxy, Karapace and the Strimzi bridge. As in those products, `POST offsets` with offset N
commits N+1, the next offset to read.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from functools import partial
from typing import Annotated, Any, Final
from urllib.parse import quote

from aiohttp import web
from msgspec import UNSET, Meta, Struct, UnsetType, structs

from api.http.access.rights import client_rights
from api.http.consumers.consumer_instance import ConsumerInstance
from api.http.consumers.instance_settings import InstanceSettings, NewInstance, check_settings, parse_settings
from api.http.consumers.instances import INSTANCES
from api.http.consumers.request_order import IncarnationQuery, NumberedQuery, numbers_in, origin_of
from api.http.groups.group_offsets import OFFSETS_MAX, OffsetField, find_topic_partition
from api.http.protocol.answers import Answer
from api.http.protocol.errors import ApiError, bad_request
from api.http.protocol.fields import PartitionField
from api.http.protocol.group_errors import (
    consumer_config_error,
    coordinator_unavailable,
    instance_not_found,
)
from api.http.protocol.replies import json_reply, no_content
from api.http.routing.context import Context
from api.http.routing.coordinating import GroupRequest, at_coordinator, client_host, confirm_coordinator
from api.http.routing.declared_input import parse_json_body, query_of
from api.http.routing.paths import path_text
from api.http.routing.public_url import public_prefix, public_url
from broker.groups.offsets import CommittedOffset, TopicPartition
from broker.groups.stored_members import Claim
from broker.now_or_later import result_of
from broker.steps import collect
from metadata.access.acls import ResourceType
from metadata.image import CONTINUITY_METADATA_VERSION, PROGRESS_METADATA_VERSION
from metadata.integers import MAX_INT64
from metadata.topic_names import check_name
from wire.errors import RefusedError

TOPICS_MAX: Final = 1_000

InstanceWork = Callable[[GroupRequest, ConsumerInstance], Awaitable[web.StreamResponse]]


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


async def post_instance(request: web.Request) -> web.StreamResponse:
    return await at_coordinator(request, _create, makes_topic=True, is_repeatable=False)


def _checked_settings(context: Context, wanted: NewInstance) -> InstanceSettings:
    settings = check_settings(wanted)
    # A client may send its requests to any node, and a node of an earlier release would not forward those it does not
    # know.
    for name, is_set, version in (
        ("rebalance.timeout.ms", settings.rebalance_timeout_ms is not None, PROGRESS_METADATA_VERSION),
        ("numbered.requests", settings.is_numbered, CONTINUITY_METADATA_VERSION),
    ):
        if is_set and context.node.image.cluster_metadata_version < version:
            raise consumer_config_error(f"{name} needs metadata version {version}: see kraft cluster upgrade")
    return settings


async def _create(received: GroupRequest) -> web.Response:
    settings = _checked_settings(received.context, await parse_settings(received.body))
    request = received.request
    made = received.request.app[INSTANCES].make(received.group_id, settings, client_host())
    path = f"{request.rel_url.raw_path.rstrip('/')}/instances/{quote(made.instance_id, safe='')}"
    incarnation = UNSET if made.order is None else made.order.incarnation
    created = CreatedInstance(
        instance_id=made.instance_id, incarnation=incarnation, base_uri=public_url(request) + path
    )
    return json_reply(created, headers={"Location": public_prefix(request) + path})


async def post_resume(request: web.Request) -> web.StreamResponse:
    """Create the instance again at its group's present coordinator, as the member that the group still has (G7)."""
    return await at_coordinator(request, _resume, not_found=partial(_no_instance, request))


async def _resume(received: GroupRequest) -> web.Response:
    request, context, group_id, body = received
    wanted = await parse_json_body(request, Resumption, body)
    client_rights().check(ResourceType.TOPIC, wanted.topics)
    incarnation, sequence, last_received = numbers_in(query_of(request, NumberedQuery))
    claim, instances = _claim_of(request, incarnation), request.app[INSTANCES]
    settings = _checked_settings(context, structs.replace(wanted.settings, name=claim.name))
    if not settings.is_numbered:
        raise consumer_config_error("only an instance with numbered.requests can be resumed: create a new instance")
    positions = {TopicPartition(one.topic, one.partition): one.offset for one in wanted.offsets}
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
    unread = [one for one in _partitions_of(context, wanted.topics) if group.offsets.get(one) is None]
    with instances.keep(instance):
        await instance.order.run(sequence, last_received, partial(instance.record_end_offsets, unread))
    return json_reply(ResumedInstance(incarnation=instance.order.incarnation))


def _claim_of(request: web.Request, incarnation: str) -> Claim:
    return Claim(path_text(request, "instance"), client_rights().identity.principal, origin_of(incarnation))


async def delete_instance(request: web.Request) -> web.StreamResponse:
    incarnation = query_of(request, IncarnationQuery).incarnation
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


async def post_subscription(request: web.Request) -> web.StreamResponse:
    return await at_instance(request, _subscribe)


async def _subscribe(received: GroupRequest, instance: ConsumerInstance) -> web.Response:
    wanted = await parse_json_body(received.request, NewSubscription, received.body)
    if wanted.topic_pattern is not None:
        raise bad_request('topic_pattern is not supported: name the topics, as in {"topics":["orders"]}')
    if not wanted.topics:
        raise bad_request('topics must name at least one, as in {"topics":["orders"]}; DELETE ends a subscription')
    client_rights().check(ResourceType.TOPIC, wanted.topics)
    for name in wanted.topics:
        check_name(name)
    await instance.record_end_offsets(_partitions_of(received.context, wanted.topics))
    instance.check()  # an instance that has ended meanwhile would stay in the group for ever
    instance.subscribe(wanted.topics)
    return no_content()


def _partitions_of(context: Context, names: Iterable[str]) -> Iterable[TopicPartition]:
    """Return all partitions of those of the topics that exist."""
    existing = [topic for name in dict.fromkeys(names) if (topic := context.node.image.topic(name)) is not None]
    return (TopicPartition(topic.name, index) for topic in existing for index in range(len(topic.partitions)))


async def get_subscription(request: web.Request) -> web.StreamResponse:
    return await at_instance(request, _show_subscription, only_reads=True)


async def _show_subscription(_: GroupRequest, instance: ConsumerInstance) -> web.Response:
    return json_reply(Subscription(topics=list(instance.topics)))


async def delete_subscription(request: web.Request) -> web.StreamResponse:
    return await at_instance(request, _unsubscribe)


async def _unsubscribe(_: GroupRequest, instance: ConsumerInstance) -> web.Response:
    await instance.unsubscribe()
    return no_content()


async def post_assignments(request: web.Request) -> web.StreamResponse:
    return await at_instance(request, _assign)


async def _assign(received: GroupRequest, instance: ConsumerInstance) -> web.Response:
    partitions = await _partitions(received)
    await instance.record_end_offsets(partitions)
    instance.assign(partitions)
    return no_content()


async def get_assignments(request: web.Request) -> web.StreamResponse:
    return await at_instance(request, _show_assignments, only_reads=True)


async def _show_assignments(_: GroupRequest, instance: ConsumerInstance) -> web.Response:
    own = [AssignedPartition(topic=topic, partition=partition) for topic, partition in sorted(instance.assignment)]
    must_release = UNSET if instance.settings.rebalance_timeout_ms is None else instance.must_release
    return json_reply(Assignment(partitions=own, must_release=must_release))


async def post_release(request: web.Request) -> web.StreamResponse:
    # A late repetition could give up partitions whose records the client has polled since.
    return await at_instance(request, _release, is_repeatable=False)


async def _release(_: GroupRequest, instance: ConsumerInstance) -> web.Response:
    instance.release()
    return no_content()


async def post_positions(request: web.Request) -> web.StreamResponse:
    """Move the instance to the offsets in the body. Each is the next offset to read in its partition."""
    return await at_instance(request, _seek)


async def _seek(received: GroupRequest, instance: ConsumerInstance) -> web.Response:
    wanted = (await parse_json_body(received.request, InstanceOffsets, received.body)).offsets
    partitions = await _find_partitions(received.context, wanted)
    instance.seek({partition: one.offset for partition, one in zip(partitions, wanted, strict=True)})
    return no_content()


async def post_beginning(request: web.Request) -> web.StreamResponse:
    return await at_instance(request, _seek_to_beginning)


async def _seek_to_beginning(received: GroupRequest, instance: ConsumerInstance) -> web.Response:
    await instance.seek_to(await _partitions(received), "earliest")
    return no_content()


async def post_end(request: web.Request) -> web.StreamResponse:
    return await at_instance(request, _seek_to_end)


async def _seek_to_end(received: GroupRequest, instance: ConsumerInstance) -> web.Response:
    await instance.seek_to(await _partitions(received), "latest")
    return no_content()


async def post_offsets(request: web.Request) -> web.StreamResponse:
    """Commit the offset after each record that the body names. Without a body, commit all delivered records."""
    return await at_instance(request, _commit)


async def _commit(received: GroupRequest, instance: ConsumerInstance) -> web.Response:
    if not received.body.strip():
        await instance.commit(None)
        return no_content()
    offsets = {}
    metadata_bytes_max = received.context.node.groups.settings.offset_metadata_bytes_max
    wanted = (await parse_json_body(received.request, InstanceOffsets, received.body)).offsets
    for partition, one in zip(await _find_partitions(received.context, wanted), wanted, strict=True):
        metadata = one.metadata or ""
        if len(metadata.encode()) > metadata_bytes_max:
            raise bad_request(f"metadata of {one.topic}-{one.partition} is above {metadata_bytes_max} bytes")
        offsets[partition] = CommittedOffset(min(one.offset + 1, MAX_INT64), metadata=metadata)
    # Let other requests run first, because the coordinator handles all offsets without a pause.
    await asyncio.sleep(0)
    await instance.commit(offsets)
    return no_content()


async def get_offsets(request: web.Request) -> web.StreamResponse:
    """Answer with the committed offsets of the partitions in the body, or of all assigned partitions without a body."""
    return await at_instance(request, _show_committed, only_reads=True)


async def _show_committed(received: GroupRequest, instance: ConsumerInstance) -> web.Response:
    partitions = await _partitions(received) if received.body.strip() else sorted(instance.assignment)
    found = await instance.committed_offsets(partitions)
    offsets = [
        InstanceCommit(topic=topic, partition=partition, offset=committed.offset, metadata=committed.metadata)
        for (topic, partition), committed in found.items()
    ]
    return json_reply(InstanceCommits(offsets=offsets))


async def _partitions(received: GroupRequest) -> list[TopicPartition]:
    wanted = (await parse_json_body(received.request, InstancePartitions, received.body)).partitions
    return list(dict.fromkeys(await _find_partitions(received.context, wanted)))


async def _find_partitions(
    context: Context, wanted: Iterable[InstancePartition | InstanceOffset]
) -> list[TopicPartition]:
    return await collect(find_topic_partition(context, one.topic, one.partition) for one in wanted)
