"""DescribeProducers (version 0) lists a partition's producers, their last sequences and open transactions (KIP-664).

Followers answer as well as the leader, so that `kafka-transactions describe-producers --broker-id` works.
"""

import asyncio
from typing import Final

from api.kafka.context import Caller
from api.kafka.declaration import kafka_api
from api.kafka.leaders import code_by_name, topic_by_name
from api.kafka.lists.in_parts import InParts
from api.kafka.order.request_scope import Scope, State
from api.kafka.rights.needs import for_topics
from broker.node import Node
from metadata.access.acls import Operation
from metadata.topic_names import check_name
from wire.errors import RefusedError
from wire.messages.describe_producers import (
    ActiveProducer,
    DescribeProducersPartitionResult,
    DescribeProducersRequest,
    DescribeProducersResponse,
    DescribeProducersTopic,
    DescribeProducersTopicResult,
)
from wire.messages.headers import RequestHeader
from wire.record_batch import NO_SEQUENCE, SEQUENCE_MAX

NO_TRANSACTION: Final = -1
LISTED_MAX: Final = 10_000
"""How many of a partition's newest producers are listed, besides those with an open transaction."""


def _no_producers(topic: DescribeProducersTopic, refused: RefusedError) -> DescribeProducersTopicResult:
    partitions = [
        DescribeProducersPartitionResult(index, refused.code, refused.message) for index in topic.partition_indexes
    ]
    return DescribeProducersTopicResult(topic.name, partitions)


def _scope(_: Caller, request: DescribeProducersRequest) -> Scope:
    names = ((topic.name, partition) for topic in request.topics for partition in topic.partition_indexes)
    return Scope(State.RECORDS, frozenset(names))


@kafka_api(
    needs=for_topics(Operation.READ, _no_producers),
    reads=_scope,
    lists=InParts({"topics.partition_indexes": "topics.partitions"}, at_once=2, drops_repeats=True),
)
def handle(
    caller: Caller, _: RequestHeader, request: DescribeProducersRequest
) -> asyncio.Future[DescribeProducersResponse]:
    return asyncio.ensure_future(_describe(caller.listener.context.node, request))


async def _describe(node: Node, request: DescribeProducersRequest) -> DescribeProducersResponse:
    topics = []
    for topic in request.topics:
        partitions = []
        for partition in topic.partition_indexes:
            partitions.append(_partition(node, topic.name, partition))
            # Let other requests run, because a log without writes since the node's start must first load its producers.
            await asyncio.sleep(0)
        topics.append(DescribeProducersTopicResult(topic.name, partitions))
    return DescribeProducersResponse(topics=topics)


def _partition(node: Node, name: str, partition: int) -> DescribeProducersPartitionResult:
    try:
        check_name(name)
        replica = node.replica(topic_by_name(node.image, name).topic_id, partition)
        state = replica.log.known_producers()
        first_offsets = {
            transaction.producer_id: transaction.first_offset for transaction in replica.log.open_transactions()
        }
    except RefusedError as refused:
        return DescribeProducersPartitionResult(partition, code_by_name(refused.code), refused.message)
    entries = {
        producer_id: state.entries[producer_id]
        for producer_id in sorted({*first_offsets, *state.entries.newest_ids(LISTED_MAX)})
    }
    producers = [
        ActiveProducer(
            producer_id,
            entry.epoch,
            (entry.next_sequence - 1) & SEQUENCE_MAX if entry.batch_count else NO_SEQUENCE,
            entry.last_timestamp_ms,
            entry.coordinated.coordinator_epoch,
            first_offsets.get(producer_id, NO_TRANSACTION),
        )
        for producer_id, entry in entries.items()
    ]
    return DescribeProducersPartitionResult(partition, active_producers=producers)
