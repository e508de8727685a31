"""Metadata (versions 0-13) lists the brokers, and the topics with the leaders of their partitions.

The answer lists only the brokers that are in service and have a listener with the name of the client's listener. If a
partition's leader is not among them, the partition is reported as having no leader. When a broker has just died, it
stays listed for a moment, and the answer waits for its successors (`broker/controller/failover.py`).

The answer names the active controller if clients can reach it. Otherwise it names another broker as the controller,
which works because every broker forwards admin requests (KIP-590). A missing topic is created if both
`auto.create.topics.enable` and the request allow that.

In version 0 an empty list selects all topics, and from version 1 on null does. Later versions add the controller (1),
the cluster id (2), whether topics may be created (4), offline replicas (5), leader epochs (7), topic ids (10), look-ups
by id (12) and an error for the whole request (13). Versions 8 to 10 can ask for the authorized operations. This handler
reports all operations, and `rights/` reduces them to what the client may do.
"""

import asyncio
import math
from collections.abc import Collection, Iterable, Mapping
from typing import Any, Final

from msgspec import structs

from api.client_changes import admin_for_client
from api.kafka.context import Caller
from api.kafka.declaration import kafka_api
from api.kafka.flow.mutation_quota import MutationQuota
from api.kafka.leaders import after_failover, reachable_leader
from api.kafka.lists.in_parts import InParts
from api.kafka.lists.list_rule import Answer, Handler
from api.kafka.order.request_scope import topics_by_name_or_id
from api.kafka.rights.needs import Remainder, divide
from api.kafka.rights.operations import ALL_CLUSTER_OPERATIONS, ALL_TOPIC_OPERATIONS
from api.kafka.rights.rights import Rights
from broker.access.audit import REQUESTER
from broker.errors import OutcomeUnknownError
from broker.node import Node
from broker.now_or_later import NowOrLater
from broker.steps import Pace, begin, collect, gather
from metadata.access.acls import Operation, ResourceType
from metadata.image import Endpoint, Image, Partition, Topic
from metadata.requests import CreateTopicRequest
from metadata.topic_names import INTERNAL_TOPICS, check_name, is_internal
from wire.errors import ErrorCode, RefusedError
from wire.messages.headers import RequestHeader
from wire.messages.metadata import (
    OPERATIONS_NOT_REQUESTED,
    MetadataRequest,
    MetadataRequestTopic,
    MetadataResponse,
    MetadataResponseBroker,
    MetadataResponsePartition,
    MetadataResponseTopic,
)
from wire.schema import NO_UUID, Message

IDS_SINCE: Final = 12
CREATING_S: Final = 1.0
"""For how long one long request may create topics. Later topics are reported as unknown, and the client asks again."""

Failures = Mapping[str, ErrorCode]


def _needs(rights: Rights, version: int, request: MetadataRequest) -> Remainder:
    """Require DESCRIBE on each topic, and CREATE if a missing topic would be created.

    A response about all topics leaves out the topics that the client may not describe. If such a topic is requested by
    its id, the refusal does not reveal its name.
    """
    if request.topics is None or (version == 0 and not request.topics):
        allowed = [MetadataRequestTopic(name=name) for name in rights.described_topics()]
        refusals = []
    else:
        allowed, refused = divide(request.topics, lambda topic: _refusal(rights, version, request, topic))
        refusals = [_without_description(version, *refusal) for refusal in refused]

    async def complete(answer: MetadataResponse) -> MetadataResponse:
        topics = answer.topics if allowed else []  # in version 0, the handler takes an empty list for all topics
        if request.include_topic_authorized_operations:
            topics = await collect(_with_operations(rights, topic) for topic in topics)
        operations = answer.cluster_authorized_operations
        if request.include_cluster_authorized_operations:
            operations = rights.cluster_operations()
        return structs.replace(answer, topics=[*topics, *refusals], cluster_authorized_operations=operations)

    return Remainder(structs.replace(request, topics=allowed), complete)


class CreatingAtFirst(InParts):
    """The list rule of Metadata. It handles a long request in parts, and creates missing topics only for `CREATING_S`.

    Creating all topics of such a request could take minutes, which is longer than a client waits.
    """

    def __init__(self) -> None:
        super().__init__({"topics": "topics"}, at_once=250, drops_repeats=True)

    async def answer(self, handle: Handler, caller: Caller, header: RequestHeader, request: Any) -> Message | None:
        loop = asyncio.get_running_loop()
        node = caller.listener.context.node
        deadline_s = math.inf

        def handle_part(_caller: Caller, _header: RequestHeader, part: MetadataRequest) -> Answer:
            nonlocal deadline_s
            if loop.time() > deadline_s:
                part = structs.replace(part, allow_auto_topic_creation=False)
            elif any(topic.name not in node.image.topic_ids for topic in part.topics or ()):
                deadline_s = min(deadline_s, loop.time() + CREATING_S)
            return handle(caller, header, part)

        return await super().answer(handle_part, caller, header, request)


@kafka_api(needs=_needs, reads=topics_by_name_or_id, lists=CreatingAtFirst(), one_at_a_time=True)
def handle(caller: Caller, header: RequestHeader, request: MetadataRequest) -> NowOrLater[MetadataResponse]:
    context = caller.listener.context
    if context.settings.creates_topics and request.allow_auto_topic_creation and request.topics:
        missing = {
            topic.name: None
            for topic in request.topics
            if topic.name and topic.topic_id == NO_UUID and topic.name not in context.node.image.topic_ids
            # Its coordinator creates an internal topic. The refusal to create it here would be fatal for a consumer.
            if topic.name not in INTERNAL_TOPICS
        }
        if missing:
            return asyncio.ensure_future(_create_missing(caller, header, request, list(missing)))
    return after_failover(context.node, lambda: begin(_answer(caller, header.api_version, request, {})))


async def _create_missing(
    caller: Caller, header: RequestHeader, request: MetadataRequest, names: list[str]
) -> MetadataResponse:
    """Create the missing topics concurrently, and then answer. A topic whose creation failed gets its error code."""
    quota = MutationQuota(caller.throttle, caller.identity, header, refuses_since=None)
    outcomes = await gather(_create(caller, name, quota) for name in names)
    failures = {name: code for name, code in zip(names, outcomes, strict=True) if code is not None}
    return await _answer(caller, header.api_version, request, failures)


async def _create(caller: Caller, name: str, quota: MutationQuota) -> ErrorCode | None:
    """Create a topic with the default settings. Return None if the topic then exists, or else the error code."""
    context = caller.listener.context
    REQUESTER.set(caller.identity)
    try:
        check_name(name)
        with quota.changing(context.node.config.num_partitions):
            await admin_for_client(
                context.node,
                CreateTopicRequest(name=name),
                timeout_s=context.settings.admin_timeout_s,
                late_code=ErrorCode.LEADER_NOT_AVAILABLE,
            )
    except RefusedError as refused:
        return None if refused.code is ErrorCode.TOPIC_ALREADY_EXISTS else refused.code
    except OutcomeUnknownError:
        return ErrorCode.LEADER_NOT_AVAILABLE  # clients retry
    return None


async def _answer(caller: Caller, version: int, request: MetadataRequest, failures: Failures) -> MetadataResponse:
    node = caller.listener.context.node
    image = node.image
    reachable = reachable_brokers(caller, image)
    descriptions = _TopicDescriptions(
        node, image, reachable, with_operations=request.include_topic_authorized_operations
    )
    brokers = [
        MetadataResponseBroker(broker_id, endpoint.host, endpoint.port, image.brokers[broker_id].rack)
        for broker_id, endpoint in (reachable | _lately_fenced(caller, image)).items()
    ]
    return MetadataResponse(
        brokers=brokers,
        cluster_id=node.cluster_id,
        controller_id=controller_among(caller, reachable),
        topics=await descriptions.topics(version, request.topics, failures),
        cluster_authorized_operations=(
            ALL_CLUSTER_OPERATIONS if request.include_cluster_authorized_operations else OPERATIONS_NOT_REQUESTED
        ),
    )


def reachable_brokers(caller: Caller, image: Image) -> dict[int, Endpoint]:
    """Return the brokers in service by id, each with the endpoint at which this listener's clients reach it.

    If all brokers are fenced, return this broker alone, because a client that gets no broker at all would wait until
    its next refresh of the metadata.
    """
    listening = {broker_id: caller.listener.endpoint(broker) for broker_id, broker in image.brokers.items()}
    found = {broker_id: endpoint for broker_id, endpoint in listening.items() if endpoint is not None}
    own_id = caller.listener.context.node.broker_id
    in_reach = [broker_id for broker_id in found if not image.brokers[broker_id].fenced] or found.keys() & {own_id}
    return {broker_id: found[broker_id] for broker_id in in_reach}


def _lately_fenced(caller: Caller, image: Image) -> dict[int, Endpoint]:
    """Return the endpoints of the brokers that have just died. They lead nothing, but stay listed for a moment."""
    fenced = (image.brokers[broker_id] for broker_id in caller.listener.context.node.failover.lately_fenced_ids())
    return {broker.broker_id: endpoint for broker in fenced if (endpoint := caller.listener.endpoint(broker))}


def controller_among(caller: Caller, reachable: Collection[int]) -> int:
    """Return the broker to which clients should send admin requests, or -1 if no broker is reachable."""
    node = caller.listener.context.node
    preferred = (node.quorum.leader_id, node.broker_id, *sorted(reachable))
    return next((broker_id for broker_id in preferred if broker_id is not None and broker_id in reachable), -1)


class _TopicDescriptions:
    def __init__(self, node: Node, image: Image, reachable: Mapping[int, Endpoint], *, with_operations: bool) -> None:
        self._pace = Pace()
        self._node = node
        self._image = image
        self._reachable = reachable
        self._operations = ALL_TOPIC_OPERATIONS if with_operations else OPERATIONS_NOT_REQUESTED

    async def topics(
        self, version: int, requested: list[MetadataRequestTopic] | None, failures: Failures
    ) -> list[MetadataResponseTopic]:
        if requested is None or (version == 0 and not requested):
            return [await self._topic(topic) for topic in self._image.topics.values()]
        return [await self._requested_topic(version, topic, failures) for topic in self._without_duplicates(requested)]

    @staticmethod
    def _without_duplicates(requested: Iterable[MetadataRequestTopic]) -> list[MetadataRequestTopic]:
        return list({(topic.name, topic.topic_id): topic for topic in requested}.values())

    async def _requested_topic(
        self, version: int, requested: MetadataRequestTopic, failures: Failures
    ) -> MetadataResponseTopic:
        image = self._image
        name = requested.name
        await self._pace.pause_if_due()
        if requested.topic_id != NO_UUID and version >= IDS_SINCE:
            found = image.topics.get(requested.topic_id)
            return (
                await self._topic(found) if found else self._missing_topic(ErrorCode.UNKNOWN_TOPIC_ID, None, requested)
            )
        if not name:
            return self._missing_topic(
                ErrorCode.INVALID_REQUEST if name is None else ErrorCode.INVALID_TOPIC_EXCEPTION, "", requested
            )
        if (found := image.topic(name)) is not None:
            return await self._topic(found)
        try:
            check_name(name)
        except RefusedError as refused:
            return self._missing_topic(refused.code, name, requested)
        return self._missing_topic(failures.get(name, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION), name, requested)

    @staticmethod
    def _missing_topic(code: ErrorCode, name: str | None, requested: MetadataRequestTopic) -> MetadataResponseTopic:
        return MetadataResponseTopic(code, name, requested.topic_id, is_internal=name in INTERNAL_TOPICS)

    async def _topic(self, topic: Topic) -> MetadataResponseTopic:
        partitions = await self._pace.collect(
            self._partition(topic, index, state) for index, state in enumerate(topic.partitions)
        )
        return MetadataResponseTopic(0, topic.name, topic.topic_id, is_internal(topic), partitions, self._operations)

    def _partition(self, topic: Topic, index: int, state: Partition) -> MetadataResponsePartition:
        reachable = self._reachable
        leader_id = reachable_leader(self._node, self._image, topic, index, reachable)
        return MetadataResponsePartition(
            ErrorCode.LEADER_NOT_AVAILABLE if leader_id == -1 else 0,
            index,
            leader_id,
            state.leader_epoch,
            list(state.replicas),
            list(state.in_sync_replicas),
            [broker_id for broker_id in state.replicas if broker_id not in reachable],
        )


def _is_by_id(version: int, topic: MetadataRequestTopic) -> bool:
    return version >= IDS_SINCE and topic.topic_id != NO_UUID


def _refusal(
    rights: Rights, version: int, request: MetadataRequest, topic: MetadataRequestTopic
) -> RefusedError | None:
    if _is_by_id(version, topic):
        return rights.topic_refusal(Operation.DESCRIBE, None, topic.topic_id)
    name = topic.name or ""
    refused = rights.refusal(Operation.DESCRIBE, ResourceType.TOPIC, name)
    may_create = rights.caller.listener.context.settings.creates_topics and request.allow_auto_topic_creation
    if refused is None and may_create and name not in rights.image.topic_ids:
        return rights.creation_refusal(name)
    return refused


def _without_description(version: int, topic: MetadataRequestTopic, refused: RefusedError) -> MetadataResponseTopic:
    if _is_by_id(version, topic):
        return MetadataResponseTopic(refused.code, None, topic.topic_id)
    return MetadataResponseTopic(refused.code, topic.name or "")


def _with_operations(rights: Rights, topic: MetadataResponseTopic) -> MetadataResponseTopic:
    if not topic.name:
        return topic
    return structs.replace(topic, topic_authorized_operations=rights.operations(ResourceType.TOPIC, topic.name))
