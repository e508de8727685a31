"""DescribeLogDirs (versions 1-5) returns this broker's log directories with the sizes of their replicas (KIP-113).

No replica has an offset lag, because replicas never move between directories. Later versions add the flexible encoding
(2), an error for the whole request (3) and the sizes of the disks (4, KIP-827). Version 5 says whether a directory is
cordoned, which is never the case.
"""

from api.kafka.context import Caller
from api.kafka.declaration import kafka_api
from api.kafka.lists.list_rule import ListRule
from api.kafka.order.request_scope import ALL_TOPICS, Scope, topic_scope
from api.kafka.rights.needs import for_cluster
from broker.disks.log_directories import DirectoryState
from broker.now_or_later import NowOrLater
from broker.steps import Pace, begin
from metadata.access.acls import Operation
from wire.errors import ErrorCode
from wire.messages.describe_log_dirs import (
    DescribeLogDirsPartition,
    DescribeLogDirsRequest,
    DescribeLogDirsResponse,
    DescribeLogDirsResult,
    DescribeLogDirsTopic,
)
from wire.messages.headers import RequestHeader


def _scope(_: Caller, request: DescribeLogDirsRequest) -> Scope:
    return ALL_TOPICS if request.topics is None else topic_scope(topic.topic for topic in request.topics)


@kafka_api(needs=for_cluster(Operation.DESCRIBE), reads=_scope, lists=ListRule(), one_at_a_time=True)
def handle(caller: Caller, _: RequestHeader, request: DescribeLogDirsRequest) -> NowOrLater[DescribeLogDirsResponse]:
    return begin(_describe(caller, request))


async def _describe(caller: Caller, request: DescribeLogDirsRequest) -> DescribeLogDirsResponse:
    asked = None
    if request.topics is not None:
        asked = {(topic.topic, partition) for topic in request.topics for partition in topic.partitions}
    states = caller.listener.context.node.directory_states()
    return DescribeLogDirsResponse(results=[await _directory(state, asked) for state in states])


async def _directory(state: DirectoryState, asked: set[tuple[str, int]] | None) -> DescribeLogDirsResult:
    if state.is_offline:
        return DescribeLogDirsResult(ErrorCode.KAFKA_STORAGE_ERROR, state.path)
    by_topic: dict[str, list[DescribeLogDirsPartition]] = {}
    pace = Pace()
    for log in state.logs:
        if asked is None or (log.topic_name, log.partition) in asked:
            by_topic.setdefault(log.topic_name, []).append(DescribeLogDirsPartition(log.partition, log.size_bytes))
        await pace.pause_if_due()
    topics = [DescribeLogDirsTopic(name, partitions) for name, partitions in by_topic.items()]
    return DescribeLogDirsResult(0, state.path, topics, state.total_bytes, state.usable_bytes)
