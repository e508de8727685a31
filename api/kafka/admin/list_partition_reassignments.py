"""ListPartitionReassignments (version 0) lists the moves in progress, of the named partitions or of all (KIP-455).

As in Kafka, the answer leaves out the partitions that are not moving or do not exist.
"""

from collections.abc import Iterable

from api.kafka.context import Caller
from api.kafka.declaration import kafka_api
from api.kafka.lists.in_parts import InParts
from api.kafka.order.request_scope import named_topics
from api.kafka.rights.needs import for_cluster
from metadata.access.acls import Operation
from metadata.image import Partition, Topic
from wire.messages.headers import RequestHeader
from wire.messages.list_partition_reassignments import (
    ListPartitionReassignmentsRequest,
    ListPartitionReassignmentsResponse,
    OngoingPartitionReassignment,
    OngoingTopicReassignment,
)


@kafka_api(
    needs=for_cluster(Operation.DESCRIBE),
    reads=named_topics,
    lists=InParts({"topics.partition_indexes": "topics.partitions"}),
)
def handle(
    caller: Caller, _: RequestHeader, request: ListPartitionReassignmentsRequest
) -> ListPartitionReassignmentsResponse:
    image = caller.listener.context.node.image
    if request.topics is None:
        found = [_topic_reassignment(topic, range(len(topic.partitions))) for topic in image.topics.values()]
    else:
        named = [(image.topic(requested.name), requested.partition_indexes) for requested in request.topics]
        found = [_topic_reassignment(topic, dict.fromkeys(indexes)) for topic, indexes in named if topic is not None]
    return ListPartitionReassignmentsResponse(error_message=None, topics=[topic for topic in found if topic.partitions])


def _topic_reassignment(topic: Topic, indexes: Iterable[int]) -> OngoingTopicReassignment:
    partitions = [
        _partition(index, topic.partitions[index])
        for index in indexes
        if 0 <= index < len(topic.partitions) and topic.partitions[index].is_reassigning
    ]
    return OngoingTopicReassignment(topic.name, partitions)


def _partition(index: int, partition: Partition) -> OngoingPartitionReassignment:
    return OngoingPartitionReassignment(
        index, list(partition.replicas), list(partition.adding_replicas), list(partition.removing_replicas)
    )
