"""The types of the document that `kraft status --format json` prints. A value is None if no node has supplied it."""

from typing import NotRequired, TypedDict

from cli.cluster import Versions
from kraft_log.api_types import ConditionData, PartitionData


class NodeStatus(TypedDict):
    node_id: int
    state: str
    reasons: list[str]
    role: str
    """The node's role in the quorum: `leader` (the active controller), `voter` or `observer`."""
    is_local: bool
    pid: int | None
    http: str
    kafka: str | None
    peer: str | None
    log_file: str | None
    leaders_count: int | None
    replicas_count: int | None
    out_of_sync_replicas_count: int | None
    lag_offsets_total: int | None
    memory_used_bytes: NotRequired[int | None]
    memory_limit_bytes: NotRequired[int | None]
    certificate_ends: NotRequired[str]


class Status(TypedDict):
    cluster_id: str
    data_dir: str | None
    server: str | None
    healthy: bool
    reasons: list[str]
    notices: list[str]
    conditions: list[ConditionData]
    """The reasons and notices with their names."""
    keeping: list[str]
    hints: list[str]
    nodes: list[NodeStatus]
    leader_id: int | None
    metadata_version: Versions | None
    topics_count: int | None
    partitions_count: int | None
    leaderless_partitions_count: int | None
    under_min_isr_partitions_count: int | None
    under_replicated_partitions_count: int | None
    reassigning_partitions_count: int | None
    internal_topics: dict[str, int]
    """The number of partitions of each internal topic. The counts of topics and partitions above include these."""
    troubled_partitions: list[PartitionData]
