"""ShareGroupDescribe (version 1) describes share groups with their members.

This handler reports all operations as authorized, and `rights/` reduces them to what the client may do.
"""

from msgspec import structs

from api.kafka.context import Caller
from api.kafka.declaration import kafka_api
from api.kafka.lists.in_parts import InParts
from api.kafka.order.request_scope import groups_by_id
from api.kafka.rights.needs import Remainder, divide
from api.kafka.rights.operations import ALL_GROUP_OPERATIONS
from api.kafka.rights.rights import Rights
from broker.groups.share.group import ShareMember
from metadata.access.acls import Operation, ResourceType
from metadata.image import Image
from wire.errors import ErrorCode, RefusedError
from wire.messages.headers import RequestHeader
from wire.messages.metadata import OPERATIONS_NOT_REQUESTED
from wire.messages.share_group_describe import (
    Assignment,
    DescribedGroup,
    Member,
    ShareGroupDescribeRequest,
    ShareGroupDescribeResponse,
    TopicPartitions,
)


def _needs(rights: Rights, _: int, request: ShareGroupDescribeRequest) -> Remainder:
    """Require DESCRIBE on each group, and on every topic that a member of that group subscribes to."""
    allowed, refused = divide(
        request.group_ids, lambda group_id: rights.refusal(Operation.DESCRIBE, ResourceType.GROUP, group_id)
    )
    refusals = [DescribedGroup(error.code, error.message, group_id) for group_id, error in refused]

    def checked(group: DescribedGroup) -> DescribedGroup:
        names = {name for member in group.members for name in member.subscribed_topic_names}
        if not all(rights.may_see(Operation.DESCRIBE, ResourceType.TOPIC, name) for name in names):
            reason = "the group has topics that the client may not describe"
            return DescribedGroup(ErrorCode.TOPIC_AUTHORIZATION_FAILED, reason, group.group_id)
        if group.error_code or not request.include_authorized_operations:
            return group
        return structs.replace(group, authorized_operations=rights.operations(ResourceType.GROUP, group.group_id))

    def complete(answer: ShareGroupDescribeResponse) -> ShareGroupDescribeResponse:
        return structs.replace(answer, groups=[*map(checked, answer.groups), *refusals])

    return Remainder(structs.replace(request, group_ids=allowed), complete)


@kafka_api(
    needs=_needs,
    reads=groups_by_id,
    lists=InParts({"group_ids": "groups"}, at_once=2, part_entries=10, drops_repeats=True),
)
def handle(caller: Caller, _: RequestHeader, request: ShareGroupDescribeRequest) -> ShareGroupDescribeResponse:
    operations = ALL_GROUP_OPERATIONS if request.include_authorized_operations else OPERATIONS_NOT_REQUESTED
    return ShareGroupDescribeResponse(
        groups=[_describe(caller, group_id, operations) for group_id in request.group_ids]
    )


def _describe(caller: Caller, group_id: str, operations: int) -> DescribedGroup:
    node = caller.listener.context.node
    try:
        group = node.groups.shard(group_id).core.shares.require(group_id)
    except RefusedError as refused:
        return DescribedGroup(refused.code, refused.message, group_id)
    return DescribedGroup(
        group_id=group_id,
        group_state=group.state,
        group_epoch=group.generation_id,
        assignment_epoch=group.generation_id,
        assignor_name=group.assignor,
        members=[_member(node.image, member) for member in group.members],
        authorized_operations=operations,
    )


def _member(image: Image, member: ShareMember) -> Member:
    assigned = [
        TopicPartitions(topic_id, image.topics[topic_id].name, list(partitions))
        for topic_id, partitions in member.assigned.items()
        if topic_id in image.topics
    ]
    return Member(
        member.member_id,
        member.rack_id,
        member.epoch,
        member.client_id,
        member.client_host,
        list(member.topics),
        Assignment(assigned),
    )
