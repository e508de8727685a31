"""The rights that the APIs of share groups need.

ShareFetch and ShareAcknowledge are checked here only for the group. Their handlers check the topic of each partition.
"""

from msgspec import structs

from api.kafka.rights.needs import Remainder, Verdict, divide, topics
from api.kafka.rights.rights import Rights
from metadata.access.acls import Operation, ResourceType
from wire.errors import ErrorCode, RefusedError
from wire.messages import alter_share_group_offsets as alter
from wire.messages import delete_share_group_offsets as delete
from wire.messages import describe_share_group_offsets as offsets
from wire.messages.share_acknowledge import ShareAcknowledgeRequest
from wire.messages.share_fetch import ShareFetchRequest
from wire.messages.share_group_describe import DescribedGroup, ShareGroupDescribeRequest, ShareGroupDescribeResponse
from wire.messages.share_group_heartbeat import ShareGroupHeartbeatRequest


def heartbeat(rights: Rights, _: int, request: ShareGroupHeartbeatRequest) -> None:
    """Require READ on the group, and DESCRIBE on every topic that the member subscribes to."""
    rights.require(Operation.READ, ResourceType.GROUP, request.group_id)
    for name in request.subscribed_topic_names or ():
        rights.require(Operation.DESCRIBE, ResourceType.TOPIC, name)


def work(rights: Rights, _: int, request: ShareFetchRequest | ShareAcknowledgeRequest) -> None:
    """Require READ on the group, for a ShareFetch or a ShareAcknowledge."""
    rights.require(Operation.READ, ResourceType.GROUP, request.group_id or "")


def describe(rights: Rights, _: int, request: ShareGroupDescribeRequest) -> Remainder:
    """Require DESCRIBE on each group, and on every topic that a member of that group subscribes to."""
    allowed, refused = divide(
        request.group_ids, lambda one: rights.refusal(Operation.DESCRIBE, ResourceType.GROUP, one)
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


def describe_offsets(rights: Rights, _: int, request: offsets.DescribeShareGroupOffsetsRequest) -> Remainder:
    """Require DESCRIBE on each group and on each topic.

    A forbidden topic gets an error if the request names it, and is left out if the request asks for all topics.
    """
    allowed, refused = divide(
        request.groups, lambda group: rights.refusal(Operation.DESCRIBE, ResourceType.GROUP, group.group_id)
    )
    refusals = [offsets.ResponseGroup(group.group_id, [], error.code, error.message) for group, error in refused]

    def named(topic: offsets.ResponseTopic) -> offsets.ResponseTopic:
        if (error := rights.refusal(Operation.DESCRIBE, ResourceType.TOPIC, topic.topic_name)) is None:
            return topic
        failure = -1, -1, -1, error.code, error.message
        partitions = [offsets.ResponsePartition(one.partition_index, *failure) for one in topic.partitions]
        return offsets.ResponseTopic(topic.topic_name, partitions=partitions)

    def checked(asked: offsets.RequestGroup, group: offsets.ResponseGroup) -> offsets.ResponseGroup:
        if asked.topics is not None:
            return structs.replace(group, topics=[named(one) for one in group.topics])
        seen = [one for one in group.topics if rights.may_see(Operation.DESCRIBE, ResourceType.TOPIC, one.topic_name)]
        return structs.replace(group, topics=seen)

    def complete(answer: offsets.DescribeShareGroupOffsetsResponse) -> offsets.DescribeShareGroupOffsetsResponse:
        return structs.replace(answer, groups=[*map(checked, allowed, answer.groups), *refusals])

    return Remainder(structs.replace(request, groups=allowed), complete)


def alter_offsets(rights: Rights, version: int, request: alter.AlterShareGroupOffsetsRequest) -> Verdict:
    """Require READ on the group and on each topic."""
    rights.require(Operation.READ, ResourceType.GROUP, request.group_id)
    return topics(Operation.READ, _not_altered, name="topic_name", answers="responses")(rights, version, request)


def _not_altered(topic: alter.RequestTopic, refused: RefusedError) -> alter.ResponseTopic:
    partitions = [
        alter.ResponsePartition(one.partition_index, refused.code, refused.message) for one in topic.partitions
    ]
    return alter.ResponseTopic(topic.topic_name, partitions=partitions)


def delete_offsets(rights: Rights, version: int, request: delete.DeleteShareGroupOffsetsRequest) -> Verdict:
    """Require DELETE on the group, and READ on each topic."""
    rights.require(Operation.DELETE, ResourceType.GROUP, request.group_id)
    return topics(Operation.READ, _not_deleted, name="topic_name", answers="responses")(rights, version, request)


def _not_deleted(topic: delete.RequestTopic, refused: RefusedError) -> delete.ResponseTopic:
    return delete.ResponseTopic(topic.topic_name, error_code=refused.code, error_message=refused.message)
