"""OffsetCommit 2-10: store the offsets up to which a group has read.

2 to 4: a retention of its own. 3: throttle time. 6: leader epochs. 7: static members (KIP-345). 8: flexible. 9:
GROUP_ID_NOT_FOUND and STALE_MEMBER_EPOCH instead of ILLEGAL_GENERATION (KIP-848). 10: topic ids (KIP-516).

Each partition has its own code; unknown ones do not prevent the others. The empty group id is valid: old clients
without a group commit to it. Only members need a name.
"""

from typing import Final

from api.kafka.context import Caller
from api.kafka.leaders import topic_by_id, topic_by_name
from broker.groups.offsets import ChangeResult, CommittedOffset, OffsetsToCommit, TopicPartition
from broker.now_or_later import NowOrLater, then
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


def handle(caller: Caller, header: RequestHeader, request: OffsetCommitRequest) -> NowOrLater[OffsetCommitResponse]:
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
    if commit.generation_id < 0:
        answer = node.groups.set_offsets(commit, caller.identity, connection=caller.port)
    else:
        answer = node.groups.commit(commit)
    return then(answer, commit_request.response)


class _Commit:
    """The offsets of one request, and the refusals of invalid partitions."""

    def __init__(self, image: Image, version: int, request: OffsetCommitRequest) -> None:
        self._version = version
        self._request = request
        self._topics = [self._topic(image, requested) for requested in request.topics]
        self.offsets: dict[TopicPartition, CommittedOffset] = {}
        for requested, topic in zip(request.topics, self._topics, strict=True):
            if isinstance(topic, ErrorCode):
                continue
            for one in requested.partitions:
                if 0 <= one.partition_index < len(topic.partitions):
                    self.offsets[TopicPartition(topic.name, one.partition_index)] = CommittedOffset(
                        one.committed_offset, one.committed_leader_epoch, one.committed_metadata or ""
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
                OffsetCommitResponsePartition(one.partition_index, self._code(answer, topic, one.partition_index))
                for one in requested.partitions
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
