"""Defines the scope of a request, which is the state that it reads or changes, and the scopes that several APIs share.

Each handler declares a function that computes the scope, and `request_order.py` compares the scopes of a connection's
requests. A scope always identifies topics by name, because some requests use names and others use ids. An unknown topic
id has no state. The functions change nothing, and read only the image and the fetch sessions.
"""

from collections.abc import Callable, Iterable
from enum import Enum, auto
from typing import Any, Final, NamedTuple, Protocol

from api.kafka.context import Caller
from wire.messages.add_offsets_to_txn import AddOffsetsToTxnRequest
from wire.messages.alter_partition_reassignments import AlterPartitionReassignmentsRequest
from wire.messages.consumer_group_describe import ConsumerGroupDescribeRequest
from wire.messages.create_partitions import CreatePartitionsRequest
from wire.messages.create_topics import CreateTopicsRequest
from wire.messages.delete_records import DeleteRecordsRequest
from wire.messages.delete_topics import DeleteTopicsRequest
from wire.messages.describe_topic_partitions import DescribeTopicPartitionsRequest
from wire.messages.end_txn import EndTxnRequest
from wire.messages.init_producer_id import InitProducerIdRequest
from wire.messages.list_offsets import ListOffsetsRequest
from wire.messages.list_partition_reassignments import ListPartitionReassignmentsRequest
from wire.messages.metadata import MetadataRequest
from wire.messages.share_group_describe import ShareGroupDescribeRequest


class State(Enum):
    """The kinds of state that a request can use. A change of one kind does not affect the others."""

    RECORDS = auto()
    """The records of partitions. A scope names them by (topic name, partition)."""
    GROUPS = auto()
    """The members and offsets of groups. A scope names them by group id."""
    TRANSACTIONS = auto()
    """The state of transactions. A scope names them by transactional id."""
    TOPICS = auto()
    """The metadata of topics. A scope names them by topic name. Requests about brokers or defaults use all topics."""
    ACCESS = auto()
    """Users, ACLs and quotas."""


class Scope(NamedTuple):
    """The state that a request uses: a kind of state, and the names of things of that kind, or None for all of them."""

    state: State
    names: frozenset[object] | None
    transactional_id: str | None = None
    """The transaction in which the request writes records or offsets, if any. The request uses its state too."""

    def overlaps(self, other: "Scope") -> bool:
        if self.state is not other.state:
            return self.has_transaction(other.transactional_id) or other.has_transaction(self.transactional_id)
        return self.names is None or other.names is None or not self.names.isdisjoint(other.names)

    def has_transaction(self, transactional_id: str | None) -> bool:
        if transactional_id is None or self.state is not State.TRANSACTIONS:
            return False
        return self.names is None or transactional_id in self.names


ScopeOf = Callable[[Caller, Any], Scope]
"""A function that computes the scope of a request."""
ALL_TOPICS: Final = Scope(State.TOPICS, None)


def listed_partitions(_: Caller, request: ListOffsetsRequest | DeleteRecordsRequest) -> Scope:
    names = ((topic.name, partition.partition_index) for topic in request.topics for partition in topic.partitions)
    return Scope(State.RECORDS, frozenset(names))


class OfOneGroup(Protocol):
    @property
    def group_id(self) -> str: ...


def one_group(_: Caller, request: OfOneGroup) -> Scope:
    return Scope(State.GROUPS, frozenset((request.group_id,)))


def groups_by_id(_: Caller, request: ConsumerGroupDescribeRequest | ShareGroupDescribeRequest) -> Scope:
    return Scope(State.GROUPS, frozenset(request.group_ids))


def all_groups(*_: object) -> Scope:
    return Scope(State.GROUPS, None)


def one_transaction(_: Caller, request: InitProducerIdRequest | AddOffsetsToTxnRequest | EndTxnRequest) -> Scope:
    """Return a scope with the request's transactional id, or an empty scope if the producer is only idempotent."""
    return Scope(State.TRANSACTIONS, frozenset((request.transactional_id,) if request.transactional_id else ()))


def topic_scope(names: Iterable[str]) -> Scope:
    return Scope(State.TOPICS, frozenset(names))


def named_topics(
    _: Caller,
    request: CreateTopicsRequest
    | CreatePartitionsRequest
    | AlterPartitionReassignmentsRequest
    | ListPartitionReassignmentsRequest
    | DescribeTopicPartitionsRequest,
) -> Scope:
    """Return a scope with the topics that the request names, or with all topics if it names none.

    ListPartitionReassignments and DescribeTopicPartitions select all topics in that way.
    """
    return topic_scope(topic.name for topic in request.topics) if request.topics else ALL_TOPICS


def topics_by_name_or_id(caller: Caller, request: MetadataRequest | DeleteTopicsRequest) -> Scope:
    """Return a scope with the topics that the request gives by name or id, or with all topics if it gives none.

    A Metadata request without topics asks for all topics, or only for the brokers.
    """
    known = caller.listener.context.node.image.topics
    names: set[object] = set(request.topic_names if isinstance(request, DeleteTopicsRequest) else ())
    for topic in request.topics or ():
        names.add(topic.name or (known[topic.topic_id].name if topic.topic_id in known else None))
    return Scope(State.TOPICS, frozenset(names)) if names else ALL_TOPICS


def all_transactions(*_: object) -> Scope:
    return Scope(State.TRANSACTIONS, None)


def all_access(*_: object) -> Scope:
    return Scope(State.ACCESS, None)


def all_topics(*_: object) -> Scope:
    return ALL_TOPICS
