"""Computes the scope of a request, which is the state that the request reads or changes.

`registry.py` assigns one of these functions to each API, and `request_order.py` compares the scopes of a connection's
requests. A scope always identifies topics by name, because some requests use names and others use ids. An unknown topic
id has no state. The functions change nothing, and read only the image and the fetch sessions.
"""

from collections.abc import Iterable
from enum import Enum, auto
from typing import Final, NamedTuple, Protocol

from api.kafka.context import Caller
from wire.messages.add_offsets_to_txn import AddOffsetsToTxnRequest
from wire.messages.add_partitions_to_txn import AddPartitionsToTxnRequest
from wire.messages.alter_configs import AlterConfigsRequest
from wire.messages.alter_partition_reassignments import AlterPartitionReassignmentsRequest
from wire.messages.config_resources import TOPIC
from wire.messages.consumer_group_describe import ConsumerGroupDescribeRequest
from wire.messages.create_partitions import CreatePartitionsRequest
from wire.messages.create_topics import CreateTopicsRequest
from wire.messages.delete_groups import DeleteGroupsRequest
from wire.messages.delete_records import DeleteRecordsRequest
from wire.messages.delete_topics import DeleteTopicsRequest
from wire.messages.describe_configs import DescribeConfigsRequest
from wire.messages.describe_groups import DescribeGroupsRequest
from wire.messages.describe_log_dirs import DescribeLogDirsRequest
from wire.messages.describe_producers import DescribeProducersRequest
from wire.messages.describe_topic_partitions import DescribeTopicPartitionsRequest
from wire.messages.describe_transactions import DescribeTransactionsRequest
from wire.messages.elect_leaders import ElectLeadersRequest
from wire.messages.end_txn import EndTxnRequest
from wire.messages.fetch import FetchRequest
from wire.messages.incremental_alter_configs import IncrementalAlterConfigsRequest
from wire.messages.init_producer_id import InitProducerIdRequest
from wire.messages.list_offsets import ListOffsetsRequest
from wire.messages.list_partition_reassignments import ListPartitionReassignmentsRequest
from wire.messages.metadata import MetadataRequest
from wire.messages.offset_fetch import OffsetFetchRequest
from wire.messages.produce import ProduceRequest
from wire.messages.share_group_describe import ShareGroupDescribeRequest
from wire.messages.txn_offset_commit import TxnOffsetCommitRequest
from wire.messages.write_txn_markers import WriteTxnMarkersRequest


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


ALL_TOPICS: Final = Scope(State.TOPICS, None)
ALL_GROUPS: Final = Scope(State.GROUPS, None)

# -- records ---------------------------------------------------------------------------------------------------------


def produced_partitions(caller: Caller, request: ProduceRequest) -> Scope:
    """Return the partitions that a Produce writes.

    With acks=0 the scope has no partitions, because there is no answer for which a later request could wait.
    """
    topics = caller.listener.context.node.image.topics
    names: set[object] = set()
    for topic in request.topic_data if request.acks else ():
        known = None if topic.name else topics.get(topic.topic_id)
        name = topic.name if known is None else known.name
        for data in topic.partition_data:
            names.add((name, data.index))
    return Scope(State.RECORDS, frozenset(names), request.transactional_id)


def fetched_partitions(caller: Caller, request: FetchRequest) -> Scope:
    """Return the scope of a Fetch: the partitions that it names, and the partitions of its fetch session."""
    context = caller.listener.context
    topics = context.node.image.topics
    asked = [(topic.topic or topic.topic_id, one.partition) for topic in request.topics for one in topic.partitions]
    asked += [(one.topic, one.index) for one in context.sessions.partitions(request.session_id)]
    names = (
        (topic if isinstance(topic, str) else topics[topic].name, index)
        for topic, index in asked
        if isinstance(topic, str) or topic in topics
    )
    return Scope(State.RECORDS, frozenset(names))


def listed_partitions(_: Caller, request: ListOffsetsRequest | DeleteRecordsRequest) -> Scope:
    names = ((topic.name, one.partition_index) for topic in request.topics for one in topic.partitions)
    return Scope(State.RECORDS, frozenset(names))


def partitions_with_producers(_: Caller, request: DescribeProducersRequest) -> Scope:
    names = ((topic.name, partition) for topic in request.topics for partition in topic.partition_indexes)
    return Scope(State.RECORDS, frozenset(names))


# -- groups ----------------------------------------------------------------------------------------------------------


class OfOneGroup(Protocol):
    @property
    def group_id(self) -> str: ...


def one_group(_: Caller, request: OfOneGroup) -> Scope:
    return Scope(State.GROUPS, frozenset((request.group_id,)))


def fetched_groups(_: Caller, request: OffsetFetchRequest) -> Scope:
    return Scope(State.GROUPS, frozenset((request.group_id, *(group.group_id for group in request.groups))))


def deleted_groups(_: Caller, request: DeleteGroupsRequest) -> Scope:
    return Scope(State.GROUPS, frozenset(request.groups_names))


def described_groups(_: Caller, request: DescribeGroupsRequest) -> Scope:
    return Scope(State.GROUPS, frozenset(request.groups))


def groups_by_id(_: Caller, request: ConsumerGroupDescribeRequest | ShareGroupDescribeRequest) -> Scope:
    return Scope(State.GROUPS, frozenset(request.group_ids))


def all_groups(*_: object) -> Scope:
    return ALL_GROUPS


# -- transactions ----------------------------------------------------------------------------------------------------


def one_transaction(_: Caller, request: InitProducerIdRequest | AddOffsetsToTxnRequest | EndTxnRequest) -> Scope:
    """Return a scope with the request's transactional id, or an empty scope if the producer is only idempotent."""
    return Scope(State.TRANSACTIONS, frozenset((request.transactional_id,) if request.transactional_id else ()))


def extended_transactions(_: Caller, request: AddPartitionsToTxnRequest) -> Scope:
    names = (request.v3_and_below_transactional_id, *(one.transactional_id for one in request.transactions))
    return Scope(State.TRANSACTIONS, frozenset(filter(None, names)))


def described_transactions(_: Caller, request: DescribeTransactionsRequest) -> Scope:
    return Scope(State.TRANSACTIONS, frozenset(request.transactional_ids))


def all_transactions(*_: object) -> Scope:
    return Scope(State.TRANSACTIONS, None)


def group_in_transaction(_: Caller, request: TxnOffsetCommitRequest) -> Scope:
    return Scope(State.GROUPS, frozenset((request.group_id,)), request.transactional_id)


def marked_partitions(_: Caller, request: WriteTxnMarkersRequest) -> Scope:
    topics = (topic for marker in request.markers for topic in marker.topics)
    return Scope(State.RECORDS, frozenset((topic.name, index) for topic in topics for index in topic.partition_indexes))


# -- topics ----------------------------------------------------------------------------------------------------------


def _topics(names: Iterable[str]) -> Scope:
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
    return _topics(topic.name for topic in request.topics) if request.topics else ALL_TOPICS


def topics_by_name_or_id(caller: Caller, request: MetadataRequest | DeleteTopicsRequest) -> Scope:
    """Return a scope with the topics that the request gives by name or id, or with all topics if it gives none.

    A Metadata request without topics asks for all topics, or only for the brokers.
    """
    known = caller.listener.context.node.image.topics
    names: set[object] = set(request.topic_names if isinstance(request, DeleteTopicsRequest) else ())
    for topic in request.topics or ():
        names.add(topic.name or (known[topic.topic_id].name if topic.topic_id in known else None))
    return Scope(State.TOPICS, frozenset(names)) if names else ALL_TOPICS


def topics_with_logs(_: Caller, request: DescribeLogDirsRequest) -> Scope:
    return ALL_TOPICS if request.topics is None else _topics(topic.topic for topic in request.topics)


def topics_with_elections(_: Caller, request: ElectLeadersRequest) -> Scope:
    asked = request.topic_partitions
    return ALL_TOPICS if asked is None else _topics(one.topic for one in asked)


def configured_topics(
    _: Caller, request: DescribeConfigsRequest | AlterConfigsRequest | IncrementalAlterConfigsRequest
) -> Scope:
    """Return a scope with the topics whose configs the request names.

    A resource that is not a topic makes it all topics, because the configs of brokers are the defaults of every topic.
    """
    if any(one.resource_type != TOPIC for one in request.resources):
        return ALL_TOPICS
    return _topics(one.resource_name for one in request.resources)


def all_access(_: Caller, __: object) -> Scope:
    return Scope(State.ACCESS, None)


def all_topics(*_: object) -> Scope:
    return ALL_TOPICS
