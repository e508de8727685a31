"""The routes with which administrators list, commit and delete the committed offsets of a group.

Every offset is the next offset to read. A commit needs an empty group, and gets 409 otherwise, because a
running consumer would overwrite the offsets with its next commit.

Invariant: a commit changes all offsets or none, and is answered after all in-sync replicas have it (acks=all).
"""

from collections.abc import AsyncIterator, Callable, Iterable, Mapping
from functools import partial
from typing import TYPE_CHECKING, Annotated, Any, Final, TypeVar

from msgspec import Meta, Struct

from api.http.access.needs import READ_IN_GROUP, SEE_OFFSETS, NamedIn, on_group, on_topic
from api.http.access.rights import client_rights
from api.http.forwarding.coordinating import GroupRequest, at_coordinator, confirm_coordinator
from api.http.groups.consumer_groups import find_group
from api.http.groups.group_resources import group_path
from api.http.protocol.answers import Listing, Resource
from api.http.protocol.errors import ApiError, bad_request, topic_not_found
from api.http.protocol.fields import PartitionField
from api.http.protocol.group_errors import (
    IF_HAS_MEMBERS,
    OTHER_PROTOCOL,
    coordinator_error,
    coordinator_unavailable,
    group_not_empty,
)
from api.http.protocol.long_lists import ListReply
from api.http.routing.consequences import (
    GroupDeletion,
    Proposal,
    ProposedRequest,
    always,
    loss_now,
)
from api.http.routing.context import Context
from api.http.routing.declaration import route
from api.http.routing.path_templates import GROUP
from api.http.routing.paths import check_partition
from api.http.routing.resources import Links
from api.http.routing.route import SecondCopy
from broker.access.audit import REQUESTER
from broker.groups.offsets import CommittedOffset, OffsetsToCommit, TopicPartition, first_error
from broker.now_or_later import result_of
from broker.steps import Pace, sort
from metadata.access.acls import Operation, ResourceType
from metadata.image import Topic
from metadata.integers import MAX_INT64
from metadata.topic_names import check_name
from runtime.background.client_tasks import pause
from wire.errors import ErrorCode, RefusedError
from wire.identifiers import NO_GENERATION, NO_MEMBER

if TYPE_CHECKING:
    from broker.groups.prepared_offsets import PreparedOffsets

OFFSETS_MAX: Final = 10_000
"""How many offsets one request may have. They become a single write to the coordinator's log."""
OffsetField = Annotated[int, Meta(ge=0, le=MAX_INT64)]


class GroupPartition(Struct, forbid_unknown_fields=True, omit_defaults=True):
    topic_name: str
    partition_id: PartitionField


class OffsetToCommit(Struct, forbid_unknown_fields=True, omit_defaults=True):
    topic_name: str
    partition_id: PartitionField
    offset: OffsetField
    """The next offset to read."""
    metadata: str = ""
    """Any text that is to be stored with the offset."""
    leader_epoch: Annotated[int, Meta(ge=-1, le=2**31 - 1)] = -1


class GroupOffsetCommit(Struct, forbid_unknown_fields=True, omit_defaults=True):
    offsets: Annotated[list[OffsetToCommit], Meta(min_length=1, max_length=OFFSETS_MAX)]
    only_forward: bool = False
    """If true, offsets that the group has already reached are skipped. The response lists the committed offsets."""


class GroupOffsetDeletion(Struct, forbid_unknown_fields=True, omit_defaults=True):
    partitions: Annotated[list[GroupPartition], Meta(min_length=1, max_length=OFFSETS_MAX)]


class ConsumerGroupOffsetData(Resource, tag="KafkaConsumerGroupOffset"):
    consumer_group_id: str
    topic_name: str
    partition_id: int
    offset: int | None
    """The committed offset, which is the next offset to read. Null if the group has none in this partition."""


class ConsumerGroupOffsetDataList(Listing, tag="KafkaConsumerGroupOffsetList"):
    data: list[ConsumerGroupOffsetData]


class CommittedOffsetData(ConsumerGroupOffsetData, tag="KafkaConsumerGroupOffset"):
    metadata_text: str
    leader_epoch: int | None
    """The leader epoch of the record before the committed offset. Null if the consumer gave none."""
    commit_timestamp: int
    """When the offset was committed, in milliseconds since 1970."""


class CommittedOffsetDataList(Listing, tag="KafkaConsumerGroupOffsetList"):
    data: list[CommittedOffsetData]


D = TypeVar("D", bound=ConsumerGroupOffsetData)


@route("GET", GROUP + "/offsets", "listKafkaConsumerGroupOffsets", needs=SEE_OFFSETS, via=at_coordinator)
async def list_offsets(received: GroupRequest) -> ListReply[CommittedOffsetDataList]:
    """List the committed offsets of a group."""
    group = find_group(received)
    rights = client_rights()
    links = Links(received.request)
    offsets = await sort(list(group.offsets))
    # A client may start to read at these offsets, so a replaced coordinator must not return them (S23).
    await confirm_coordinator(received)
    data = (
        offset_resource(
            CommittedOffsetData,
            links,
            group.group_id,
            partition,
            offset=committed.offset,
            metadata_text=committed.metadata,
            leader_epoch=committed.leader_epoch if committed.leader_epoch >= 0 else None,
            commit_timestamp=committed.commit_timestamp_ms,
        )
        for partition, committed in offsets
        if rights.may_see(ResourceType.TOPIC, partition.topic)
    )
    return await links.reply(CommittedOffsetDataList, offsets_path(group.group_id), data)


COMMIT_CONSEQUENCES: Final = always(
    loss_now("The group skips the records that it has not read before its new offsets.", unread_records=None)
)


@route(
    "POST",
    GROUP + "/offsets:commit",
    "commitKafkaConsumerGroupOffsets",
    needs=READ_IN_GROUP,
    second_copy=SecondCopy.HARMLESS,
    consequences=COMMIT_CONSEQUENCES,
    via=partial(at_coordinator, makes_topic=True),
    example={"offsets": [{"topic_name": "orders", "partition_id": 0, "offset": 0}]},
    errors=IF_HAS_MEMBERS,
)
async def post_commit(received: GroupRequest, body: GroupOffsetCommit) -> ListReply[ConsumerGroupOffsetDataList]:
    """Commit offsets for a group without members.

    All offsets are committed, or none. A group that does not exist is created.
    """
    offsets = await commit_wanted(received, body)
    return await _offsets_reply(received, {partition: committed.offset for partition, committed in offsets.items()})


async def commit_wanted(received: GroupRequest, wanted: GroupOffsetCommit) -> dict[TopicPartition, CommittedOffset]:
    """Check and commit the offsets of a request's body, and return the offsets that were committed."""
    offsets = await check_offsets(
        received,
        (
            (row.topic_name, row.partition_id, CommittedOffset(row.offset, row.leader_epoch, row.metadata))
            for row in wanted.offsets
        ),
    )
    if wanted.only_forward:
        return await commit_forward(received, offsets, lambda partition, old: old.offset < offsets[partition].offset)
    await commit(received, offsets)
    return offsets


async def check_offsets(
    received: GroupRequest, rows: Iterable[tuple[str, int, CommittedOffset]]
) -> dict[TopicPartition, CommittedOffset]:
    """Check the rows (topic, partition, offset) of a request's body, and return the offsets by partition."""
    metadata_bytes_max = received.context.node.groups.settings.offset_metadata_bytes_max
    offsets: dict[TopicPartition, CommittedOffset] = {}
    pace = Pace()
    for topic_name, index, offset in rows:
        await pace.pause_if_due()
        partition = find_topic_partition(received.context, topic_name, index)
        if partition in offsets:
            raise bad_request(f"offsets names partition {index} of {topic_name!r} twice: name it once")
        if len(offset.metadata.encode()) > metadata_bytes_max:
            raise bad_request(f"metadata of {topic_name}-{index} is above {metadata_bytes_max} bytes")
        offsets[partition] = offset
    return offsets


async def commit_forward(
    received: GroupRequest,
    offsets: Mapping[TopicPartition, CommittedOffset],
    replaces: Callable[[TopicPartition, CommittedOffset], bool],
) -> dict[TopicPartition, CommittedOffset]:
    """Commit each offset for which the group has no offset yet, or for which `replaces(partition, old)` is true.

    Return the offsets that were committed. They are compared and committed in one step of the loop (M4). They count as
    copies, not as offsets that the group has set itself.
    """
    prepared = await received.context.node.groups.prepare(_to_commit(received, offsets, is_copy=True))
    try:
        present = received.context.node.groups.stable_offsets(received.group_id, offsets)
    except RefusedError as refused:
        raise coordinator_unavailable(refused.message) from None
    if len(present) < len(offsets):
        raise coordinator_unavailable("another commit of these offsets is under way: retry")
    ahead = {
        partition: new
        for partition, new in offsets.items()
        if (old := present[partition]) is None or replaces(partition, old)
    }
    if ahead:
        await _commit_now(received, _to_commit(received, ahead, is_copy=True), prepared)
    else:
        # Nothing is written, so confirm that the offsets are current: a successor may have moved the group back.
        await confirm_coordinator(received)
    return ahead


async def commit(
    received: GroupRequest, offsets: Mapping[TopicPartition, CommittedOffset], check: Callable[[], None] = lambda: None
) -> None:
    """Commit the offsets without a member id, as a consumer without a subscription does. The group must be empty.

    `check` is called in the same step of the loop as the commit, and can refuse it.
    """
    to_commit = _to_commit(received, offsets)
    prepared = await received.context.node.groups.prepare(to_commit)
    check()
    await _commit_now(received, to_commit, prepared)


def _to_commit(
    received: GroupRequest, offsets: Mapping[TopicPartition, CommittedOffset], *, is_copy: bool = False
) -> OffsetsToCommit:
    return OffsetsToCommit(received.group_id, NO_MEMBER, None, NO_GENERATION, offsets, is_copy=is_copy)


async def _commit_now(received: GroupRequest, to_commit: OffsetsToCommit, prepared: "PreparedOffsets | None") -> None:
    """Hand the offsets to the coordinator without yielding to the loop first, and raise ApiError if it refuses them."""
    if received.context.node.groups.is_share_group(received.group_id):
        raise ApiError(409, OTHER_PROTOCOL, "a share group has no committed offsets: move it with offsets:reset")
    # Copies share their lines in the audit log, because a mirror sends a copy every second.
    series = "only forward" if to_commit.is_copy else None
    answer = received.context.node.groups.set_offsets(to_commit, REQUESTER.get(), connection=series, prepared=prepared)
    refused = first_error(await result_of(answer))
    if refused is not ErrorCode.NONE:
        raise coordinator_error(refused, received.group_id, members_count=_members_count(received))


def topic_by_name(context: Context, name: str) -> Topic:
    """Return a topic that the body names. Raise an error if the client may not use it, or it does not exist."""
    client_rights().check(ResourceType.TOPIC, [name])
    check_name(name)
    topic = context.node.image.topic(name)
    if topic is None:
        raise topic_not_found(name)
    return topic


def find_topic_partition(context: Context, name: str, partition: int) -> TopicPartition:
    """Return a partition that the body names.

    Raise as `topic_by_name` does, and 404 if the topic lacks the partition.
    """
    topic = topic_by_name(context, name)
    return TopicPartition(topic.name, check_partition(topic, partition))


def _members_count(received: GroupRequest) -> int:
    group = received.context.node.groups.group(received.group_id)
    return 0 if group is None else len(group.members)


async def _deletion_consequences(proposed: ProposedRequest) -> AsyncIterator[Proposal]:
    wanted = await proposed.body(GroupOffsetDeletion)
    only = frozenset((entry.topic_name, entry.partition_id) for entry in wanted.partitions)
    yield GroupDeletion(proposed.parameters["group"], only)


@route(
    "POST",
    GROUP + "/offsets:delete",
    "deleteKafkaConsumerGroupOffsets",
    needs=(on_group(Operation.DELETE), on_topic(Operation.READ, NamedIn.BODY)),
    second_copy=SecondCopy.FINDS_IT_DONE,
    consequences=_deletion_consequences,
    via=at_coordinator,
    example={"partitions": [{"topic_name": "orders", "partition_id": 0}]},
    errors={409: "a member of the group is subscribed to the topic"},
)
async def post_delete(received: GroupRequest, body: GroupOffsetDeletion) -> ListReply[ConsumerGroupOffsetDataList]:
    """Delete committed offsets of a group."""
    wanted = body.partitions
    partitions = [TopicPartition(entry.topic_name, entry.partition_id) for entry in wanted]
    client_rights().check(ResourceType.TOPIC, [partition.topic for partition in partitions])
    # Let other requests run first, because the coordinator handles all partitions without a pause.
    await pause()
    groups = received.context.node.groups
    group = find_group(received)
    members_count = len(group.members)
    refused = first_error(await result_of(groups.delete_offsets(received.group_id, partitions, REQUESTER.get())))
    if refused is ErrorCode.GROUP_SUBSCRIBED_TO_TOPIC:
        raise group_not_empty(received.group_id, members_count)
    if refused is not ErrorCode.NONE:
        raise coordinator_error(refused, received.group_id, members_count=members_count)
    return await _offsets_reply(received, dict.fromkeys(partitions))


def offsets_path(group_id: str) -> str:
    return f"{group_path(group_id)}/offsets"


def offset_resource(kind: type[D], links: Links, group_id: str, partition: TopicPartition, **fields: Any) -> D:
    return kind(
        metadata=links.metadata(f"{offsets_path(group_id)}/{partition.topic}/partitions/{partition.partition}"),
        cluster_id=links.cluster_id,
        consumer_group_id=group_id,
        topic_name=partition.topic,
        partition_id=partition.partition,
        **fields,
    )


async def _offsets_reply(
    received: GroupRequest, offsets: Mapping[TopicPartition, int | None]
) -> ListReply[ConsumerGroupOffsetDataList]:
    links = Links(received.request)
    group_id = received.group_id
    data = (
        offset_resource(ConsumerGroupOffsetData, links, group_id, partition, offset=offset)
        for partition, offset in offsets.items()
    )
    return await links.reply(ConsumerGroupOffsetDataList, offsets_path(group_id), data)
