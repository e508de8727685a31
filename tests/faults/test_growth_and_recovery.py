"""A cluster of real processes grows under load, is interrupted at that, moves, and outlasts a drill beside it."""

import json
import random
import shutil
import signal
import subprocess
from pathlib import Path

import pytest

from cli.local.ports import free_ports
from tests.faults.conftest import Form
from tests.faults.harness.checkers.history import Outcome, Send
from tests.faults.harness.clients.replicated_workload import ReplicatedWorkload
from tests.faults.harness.cluster import KRAFT, Cluster, Node
from tests.faults.harness.network.network import put_settings, setting
from tests.faults.harness.replicated_topic import PARTITIONS, TOPIC, end, made_topic
from tests.faults.harness.wiped_voters import WITH_LEAVE
from tests.waiting import wait_until

pytestmark = pytest.mark.long
ANY_DISK = "auto.replica.moves.max.disk.percent=100"


def voter_ids(node: Node) -> list[int]:
    return [voter["node_id"] for voter in node.quorum()["voters"]]


def grow(cluster: Cluster) -> None:
    printed = cluster.kraft(
        "up", "--add", "2", "--voters", "3", "--data-dir", str(cluster.directory), "--format", "json"
    )
    for row in json.loads(printed)["nodes"][1:]:
        ports = [int(row[kind].rsplit(":", 1)[1]) for kind in ("http", "kafka")]
        folder = cluster.directory / f"node-{row['node_id']}"
        cluster.nodes[row["node_id"]] = Node(row["node_id"], folder, ports[0], row["pid"], kafka_port=ports[1])


def move_to_free_ports(node: Node) -> None:
    node.port, node.kafka_port, peer = free_ports(3)
    addresses = {"http.listeners": f"http://127.0.0.1:{node.port}", "peer.listeners": f"127.0.0.1:{peer}"}
    put_settings(node, addresses | {"listeners": f"PLAINTEXT://127.0.0.1:{node.kafka_port}"})


@pytest.mark.regression
def test_one_node_grows_to_three_without_a_failed_write_and_outlasts_the_loss_of_the_first(
    form: Form, chance: random.Random
):
    cluster = form(1, "log.retention.ms=-1", ANY_DISK)
    first = cluster[1]
    cluster.kraft("topic", "create", TOPIC, "-p", str(PARTITIONS))
    nodes = [first]
    workload = ReplicatedWorkload(nodes, TOPIC, PARTITIONS, chance)
    workload.start(producers=2)
    workload.start_replicated()
    try:
        workload.wait_for_more(100)
        grow(cluster)
        wait_until(lambda: first.ask("/v3/clusters/-/brokers/3")["leaders_count"] == 2, "the leaders have spread")
        workload.wait_for_more(200)
        assert {one.outcome for one in workload.history if isinstance(one, Send)} == {Outcome.ACKNOWLEDGED}
        first.kill()
        shutil.rmtree(first.directory / "metadata")
        shutil.rmtree(first.directory / "data")
        (first.directory / "meta.properties").unlink()
        put_settings(first, {"controller.quorum.voters": f"1@{setting(first, 'peer.listeners')}"})  # as on a host
        first.start(WITH_LEAVE)
        first.wait_ready()
        assert voter_ids(first) == [1, 2, 3]
    except BaseException:
        workload.abandon()
        raise
    end(cluster, workload)


def test_a_growth_that_is_killed_is_finished_by_the_same_command(form: Form):
    cluster = form(1)
    command = [str(KRAFT), "up", "--add", "2", "--voters", "3", "--data-dir", str(cluster.directory)]
    with subprocess.Popen(command) as growing:
        wait_until(lambda: len(cluster[1].ask("/v3/clusters/-/brokers")["data"]) > 1, "a new node has registered")
        growing.kill()
    grow(cluster)
    assert voter_ids(cluster[1]) == sorted(cluster.nodes) == [1, 2, 3]
    cluster.kraft("down", "--node", "1", "--remove", "--data-dir", str(cluster.directory))
    assert voter_ids(cluster[2]) == [2] or voter_ids(cluster[2]) == [3]


def test_a_backup_from_before_the_growth_does_not_run_as_a_cluster_of_its_own(form: Form, tmp_path: Path):
    cluster = form(1)
    shutil.copytree(cluster[1].directory, tmp_path / "backup")
    grow(cluster)
    cluster[1].kill()
    shutil.rmtree(cluster[1].directory)
    (tmp_path / "backup").rename(cluster[1].directory)
    cluster[1].start()
    assert cluster[1].exit_code() == 2
    assert "its folders are an older copy" in cluster[1].log_tail()
    assert cluster.quorum_leader(among=(2, 3)).is_ready()


def test_all_voters_move_and_find_each_other_through_one_of_them(form: Form):
    cluster = form(1)
    grow(cluster)
    for node in cluster.nodes.values():
        node.kill()
        move_to_free_ports(node)
        put_settings(node, {"controller.quorum.voters": f"1@{setting(cluster[1], 'peer.listeners')}"})
    cluster.restart_dead()
    addresses = [setting(node, "peer.listeners") for node in cluster.nodes.values()]
    wait_until(
        lambda: addresses == [f"{one['host']}:{one['port']}" for one in cluster[2].quorum()["voters"]], "all are logged"
    )


@pytest.mark.regression
def test_v9_a_copy_that_is_recovered_beside_the_living_cluster_does_it_no_harm(
    form: Form, chance: random.Random, tmp_path: Path
):
    cluster = form(3, "log.retention.ms=-1")
    workload = made_topic(cluster, chance)
    workload.start_replicated()
    copy = Node(1, tmp_path / "copy", 0, 0)
    try:
        workload.wait_for_more(100)
        cluster[1].signal(signal.SIGTERM)
        wait_until(lambda: not cluster[1].is_running(), "node 1 has stopped")
        shutil.copytree(cluster[1].directory, copy.directory)
        cluster.restart_dead()
        move_to_free_ports(copy)
        copy.start()
        wait_until(
            lambda: "second process" in str(cluster[2].ask("/v3/clusters/-/health")["notices"]), "the copy is refused"
        )
        recover = [str(KRAFT), "-b", f"127.0.0.1:{copy.port}", "--yes", "quorum", "recover", "--lost", "2,3"]
        wait_until(lambda: subprocess.run(recover, check=False).returncode == 0, "the copy is recovered", timeout_s=60)
        cluster[2].kill()
        cluster.restart_dead()
        wait_until(
            lambda: "recovered quorum" in str(cluster[2].ask("/v3/clusters/-/health")["notices"]), "it is refused again"
        )
        workload.wait_for_more(200)
        assert (copy.quorum()["generation"], [one.quorum()["generation"] for one in cluster.nodes.values()]) == (
            1,
            [0, 0, 0],
        )
    except BaseException:
        workload.abandon()
        raise
    finally:
        copy.kill()
    end(cluster, workload)


def test_an_observer_recovers_the_cluster_whose_only_voter_has_lost_its_disk(form: Form):
    cluster = form(2, "min.insync.replicas=1")
    cluster.kraft("topic", "create", "pay")
    subprocess.run([str(KRAFT), "-b", cluster.servers, "produce", "pay"], input=b"kept\n", check=True)
    cluster[1].kill()
    for name in ("metadata", "data"):
        shutil.rmtree(cluster[1].directory / name)
    cluster[1].start(WITH_LEAVE)
    recover = [str(KRAFT), "-b", f"127.0.0.1:{cluster[2].port}", "--yes", "quorum", "recover"]
    wait_until(lambda: subprocess.run(recover, check=False).returncode == 0, "the quorum is recovered", timeout_s=60)
    cluster.wait_well("pay", 1)
    assert cluster.kraft("consume", "pay", "--from-beginning", "-n", "1") == "kept\n"
