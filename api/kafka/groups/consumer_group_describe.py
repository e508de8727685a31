"""ConsumerGroupDescribe (versions 0-1) describes KIP-848 groups, with each member's current and target assignment.

Version 1 adds the protocol that each member uses (KIP-1099). Clients try this API first for every group, and fall back
to DescribeGroups if they get GROUP_ID_NOT_FOUND.
"""

from collections.abc import Iterable

from msgspec import structs

from api.kafka.context import Caller
from api.kafka.declaration import kafka_api
from api.kafka.lists.in_parts import InParts
from api.kafka.order.request_scope import groups_by_id
from api.kafka.rights.needs import Remainder, divide
from api.kafka.rights.operations import ALL_GROUP_OPERATIONS
from api.kafka.rights.rights import Rights
from broker.groups.assigning.subscriptions import Partition, by_topic
from broker.groups.consumer import members
from broker.groups.consumer.facts import ConsumerFacts
from broker.now_or_later import NowOrLater
from broker.steps import Pace, begin
from metadata.access.acls import Operation, ResourceType
from metadata.image import Image
from wire.errors import ErrorCode, RefusedError
from wire.messages.consumer_group_describe import (
    CLASSIC_MEMBER,
    CONSUMER_MEMBER,
    Assignment,
    ConsumerGroupDescribeRequest,
    ConsumerGroupDescribeResponse,
    DescribedGroup,
    Member,
    TopicPartitions,
)
from wire.messages.headers import RequestHeader
from wire.messages.metadata import OPERATIONS_NOT_REQUESTED


def _needs(rights: Rights, _: int, request: ConsumerGroupDescribeRequest) -> Remainder:
    """Require DESCRIBE on each group, and on every topic that is assigned to a member of that group."""
    allowed, refused = divide(
        request.group_ids, lambda group_id: rights.refusal(Operation.DESCRIBE, ResourceType.GROUP, group_id)
    )
    refusals = [DescribedGroup(error.code, error.message, group_id) for group_id, error in refused]

    def shown(group: DescribedGroup) -> DescribedGroup:
        assignments = (
            assignment for member in group.members for assignment in (member.assignment, member.target_assignment)
        )
        names = {topic.topic_name for assignment in assignments for topic in assignment.topic_partitions}
        if not all(rights.may_see(Operation.DESCRIBE, ResourceType.TOPIC, name) for name in names):
            message = f"{rights.caller.identity.principal} needs DESCRIBE on all topics of the group"
            return DescribedGroup(ErrorCode.TOPIC_AUTHORIZATION_FAILED, message, group.group_id)
        if group.error_code or not request.include_authorized_operations:
            return group
        return structs.replace(group, authorized_operations=rights.operations(ResourceType.GROUP, group.group_id))

    def complete(answer: ConsumerGroupDescribeResponse) -> ConsumerGroupDescribeResponse:
        return structs.replace(answer, groups=[*map(shown, answer.groups), *refusals])

    return Remainder(structs.replace(request, group_ids=allowed), complete)


@kafka_api(
    needs=_needs,
    reads=groups_by_id,
    lists=InParts({"group_ids": "groups"}, at_once=2, part_entries=10, drops_repeats=True),
)
def handle(
    caller: Caller, _: RequestHeader, request: ConsumerGroupDescribeRequest
) -> NowOrLater[ConsumerGroupDescribeResponse]:
    return begin(_describe_all(caller, request))


async def _describe_all(caller: Caller, request: ConsumerGroupDescribeRequest) -> ConsumerGroupDescribeResponse:
    operations = ALL_GROUP_OPERATIONS if request.include_authorized_operations else OPERATIONS_NOT_REQUESTED
    pace = Pace()
    groups = [await _describe(caller, group_id, operations, pace) for group_id in request.group_ids]
    return ConsumerGroupDescribeResponse(groups=groups)


async def _describe(caller: Caller, group_id: str, operations: int, pace: Pace) -> DescribedGroup:
    node = caller.listener.context.node
    try:
        group = node.groups.group(group_id)
    except RefusedError as refused:
        return DescribedGroup(error_code=refused.code, group_id=group_id)
    if not isinstance(group, ConsumerFacts):
        reason = "not found" if group is None else "is not a consumer group"
        return DescribedGroup(ErrorCode.GROUP_ID_NOT_FOUND, f"Group {group_id[:1000]} {reason}.", group_id)
    # The targets and the members are copied, because the group may change while `pace` pauses.
    image = node.image
    targets = dict(group.targets)
    return DescribedGroup(
        group_id=group_id,
        group_state=group.state,
        group_epoch=group.generation_id,
        assignment_epoch=group.assignment_epoch,
        assignor_name=group.assignor,
        authorized_operations=operations,
        members=await pace.collect(
            _member(member, targets.get(member.member_id, ()), image) for member in list(group.members)
        ),
    )


def _member(member: members.ConsumerMember, target: Iterable[Partition], image: Image) -> Member:
    return Member(
        member_id=member.member_id,
        instance_id=member.instance_id,
        rack_id=member.rack_id,
        member_epoch=member.current_assignment.epoch,
        client_id=member.client_id,
        client_host=member.client_host,
        subscribed_topic_names=sorted(member.interest.names),
        subscribed_topic_regex=member.interest.pattern,
        assignment=_assignment(member.current_assignment.partitions(), image),
        target_assignment=_assignment(target, image),
        member_type=CLASSIC_MEMBER if member.is_classic else CONSUMER_MEMBER,
    )


def _assignment(partitions: Iterable[Partition], image: Image) -> Assignment:
    topics = ((image.topics.get(topic_id), indexes) for topic_id, indexes in by_topic(partitions).items())
    return Assignment([TopicPartitions(topic.topic_id, topic.name, indexes) for topic, indexes in topics if topic])
