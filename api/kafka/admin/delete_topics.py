"""DeleteTopics (versions 1-6) deletes topics. Each succeeds or fails by itself, and internal topics are refused.

Every version can get TOPIC_DELETION_DISABLED, although Kafka added that code in version 3. Other versions add the
throttle time (1), the flexible encoding (4), error messages and THROTTLING_QUOTA_EXCEEDED (5, KIP-599), and topics by
id (6, KIP-516).
"""

import asyncio
from typing import Final

from api.kafka.admin.admin_calls import AdminCall, Failure, duplicates
from api.kafka.context import Caller
from api.kafka.declaration import kafka_api
from api.kafka.flow.mutation_quota import MutationQuota
from api.kafka.lists.list_rule import CHANGES_MAX, AtMost
from api.kafka.order.request_scope import topics_by_name_or_id
from api.kafka.rights.needs import Remainder, divide, without
from api.kafka.rights.rights import Rights
from metadata.access.acls import Operation, ResourceType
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


def _needs(rights: Rights, version: int, request: DeleteTopicsRequest) -> Remainder | None:
    """Require DELETE on the cluster or on each topic.

    If a topic that is given by id is refused, the answer shows its name only if the client may describe it.
    """
    if rights.may_see(Operation.DELETE, ResourceType.CLUSTER):
        return None
    if version < IDS_SINCE:
        names, refused_names = divide(
            request.topic_names, lambda name: rights.refusal(Operation.DELETE, ResourceType.TOPIC, name)
        )
        refusals = [DeletableTopicResult(name, NO_UUID, error.code, error.message) for name, error in refused_names]
        return without(request, "topic_names", names, "responses", refusals)
    allowed, refused = divide(
        request.topics, lambda topic: rights.topic_refusal(Operation.DELETE, topic.name, topic.topic_id)
    )
    return without(request, "topics", allowed, "responses", [_not_deleted(rights, *refusal) for refusal in refused])


@kafka_api(needs=_needs, changes=topics_by_name_or_id, lists=AtMost(CHANGES_MAX, "topics", "topic_names"))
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

    async def delete(key: tuple[str | None, object]) -> None:
        topic = wanted[key]
        if key in twice:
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


def _not_deleted(rights: Rights, topic: DeleteTopicState, refused: RefusedError) -> DeletableTopicResult:
    name = topic.name
    if name is None and (known := rights.image.topics.get(topic.topic_id)) is not None:
        name = known.name if rights.may_see(Operation.DESCRIBE, ResourceType.TOPIC, known.name) else None
    return DeletableTopicResult(name, topic.topic_id, refused.code, refused.message)
