"""The v3 routes that describe one consumer group, its members and their assignments, and that delete the group."""

from collections.abc import AsyncIterator
from typing import Final

from api.http.access.needs import DESCRIBE_GROUP, on_group
from api.http.forwarding.coordinating import GroupRequest, at_coordinator
from api.http.groups.group_resources import (
    ConsumerData,
    ConsumerDataList,
    ConsumerGroupData,
    consumer_path,
    consumer_resource,
    facts_of,
    group_path,
    group_resource,
)
from api.http.protocol.answers import Listing, Relationship, Resource
from api.http.protocol.errors import NOT_FOUND, PARTITION_NOT_FOUND, ApiError
from api.http.protocol.group_errors import IF_HAS_MEMBERS, coordinator_error, group_not_found, share_errors
from api.http.protocol.long_lists import ListReply
from api.http.protocol.query import SHOWN_MAX, parse_integer
from api.http.routing.consequences import (
    GroupDeletion,
    Proposal,
    ProposedRequest,
)
from api.http.routing.declaration import route
from api.http.routing.path_templates import GROUP
from api.http.routing.paths import path_text
from api.http.routing.resources import Links
from api.http.routing.route import SecondCopy
from broker.access.audit import REQUESTER
from broker.groups.group import Group, GroupMember
from broker.groups.offsets import TopicPartition
from broker.now_or_later import result_of
from metadata.access.acls import Operation
from wire.errors import ErrorCode

CONSUMER: Final = GROUP + "/consumers/{consumer}"


class ConsumerAssignmentData(Resource, tag="KafkaConsumerAssignment"):
    """A partition that a member of the group reads."""

    consumer_group_id: str
    consumer_id: str
    topic_name: str
    partition_id: int
    partition: Relationship
    lag: Relationship


class ConsumerAssignmentDataList(Listing, tag="KafkaConsumerAssignmentList"):
    data: list[ConsumerAssignmentData]


def find_group(received: GroupRequest) -> Group:
    """Return the group of the request. Raise 404 if it does not exist, or has no members, offsets or stored records."""
    group = received.context.node.groups.group(received.group_id)
    if group is None or group.can_be_removed:
        raise group_not_found(received.group_id)
    return group


def _find_member(received: GroupRequest, group: Group) -> GroupMember:
    member_id = path_text(received.request, "consumer")
    member = group.members.get(member_id)
    if member is None:
        path = f"{group_path(received.group_id)}/consumers"
        raise ApiError(404, NOT_FOUND, f"the group has no member {member_id[:SHOWN_MAX]!r} now: see {path}")
    return member


@route("GET", GROUP, "getKafkaConsumerGroup", needs=DESCRIBE_GROUP, via=at_coordinator)
async def get_group(received: GroupRequest) -> ConsumerGroupData:
    """Describe a consumer group."""
    facts = facts_of(find_group(received), received.context.node.broker_id)
    return group_resource(Links(received.request), facts)


@route("GET", GROUP + "/consumers", "listKafkaConsumers", needs=DESCRIBE_GROUP, via=at_coordinator)
async def list_consumers(received: GroupRequest) -> ListReply[ConsumerDataList]:
    """List the members of a group."""
    links = Links(received.request)
    group = find_group(received)
    data = (consumer_resource(links, group, member) for member in list(group.members))
    return await links.reply(ConsumerDataList, f"{group_path(group.group_id)}/consumers", data)


@route("GET", CONSUMER, "getKafkaConsumer", needs=DESCRIBE_GROUP, via=at_coordinator)
async def get_consumer(received: GroupRequest) -> ConsumerData:
    """Describe a member of a group."""
    group = find_group(received)
    return consumer_resource(Links(received.request), group, _find_member(received, group))


@route("GET", CONSUMER + "/assignments", "listKafkaConsumerAssignment", needs=DESCRIBE_GROUP, via=at_coordinator)
async def list_assignments(received: GroupRequest) -> ListReply[ConsumerAssignmentDataList]:
    """List the partitions that a member reads.

    The list is empty while a classic group rebalances.
    """
    links = Links(received.request)
    group = find_group(received)
    member = _find_member(received, group)
    data = (_assignment(links, group, member, assigned) for assigned in sorted(group.assignment_of(member.member_id)))
    path = f"{consumer_path(group.group_id, member.member_id)}/assignments"
    return await links.reply(ConsumerAssignmentDataList, path, data)


@route(
    "GET",
    CONSUMER + "/assignments/{topic}/partitions/{partition}",
    "getKafkaConsumerAssignment",
    needs=DESCRIBE_GROUP,
    via=at_coordinator,
)
async def get_assignment(received: GroupRequest) -> ConsumerAssignmentData:
    """Describe the assignment of a partition to a member."""
    group = find_group(received)
    names = received.request.match_info
    member = _find_member(received, group)
    partition = parse_integer(names["partition"])
    for assigned in group.assignment_of(member.member_id):
        if (names["topic"], partition) == assigned:
            return _assignment(Links(received.request), group, member, assigned)
    where = f"partition {names['partition'][:SHOWN_MAX]} of topic {names['topic'][:SHOWN_MAX]!r}"
    path = f"{consumer_path(group.group_id, member.member_id)}/assignments"
    raise ApiError(404, PARTITION_NOT_FOUND, f"{where} is not assigned to this member now: see {path}")


def _assignment(links: Links, group: Group, member: GroupMember, assigned: TopicPartition) -> ConsumerAssignmentData:
    where = f"{assigned.topic}/partitions/{assigned.partition}"
    return ConsumerAssignmentData(
        metadata=links.metadata(f"{consumer_path(group.group_id, member.member_id)}/assignments/{where}"),
        cluster_id=links.cluster_id,
        consumer_group_id=group.group_id,
        consumer_id=member.member_id,
        topic_name=assigned.topic,
        partition_id=assigned.partition,
        partition=links.relationship(f"/topics/{where}"),
        lag=links.relationship(f"{group_path(group.group_id)}/lags/{where}"),
    )


async def deletion_consequences(proposed: ProposedRequest) -> AsyncIterator[Proposal]:
    yield GroupDeletion(proposed.parameters["group"])


@route(
    "DELETE",
    GROUP,
    "deleteKafkaConsumerGroup",
    needs=(on_group(Operation.DELETE),),
    second_copy=SecondCopy.FINDS_IT_DONE,
    consequences=deletion_consequences,
    via=at_coordinator,
    errors=IF_HAS_MEMBERS,
)
async def delete_group(received: GroupRequest) -> None:
    """Delete a consumer group with its committed offsets."""
    if received.context.node.groups.is_share_group(received.group_id):
        await delete_share_group(received)
        return
    members_count = len(find_group(received).members)
    code = await result_of(received.context.node.groups.delete_group(received.group_id, REQUESTER.get()))
    if code is not ErrorCode.NONE:
        raise coordinator_error(code, received.group_id, members_count=members_count)


async def delete_share_group(received: GroupRequest) -> None:
    with share_errors(received.group_id):
        await received.context.node.shares.coordinator.delete(received.group_id, REQUESTER.get())
