"""CreateTopics (versions 2-7) creates topics with their partitions, assignments and configs.

Each topic succeeds or fails by itself. -1 as the number of partitions or replicas means the cluster's default
(KIP-464). Kafka allows that from version 4 on, and Kraft in all versions. Version 5 is flexible and returns the topic's
configs (KIP-525). Version 6 adds THROTTLING_QUOTA_EXCEEDED (KIP-599), and version 7 returns the topic's id (KIP-516).
"""

import asyncio
from typing import Final

from msgspec import structs

from api.kafka.admin.admin_calls import AdminCall, Failure, duplicates
from api.kafka.admin.configs.config_answers import source_number
from api.kafka.context import Caller
from api.kafka.declaration import kafka_api
from api.kafka.flow.mutation_quota import MutationQuota
from api.kafka.lists.list_rule import CHANGES_MAX, AtMost
from api.kafka.order.request_scope import named_topics
from api.kafka.rights.needs import Remainder, divide
from api.kafka.rights.rights import Rights
from broker.controller.partition_admin import ordered_assignments
from broker.steps import collect
from metadata.access.acls import Operation, ResourceType
from metadata.answers import TopicCreated
from metadata.broker_settings import dynamic_topic_defaults
from metadata.file_defaults import cautious_topic_defaults
from metadata.requests import ConfigChange, CreateTopicRequest
from metadata.topic_configs import describe
from wire.errors import ErrorCode, RefusedError
from wire.messages.create_topics import (
    CreatableTopic,
    CreatableTopicConfigs,
    CreatableTopicResult,
    CreateTopicsRequest,
    CreateTopicsResponse,
)
from wire.messages.headers import RequestHeader
from wire.schema import NO_UUID

DEFAULT: Final = -1
QUOTA_SINCE: Final = 6
PARTITIONS_MAX: Final = 10_000
"""The most partitions that one request may create, as in Kafka. This many fit into the client's timeout."""


def _needs(rights: Rights, _: int, request: CreateTopicsRequest) -> Remainder:
    """Require CREATE for each topic. The answer shows a topic's settings only if the client has DESCRIBE_CONFIGS."""
    allowed, refused = divide(request.topics, lambda topic: rights.creation_refusal(topic.name))
    refusals = [
        CreatableTopicResult(topic.name, error_code=error.code, error_message=error.message) for topic, error in refused
    ]

    async def complete(answer: CreateTopicsResponse) -> CreateTopicsResponse:
        return structs.replace(
            answer, topics=[*await collect(_with_configs(rights, topic) for topic in answer.topics), *refusals]
        )

    return Remainder(structs.replace(request, topics=allowed), complete)


@kafka_api(needs=_needs, changes=named_topics, lists=AtMost(CHANGES_MAX, "topics"))
def handle(caller: Caller, header: RequestHeader, request: CreateTopicsRequest) -> asyncio.Future[CreateTopicsResponse]:
    quota = MutationQuota(caller.throttle, caller.identity, header, refuses_since=QUOTA_SINCE)
    return asyncio.ensure_future(_create_all(caller, request, quota))


async def _create_all(caller: Caller, request: CreateTopicsRequest, quota: MutationQuota) -> CreateTopicsResponse:
    call = AdminCall(caller, timeout_ms=request.timeout_ms)
    twice = duplicates(topic.name for topic in request.topics)
    wanted = {topic.name: topic for topic in request.topics}
    default_count = call.node.config.num_partitions
    too_many = sum(_partitions_count(topic, default_count) for topic in wanted.values()) > PARTITIONS_MAX

    async def create(topic: CreatableTopic) -> CreatableTopicResult:
        if topic.name in twice:
            raise RefusedError(ErrorCode.INVALID_REQUEST, "the topic is named twice: name it once")
        if too_many:
            raise RefusedError(
                ErrorCode.POLICY_VIOLATION, f"more than {PARTITIONS_MAX} partitions in one request: ask for fewer"
            )
        topic_request = _request(topic, validate_only=request.validate_only)
        with quota.changing(0 if request.validate_only else _partitions_count(topic, default_count)):
            answer = await call.ask(topic_request)
        assert isinstance(answer, TopicCreated), answer
        return _result(call, topic_request, answer)

    results = await call.each(wanted.values(), create)
    return CreateTopicsResponse(
        topics=[
            _refusal(name, result) if isinstance(result, Failure) else result
            for name, result in zip(wanted, results, strict=True)
        ]
    )


def _refusal(name: str, failure: Failure) -> CreatableTopicResult:
    return CreatableTopicResult(name, error_code=failure.code, error_message=failure.message)


def _partitions_count(topic: CreatableTopic, default_count: int) -> int:
    count = default_count if topic.num_partitions == DEFAULT else topic.num_partitions
    return len(topic.assignments) or max(1, count)


def _request(topic: CreatableTopic, *, validate_only: bool) -> CreateTopicRequest:
    """Return the request to the controller for one topic. Raise RefusedError if the topic's fields are inconsistent."""
    if topic.assignments and (topic.num_partitions, topic.replication_factor) != (DEFAULT, DEFAULT):
        raise RefusedError(
            ErrorCode.INVALID_REQUEST,
            "with assignments both num_partitions and replication_factor must be -1: leave out one or the other",
        )
    for config in topic.configs:
        if config.value is None:
            raise RefusedError(ErrorCode.INVALID_CONFIG, f"config {config.name!r} has no value: leave it out")
    return CreateTopicRequest(
        name=topic.name,
        partitions_count=None if topic.assignments else topic.num_partitions,
        replication_factor=None if topic.assignments else topic.replication_factor,
        replicas_assignments=_assignments(topic),
        configs=tuple(ConfigChange(name=config.name, value=config.value) for config in topic.configs),
        validate_only=validate_only,
    )


def _assignments(topic: CreatableTopic) -> tuple[tuple[int, ...], ...] | None:
    if not topic.assignments:
        return None
    given = [(assignment.partition_index, assignment.broker_ids) for assignment in topic.assignments]
    return ordered_assignments(given, field="assignments")


def _result(call: AdminCall, topic_request: CreateTopicRequest, answer: TopicCreated) -> CreatableTopicResult:
    configs = {change.name: change.value for change in topic_request.configs if change.value is not None}
    topic = call.node.image.topics.get(answer.topic_id)
    dynamic = dynamic_topic_defaults(call.node.image.broker_configs)
    entries = describe(
        configs if topic is None else topic.configs,
        cautious_topic_defaults(call.node.config.topic_defaults, call.node.image),
        dynamic,
    )
    return CreatableTopicResult(
        answer.name,
        topic_id=NO_UUID if topic_request.validate_only else answer.topic_id,
        error_message=None,
        num_partitions=answer.partitions_count,
        replication_factor=answer.replication_factor,
        configs=[
            CreatableTopicConfigs(entry.config.name, entry.value, config_source=source_number(entry.source))
            for entry in entries
        ],
    )


def _with_configs(rights: Rights, topic: CreatableTopicResult) -> CreatableTopicResult:
    if topic.error_code or rights.may_see(Operation.DESCRIBE_CONFIGS, ResourceType.TOPIC, topic.name):
        return topic
    code = ErrorCode.TOPIC_AUTHORIZATION_FAILED
    return structs.replace(topic, topic_config_error_code=code, num_partitions=-1, replication_factor=-1, configs=[])
