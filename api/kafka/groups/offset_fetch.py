"""OffsetFetch (versions 1-10) returns the committed offsets of groups, or -1 for a partition without a commit.

After a partition's log may have lost records, a commit may have to move back (G4). While a requested offset is being
checked for that, its group answers COORDINATOR_LOAD_IN_PROGRESS, which every client retries.

An added partition has the offset 0 at once (G9), because a consumer may get the partition before the log has that 0.

What the versions add:
- 2: a null list selects all topics of the group, and the whole request can have an error.
- 3: the throttle time. 5: leader epochs. 6: the flexible encoding.
- 7: the client can ask for UNSTABLE_OFFSET_COMMIT while a transaction has an offset for the partition (KIP-447).
- 8: many groups at once (KIP-709). 9: the member and its epoch, which a KIP-848 group checks.
- 10: topic ids (KIP-516). An answer about all topics then leaves out deleted topics.
"""

import asyncio
from collections.abc import Callable, Collection, Iterable, Mapping
from typing import Any, Final, NamedTuple
from uuid import UUID

from msgspec import structs
from msgspec.structs import astuple

from api.kafka.context import Caller
from api.kafka.declaration import kafka_api
from api.kafka.lists.in_parts import InParts
from api.kafka.order.request_scope import Scope, State
from api.kafka.rights.needs import AuthorizationResult, Remainder, divide
from api.kafka.rights.rights import Rights
from broker.groups.missing_offsets import added_partitions
from broker.groups.offsets import CommittedOffset, GroupOffsets, TopicPartition
from broker.groups.shard import GroupShard
from broker.now_or_later import NowOrLater, result_of
from metadata.access.acls import Operation, ResourceType
from metadata.image import Image
from wire.errors import ErrorCode, RefusedError
from wire.identifiers import NO_OFFSET
from wire.messages.headers import RequestHeader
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
from wire.schema import NO_UUID

ERROR_SINCE: Final = 2
MANY_SINCE: Final = 8
IDS_SINCE: Final = 10
NOTHING: Final = CommittedOffset(NO_OFFSET)
START: Final = CommittedOffset(0)


class _TopicQuery(NamedTuple):
    name: str
    topic_id: UUID
    partitions: Iterable[int]
    error: ErrorCode = ErrorCode.NONE


def _needs(rights: Rights, version: int, request: OffsetFetchRequest) -> AuthorizationResult:
    """Require DESCRIBE on each group and on each topic.

    If the request asks for all topics of a group, the response leaves out the topics that the client may not describe.
    """
    if version < MANY_SINCE:
        return _check_one_group(rights, version, request)
    parts = [_check_group(rights, group) for group in request.groups]

    def complete(answer: OffsetFetchResponse) -> OffsetFetchResponse:
        answered = iter(answer.groups)  # in the order of the request
        groups = [part.complete(next(answered)) if isinstance(part, Remainder) else part for part in parts]
        return structs.replace(answer, groups=groups)

    rest = [part.request for part in parts if isinstance(part, Remainder)]
    return Remainder(structs.replace(request, groups=rest), complete)


def _scope(_: Caller, request: OffsetFetchRequest) -> Scope:
    return Scope(State.GROUPS, frozenset((request.group_id, *(group.group_id for group in request.groups))))


@kafka_api(
    needs=_needs,
    reads=_scope,
    lists=InParts(
        {
            "topics.partition_indexes": "topics.partitions",
            "groups.topics.partition_indexes": "groups.topics.partitions",
        },
        at_once=4,
        drops_repeats=True,
    ),
)
def handle(caller: Caller, header: RequestHeader, request: OffsetFetchRequest) -> NowOrLater[OffsetFetchResponse]:
    version = header.api_version
    stable = request.require_stable
    queries = request.groups if version >= MANY_SINCE else [_only_query(request)]
    node = caller.listener.context.node
    groups = []
    by_shard: dict[GroupShard, list[str]] = {}
    for query in queries:
        try:
            shard = node.groups.shard(query.group_id)
        except RefusedError as refused:
            groups.append(OffsetFetchResponseGroup(query.group_id, error_code=refused.code))
            continue
        groups.append(_group(shard, node.image, version, query, stable=stable))
        by_shard.setdefault(shard, []).append(query.group_id)
    doubts = [(node.groups.confirm_offsets(shard, stable=stable), ids) for shard, ids in by_shard.items()]
    if any(code is not ErrorCode.NONE for code, _ in doubts):
        return asyncio.ensure_future(_when_confirmed(version, queries, groups, doubts))
    return _response(version, queries, groups)


def _only_query(request: OffsetFetchRequest) -> OffsetFetchRequestGroup:
    topics = None
    if request.topics is not None:
        topics = [OffsetFetchRequestTopics(topic.name, NO_UUID, topic.partition_indexes) for topic in request.topics]
    return OffsetFetchRequestGroup(request.group_id, topics=topics)


async def _when_confirmed(
    version: int,
    queries: list[OffsetFetchRequestGroup],
    groups: list[OffsetFetchResponseGroup],
    doubts: list[tuple[NowOrLater[ErrorCode], list[str]]],
) -> OffsetFetchResponse:
    """Return the answer once this broker has confirmed that it still coordinates the groups, and refuse the others.

    A replaced coordinator may have outdated offsets, and a consumer that starts there would read records twice (T5).
    """
    refused: dict[str, OffsetFetchResponseGroup] = {}
    for confirmation, group_ids in doubts:
        if code := await result_of(confirmation):
            refused |= {group_id: OffsetFetchResponseGroup(group_id, error_code=code) for group_id in group_ids}
    return _response(version, queries, [refused.get(group.group_id, group) for group in groups])


def _response(
    version: int, queries: list[OffsetFetchRequestGroup], groups: list[OffsetFetchResponseGroup]
) -> OffsetFetchResponse:
    if version >= MANY_SINCE:
        return OffsetFetchResponse(groups=groups)
    found = groups[0]
    topics = queries[0].topics
    if found.error_code and version < ERROR_SINCE:
        return OffsetFetchResponse(topics=[_refused_topic(topic, found.error_code) for topic in topics or ()])
    older = [
        OffsetFetchResponseTopic(
            topic.name, [OffsetFetchResponsePartition(*astuple(partition)) for partition in topic.partitions]
        )
        for topic in found.topics
    ]
    return OffsetFetchResponse(topics=older, error_code=found.error_code)


def _refused_topic(query: OffsetFetchRequestTopic | OffsetFetchRequestTopics, code: int) -> OffsetFetchResponseTopic:
    partitions = [OffsetFetchResponsePartition(index, NO_OFFSET, error_code=code) for index in query.partition_indexes]
    return OffsetFetchResponseTopic(query.name, partitions)


def _group(
    shard: GroupShard, image: Image, version: int, query: OffsetFetchRequestGroup, *, stable: bool
) -> OffsetFetchResponseGroup:
    offsets = shard.offsets.committed(query.group_id)
    group = shard.groups.get(query.group_id)
    if group is not None and (refusal := group.fetch_error(query.member_id, query.member_epoch)):
        return OffsetFetchResponseGroup(query.group_id, error_code=refusal)
    unstable = shard.offsets.unstable_partitions(query.group_id) if stable else ()
    wanted = list(_topic_queries(image, version, offsets, query.topics))
    if any(_waits_for_log_loss(shard, image, offsets, topic) for topic in wanted):
        return OffsetFetchResponseGroup(query.group_id, error_code=ErrorCode.COORDINATOR_LOAD_IN_PROGRESS)
    topics = []
    for topic in wanted:
        added = () if group is None else added_partitions(group, topic.name, image)
        partitions = _partitions(offsets, unstable, added, topic)
        topics.append(OffsetFetchResponseTopics(topic.name, topic.topic_id, partitions))
        present = offsets.by_topic.get(topic.name)
        if present and not present.keys() >= set(topic.partitions):
            shard.offsets.on_offsets_missing(query.group_id)
    return OffsetFetchResponseGroup(query.group_id, topics)


def _waits_for_log_loss(shard: GroupShard, image: Image, offsets: GroupOffsets, query: _TopicQuery) -> bool:
    topic = image.topic(query.name)
    if topic is None or not topic.cut_epochs:
        return False
    partitions = (TopicPartition(query.name, index) for index in query.partitions)
    return any(shard.offsets.log_losses.must_wait(partition, offsets.get(partition)) for partition in partitions)


def _topic_queries(
    image: Image, version: int, offsets: GroupOffsets, topics: list[OffsetFetchRequestTopics] | None
) -> Iterable[_TopicQuery]:
    if topics is None:
        for name, committed in offsets.by_topic.items():
            if version < IDS_SINCE or name in image.topic_ids:
                yield _TopicQuery(name, image.topic_ids.get(name, NO_UUID), sorted(committed))
        return
    for requested in topics:
        if version < IDS_SINCE:
            yield _TopicQuery(requested.name, NO_UUID, requested.partition_indexes)
        elif (topic := image.topics.get(requested.topic_id)) is not None:
            yield _TopicQuery(topic.name, requested.topic_id, requested.partition_indexes)
        else:
            yield _TopicQuery("", requested.topic_id, requested.partition_indexes, ErrorCode.UNKNOWN_TOPIC_ID)


def _partitions(
    offsets: GroupOffsets, unstable: Collection[TopicPartition], added: Collection[int], query: _TopicQuery
) -> list[OffsetFetchResponsePartitions]:
    committed: Mapping[int, CommittedOffset] = {} if query.error else offsets.by_topic.get(query.name, {})
    found = ((index, committed.get(index, START if index in added else NOTHING)) for index in query.partitions)
    return [
        OffsetFetchResponsePartitions(index, NO_OFFSET, error_code=ErrorCode.UNSTABLE_OFFSET_COMMIT)
        if (query.name, index) in unstable
        else OffsetFetchResponsePartitions(index, commit.offset, commit.leader_epoch, commit.metadata, query.error)
        for index, commit in found
    ]


def _check_group(rights: Rights, group: OffsetFetchRequestGroup) -> Remainder | OffsetFetchResponseGroup:
    refused = rights.refusal(Operation.DESCRIBE, ResourceType.GROUP, group.group_id)
    if refused is not None:
        return OffsetFetchResponseGroup(group.group_id, error_code=refused.code)
    if group.topics is None:
        return Remainder(group, _leaving_out(rights))
    allowed, refusals = divide(
        group.topics, lambda topic: rights.topic_refusal(Operation.DESCRIBE, topic.name, topic.topic_id)
    )
    return Remainder(structs.replace(group, topics=allowed), _adding([_no_offsets(*refusal) for refusal in refusals]))


def _no_offsets(topic: OffsetFetchRequestTopics, refused: RefusedError) -> OffsetFetchResponseTopics:
    partitions = [
        OffsetFetchResponsePartitions(index, NO_OFFSET, error_code=refused.code) for index in topic.partition_indexes
    ]
    return OffsetFetchResponseTopics(topic.name, topic.topic_id, partitions)


def _check_one_group(rights: Rights, version: int, request: OffsetFetchRequest) -> AuthorizationResult:
    """Check a request of version 7 or older, which names a single group.

    Version 1 has no error code for the whole request, so a refusal of the group is reported for each partition.
    """
    refused = rights.refusal(Operation.DESCRIBE, ResourceType.GROUP, request.group_id)
    if refused is not None:
        if version >= ERROR_SINCE:
            return OffsetFetchResponse(error_code=refused.code)
        return OffsetFetchResponse(topics=[_refused_topic(topic, refused.code) for topic in request.topics or ()])
    if request.topics is None:
        return Remainder(request, _leaving_out(rights))
    allowed, refusals = divide(
        request.topics, lambda topic: rights.refusal(Operation.DESCRIBE, ResourceType.TOPIC, topic.name)
    )
    added = [_refused_topic(topic, error.code) for topic, error in refusals]
    return Remainder(structs.replace(request, topics=allowed), _adding(added))


def _leaving_out(rights: Rights) -> Callable[[Any], Any]:
    """Return a function that removes the topics that the client may not describe from an answer, or a group in it."""

    def complete(answer: Any) -> Any:
        seen = [topic for topic in answer.topics if rights.may_see(Operation.DESCRIBE, ResourceType.TOPIC, topic.name)]
        return structs.replace(answer, topics=seen)

    return complete


def _adding(refusals: list[Any]) -> Callable[[Any], Any]:
    """Return a function that adds the refused topics to an answer, or to a group in it, unless that has an error."""

    def complete(answer: Any) -> Any:
        return answer if answer.error_code else structs.replace(answer, topics=[*answer.topics, *refusals])

    return complete
