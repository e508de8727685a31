"""AlterReplicaLogDirs (versions 1-2) only confirms that replicas already are in the named log directories (KIP-113).

Kraft never moves a replica between directories. `kafka-reassign-partitions` sends this request nevertheless, because
its plans name a directory for each replica, and it continues if that directory is the right one. Version 2 is flexible.
"""

from collections.abc import Mapping
from uuid import UUID

from api.kafka.context import Caller
from api.kafka.declaration import kafka_api
from api.kafka.lists.list_rule import CHANGES_MAX, AtMost
from api.kafka.order.request_scope import all_topics
from api.kafka.rights.needs import for_cluster
from broker.disks.log_directories import DirectoryState
from metadata.access.acls import Operation
from wire.errors import ErrorCode, RefusedError
from wire.messages.alter_replica_log_dirs import (
    AlterReplicaLogDirPartitionResult,
    AlterReplicaLogDirsRequest,
    AlterReplicaLogDirsResponse,
    AlterReplicaLogDirTopicResult,
)
from wire.messages.headers import RequestHeader

Homes = Mapping[tuple[UUID, int], DirectoryState]
"""The log directory that holds each of this broker's replicas, by topic id and partition."""


def _refuse_all(request: AlterReplicaLogDirsRequest, refused: RefusedError) -> AlterReplicaLogDirsResponse:
    results = [
        AlterReplicaLogDirTopicResult(
            topic.name, [AlterReplicaLogDirPartitionResult(index, refused.code) for index in topic.partitions]
        )
        for directory in request.dirs
        for topic in directory.topics
    ]
    return AlterReplicaLogDirsResponse(results=results)


@kafka_api(
    needs=for_cluster(Operation.ALTER, _refuse_all),
    reads=all_topics,
    lists=AtMost(CHANGES_MAX, "dirs.topics.partitions"),
)
def handle(caller: Caller, _: RequestHeader, request: AlterReplicaLogDirsRequest) -> AlterReplicaLogDirsResponse:
    states = caller.listener.context.node.directory_states()
    homes = {log.key: state for state in states for log in state.logs}
    by_topic: dict[str, list[AlterReplicaLogDirPartitionResult]] = {}
    for wanted in request.dirs:
        for topic in wanted.topics:
            results = by_topic.setdefault(topic.name, [])
            for partition in topic.partitions:
                code = _code(caller, states, homes, wanted.path, (topic.name, partition))
                results.append(AlterReplicaLogDirPartitionResult(partition, code))
    return AlterReplicaLogDirsResponse(
        results=[AlterReplicaLogDirTopicResult(name, results) for name, results in by_topic.items()]
    )


def _code(caller: Caller, states: list[DirectoryState], homes: Homes, path: str, replica: tuple[str, int]) -> ErrorCode:
    node = caller.listener.context.node
    name, partition = replica
    named = next((state for state in states if state.path == path), None)
    if named is None:
        return ErrorCode.LOG_DIR_NOT_FOUND
    if named.is_offline:
        return ErrorCode.KAFKA_STORAGE_ERROR
    topic = node.image.topic(name)
    if topic is None or not 0 <= partition < len(topic.partitions):
        return ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
    home = homes.get((topic.topic_id, partition))
    is_due = home is None and len(states) > 1  # the replica is still being created, and the tool asks again
    if is_due or node.broker_id not in topic.partitions[partition].replicas:
        return ErrorCode.REPLICA_NOT_AVAILABLE
    return ErrorCode.NONE if home is None or home is named else ErrorCode.LOG_DIR_NOT_FOUND
