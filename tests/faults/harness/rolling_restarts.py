"""Restarts nodes one by one under load, and waits each time until the cluster is whole again."""

import json
import signal
from collections.abc import Iterable

from tests.faults.harness.clients.replicated_workload import ReplicatedWorkload
from tests.faults.harness.cluster import Cluster, Node
from tests.faults.harness.replicated_topic import PARTITIONS, TOPIC
from tests.waiting import wait_until


class RollingRestarts:
    """The cluster and its load."""

    def __init__(self, cluster: Cluster, workload: ReplicatedWorkload) -> None:
        self.cluster = cluster
        self.workload = workload

    def settle(self) -> None:
        self.cluster.wait_ready()
        self.cluster.wait_well(TOPIC, PARTITIONS)
        self.workload.wait_for_more(200)

    def restart(self, node: Node) -> None:
        """Stop it as an operator does, and start it again."""
        with self.workload.at_full_speed():
            node.signal(signal.SIGTERM)
        wait_until(lambda: not node.is_running(), f"node {node.node_id} has stopped")
        node.start()
        self.settle()


def ask(node: Node, method: str, path: str, body: object = None, *, status: Iterable[int] = (200, 207)) -> dict:
    with node.client(timeout_s=30) as client:
        answer = client.request(method, f"/v3/clusters/-{path}", None if body is None else json.dumps(body).encode())
    assert answer.status in status, answer
    return answer.json() if answer.body else {}
