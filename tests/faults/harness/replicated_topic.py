"""A topic with three replicas under load, and the judgement of its history at the end of a test."""

import random

from tests.faults.harness.checkers.history import Send, counts
from tests.faults.harness.checkers.judgement import Judgement, judge
from tests.faults.harness.clients.replicated_workload import ReplicatedWorkload
from tests.faults.harness.cluster import Cluster
from tests.faults.harness.tally import longest_silence_s

TOPIC = "payments"
PARTITIONS = 6


def made_topic(cluster: Cluster, chance: random.Random) -> ReplicatedWorkload:
    with cluster[1].client() as client:
        created = client.create_topic(TOPIC, PARTITIONS, {"min.insync.replicas": "2"}, replication_factor=3)
        assert created.topic_id is not None
    return ReplicatedWorkload(list(cluster.nodes.values()), TOPIC, PARTITIONS, chance)


def end(cluster: Cluster, workload: ReplicatedWorkload, summary: str = "") -> None:
    """Read through the leaders and from each node's disk, and run the checker."""
    judgement = Judgement()
    judge(judgement, cluster, TOPIC, PARTITIONS, workload)
    sends = [operation for operation in workload.history if isinstance(operation, Send)]
    longest_s = longest_silence_s(sends, 0, float("inf"))
    print(f"{counts(workload.history)}; {workload.retried} retries; no write for {longest_s:.1f} s at most; {summary}")  # noqa: T201 - how much the run proved
    assert judgement.violations == [], (judgement.violations[:10], judgement.failures)
    judgement.raise_first()
    assert judgement.is_judged
