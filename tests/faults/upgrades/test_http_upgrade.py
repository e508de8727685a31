"""Nodes of this release and of the last one forward HTTP requests to each other, in every direction."""

import json

import pytest

from tests.faults.conftest import Form
from tests.faults.harness.cluster import Cluster, Node
from tests.faults.harness.rolling_restarts import ask
from tests.faults.harness.upgrades import Release
from tests.waiting import wait_until

TOPIC = "t"
PARTITIONS = 3


def serves(node: Node, method: str, path: str, body: object = None) -> bool:
    """Whether the request succeeds; anything but a request to try again fails the test."""
    with node.client(timeout_s=30) as client:
        answer = client.request(method, f"/v3/clusters/-{path}", None if body is None else json.dumps(body).encode())
    assert answer.status in (200, 503), (node.node_id, method, path, answer)
    return answer.status == 200


def use_every_node(cluster: Cluster) -> None:
    """Write, read and commit by way of each node, at each leader and coordinator."""
    for node in cluster.nodes.values():
        for partition in range(PARTITIONS):
            records = f"/topics/{TOPIC}/partitions/{partition}/records"
            group = f"/consumer-groups/g{partition}"
            offsets = {"offsets": [{"topic_name": TOPIC, "partition_id": partition, "offset": 0}]}
            for request in (
                ("POST", records, {"value": None}),
                ("GET", f"{records}?max_records=1"),
                ("POST", f"{group}/offsets:commit", offsets),
                ("GET", f"{group}/lags"),
            ):
                wait_until(lambda node=node, request=request: serves(node, *request), f"{node.node_id}: {request}")
        wait_until(lambda node=node: ask(node, "GET", "/consumer-lags")["is_complete"], "all coordinators' lags")


@pytest.mark.ci
@pytest.mark.suite("upgrades")
def test_nodes_of_both_releases_forward_requests(form: Form, older: Release, monkeypatch: pytest.MonkeyPatch):
    with monkeypatch.context() as of_older:
        of_older.setenv("PYTHONPATH", older.path)
        cluster = form(3)
    for node in cluster.nodes.values():
        node.environment = {"PYTHONPATH": older.path}
    replicas = [{"partition_id": n, "broker_ids": [n + 1, (n + 1) % 3 + 1]} for n in range(PARTITIONS)]
    ask(cluster[1], "POST", "/topics", {"topic_name": TOPIC, "replicas_assignments": replicas}, status=(201,))
    use_every_node(cluster)
    for node in cluster.nodes.values():
        node.kill()
        node.environment = {}
        node.start()
        cluster.wait_ready()
        cluster.wait_well(TOPIC, PARTITIONS)
        use_every_node(cluster)
    cluster.kraft("cluster", "upgrade")
    use_every_node(cluster)
