"""OffsetCommit (versions 2-10) stores the offsets up to which a group has read.

Each partition has its own error code, so an unknown partition does not prevent the other commits. The empty group id is
valid, because old clients without a group commit to it. Only a group with members needs a name.

Versions 2 to 4 can set their own retention time. Other versions add the throttle time (3), leader epochs (6), static
members (7, KIP-345), the flexible encoding (8) and topic ids (10, KIP-516). From version 9 on, GROUP_ID_NOT_FOUND and
STALE_MEMBER_EPOCH are used where older versions get ILLEGAL_GENERATION (KIP-848).
"""

from typing import Final

from api.kafka.context import Caller
from api.kafka.declaration import kafka_api
from api.kafka.leaders import topic_by_id, topic_by_name
from api.kafka.lists.in_parts import InParts
from api.kafka.order.request_scope import one_group
from api.kafka.rights.needs import AuthorizationResult, divide, without
from api.kafka.rights.rights import Rights
from broker.groups.offsets import ChangeResult, CommittedOffset, OffsetsToCommit, TopicPartition
from broker.now_or_later import NowOrLater, then
from metadata.access.acls import Operation, ResourceType
from metadata.image import Image, Topic
from wire.errors import ErrorCode, RefusedError
from wire.messages.headers import RequestHeader
from wire.messages.offset_commit import (
    OffsetCommitRequest,
    OffsetCommitRequestTopic,
    OffsetCommitResponse,
    OffsetCommitResponsePartition,
    OffsetCommitResponseTopic,
)

RETENTION_UNTIL: Final = 4
NOT_FOUND_SINCE: Final = 9
IDS_SINCE: Final = 10


def _needs(rights: Rights, _: int, request: OffsetCommitRequest) -> AuthorizationResult:
    """Require READ on the group and on each topic. A refused topic does not prevent the commits of the others."""
    group_refused = rights.refusal(Operation.READ, ResourceType.GROUP, request.group_id)
    if group_refused is not None:
        return OffsetCommitResponse(topics=[_not_committed(topic, group_refused) for topic in request.topics])
    allowed, refused = divide(
        request.topics, lambda topic: rights.topic_refusal(Operation.READ, topic.name, topic.topic_id)
    )
    if not refused:
        return None
    return without(request, "topics", allowed, "topics", [_not_committed(*refusal) for refusal in refused])


def _commit(caller: Caller, header: RequestHeader, request: OffsetCommitRequest) -> NowOrLater[OffsetCommitResponse]:
    node = caller.listener.context.node
    commit_request = _Commit(node.image, header.api_version, request)
    if not commit_request.offsets:
        return commit_request.response({})
    has_retention = header.api_version <= RETENTION_UNTIL and request.retention_time_ms >= 0
    commit = OffsetsToCommit(
        request.group_id,
        request.member_id,
        request.group_instance_id,
        request.generation_id_or_member_epoch,
        commit_request.offsets,
        request.retention_time_ms if has_retention else None,
    )
    # A commit without a generation does not come from a member of the group, so it is written to the audit log.
    if commit.generation_id < 0:
        answer = node.groups.set_offsets(commit, caller.identity, connection=caller.port)
    else:
        answer = node.groups.commit(commit)
    if answer is ErrorCode.COORDINATOR_LOAD_IN_PROGRESS:
        # The whole request is handled again, because its topics may be deleted while it waits (S17).
        held = node.groups.hold_commit(commit, lambda: _commit(caller, header, request))
        if held is not None:
            return held
    return then(answer, commit_request.response)


handle: Final = kafka_api(
    needs=_needs, appends=one_group, lists=InParts({"topics.partitions": "topics.partitions"}, part_entries=1_000)
)(_commit)


class _Commit:
    """Picks the offsets of existing partitions out of one request, and builds the answer for all its partitions."""

    def __init__(self, image: Image, version: int, request: OffsetCommitRequest) -> None:
        self._version = version
        self._request = request
        self._topics = [self._topic(image, requested) for requested in request.topics]
        self.offsets: dict[TopicPartition, CommittedOffset] = {}
        for requested, topic in zip(request.topics, self._topics, strict=True):
            if isinstance(topic, ErrorCode):
                continue
            for partition in requested.partitions:
                if 0 <= partition.partition_index < len(topic.partitions):
                    self.offsets[TopicPartition(topic.name, partition.partition_index)] = CommittedOffset(
                        partition.committed_offset, partition.committed_leader_epoch, partition.committed_metadata or ""
                    )

    def _topic(self, image: Image, requested: OffsetCommitRequestTopic) -> Topic | ErrorCode:
        try:
            if self._version >= IDS_SINCE:
                return topic_by_id(image, requested.topic_id)
            return topic_by_name(image, requested.name)
        except RefusedError as refused:
            return refused.code

    def response(self, answer: ChangeResult) -> OffsetCommitResponse:
        topics = []
        for requested, topic in zip(self._request.topics, self._topics, strict=True):
            partitions = [
                OffsetCommitResponsePartition(
                    partition.partition_index, self._code(answer, topic, partition.partition_index)
                )
                for partition in requested.partitions
            ]
            topics.append(OffsetCommitResponseTopic(requested.name, requested.topic_id, partitions))
        return OffsetCommitResponse(topics=topics)

    def _code(self, answer: ChangeResult, topic: Topic | ErrorCode, partition: int) -> ErrorCode:
        if isinstance(topic, ErrorCode):
            return topic
        if isinstance(answer, ErrorCode):
            return answer
        code = answer.get(TopicPartition(topic.name, partition), ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)
        if code in (ErrorCode.GROUP_ID_NOT_FOUND, ErrorCode.STALE_MEMBER_EPOCH) and self._version < NOT_FOUND_SINCE:
            return ErrorCode.ILLEGAL_GENERATION
        return code


def _not_committed(topic: OffsetCommitRequestTopic, refused: RefusedError) -> OffsetCommitResponseTopic:
    partitions = [
        OffsetCommitResponsePartition(partition.partition_index, refused.code) for partition in topic.partitions
    ]
    return OffsetCommitResponseTopic(topic.name, topic.topic_id, partitions)
