"""Nodes of this release and of the last one forward HTTP requests to each other, in every direction."""

import json

import pytest

from tests.api.http.harness.logins import basic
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


@pytest.mark.regression
@pytest.mark.suite("upgrades")
def test_s38_a_new_node_among_older_ones_waives_the_login_only_for_anonymous(
    form: Form, older: Release, monkeypatch: pytest.MonkeyPatch
):
    with monkeypatch.context() as of_older:
        of_older.setenv("PYTHONPATH", older.path)
        cluster = form(2, "listener.security.protocol.map=PLAINTEXT:SASL_PLAINTEXT", "super.users=User:admin")
    old, new = cluster.nodes.values()
    ask(old, "POST", "/users", {"user_name": "admin", "password": "admin"}, status=(201,))
    for node in old, new:
        node.headers = basic("admin")
    monkeypatch.setenv("KRAFT_PASSWORD", "admin")
    cluster.login = ("--user", "admin")
    replicas = [{"partition_id": 0, "broker_ids": [old.node_id]}]
    ask(old, "POST", "/topics", {"topic_name": TOPIC, "replicas_assignments": replicas}, status=(201,))
    cluster.kraft("acl", "enforce", "on")
    cluster.kraft("acl", "grant", "*", "all", TOPIC, "-g", "*", "--transactional-id", "*")
    new.kill()
    new.start()
    cluster.wait_ready()

    offsets = {"offsets": [{"topic_name": TOPIC, "partition_id": 0, "offset": 0}]}
    requests = [
        ("POST", f"/topics/{TOPIC}/partitions/0/records", {"value": None}),
        ("GET", f"/topics/{TOPIC}/partitions/0/records?max_records=1"),
        *(("POST", f"/consumer-groups/g{number}/offsets:commit", offsets) for number in range(6)),
        ("GET", "/transactions"),
    ]
    new.headers = {}
    for request in requests:
        ask(new, *request, status=(401,))
    cluster.kraft("acl", "grant", "ANONYMOUS", "all", TOPIC, "-g", "*", "--transactional-id", "*")
    wait_until(lambda: len(ask(old, "GET", "/acls")["data"]) == 6, "the older node has the ACLs")
    new.headers = basic("admin")
    wait_until(lambda: len(ask(new, "GET", "/acls")["data"]) == 6, "the new node has the ACLs")
    new.headers = {}
    for request in requests:
        wait_until(lambda request=request: serves(new, *request), str(request))
    coordinators = {ask(old, "GET", f"/consumer-groups/g{number}")["coordinator"]["related"] for number in range(6)}
    assert len(coordinators) == 2, "some requests were forwarded to the older node"
