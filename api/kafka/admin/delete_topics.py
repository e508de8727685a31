"""DeleteTopics (versions 1-6) deletes topics. Each succeeds or fails by itself, and internal topics are refused.

Every version can get TOPIC_DELETION_DISABLED, although Kafka added that code in version 3. Other versions add the
throttle time (1), the flexible encoding (4), error messages and THROTTLING_QUOTA_EXCEEDED (5, KIP-599), and topics by
id (6, KIP-516).
"""

import asyncio
from typing import Final

from api.kafka.admin.admin_calls import AdminCall, Failure, duplicates
from api.kafka.context import Caller
from api.kafka.flow.mutation_quota import MutationQuota
from metadata.image import Image, Topic
from metadata.requests import DeleteTopicRequest
from wire.errors import ErrorCode, RefusedError
from wire.messages.delete_topics import (
    DeletableTopicResult,
    DeleteTopicsRequest,
    DeleteTopicsResponse,
    DeleteTopicState,
)
from wire.messages.headers import RequestHeader
from wire.schema import NO_UUID

QUOTA_SINCE: Final = 5
IDS_SINCE: Final = 6


def handle(caller: Caller, header: RequestHeader, request: DeleteTopicsRequest) -> asyncio.Future[DeleteTopicsResponse]:
    by_name = [DeleteTopicState(name) for name in request.topic_names]
    topics = request.topics if header.api_version >= IDS_SINCE else by_name
    quota = MutationQuota(caller.throttle, caller.identity, header, refuses_since=QUOTA_SINCE)
    return asyncio.ensure_future(_delete_all(caller, topics, request.timeout_ms, quota))


async def _delete_all(
    caller: Caller, topics: list[DeleteTopicState], timeout_ms: int, quota: MutationQuota
) -> DeleteTopicsResponse:
    call = AdminCall(caller, timeout_ms=timeout_ms)
    image = call.node.image
    keys = [_key(image, topic) for topic in topics]
    wanted = dict(zip(keys, topics, strict=True))
    twice = duplicates(keys)

    async def delete(one: tuple[str | None, object]) -> None:
        topic = wanted[one]
        if one in twice:
            raise RefusedError(ErrorCode.INVALID_REQUEST, "the topic is named twice: name it once")
        if (topic.name is None) == (topic.topic_id == NO_UUID):
            raise RefusedError(ErrorCode.INVALID_REQUEST, "name a topic by its name or by its id, not by both")
        topic_id = None if topic.topic_id == NO_UUID else topic.topic_id
        known = _known(image, topic)
        with quota.changing(0 if known is None else len(known.partitions)):
            await call.ask(DeleteTopicRequest(name=topic.name, topic_id=topic_id))

    results = await call.each(wanted, delete)
    return DeleteTopicsResponse(
        responses=[_result(image, topic, result) for topic, result in zip(wanted.values(), results, strict=True)]
    )


def _key(image: Image, topic: DeleteTopicState) -> tuple[str | None, object]:
    """Return a key that is the same whether the client gives the topic's name or its id."""
    known = image.topics.get(topic.topic_id)
    return (topic.name, topic.topic_id) if known is None or topic.name else (known.name, NO_UUID)


def _known(image: Image, topic: DeleteTopicState) -> Topic | None:
    return image.topic(topic.name) if topic.name is not None else image.topics.get(topic.topic_id)


def _result(image: Image, topic: DeleteTopicState, result: Failure | None) -> DeletableTopicResult:
    known = _known(image, topic)
    name, topic_id = (topic.name, topic.topic_id) if known is None else (known.name, known.topic_id)
    if result is None:
        return DeletableTopicResult(name, topic_id)
    return DeletableTopicResult(name, topic_id, result.code, result.message)
