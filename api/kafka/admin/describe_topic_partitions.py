"""DescribeTopicPartitions (version 0) describes topics and their partitions in pages (KIP-966).

Topics are ordered by name, and a request that names none gets all topics. A full page has the cursor for the next page.
Each partition has its list of eligible leader replicas. That list may be empty but is never null, because Kafka's own
tools can't read null there.
"""

from collections.abc import Iterator
from typing import Any, Final

from msgspec import structs

from api.kafka.context import Caller
from api.kafka.declaration import kafka_api
from api.kafka.leaders import reachable_leader
from api.kafka.lists.list_rule import Handler, ListRule
from api.kafka.metadata import reachable_brokers
from api.kafka.order.request_scope import named_topics
from api.kafka.rights.needs import Remainder, divide
from api.kafka.rights.operations import ALL_TOPIC_OPERATIONS
from api.kafka.rights.rights import Rights
from broker.node import Node
from broker.now_or_later import result_of
from broker.steps import collect, sort
from metadata.access.acls import Operation, ResourceType
from metadata.image import Endpoint, Image, Topic
from metadata.topic_names import INTERNAL_TOPICS, check_name, is_internal
from wire.errors import ErrorCode, RefusedError
from wire.messages.describe_topic_partitions import (
    Cursor,
    DescribeTopicPartitionsRequest,
    DescribeTopicPartitionsResponse,
    DescribeTopicPartitionsResponsePartition,
    DescribeTopicPartitionsResponseTopic,
    TopicRequest,
)
from wire.messages.headers import RequestHeader
from wire.schema import Message

PARTITIONS_MAX: Final = 2_000
"""The most partitions on one page. It equals the default of Kafka's max.request.partition.size.limit."""


def _needs(
    rights: Rights, _: int, request: DescribeTopicPartitionsRequest
) -> Remainder | DescribeTopicPartitionsResponse:
    """Require DESCRIBE on each topic, and put the operations that the client may do on it into the answer."""
    if request.topics:
        allowed, refused = divide(
            request.topics, lambda topic: rights.refusal(Operation.DESCRIBE, ResourceType.TOPIC, topic.name)
        )
    else:
        allowed = [TopicRequest(name) for name in rights.described_topics()]
        refused = []
    start = "" if request.cursor is None else request.cursor.topic_name
    refusals = [
        DescribeTopicPartitionsResponseTopic(error.code, topic.name) for topic, error in refused if topic.name >= start
    ]
    if not allowed:  # the handler would take an empty list for all topics
        return DescribeTopicPartitionsResponse(topics=refusals)

    async def complete(answer: DescribeTopicPartitionsResponse) -> DescribeTopicPartitionsResponse:
        return structs.replace(
            answer, topics=[*await collect(_with_operations(rights, topic) for topic in answer.topics), *refusals]
        )

    return Remainder(structs.replace(request, topics=allowed), complete)


class OnePage(ListRule):
    """The list rule for a long request, which passes only the topics that can be on the requested page to the handler.

    That saves work, because clients name all their topics again in the request for each page.
    """

    async def answer(self, handle: Handler, caller: Caller, header: RequestHeader, request: Any) -> Message | None:
        start = (request.cursor or Cursor()).topic_name
        names = await sort({topic.name for topic in request.topics if topic.name >= start})
        if request.topics and not names:
            return DescribeTopicPartitionsResponse()
        first = structs.replace(request, topics=[TopicRequest(name) for name in names[:PARTITIONS_MAX]])
        page: Message | None = await result_of(handle(caller, header, first))
        assert isinstance(page, DescribeTopicPartitionsResponse), page
        if page.next_cursor is None and len(names) > PARTITIONS_MAX:
            return structs.replace(page, next_cursor=Cursor(names[PARTITIONS_MAX], 0))
        return page


@kafka_api(needs=_needs, reads=named_topics, lists=OnePage())
def handle(
    caller: Caller, _: RequestHeader, request: DescribeTopicPartitionsRequest
) -> DescribeTopicPartitionsResponse:
    node = caller.listener.context.node
    image = node.image
    page = _Page(node, image, reachable_brokers(caller, image), request)
    names = {topic.name for topic in request.topics} or image.topic_ids.keys()
    start = request.cursor or Cursor()
    for name in sorted(name for name in names if name >= start.topic_name):
        if not page.add(name, from_partition=max(0, start.partition_index) if name == start.topic_name else 0):
            break
    return DescribeTopicPartitionsResponse(topics=page.topics, next_cursor=page.next_cursor)


class _Page:
    def __init__(
        self, node: Node, image: Image, reachable: dict[int, Endpoint], request: DescribeTopicPartitionsRequest
    ) -> None:
        self.topics: list[DescribeTopicPartitionsResponseTopic] = []
        self.next_cursor: Cursor | None = None
        self._node = node
        self._image = image
        self._reachable = reachable
        self._left = max(1, min(request.response_partition_limit, PARTITIONS_MAX))

    def add(self, name: str, *, from_partition: int) -> bool:
        """Add the topic's partitions from `from_partition` on, as many as fit. Return False if some did not fit."""
        topic = self._image.topic(name)
        if topic is None:
            self.topics.append(
                DescribeTopicPartitionsResponseTopic(
                    _missing_topic_code(name), name, is_internal=name in INTERNAL_TOPICS
                )
            )
            return True
        if not self._left:
            self.next_cursor = Cursor(name, from_partition)
            return False
        count = len(topic.partitions)
        indexes = range(from_partition, min(count, from_partition + self._left))
        self._left -= len(indexes)
        partitions = list(self._partitions(topic, indexes))
        self.topics.append(
            DescribeTopicPartitionsResponseTopic(
                0, name, topic.topic_id, is_internal(topic), partitions, ALL_TOPIC_OPERATIONS
            )
        )
        if indexes.stop < count:
            self.next_cursor = Cursor(name, indexes.stop)
        return self.next_cursor is None

    def _partitions(self, topic: Topic, indexes: range) -> Iterator[DescribeTopicPartitionsResponsePartition]:
        for index in indexes:
            state = topic.partitions[index]
            leader_id = reachable_leader(self._node, self._image, topic, index, self._reachable)
            is_led = leader_id != -1
            yield DescribeTopicPartitionsResponsePartition(
                0 if is_led else ErrorCode.LEADER_NOT_AVAILABLE,
                index,
                leader_id,
                state.leader_epoch,
                list(state.replicas),
                list(state.in_sync_replicas),
                list(state.eligible_leader_replicas),
                [] if is_led or state.last_known_leader < 0 else [state.last_known_leader],
                [broker_id for broker_id in state.replicas if broker_id not in self._reachable],
            )


def _missing_topic_code(name: str) -> ErrorCode:
    try:
        check_name(name)
    except RefusedError as refused:
        return refused.code
    return ErrorCode.UNKNOWN_TOPIC_OR_PARTITION


def _with_operations(
    rights: Rights, topic: DescribeTopicPartitionsResponseTopic
) -> DescribeTopicPartitionsResponseTopic:
    assert topic.name is not None
    return structs.replace(topic, topic_authorized_operations=rights.operations(ResourceType.TOPIC, topic.name))
