"""Builds the v3 resources for consumer groups and their members. They have Confluent's fields and some of Kafka's."""

from functools import partial
from typing import TYPE_CHECKING, Literal, TypeAlias, cast
from urllib.parse import quote

from msgspec import Struct

from api.http.access.rights import client_rights
from api.http.protocol.answers import Listing, Relationship, Resource
from api.http.routing.resources import Links
from broker.groups.group import AwaitedStep, Group, GroupMember, GroupState, GroupType
from metadata.access.acls import Operation, ResourceType

if TYPE_CHECKING:
    from broker.groups.share.group import ShareGroup

StateName: TypeAlias = Literal[tuple(GroupState.__members__)]  # type: ignore[valid-type]  # for the OpenAPI document
TypeName: TypeAlias = Literal[tuple(GroupType.__members__)]  # type: ignore[valid-type]  # the same


class ConsumerGroupData(Resource, tag="KafkaConsumerGroup"):
    consumer_group_id: str
    is_simple: bool
    """True if the group only stores committed offsets and never had members.

    Its consumers assign their own partitions.
    """
    partition_assignor: str
    """The assignment strategy; empty for a classic group that is not stable."""
    state: StateName
    type: TypeName
    is_mixed_consumer_group: bool
    """True if the group has the type CONSUMER and still has members that use the classic protocol."""
    protocol_type: str
    """`consumer` for consumers, or another word for other members such as Kafka Connect's.

    Empty if it never had any.
    """
    generation_id: int
    """The number of the group's last rebalance. For a group of the type CONSUMER, the group's epoch."""
    members_count: int
    workers_count: int | None
    """For a share group, the number of its members and its HTTP workers, as of a few seconds ago."""
    dead_count: int | None
    """For a share group, how many of its dead letters wait, in the topics that the client may describe."""
    held_up_count: int
    """How many of a share group's jobs wait for their key or in a full partition, as of a few seconds ago."""
    is_paused: bool
    """True for a share group that hands out no jobs, because it has `share.paused`."""
    coordinator_id: int
    """The broker that coordinates the group."""
    coordinator: Relationship
    consumers: Relationship
    lags: Relationship
    lag_summary: Relationship


class ConsumerGroupDataList(Listing, tag="KafkaConsumerGroupList"):
    data: list[ConsumerGroupData]


class ConsumerData(Resource, tag="KafkaConsumer"):
    consumer_group_id: str
    consumer_id: str
    instance_id: str | None
    """The `group.instance.id` of a static member."""
    client_id: str
    host: str
    """The client's address."""
    protocol: TypeName
    """The protocol that the member uses. A group of the type CONSUMER may still have CLASSIC members."""
    session_timeout_ms: int
    rebalance_timeout_ms: int
    assignments: Relationship
    awaited_step: AwaitedStep | None = None
    """What the member must do before the group's rebalance can continue, or null if no rebalance waits for it."""


class ConsumerDataList(Listing, tag="KafkaConsumerList"):
    data: list[ConsumerData]


class GroupFacts(Struct, omit_defaults=True):
    """The description of a group without links, which a coordinator sends to the node that lists all groups."""

    consumer_group_id: str
    is_simple: bool
    partition_assignor: str
    state: GroupState
    protocol_type: str
    generation_id: int
    members_count: int
    coordinator_id: int
    type: GroupType = GroupType.CLASSIC
    is_mixed: bool = False
    workers_count: int | None = None
    """This field and the next are for share groups."""
    dead_count: int | None = None
    is_paused: bool = False
    held_up_count: int = 0


def facts_of(group: Group, broker_id: int) -> GroupFacts:
    is_simple = group.state is GroupState.EMPTY and not group.protocol_type
    facts = GroupFacts(
        group.group_id, is_simple, group.assignor, group.state, group.protocol_type or "", group.generation_id,
        len(group.members), broker_id, group.type, group.is_mixed,
    )  # fmt: skip
    if group.type is GroupType.SHARE:
        queue = cast("ShareGroup", group)
        facts.workers_count = len(queue.members) + queue.http_workers_count
        facts.dead_count = _dead_count(queue)
        facts.is_paused = queue.is_paused
        if facts.dead_count is not None:  # the client may describe the group
            may_describe = partial(client_rights().may, Operation.DESCRIBE, ResourceType.TOPIC)
            facts.held_up_count = sum(count for topic, count in queue.held_up_counts.items() if may_describe(topic))
    return facts


def _dead_count(group: "ShareGroup") -> int | None:
    may_describe = partial(client_rights().may, Operation.DESCRIBE)
    if not may_describe(ResourceType.GROUP, group.group_id):  # a right on the cluster is enough to list the group
        return None
    states = (state for of_topic in group.states.values() for state in of_topic.values() if state.dead_count)
    return sum(state.dead_count for state in states if may_describe(ResourceType.TOPIC, state.topic_name))


def group_path(group_id: str) -> str:
    return f"/consumer-groups/{quote(group_id, safe='')}"


def group_resource(links: Links, facts: GroupFacts) -> ConsumerGroupData:
    path = group_path(facts.consumer_group_id)
    return ConsumerGroupData(
        metadata=links.metadata(path),
        cluster_id=links.cluster_id,
        consumer_group_id=facts.consumer_group_id,
        is_simple=facts.is_simple,
        partition_assignor=facts.partition_assignor,
        state=facts.state.name,
        type=facts.type.name,
        is_mixed_consumer_group=facts.is_mixed,
        protocol_type=facts.protocol_type,
        generation_id=facts.generation_id,
        members_count=facts.members_count,
        workers_count=facts.workers_count,
        dead_count=facts.dead_count,
        held_up_count=facts.held_up_count,
        is_paused=facts.is_paused,
        coordinator_id=facts.coordinator_id,
        coordinator=links.relationship(f"/brokers/{facts.coordinator_id}"),
        consumers=links.relationship(f"{path}/consumers"),
        lags=links.relationship(f"{path}/lags"),
        lag_summary=links.relationship(f"{path}/lag-summary"),
    )


def consumer_path(group_id: str, member_id: str) -> str:
    return f"{group_path(group_id)}/consumers/{quote(member_id, safe='')}"


def consumer_resource(links: Links, group: Group, member: GroupMember) -> ConsumerData:
    path = consumer_path(group.group_id, member.member_id)
    return ConsumerData(
        metadata=links.metadata(path),
        cluster_id=links.cluster_id,
        consumer_group_id=group.group_id,
        consumer_id=member.member_id,
        instance_id=member.instance_id,
        client_id=member.client_id,
        host=member.client_host,
        protocol=group.protocol_of(member).name,
        session_timeout_ms=member.session_timeout_ms,
        rebalance_timeout_ms=member.rebalance_timeout_ms,
        assignments=links.relationship(f"{path}/assignments"),
        awaited_step=group.awaited_step(member),
    )
