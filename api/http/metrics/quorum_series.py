"""Metrics of the metadata quorum as this node sees it. They have Kafka's names where Kafka has such a metric."""

from __future__ import annotations

from typing import TYPE_CHECKING

from api.http.metrics.exposition import Family, labels_of

if TYPE_CHECKING:
    from broker.node import Node
    from kraft.status import QuorumStatus


def quorum_families(node: Node) -> list[Family]:
    status = node.quorum.status()
    gauges = {
        "kafka_server_raftmetrics_current_leader": -1 if status.leader_id is None else status.leader_id,
        "kafka_server_raftmetrics_current_epoch": status.term,
        "kafka_server_raftmetrics_high_watermark": status.commit_index,
        "kafka_server_raftmetrics_log_end_offset": status.log_end_index,
        "kraft_quorum_term": node.quorum.term,
        "kraft_quorum_applied_index": node.image.applied_index,
    }
    state = Family("kafka_server_raftmetrics_current_state")
    return [
        state.add(1, labels_of(current_state=_part_in_quorum(node, status))),
        *(Family(name).add(value) for name, value in gauges.items()),
        Family("kraft_quorum_commit_seconds").add_histogram(node.counts.metadata_commits),
    ]


def _part_in_quorum(node: Node, status: QuorumStatus) -> str:
    """Return this node's role in the quorum in Kafka's words: leader, follower, observer or unattached."""
    if node.quorum.is_leader:
        return "leader"
    if all(voter.node_id != node.broker_id for voter in status.voters):
        return "observer"
    return "unattached" if status.leader_id is None else "follower"
