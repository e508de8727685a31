"""DeleteRecords (versions 0-2) deletes the records of partitions below an offset (KIP-107).

Offset -1 deletes all committed records. The client sends the request to each partition's leader. The leader answers
once every replica in service has deleted the records too, and returns the lowest offset that any of these replicas
still holds. Version 1 equals version 0, and version 2 is flexible.
"""

import asyncio
from typing import Final, NamedTuple

from api.kafka.admin.admin_calls import AdminCall, Failure, duplicates, topic_by_name
from api.kafka.context import Caller
from api.kafka.declaration import kafka_api
from api.kafka.leaders import code_by_name, led_replica
from api.kafka.lists.list_rule import CHANGES_MAX, AtMost
from api.kafka.order.request_scope import listed_partitions
from api.kafka.rights.needs import for_topics
from broker.record_deletion import delete_records
from metadata.access.acls import Operation
from wire.errors import ErrorCode, RefusedError
from wire.messages.delete_records import (
    DeleteRecordsPartitionResult,
    DeleteRecordsRequest,
    DeleteRecordsResponse,
    DeleteRecordsTopic,
    DeleteRecordsTopicResult,
)
from wire.messages.headers import RequestHeader

UNKNOWN: Final = -1


class _Deletion(NamedTuple):
    topic: str
    partition: int
    offset: int


def _not_deleted(topic: DeleteRecordsTopic, refused: RefusedError) -> DeleteRecordsTopicResult:
    partitions = [
        DeleteRecordsPartitionResult(partition.partition_index, UNKNOWN, refused.code) for partition in topic.partitions
    ]
    return DeleteRecordsTopicResult(topic.name, partitions)


@kafka_api(
    needs=for_topics(Operation.DELETE, _not_deleted),
    changes=listed_partitions,
    lists=AtMost(CHANGES_MAX, "topics.partitions"),
)
def handle(caller: Caller, _: RequestHeader, request: DeleteRecordsRequest) -> asyncio.Future[DeleteRecordsResponse]:
    return asyncio.ensure_future(_delete_all(caller, request))


async def _delete_all(caller: Caller, request: DeleteRecordsRequest) -> DeleteRecordsResponse:
    call = AdminCall(caller, timeout_ms=request.timeout_ms)
    wanted = [
        _Deletion(topic.name, partition.partition_index, partition.offset)
        for topic in request.topics
        for partition in topic.partitions
    ]
    twice = duplicates((deletion.topic, deletion.partition) for deletion in wanted)

    async def delete(deletion: _Deletion) -> int:
        if (deletion.topic, deletion.partition) in twice:
            raise RefusedError(ErrorCode.INVALID_REQUEST, "the partition is named twice: name it once")
        replica = led_replica(caller, topic_by_name(call, deletion.topic), deletion.partition)
        purgatory = call.node.purgatory
        # Share groups look at the records first, so that they can count the jobs that the deletion takes away (Q2).
        await call.node.shares.before_trim(*replica.key)
        return await delete_records(
            replica,
            deletion.offset,
            image=lambda: call.node.image,
            purgatory=purgatory,
            timeout_s=max(0.0, call.left_s),
        )

    results = iter(await call.each(wanted, delete))
    return DeleteRecordsResponse(
        topics=[
            DeleteRecordsTopicResult(
                topic.name, [_result(partition.partition_index, next(results)) for partition in topic.partitions]
            )
            for topic in request.topics
        ]
    )


def _result(partition: int, result: int | Failure) -> DeleteRecordsPartitionResult:
    if isinstance(result, Failure):
        return DeleteRecordsPartitionResult(partition, UNKNOWN, code_by_name(result.code))
    return DeleteRecordsPartitionResult(partition, result)
