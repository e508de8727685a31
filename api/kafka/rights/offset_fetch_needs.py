"""The rights that OffsetFetch needs: DESCRIBE on each group and on each topic.

If the request asks for all topics of a group, the answer leaves out the topics that the client may not describe.
"""

from collections.abc import Callable
from typing import Any, Final

from msgspec import structs

from api.kafka.rights.needs import Remainder, Verdict, divide
from api.kafka.rights.rights import Rights
from metadata.access.acls import Operation, ResourceType
from wire.errors import RefusedError
from wire.identifiers import NO_OFFSET
from wire.messages.offset_fetch import (
    OffsetFetchRequest,
    OffsetFetchRequestGroup,
    OffsetFetchRequestTopic,
    OffsetFetchRequestTopics,
    OffsetFetchResponse,
    OffsetFetchResponseGroup,
    OffsetFetchResponsePartition,
    OffsetFetchResponsePartitions,
    OffsetFetchResponseTopic,
    OffsetFetchResponseTopics,
)

ERROR_SINCE: Final = 2
MANY_SINCE: Final = 8


def offset_fetch(rights: Rights, version: int, request: OffsetFetchRequest) -> Verdict:
    if version < MANY_SINCE:
        return _one_group(rights, version, request)
    parts = [_group(rights, group) for group in request.groups]

    def complete(answer: OffsetFetchResponse) -> OffsetFetchResponse:
        answered = iter(answer.groups)  # in the order of the request
        groups = [part.complete(next(answered)) if isinstance(part, Remainder) else part for part in parts]
        return structs.replace(answer, groups=groups)

    rest = [part.request for part in parts if isinstance(part, Remainder)]
    return Remainder(structs.replace(request, groups=rest), complete)


def _group(rights: Rights, group: OffsetFetchRequestGroup) -> Remainder | OffsetFetchResponseGroup:
    refused = rights.refusal(Operation.DESCRIBE, ResourceType.GROUP, group.group_id)
    if refused is not None:
        return OffsetFetchResponseGroup(group.group_id, error_code=refused.code)
    if group.topics is None:
        return Remainder(group, _leaving_out(rights))
    allowed, refusals = divide(
        group.topics, lambda topic: rights.topic_refusal(Operation.DESCRIBE, topic.name, topic.topic_id)
    )
    return Remainder(structs.replace(group, topics=allowed), _adding([_no_offsets(*one) for one in refusals]))


def _no_offsets(topic: OffsetFetchRequestTopics, refused: RefusedError) -> OffsetFetchResponseTopics:
    partitions = [
        OffsetFetchResponsePartitions(index, NO_OFFSET, error_code=refused.code) for index in topic.partition_indexes
    ]
    return OffsetFetchResponseTopics(topic.name, topic.topic_id, partitions)


def _one_group(rights: Rights, version: int, request: OffsetFetchRequest) -> Verdict:
    """Check a request of version 7 or older, which names a single group.

    Version 1 has no error code for the whole request, so a refusal of the group is reported for each partition.
    """
    refused = rights.refusal(Operation.DESCRIBE, ResourceType.GROUP, request.group_id)
    if refused is not None:
        if version >= ERROR_SINCE:
            return OffsetFetchResponse(error_code=refused.code)
        return OffsetFetchResponse(topics=[_no_offsets_of_one_group(topic, refused) for topic in request.topics or ()])
    if request.topics is None:
        return Remainder(request, _leaving_out(rights))
    allowed, refusals = divide(
        request.topics, lambda topic: rights.refusal(Operation.DESCRIBE, ResourceType.TOPIC, topic.name)
    )
    added = [_no_offsets_of_one_group(*one) for one in refusals]
    return Remainder(structs.replace(request, topics=allowed), _adding(added))


def _no_offsets_of_one_group(topic: OffsetFetchRequestTopic, refused: RefusedError) -> OffsetFetchResponseTopic:
    partitions = [
        OffsetFetchResponsePartition(index, NO_OFFSET, error_code=refused.code) for index in topic.partition_indexes
    ]
    return OffsetFetchResponseTopic(topic.name, partitions)


def _leaving_out(rights: Rights) -> Callable[[Any], Any]:
    """Return a function that removes the topics that the client may not describe from an answer, or a group in it."""

    def complete(answer: Any) -> Any:
        seen = [one for one in answer.topics if rights.may_see(Operation.DESCRIBE, ResourceType.TOPIC, one.name)]
        return structs.replace(answer, topics=seen)

    return complete


def _adding(refusals: list[Any]) -> Callable[[Any], Any]:
    """Return a function that adds the refused topics to an answer, or to a group in it, unless that has an error."""

    def complete(answer: Any) -> Any:
        return answer if answer.error_code else structs.replace(answer, topics=[*answer.topics, *refusals])

    return complete
