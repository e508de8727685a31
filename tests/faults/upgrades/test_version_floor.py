"""A cluster of an earlier release is raised to metadata version 17 when its nodes start, and serves nothing before."""

import json
import re
import shutil
import subprocess
import time
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.broker.access.token_issuer import RSA, key_set, signed
from tests.faults.conftest import Form
from tests.faults.harness.cluster import KRAFT, Cluster, Node
from tests.faults.harness.rolling_restarts import ask
from tests.faults.harness.upgrades import (
    LAST_RELEASE,
    RELEASE_OF_VERSION_3,
    RELEASE_OF_VERSION_12,
    RELEASE_OF_VERSION_16,
    unpack,
)
from tests.waiting import wait_until

pytestmark = [pytest.mark.long, pytest.mark.suite("upgrades"), pytest.mark.timeout(400)]

RECORDS = "/topics/orders/partitions/0/records"
FormOld = Callable[..., Cluster]


def write(node: Node, text: str, *, status: int = 200) -> None:
    ask(node, "POST", RECORDS, {"value": {"type": "STRING", "data": text}}, status=(status,))


def version_at(node: Node) -> int:
    return ask(node, "GET", "/metadata-version")["version"]


@pytest.fixture
def stopped(form: Form, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> FormOld:
    """`stopped(commit, nodes, *settings)`: a cluster of that release with a record on each node, after a kill -9."""

    def make(commit: str, nodes: int, *settings: str) -> Cluster:
        with monkeypatch.context() as of_old_release:
            of_old_release.setenv("PYTHONPATH", unpack(commit, tmp_path / commit))
            cluster = form(nodes, *settings)
        with cluster[1].client() as client:
            client.create_topic("orders", 1, {}, replication_factor=nodes)
        cluster.wait_well("orders", 1)
        write(cluster[1], "old")
        for node in cluster.nodes.values():
            node.kill()
        return cluster

    return make


def older_nodes_reason(node: Node) -> str:
    """The message of the condition `older_nodes`, or an empty text."""
    if not node.is_running() or "registered" not in node.log_file.read_text():
        return ""
    with node.client() as client:
        conditions = client.get("/v3/clusters/-/health").json().get("conditions", [])
    return next((condition["message"] for condition in conditions if condition["name"] == "older_nodes"), "")


@pytest.mark.regression
def test_the_step_that_health_gives_opens_a_cluster_whose_third_node_is_gone(stopped: FormOld):
    cluster = stopped(RELEASE_OF_VERSION_12, 3)
    one, two, three = cluster.nodes.values()
    settings = three.config_file.read_text()
    shutil.rmtree(three.directory)
    for node in one, two:
        node.log_file.write_text("")
        node.start()
    wait_until(lambda: all("broker 3 last ran" in older_nodes_reason(node) for node in (one, two)), "both wait")
    status = subprocess.run([KRAFT, "-b", cluster.servers, "status"], capture_output=True, text=True, check=False)
    (step,) = set(re.findall(r"`(kraft node .*?)`", " ".join((status.stdout + status.stderr).split())))
    assert (status.returncode != 0, one.is_ready(), version_at(one)) == (True, False, 12)
    write(one, "too early", status=503)
    ask(one, "POST", "/topics", {"topic_name": "early"}, status=(503,))
    ask(one, "POST", "/broker-configs:alter", {"data": [{"name": "log.retention.ms", "value": "1"}]}, status=(503,))

    three.directory.mkdir()
    three.config_file.write_text(settings)
    three._run(str(KRAFT), *step.replace("FILE", str(three.config_file)).split()[1:])
    cluster.wait_ready()
    cluster.wait_well("orders", 1)
    write(three, "new")
    assert version_at(one) == 17
    assert cluster.kraft("consume", "orders", "--from-beginning").split() == ["old", "new"]


def test_a_new_node_among_nodes_of_version_16_names_both_ways_and_the_one_without_downtime_works(
    stopped: FormOld, tmp_path: Path
):
    cluster = stopped(RELEASE_OF_VERSION_16, 3)
    one, two, three = cluster.nodes.values()
    for node in two, three:
        node.environment = {"PYTHONPATH": unpack(RELEASE_OF_VERSION_16, tmp_path / RELEASE_OF_VERSION_16)}
        node.start()
    one.log_file.write_text("")
    one.start()
    wait_until(lambda: "brokers 2, 3 last ran" in older_nodes_reason(one), "the new node waits")
    assert "start all nodes with this release" in older_nodes_reason(one)
    assert "To avoid that downtime, upgrade to 0.17.0 first" in older_nodes_reason(one)

    last = {"PYTHONPATH": unpack(LAST_RELEASE, tmp_path / "last")}
    for environment, version in ((last, 16), ({}, 17)):
        for node in cluster.nodes.values():
            node.kill()
            node.environment = environment
            node.start()
            cluster.wait_ready()
            cluster.wait_well("orders", 1)
            assert version_at(node) == version
            write(node, str(node.node_id))
    assert cluster.kraft("consume", "orders", "--from-beginning").split() == ["old", "1", "2", "3", "1", "2", "3"]


def test_an_older_cluster_that_has_lost_most_voters_is_recovered_and_then_raised(stopped: FormOld):
    cluster = stopped(RELEASE_OF_VERSION_12, 3)
    node = cluster.nodes[1]
    cluster.nodes = {1: node}
    node.start()
    command = [KRAFT, "-b", cluster.servers, "--yes", "quorum", "recover", "--lost", "2,3"]
    wait_until(lambda: subprocess.run(command, check=False).returncode == 0, "the quorum is recovered")
    node.wait_ready()
    assert version_at(node) == 17
    cluster.kraft("broker", "drain", "2", "3", "-r", "1")  # as the recovery advises
    assert cluster.kraft("consume", "orders", "--from-beginning").split() == ["old"]


def test_the_observer_of_a_quorum_whose_voters_are_not_in_the_log_takes_part_in_the_raise(stopped: FormOld):
    cluster = stopped(RELEASE_OF_VERSION_3, 4)
    for node in cluster.nodes.values():
        node.start()
    cluster.wait_ready()
    assert len(cluster[1].quorum()["voters"]) == 3
    assert version_at(cluster[4]) == 17
    assert cluster.kraft("consume", "orders", "--from-beginning").split() == ["old"]


def test_a_cluster_of_the_last_release_that_never_completed_an_upgrade_is_upgraded_node_by_node(
    stopped: FormOld, tmp_path: Path
):
    cluster = stopped(RELEASE_OF_VERSION_12, 3)
    last = unpack(LAST_RELEASE, tmp_path / "last")
    for node in cluster.nodes.values():
        node.environment = {"PYTHONPATH": last}
        node.start()
    cluster.wait_ready()
    assert version_at(cluster[1]) == 16
    for node in cluster.nodes.values():
        node.kill()
        node.environment = {}
        node.start()
        cluster.wait_ready()
        cluster.wait_well("orders", 1)
        assert version_at(node) == 17
        write(node, str(node.node_id))
    assert cluster.kraft("consume", "orders", "--from-beginning").split() == ["old", "1", "2", "3"]


def test_a_node_exits_before_the_raise_locks_out_tokens_that_name_an_audience(stopped: FormOld, tmp_path: Path):
    (tmp_path / "keys.json").write_text(json.dumps(key_set(("a", RSA))))
    keys = f"sasl.oauthbearer.jwks.endpoint.url=file:{tmp_path}/keys.json"
    (node,) = stopped(RELEASE_OF_VERSION_3, 1, keys, "sasl.oauthbearer.expected.issuer=https://idp").nodes.values()
    for _ in range(2):  # the first start has raised nothing
        node.log_file.write_text("")
        node.start()
        assert node.exit_code() == 2
        assert "so far. sasl.oauthbearer.expected.audience is not set" in node.log_file.read_text()
    with node.config_file.open("a") as config:
        config.write("sasl.oauthbearer.expected.audience=shop\n")
    node.start()
    node.wait_ready()
    node.headers = {"Authorization": f"Bearer {signed(aud='shop', iat=int(time.time()), exp=int(time.time()) + 600)}"}
    assert version_at(node) == 17
