"""The handlers of the v2 routes under `/consumers/{group}`.

An instance runs at its group's coordinator, and any other node forwards the requests there. The bodies are those of
Confluent's REST proxy, Pandaproxy, Karapace and the Strimzi bridge. As in those products, `POST offsets` with offset N
commits N+1, the next offset to read.
"""

import asyncio
from collections.abc import Iterable
from typing import Annotated, Any, Final
from urllib.parse import quote

from aiohttp import web
from msgspec import UNSET, Meta, Struct, UnsetType

from api.http.access.rights import client_rights
from api.http.consumers.consumer_instance import ConsumerInstance
from api.http.consumers.instance_settings import instance_settings
from api.http.consumers.instances import INSTANCES
from api.http.groups.group_offsets import OFFSETS_MAX, OffsetField, find_topic_partition
from api.http.protocol.answers import Answer
from api.http.protocol.errors import ApiError, bad_request
from api.http.protocol.fields import PartitionField
from api.http.protocol.group_errors import consumer_config_error, instance_not_found
from api.http.protocol.replies import json_reply, no_content
from api.http.routing.context import Context
from api.http.routing.coordinating import GroupRequest, at_coordinator, client_host
from api.http.routing.declared_input import parse_json_body
from api.http.routing.paths import path_text
from api.http.routing.public_url import public_prefix, public_url
from broker.groups.offsets import CommittedOffset, TopicPartition
from broker.steps import collect
from metadata.access.acls import ResourceType
from metadata.image import PROGRESS_METADATA_VERSION
from metadata.integers import MAX_INT64
from metadata.topic_names import check_name

TOPICS_MAX: Final = 1_000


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


class CreatedInstance(Answer):
    instance_id: str
    base_uri: str
    """The URL with which all further requests to the instance begin."""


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


async def at_instance(request: web.Request, work: Any, **how: Any) -> web.StreamResponse:
    """Call `work(received, instance)` at the group's coordinator, which holds the instance that the path names.

    Raise 404 if there is no such instance. `how` is passed on to `at_coordinator`.
    """

    async def with_instance(received: GroupRequest) -> web.StreamResponse:
        with received.request.app[INSTANCES].borrow(received.group_id, path_text(request, "instance")) as instance:
            answer: web.StreamResponse = await work(received, instance)
            return answer

    return await at_coordinator(
        request, with_instance, not_found=lambda group_id: _no_instance(request, group_id), **how
    )


async def post_instance(request: web.Request) -> web.StreamResponse:
    return await at_coordinator(request, _create, makes_topic=True, is_repeatable=False)


async def _create(received: GroupRequest) -> web.Response:
    settings = await instance_settings(received.body)
    is_upgraded = received.context.node.image.cluster_metadata_version >= PROGRESS_METADATA_VERSION
    # A client may send `release` to any node, and a node of an earlier release would not forward it.
    if settings.rebalance_timeout_ms is not None and not is_upgraded:
        raise consumer_config_error(
            f"rebalance.timeout.ms needs metadata version {PROGRESS_METADATA_VERSION}: see kraft cluster upgrade"
        )
    request = received.request
    made = received.request.app[INSTANCES].make(received.group_id, settings, client_host())
    path = f"{request.rel_url.raw_path.rstrip('/')}/instances/{quote(made.instance_id, safe='')}"
    created = CreatedInstance(instance_id=made.instance_id, base_uri=public_url(request) + path)
    return json_reply(created, headers={"Location": public_prefix(request) + path})


async def delete_instance(request: web.Request) -> web.StreamResponse:
    return await at_instance(request, _delete, is_repeatable=False)


async def _delete(received: GroupRequest, instance: ConsumerInstance) -> web.Response:
    await received.request.app[INSTANCES].delete(instance)
    return no_content()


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
    image = received.context.node.image
    existing = [topic for name in dict.fromkeys(wanted.topics) if (topic := image.topic(name)) is not None]
    await instance.record_end_offsets(
        TopicPartition(topic.name, p) for topic in existing for p in range(len(topic.partitions))
    )
    instance.subscribe(wanted.topics)
    return no_content()


async def get_subscription(request: web.Request) -> web.StreamResponse:
    return await at_instance(request, _show_subscription)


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
    return await at_instance(request, _show_assignments)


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
    return await at_instance(request, _show_committed)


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
