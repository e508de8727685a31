"""DescribeLogDirs (versions 1-5) returns this broker's log directories with the sizes of their replicas (KIP-113).

No replica has an offset lag, because replicas never move between directories. Later versions add the flexible encoding
(2), an error for the whole request (3) and the sizes of the disks (4, KIP-827). Version 5 says whether a directory is
cordoned, which is never the case.
"""

from api.kafka.context import Caller
from broker.disks.log_directories import DirectoryState
from broker.now_or_later import NowOrLater
from broker.steps import Pace, begin
from wire.errors import ErrorCode
from wire.messages.describe_log_dirs import (
    DescribeLogDirsPartition,
    DescribeLogDirsRequest,
    DescribeLogDirsResponse,
    DescribeLogDirsResult,
    DescribeLogDirsTopic,
)
from wire.messages.headers import RequestHeader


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
