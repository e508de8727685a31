"""Builds the v3 resources for a partition and its replicas, from the image and from what the leader reports."""

from collections.abc import Mapping
from typing import NamedTuple, TypeAlias

from msgspec import UNSET, UnsetType

from api.http.protocol.answers import PartialListing, Relationship, Resource
from api.http.routing.resources import Links
from api.http.topics.partition_states import FollowerState, PartitionState, StoredState
from metadata.image import Image, Partition, Topic
from metadata.topic_configs import min_in_sync_replicas

BrokerIds: TypeAlias = tuple[int, ...]


class PartitionData(Resource, tag="KafkaPartition"):
    """A partition. Its offsets, size and followers come from its leader, and are null if it does not respond."""

    topic_name: str
    partition_id: int
    leader_id: int | None
    """The id of the broker that leads the partition, or null if it has no online leader."""
    leader_epoch: int
    """A number that grows with each election of a leader."""
    partition_epoch: int
    """A number that grows with each change of the partition's metadata."""
    replica_ids: BrokerIds
    """The brokers with a replica, the preferred leader first."""
    in_sync_replica_ids: BrokerIds
    eligible_leader_replica_ids: BrokerIds
    """The brokers that are not in sync, but have every committed record and so may become the leader."""
    adding_replica_ids: BrokerIds
    removing_replica_ids: BrokerIds
    min_in_sync_replicas: int
    """How many replicas must be in sync for writes with `acks=all`."""
    is_under_replicated: bool
    is_under_min_isr: bool
    is_preferred_leader: bool
    log_start_offset: int | None
    high_watermark: int | None
    """The offset below which consumers can read. It is also null while a new leader does not know it yet."""
    last_stable_offset: int | None
    """The offset up to which readers of committed records can read.

    It is the start of the oldest open transaction, or the high watermark if no transaction is open.
    """
    log_end_offset: int | None
    has_transactions: bool | None
    """Whether transactions have written to the partition. Their markers and aborted records use up offsets."""
    size_bytes: int | None
    """The size of the partition's log on the leader's disk."""
    bytes_in: int | None
    """Counts the bytes that were written at this leader. Two values of the same `leader_epoch` give a rate."""
    bytes_out: int | None
    """Counts the bytes that this leader has read for consumers, in the same way. Reads from followers do not count."""
    remote: StoredState | None
    """What tiered storage holds of the partition. Null without `remote.storage.enable`, or if no leader responds."""
    followers: list[FollowerState] | None
    leader: Relationship | None
    replicas: Relationship
    reassignment: Relationship
    unanswered: list[str] | UnsetType = UNSET
    """What has not responded, as in a list. It is absent if nothing is missing, and in the entries of a list."""


class PartitionDataList(PartialListing, tag="KafkaPartitionList"):
    data: list[PartitionData]


class ReplicaData(Resource, tag="KafkaReplica"):
    """A replica, as the partition's leader knows it. Its offsets are null if the leader does not respond."""

    topic_name: str
    partition_id: int
    broker_id: int
    is_leader: bool
    is_in_sync: bool
    is_adding: bool
    """Whether a running reassignment is adding this replica."""
    is_removing: bool
    leader_epoch: int
    log_start_offset: int | None
    """The first offset of the log. Like `high_watermark`, it is null for a follower."""
    high_watermark: int | None
    log_end_offset: int | None
    lag: int | None
    """How many offsets the replica is behind its leader."""
    caught_up_ms_ago: int | None
    """How long ago the replica last had all of its leader's records, or null if it never had in this leader epoch."""
    broker: Relationship
    unanswered: list[str] | UnsetType = UNSET
    """What has not responded, as in a list. It is absent if nothing is missing, and in the entries of a list."""


class ReplicaDataList(PartialListing, tag="KafkaReplicaList"):
    data: list[ReplicaData]


class Condition(NamedTuple):
    """What the image says about a partition's health: its leader, and whether it has enough in-sync replicas."""

    leader_id: int | None
    """The id of the current leader, or None if the partition has no online leader."""
    in_sync_replicas_needed: int
    is_under_replicated: bool
    is_under_min_isr: bool
    is_reassigning: bool
    is_preferred_leader: bool


def condition_of(image: Image, topic: Topic, index: int, broker_defaults: Mapping[str, str]) -> Condition:
    partition = topic.partitions[index]
    leader = image.leader_of(topic, index)
    needed = partition.in_sync_replicas_needed(min_in_sync_replicas(topic.configs, broker_defaults))
    in_sync = partition.in_sync_replicas
    return Condition(
        leader_id=None if leader is None else leader.broker_id,
        in_sync_replicas_needed=needed,
        is_under_replicated=partition.is_under_replicated,
        is_under_min_isr=len(in_sync) < needed,
        is_reassigning=partition.is_reassigning,
        is_preferred_leader=leader is not None and leader.broker_id == partition.replicas[0],
    )


def partition_resource(
    links: Links, topic: Topic, index: int, condition: Condition, state: PartitionState | None
) -> PartitionData:
    partition = topic.partitions[index]
    path = f"/topics/{topic.name}/partitions/{index}"
    leader_id = condition.leader_id
    return PartitionData(
        metadata=links.metadata(path),
        cluster_id=links.cluster_id,
        topic_name=topic.name,
        partition_id=index,
        leader_id=leader_id,
        leader_epoch=partition.leader_epoch,
        partition_epoch=partition.partition_epoch,
        replica_ids=partition.replicas,
        in_sync_replica_ids=partition.in_sync_replicas,
        eligible_leader_replica_ids=partition.eligible_leader_replicas,
        adding_replica_ids=partition.adding_replicas,
        removing_replica_ids=partition.removing_replicas,
        min_in_sync_replicas=condition.in_sync_replicas_needed,
        is_under_replicated=condition.is_under_replicated,
        is_under_min_isr=condition.is_under_min_isr,
        is_preferred_leader=condition.is_preferred_leader,
        **offsets_of(state),
        last_stable_offset=None if state is None else state.last_stable_offset,
        has_transactions=None if state is None else state.has_transactions,
        size_bytes=None if state is None else state.size_bytes,
        bytes_in=None if state is None else state.bytes_in,
        bytes_out=None if state is None else state.bytes_out,
        remote=None if state is None else state.remote,
        followers=None if state is None else state.followers,
        leader=None if leader_id is None else links.relationship(f"{path}/replicas/{leader_id}"),
        replicas=links.relationship(f"{path}/replicas"),
        reassignment=links.relationship(f"{path}/reassignment"),
        unanswered=UNSET,
    )


def offsets_of(state: PartitionState | None) -> dict[str, int | None]:
    return {
        "log_start_offset": None if state is None else state.log_start_offset,
        "high_watermark": None if state is None else state.high_watermark,
        "log_end_offset": None if state is None else state.log_end_offset,
    }


def replica_resource(
    links: Links, topic: Topic, index: int, broker_id: int, *, leader_id: int | None, state: PartitionState | None
) -> ReplicaData:
    """Build the resource for one replica. For a follower it has only what the leader knows: end offset and lag."""
    partition = topic.partitions[index]
    path = f"/topics/{topic.name}/partitions/{index}/replicas"
    return ReplicaData(
        metadata=links.metadata(f"{path}/{broker_id}"),
        cluster_id=links.cluster_id,
        topic_name=topic.name,
        partition_id=index,
        broker_id=broker_id,
        is_leader=broker_id == leader_id,
        is_in_sync=broker_id in partition.in_sync_replicas,
        is_adding=broker_id in partition.adding_replicas,
        is_removing=broker_id in partition.removing_replicas,
        leader_epoch=partition.leader_epoch,
        **_progress(partition, broker_id, leader_id, state),
        broker=links.relationship(f"/brokers/{broker_id}"),
        unanswered=UNSET,
    )


def _progress(
    partition: Partition, broker_id: int, leader_id: int | None, state: PartitionState | None
) -> dict[str, int | None]:
    assert broker_id in partition.replicas
    if broker_id == leader_id:
        lag = None if state is None else 0
        return {**offsets_of(state), "lag": lag, "caught_up_ms_ago": lag}
    followers = {follower.broker_id: follower for follower in state.followers} if state is not None else {}
    follower = followers.get(broker_id)
    return {
        **offsets_of(None),
        "log_end_offset": None if follower is None else follower.log_end_offset,
        "lag": None if follower is None else follower.lag,
        "caught_up_ms_ago": None if follower is None else follower.caught_up_ms_ago,
    }
