"""ShareGroupDescribe (version 1) describes share groups with their members.

This handler reports all operations as authorized, and `rights/` reduces them to what the client may do.
"""

from api.kafka.context import Caller
from api.kafka.rights.operations import ALL_GROUP_OPERATIONS
from broker.groups.share.group import ShareMember
from metadata.image import Image
from metadata.versions import check_groups
from wire.errors import RefusedError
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


def handle(caller: Caller, _: RequestHeader, request: ShareGroupDescribeRequest) -> ShareGroupDescribeResponse:
    operations = ALL_GROUP_OPERATIONS if request.include_authorized_operations else OPERATIONS_NOT_REQUESTED
    return ShareGroupDescribeResponse(groups=[_describe(caller, one, operations) for one in request.group_ids])


def _describe(caller: Caller, group_id: str, operations: int) -> DescribedGroup:
    node = caller.listener.context.node
    try:
        check_groups(node.image, "a share group")
        group = node.groups.shard(group_id).core.shares.require(group_id)
    except RefusedError as refused:
        return DescribedGroup(refused.code, refused.message, group_id)
    return DescribedGroup(
        group_id=group_id,
        group_state=group.state,
        group_epoch=group.generation_id,
        assignment_epoch=group.generation_id,
        assignor_name=group.assignor,
        members=[_member(node.image, one) for one in group.members],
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
