"""The v3 routes that list, create, describe and delete topics, and that add partitions to a topic."""

from collections.abc import AsyncIterator
from typing import Annotated
from uuid import UUID

from aiohttp import web
from msgspec import UNSET, Meta, Struct, UnsetType

from api.http.access.needs import ALTER_TOPIC, CREATE_TOPIC, DELETE_TOPIC, DESCRIBE_TOPIC, SEE_TOPICS
from api.http.access.quotas import changing_partitions
from api.http.access.rights import client_rights
from api.http.protocol.answers import Listing, Relationship, Resource
from api.http.protocol.config_values import ConfigText, config_text
from api.http.protocol.errors import bad_request
from api.http.protocol.long_lists import ListReply
from api.http.protocol.query import Query
from api.http.protocol.replies import Reply, json_reply
from api.http.routing.consequences import (
    AddedPartitions,
    Emptying,
    Proposal,
    ProposedRequest,
    TopicCreation,
    require_insight,
    settings_after,
)
from api.http.routing.context import Context
from api.http.routing.declaration import route
from api.http.routing.path_templates import CLUSTER, TOPIC
from api.http.routing.paths import check_topic_id
from api.http.routing.resources import Links
from api.http.routing.route import SecondCopy
from broker.controller.partition_admin import ordered_assignments
from broker.steps import keep
from metadata.access.acls import ResourceType
from metadata.answers import TopicCreated
from metadata.bounds import MAX_CONFIGS, MAX_PARTITIONS_PER_TOPIC, MAX_REPLICAS
from metadata.image import Topic
from metadata.integers import MAX_INT32
from metadata.requests import ConfigChange, CreatePartitionsRequest, CreateTopicRequest, DeleteTopicRequest
from metadata.topic_configs import DELETION_PROTECTION, MIRROR_SOURCE, is_protected, min_in_sync_replicas, validate
from metadata.topic_names import INTERNAL_TOPICS, check_name, has_internal_id
from wire.identifiers import uuid_to_text

Int32Field = Annotated[int, Meta(ge=-MAX_INT32 - 1, le=MAX_INT32)]

PartitionIdField = Annotated[int, Meta(ge=0, lt=MAX_PARTITIONS_PER_TOPIC)]
BrokerIds = Annotated[list[Int32Field], Meta(max_length=MAX_REPLICAS)]


class ReplicasAssignment(Struct, forbid_unknown_fields=True):
    """The brokers for one partition, the preferred leader first."""

    partition_id: PartitionIdField
    broker_ids: BrokerIds


class NewConfig(Struct, forbid_unknown_fields=True):
    name: str
    value: ConfigText = None


class NewTopic(Struct, forbid_unknown_fields=True):
    topic_name: str
    partitions_count: Int32Field | None = None
    replication_factor: Int32Field | None = None
    replicas_assignments: (
        Annotated[dict[PartitionIdField, BrokerIds], Meta(max_length=MAX_PARTITIONS_PER_TOPIC)]
        | Annotated[list[ReplicasAssignment], Meta(max_length=MAX_PARTITIONS_PER_TOPIC)]
        | None
    ) = None
    """The brokers for each partition. A map from partitions to brokers, as in `{"0":[1,2]}`, is accepted too."""
    configs: Annotated[list[NewConfig], Meta(max_length=MAX_CONFIGS)] | None = None
    validate_only: bool = False


class GrownTopic(Struct, forbid_unknown_fields=True):
    partitions_count: Int32Field


class TopicDeletionQuery(Query):
    topic_id: str | None = None
    """Delete the topic only if it has this id. A late or repeated request then spares a new topic of the same name."""


class TopicQuery(Query):
    include_authorized_operations: bool = False
    """Whether to include the operations that the client is allowed on each topic."""


class TopicData(Resource, tag="KafkaTopic"):
    topic_name: str
    topic_id: str | None
    """Kafka's id of the topic, or null if the topic was only validated and not created."""
    is_internal: bool
    replication_factor: int
    partitions_count: int
    partitions: Relationship
    configs: Relationship
    partition_reassignments: Relationship
    authorized_operations: list[str] | UnsetType = UNSET
    mirror_source: str | UnsetType = UNSET
    """The setting `mirror.source`. It is present only while the topic is a mirror or is being restored."""
    offline_partition_ids: list[int] | UnsetType = UNSET
    """The partitions without a leader. It is present only if there are any, and not in a list of topics."""
    under_min_isr_partition_ids: list[int] | UnsetType = UNSET
    """The partitions with too few in-sync replicas for a write, in the same way."""


class TopicDataList(Listing, tag="KafkaTopicList"):
    data: list[TopicData]


def topic_resource(
    links: Links, name: str, *, topic_id: UUID | None, partitions_count: int, replication_factor: int
) -> TopicData:
    path = f"/topics/{name}"
    return TopicData(
        metadata=links.metadata(path),
        cluster_id=links.cluster_id,
        topic_name=name,
        topic_id=None if topic_id is None else uuid_to_text(topic_id),
        is_internal=name in INTERNAL_TOPICS or (topic_id is not None and has_internal_id(topic_id)),
        replication_factor=replication_factor,
        partitions_count=partitions_count,
        partitions=links.relationship(f"{path}/partitions"),
        configs=links.relationship(f"{path}/configs"),
        partition_reassignments=links.relationship(f"{path}/partitions/-/reassignment"),
    )


def _topic_body(links: Links, topic: Topic, *, with_operations: bool = False) -> TopicData:
    resource = topic_resource(
        links,
        topic.name,
        topic_id=topic.topic_id,
        partitions_count=len(topic.partitions),
        replication_factor=len(topic.partitions[0].replicas),
    )
    resource.mirror_source = topic.configs.get(MIRROR_SOURCE, UNSET)
    if with_operations:
        operations = client_rights().operations(ResourceType.TOPIC, topic.name)
        resource.authorized_operations = [operation.name for operation in operations]
    return resource


@route("GET", CLUSTER + "/topics", "listKafkaTopics", needs=SEE_TOPICS)
async def list_topics(request: web.Request, context: Context, query: TopicQuery) -> ListReply[TopicDataList]:
    """List the topics."""
    with_operations = query.include_authorized_operations
    links = Links(request)
    rights = client_rights()
    topics = await keep(
        lambda topic: rights.may_see(ResourceType.TOPIC, topic.name), context.node.image.topics.values()
    )
    topics.sort(key=lambda topic: topic.name)
    data = (_topic_body(links, topic, with_operations=with_operations) for topic in topics)
    return await links.reply(TopicDataList, "/topics", data)


@route("GET", TOPIC, "getKafkaTopic", needs=DESCRIBE_TOPIC)
async def get_topic(request: web.Request, context: Context, topic: Topic, query: TopicQuery) -> TopicData:
    """Describe a topic."""
    resource = _topic_body(Links(request), topic, with_operations=query.include_authorized_operations)
    # A producer asks this every few seconds, so it needs no other node, and little time for each partition.
    image = context.node.image
    wanted_count = min_in_sync_replicas(topic.configs, context.node.topic_defaults)
    offline = [index for index in range(len(topic.partitions)) if image.leader_of(topic, index) is None]
    lacking_replicas = [
        index
        for index, partition in enumerate(topic.partitions)
        if len(partition.in_sync_replicas) < partition.in_sync_replicas_needed(wanted_count)
    ]
    resource.offline_partition_ids = offline or UNSET
    resource.under_min_isr_partition_ids = lacking_replicas or UNSET
    return resource


async def _creation_consequences(proposed: ProposedRequest) -> AsyncIterator[Proposal]:
    body = await proposed.body(NewTopic)
    require_insight(CREATE_TOPIC[0], body.topic_name)
    check_name(body.topic_name)
    if not body.validate_only:
        yield TopicCreation(body.topic_name, settings_after({}, _configs_of(body), validate))


def _configs_of(body: NewTopic) -> tuple[ConfigChange, ...]:
    return tuple(ConfigChange(name=c.name, value=config_text("value", c.value)) for c in body.configs or ())


@route(
    "POST",
    CLUSTER + "/topics",
    "createKafkaTopic",
    needs=CREATE_TOPIC,
    second_copy=SecondCopy.FINDS_IT_DONE,
    consequences=_creation_consequences,
    example={
        "topic_name": "payments",
        "partitions_count": 3,
        "configs": [{"name": "retention.ms", "value": "3600000"}],
    },
    status=201,
    other_status=200,
    answer_headers={"Location": "The URL of the topic, if it was created."},
)
async def create_topic(request: web.Request, context: Context, body: NewTopic) -> Reply[TopicData]:
    """Create a topic.

    With `validate_only`, the node only checks the request and says what it would create.
    """
    name = body.topic_name
    client_rights().check(ResourceType.TOPIC, [name])
    check_name(name)
    asked = CreateTopicRequest(
        name=name,
        partitions_count=body.partitions_count,
        replication_factor=body.replication_factor,
        replicas_assignments=_assignments(body.replicas_assignments),
        configs=_configs_of(body),
        validate_only=body.validate_only,
    )
    count = len(body.replicas_assignments or ()) or body.partitions_count or context.node.config.num_partitions
    with changing_partitions(0 if body.validate_only else count):
        answer = await context.admin(asked)
    assert isinstance(answer, TopicCreated), answer
    links = Links(request)
    created = topic_resource(
        links,
        name,
        topic_id=None if body.validate_only else answer.topic_id,
        partitions_count=answer.partitions_count,
        replication_factor=answer.replication_factor,
    )
    if body.validate_only:
        return json_reply(created)
    return json_reply(created, status=201, headers={"Location": links.url(f"/topics/{name}")})


def _assignments(
    wanted: dict[int, list[int]] | list[ReplicasAssignment] | None,
) -> tuple[tuple[int, ...], ...] | None:
    """Return the brokers of each partition, in the order of the partitions. Refuses missing and repeated partitions."""
    if wanted is None:
        return None
    if isinstance(wanted, dict):
        given = list(wanted.items())
    else:
        given = [(item.partition_id, item.broker_ids) for item in wanted]
    return ordered_assignments(given, field="replicas_assignments")


async def _growth_consequences(proposed: ProposedRequest) -> AsyncIterator[Proposal]:
    topic = await proposed.topic()
    if (await proposed.body(GrownTopic)).partitions_count > len(topic.partitions):
        yield AddedPartitions(topic)


@route(
    "PATCH",
    TOPIC,
    "updatePartitionCountKafkaTopic",
    needs=ALTER_TOPIC,
    second_copy=SecondCopy.FINDS_IT_DONE,
    consequences=_growth_consequences,
    example={"partitions_count": 6},
)
async def grow_topic(request: web.Request, context: Context, topic: Topic, body: GrownTopic) -> TopicData:
    """Add partitions to a topic.

    Records with a key may go to another partition from then on.
    """
    with changing_partitions(max(body.partitions_count - len(topic.partitions), 0)):
        await context.admin(CreatePartitionsRequest(name=topic.name, partitions_count=body.partitions_count))
    grown = context.node.image.topics.get(topic.topic_id, topic)
    return _topic_body(Links(request), grown)


async def _deletion_consequences(proposed: ProposedRequest) -> AsyncIterator[Proposal]:
    topic = await proposed.topic()
    check_topic_id(topic, proposed.query_as(TopicDeletionQuery).topic_id)
    if is_protected(topic.configs):
        raise bad_request(f"topic {topic.name} is protected from deletion: first set {DELETION_PROTECTION}=false")
    yield Emptying(topic, deletes_topic=True)


@route(
    "DELETE",
    TOPIC,
    "deleteKafkaTopic",
    needs=DELETE_TOPIC,
    second_copy=SecondCopy.FINDS_IT_DONE,
    consequences=_deletion_consequences,
)
async def delete_topic(context: Context, topic: Topic, query: TopicDeletionQuery) -> None:
    """Delete a topic with its records."""
    check_topic_id(topic, query.topic_id)
    with changing_partitions(len(topic.partitions)):
        await context.admin(DeleteTopicRequest(name=topic.name, topic_id=topic.topic_id))
