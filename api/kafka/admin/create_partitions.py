"""CreatePartitions (versions 0-3) adds partitions to topics. The request's `count` is a topic's new total.

Version 1 adds the throttle time, version 2 is flexible, and version 3 adds THROTTLING_QUOTA_EXCEEDED (KIP-599).
"""

import asyncio
from typing import Final

from api.kafka.admin.admin_calls import AdminCall, Failure, duplicates
from api.kafka.context import Caller
from api.kafka.declaration import kafka_api
from api.kafka.flow.mutation_quota import MutationQuota
from api.kafka.lists.list_rule import CHANGES_MAX, AtMost
from api.kafka.order.request_scope import named_topics
from api.kafka.rights.needs import for_topics
from metadata.access.acls import Operation
from metadata.requests import CreatePartitionsRequest as PartitionsRequest
from wire.errors import ErrorCode, RefusedError
from wire.messages.create_partitions import (
    CreatePartitionsRequest,
    CreatePartitionsResponse,
    CreatePartitionsTopic,
    CreatePartitionsTopicResult,
)
from wire.messages.headers import RequestHeader

QUOTA_SINCE: Final = 3


def _not_extended(topic: CreatePartitionsTopic, refused: RefusedError) -> CreatePartitionsTopicResult:
    return CreatePartitionsTopicResult(topic.name, refused.code, refused.message)


@kafka_api(
    needs=for_topics(Operation.ALTER, _not_extended, answers="results"),
    changes=named_topics,
    lists=AtMost(CHANGES_MAX, "topics"),
)
def handle(
    caller: Caller, header: RequestHeader, request: CreatePartitionsRequest
) -> asyncio.Future[CreatePartitionsResponse]:
    quota = MutationQuota(caller.throttle, caller.identity, header, refuses_since=QUOTA_SINCE)
    return asyncio.ensure_future(_create_all(caller, request, quota))


async def _create_all(
    caller: Caller, request: CreatePartitionsRequest, quota: MutationQuota
) -> CreatePartitionsResponse:
    call = AdminCall(caller, timeout_ms=request.timeout_ms)
    twice = duplicates(topic.name for topic in request.topics)
    wanted = {topic.name: topic for topic in request.topics}

    async def grow(topic: CreatePartitionsTopic) -> None:
        if topic.name in twice:
            raise RefusedError(ErrorCode.INVALID_REQUEST, "the topic is named twice: name it once")
        given = topic.assignments
        known = call.node.image.topic(topic.name)
        asked = PartitionsRequest(
            name=topic.name,
            partitions_count=topic.count,
            replicas_assignments=None if given is None else tuple(tuple(assignment.broker_ids) for assignment in given),
            validate_only=request.validate_only,
        )
        added = 0 if known is None or request.validate_only else max(topic.count - len(known.partitions), 0)
        with quota.changing(added):
            await call.ask(asked)

    results = await call.each(wanted.values(), grow)
    return CreatePartitionsResponse(
        results=[_result(name, result) for name, result in zip(wanted, results, strict=True)]
    )


def _result(name: str, result: Failure | None) -> CreatePartitionsTopicResult:
    if result is None:
        return CreatePartitionsTopicResult(name)
    return CreatePartitionsTopicResult(name, result.code, result.message)
