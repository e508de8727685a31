"""Clusters on this machine: `kraft up`, `down`, `status` and `purge` never touch another process or folder."""

import errno
import json
import os
import re
import signal
import socket
import subprocess
import sys
import time
from dataclasses import replace

import pytest

from broker.configuration.meta_properties import read_formation, read_meta_properties
from cli.client.bootstrap import parse_server, servers
from cli.local import node_process
from cli.local.data_directory import LocalCluster, LocalNode, exclusive, read_cluster
from cli.local.formation import voter_count
from cli.local.ports import free_ports, usual_ports
from cli.local.startup import exit_cause
from cli.membership import growth
from cli.terminal.invocation import Invocation

pytestmark = pytest.mark.usefixtures("fake_nodes")
FOLDER = ("--data-dir", "kraft-data")
"""The environment of `kraft` names the fake cluster."""


def pids(document) -> list[int]:
    return [node["pid"] for node in document["nodes"]]


def up(kraft, *arguments):
    ended = kraft("up", "--any-port", "--format", "json", *arguments)
    assert ended.code == 0, ended.err
    return json.loads(ended.out)


def test_three_nodes_are_created_started_stopped_and_purged(kraft, away):
    found = up(kraft, "-n", "3")
    assert set(found) == {"cluster_id", "data_dir", "console", "nodes"}
    assert found["data_dir"] == str(away / "kraft-data")
    assert [node["node_id"] for node in found["nodes"]] == [1, 2, 3]
    for node in found["nodes"]:
        assert set(node) == {"node_id", "http", "kafka", "peer", "pid"}
        assert node_process.process_identity(node["pid"]) is not None
        assert node["http"].startswith("http://127.0.0.1:")
        assert node["kafka"].startswith("127.0.0.1:")
    assert "Stopped 3 nodes" in kraft("down").out
    assert all(node_process.process_identity(pid) is None for pid in pids(found))
    assert kraft("down").code == 0
    assert kraft("purge", "-y").code == 0
    assert not (away / "kraft-data").exists()


@pytest.mark.ci
def test_a_node_whose_pid_file_cannot_be_written_is_not_left_running(kraft, monkeypatch):
    up(kraft)
    kraft("down")
    started = []

    def no_space(_node, pid):
        started.append(pid)
        raise OSError(errno.ENOSPC, "No space left on device")

    monkeypatch.setattr(node_process, "write_pid", no_space)
    assert "node 1 did not start: the disk of ./kraft-data/node-1 is full" in kraft("up").err
    assert [node_process.process_identity(pid) for pid in started] == [None]


@pytest.mark.ci
def test_an_existing_cluster_keeps_its_ports(kraft):
    before = up(kraft, "-n", "3")
    os.kill(before["nodes"][1]["pid"], signal.SIGKILL)
    after = up(kraft)
    assert [node["http"] for node in after["nodes"]] == [node["http"] for node in before["nodes"]]
    assert [a == b for a, b in zip(pids(before), pids(after), strict=True)] == [True, False, True]
    assert "3 nodes already running." in kraft("up").out
    assert kraft("up", "-n", "2").code == 4
    assert kraft("up", "-n", "3").code == 0


@pytest.mark.ci
def test_a_cluster_without_a_kafka_listener_gets_one(kraft, away):
    found = up(kraft, "-n", "2")
    kraft("down")
    files = sorted(away.glob("kraft-data/node-*/server.properties"))
    for file in files:
        lines = [line for line in file.read_text().splitlines() if not line.startswith("listeners=")]
        file.write_text("\n".join(lines))
    up(kraft)
    up(kraft)
    for file, node in zip(files, found["nodes"], strict=True):
        assert [line for line in file.read_text().splitlines() if line.startswith("listeners")] == [
            f"listeners=PLAINTEXT://{node['kafka']}"
        ]


@pytest.mark.ci
def test_a_folder_is_the_same_cluster_by_any_path(kraft, away):
    (away / "beside").mkdir()
    (away / "link").symlink_to(away)
    before = up(kraft, "--data-dir", "beside/../data")
    assert before["data_dir"] == str(away / "data")
    for path in (away / "data", "./data", "link/data", "beside/../link/data"):
        assert pids(up(kraft, "--data-dir", str(path))) == pids(before)
    (node,) = read_cluster(away / "data").nodes
    assert node_process.running_pid(replace(node, directory=away / "beside" / ".." / "data" / "node-1")) is not None
    assert json.loads(kraft("down", "--data-dir", str(away / "data"), "--format", "json").out) == {
        "stopped": [1],
        "killed": [],
    }


@pytest.mark.ci
def test_settings_are_written_as_plain_numbers(kraft, away):
    up(kraft, "--set", "log.retention.ms=7d", "--set", "log.segment.bytes=64MiB")
    lines = (away / "kraft-data" / "node-1" / "server.properties").read_text().splitlines()
    assert {"log.retention.ms=604800000", "log.segment.bytes=67108864"} <= {*lines}


@pytest.mark.ci
def test_one_node_is_stopped_and_started(kraft):
    before = up(kraft, "-n", "3")
    assert json.loads(kraft("down", "--node", "2", "--format", "json").out) == {"stopped": [2], "killed": []}
    assert "No node was running." in kraft("down", "--node", "2").out
    after = up(kraft, "--node", "2")
    assert [a == b for a, b in zip(pids(before), pids(after), strict=True)] == [True, False, True]
    ended = kraft("up", "--node", "7")
    assert (ended.code, ended.err) == (3, "kraft: ./kraft-data has no node 7: it has 1, 2, 3\n")
    assert kraft("down", "--node", "7").code == 3


def test_added_nodes_have_the_settings_of_the_others_and_do_not_vote(kraft, away):
    before = up(kraft, "-n", "3", "--set", "num.partitions=3")
    found = up(kraft, "--add", "2", "--set", "log.level=debug")
    assert [node["node_id"] for node in found["nodes"]] == [1, 2, 3, 4, 5]
    assert pids(found)[:3] == pids(before)
    folder = away / "kraft-data" / "node-4"
    assert read_meta_properties(folder).cluster_id == found["cluster_id"]
    assert read_formation(folder) is None
    lines = (folder / "server.properties").read_text().splitlines()
    assert {"process.roles=broker,controller", "num.partitions=3", "log.level=debug"} <= set(lines)
    voters = [line for line in lines if line.startswith("controller.quorum.voters=")]
    assert [
        line for line in (away / "kraft-data" / "node-1" / "server.properties").read_text().splitlines()
        if line.startswith("controller.quorum.voters=")
    ] == voters  # fmt: skip
    kraft("down")
    assert len(up(kraft)["nodes"]) == 5
    ended = kraft("up", "--add", "1")
    assert ended.out[:15] == "Added node 6 in"
    assert "6 nodes in all." in ended.out
    assert "kraft partition balance" in ended.err
    assert "kraft partition move TOPIC --to 1,2,3,4,5,6" in ended.err


@pytest.mark.ci
def test_a_node_that_can_not_be_added_leaves_no_trace(kraft, away):
    up(kraft, "-n", "2")
    ended = kraft("up", "--add", "1", "--set", "broker.rack=dies@3")
    assert ended.code == 1
    assert "node 3 did not start: the disk is full" in ended.err
    assert not (away / "kraft-data" / "node-3").exists()
    assert len(read_cluster(away / "kraft-data").nodes) == 2
    (away / "kraft-data" / "node-3" / "data").mkdir(parents=True)
    ended = kraft("up", "--add", "1")
    assert ended.code == 4
    assert "has data" in ended.err


@pytest.mark.ci
def test_nodes_are_added_and_removed_with_the_login_of_the_operator(kraft, monkeypatch):
    up(kraft, "--set", "broker.rack=closed")
    monkeypatch.setenv("KRAFT_PASSWORD", "wonderland")
    for arguments in (("up", "--add", "1"), ("down", "--node", "2", "--remove")):
        assert kraft(*arguments).code == 6
        ended = kraft(*arguments, "--user", "carol")
        assert ended.code == 0, ended.err


@pytest.mark.ci
def test_nodes_are_added_only_to_an_existing_cluster(kraft):
    assert kraft("up", "--add", "1").code == 3
    up(kraft)
    assert kraft("up", "--add", "1", "-n", "2").code == 2
    assert "kraft up --add 2" in kraft("up", "-n", "3").err


def test_ids_of_remote_brokers_are_not_reused(away):
    cluster = LocalCluster("x", away, (LocalNode(1, 8082, 9092, 9093, True, away / "node-1"),))  # noqa: FBT003 - is_voter
    (node,) = growth.plan(cluster, 1, [1, 4], any_port=False)
    assert (node.node_id, node.http_port, node.kafka_port, node.peer_port) == (5, *usual_ports(5))
    (node,) = growth.plan(cluster, 1, [1, 4], any_port=True)
    assert usual_ports(5)[0] != node.http_port


def test_all_voters_have_the_same_cluster_id_and_know_each_other(kraft, away):
    found = up(kraft, "-n", "4", "--set", "num.partitions=3")
    folders = [away / "kraft-data" / f"node-{node_id}" for node_id in (1, 2, 3, 4)]
    identities = [read_meta_properties(folder) for folder in folders]
    assert {identity.cluster_id for identity in identities} == {found["cluster_id"]}
    formations = [read_formation(folder) for folder in folders]
    assert all(formation == formations[0] for formation in formations)
    assert formations[0].voter_directories == {i.node_id: i.directory_id for i in identities[:3]}
    text = (folders[3] / "server.properties").read_text()
    assert "process.roles=broker,controller\n" in text
    assert "num.partitions=3\n" in text


@pytest.mark.sampled(1)
@pytest.mark.parametrize(("nodes", "values"), [(1, ["-1"]), (2, ["2", "1"]), (3, ["3", "2"]), (5, ["3", "2"])])
def test_default_replication_is_safe_and_writable_and_grows_from_one_node(kraft, away, nodes, values):
    up(kraft, "-n", str(nodes))
    for file in away.glob("kraft-data/node-*/server.properties"):
        assert re.findall(r"(?:default.replication.factor|min.insync.replicas)=(.*)", file.read_text()) == values
        assert "log.dir.shared.percent=10\n" in file.read_text()


@pytest.mark.ci
def test_replication_settings_override_the_defaults(kraft, away):
    up(kraft, "-n", "3", "--set", "default.replication.factor=1")
    text = (away / "kraft-data" / "node-3" / "server.properties").read_text()
    assert [line for line in text.splitlines() if line.startswith("default.rep")] == ["default.replication.factor=1"]


@pytest.mark.parametrize(("nodes", "voters"), [(1, 1), (2, 1), (3, 3), (4, 3), (5, 5), (9, 5)])
def test_the_quorum_is_odd_and_never_larger_than_five(nodes, voters):
    assert voter_count(nodes) == voters


def test_a_wrong_setting_starts_nothing_and_leaves_no_files(kraft, away):
    ended = kraft("up", "--set", "num.partition=3")
    assert (ended.code, len(ended.err.splitlines())) == (2, 1)
    assert "did you mean num.partitions?" in ended.err
    assert "kraft up sets it" in kraft("up", "--set", "http.listeners=http://127.0.0.1:1").err
    assert not (away / "kraft-data").exists()


@pytest.mark.ci
def test_a_setting_that_could_not_take_effect_is_refused_by_name(kraft, away, monkeypatch):
    monkeypatch.setenv("KAFKA_NUM_PARTITIONS", "5")
    ended = kraft("up", "--set", "num.partitions=3")
    assert ended.code == 2
    assert "KAFKA_NUM_PARTITIONS in the environment would override it" in ended.err
    monkeypatch.delenv("KAFKA_NUM_PARTITIONS")
    assert "first.users.directory=absent: can't be read" in kraft("up", "--set", "first.users.directory=absent").err
    assert not (away / "kraft-data").exists()

    monkeypatch.setenv("KAFKA_LISTENERS", "PLAINTEXT://127.0.0.1:1")
    settings = "--set", "num.partitions=3", "--set", "remote.storage.url=store"
    assert "KAFKA_LISTENERS in the environment is ignored" in kraft("up", "--any-port", *settings).err
    assert kraft("up", *settings).code == 0, "the running node has these settings"
    ended = kraft("up", "--set", "num.partitions=4")
    assert ended.code == 4
    assert "--set num.partitions has no effect, because node 1 is running" in ended.err
    assert "only in a new cluster" in kraft("up", "--set", "first.users.directory=users").err
    kraft("down")
    (pid,) = pids(up(kraft, "--set", "remote.storage.url=other"))
    assert f"remote.storage.url={away / 'other'}" in node_process.process_identity(pid).arguments
    assert kraft("up", "--set", "remote.storage.url=other").code == 0
    kraft("down")


def test_a_port_in_use_is_reported_with_the_process_that_uses_it(kraft, away, monkeypatch):
    with socket.create_server(("127.0.0.1", 0)) as listener:
        port = listener.getsockname()[1]
        monkeypatch.setattr("cli.local.formation.usual_ports", lambda _: (port, *free_ports(2)))
        ended = kraft("up")
        assert (ended.code, len(ended.err.splitlines())) == (4, 1)
        assert f"port {port} (HTTP of node 1) is in use by" in ended.err
        assert f"(pid {os.getpid()})" in ended.err
        assert "--any-port" in ended.err
        assert not (away / "kraft-data").exists()


@pytest.mark.ci
def test_any_port_takes_other_ports_when_another_process_is_faster(kraft):
    assert len(up(kraft, "-n", "2", "--set", "broker.rack=late@2")["nodes"]) == 2


@pytest.mark.ci
@pytest.mark.parametrize(
    ("mode", "part"),
    [("dies@2", "node 2 did not start: the disk is full"), ("quiet@3", "exit code 3 and no message")],
)
def test_a_node_that_ends_at_the_first_start_is_reported_with_its_cause_and_the_others_stop(kraft, away, mode, part):
    ended = kraft("up", "-n", "3", "--any-port", "--set", f"broker.rack={mode}")
    assert (ended.code, len(ended.err.splitlines())) == (1, 1)
    assert part in ended.err
    assert "kraft.log" in ended.err
    cluster = read_cluster(away / "kraft-data")
    assert [node_process.running_pid(node) for node in cluster.nodes] == [None, None, None]


def test_the_cause_is_also_found_in_a_rotated_log(away):
    node = LocalNode(1, 1, 2, 3, is_voter=True, directory=away)
    node.log_file.write_text("kraft node: the disk is full\n")
    assert exit_cause(node, log_offset=1 << 24, return_code=1) == "the disk is full"


@pytest.mark.ci
def test_a_node_that_ends_later_does_not_stop_the_others(kraft, away):
    up(kraft, "-n", "3")
    kraft("down")
    ended = kraft("up", "--set", "broker.rack=dies@1")
    assert ended.code == 1
    assert "node 1 did not start: the disk is full" in ended.err
    cluster = read_cluster(away / "kraft-data")
    assert [node_process.running_pid(node) is None for node in cluster.nodes] == [True, False, False]


@pytest.mark.ci
def test_nodes_that_never_get_ready_are_reported_with_their_reasons(kraft):
    for timeout_s in ("0.5", "2", "8", "30"):
        ended = kraft("up", "--any-port", "--timeout", timeout_s, "--set", "broker.rack=slow")
        assert ended.code == 5
        if "its HTTP port does not respond yet" not in ended.err:  # the machine was quick enough
            break
    assert "node 1 waits: the metadata is not caught up" in ended.err


@pytest.mark.ci
def test_a_node_that_does_not_stop_is_killed_and_reported(kraft):
    found = up(kraft, "--set", "broker.rack=stubborn")
    ended = kraft("down", "--timeout", "2", "--format", "json")
    assert ended.code == 0
    assert json.loads(ended.out) == {"stopped": [], "killed": [1]}
    assert "killed node 1" in ended.err
    assert node_process.process_identity(pids(found)[0]) is None


@pytest.mark.ci
def test_a_pid_that_another_process_has_now_is_never_signalled(kraft, away):
    up(kraft)
    node = read_cluster(away / "kraft-data").nodes[0]
    kraft("down")
    with subprocess.Popen([sys.executable, "-c", "input()", str(node.config_file)], stdin=subprocess.PIPE) as other:
        node.pid_file.write_text(f"{other.pid} 1\n")
        assert node_process.running_pid(node) is None
        assert "No node was running." in kraft("down").out
        assert other.poll() is None
        started = node_process.process_identity(os.getpid()).started
        node.pid_file.write_text(f"{os.getpid()} {started}\n")
        assert node_process.running_pid(node) is None
        node.pid_file.write_text("not a pid\n")
        assert node_process.running_pid(node) is None
        other.communicate(b"\n")


@pytest.mark.ci
def test_up_prints_the_listener_that_the_file_has_now(kraft, away):
    old = up(kraft)["nodes"][0]["kafka"]
    kraft("down")
    with (away / "kraft-data" / "node-1" / "server.properties").open("a") as file:
        file.write("listeners=SASL_PLAINTEXT://127.0.0.1:1\nadvertised.listeners=SASL_PLAINTEXT\\://localhost\\:2\n")
    ended = kraft("up")
    assert "Kafka clients: localhost:2\n" in ended.err
    assert old not in ended.out + ended.err


@pytest.mark.ci
def test_status_lists_the_nodes_and_ends_with_5_if_one_is_down(kraft):
    found = up(kraft, "-n", "2")
    assert kraft("status", *FOLDER).code == 0
    os.kill(pids(found)[1], signal.SIGKILL)
    while node_process.process_identity(pids(found)[1]) is not None:
        time.sleep(0.01)  # sleeps: only its parent gets a signal when a process ends
    ended = kraft("status", *FOLDER, "--format", "json")
    assert ended.code == 5
    assert [node["state"] for node in json.loads(ended.out)["nodes"]] == ["ready", "down"]
    assert ended.err == "kraft: node 2 is down: kraft up\n"
    lines = kraft("status", *FOLDER).out.splitlines()
    assert lines[:3] == ["NOT WELL: 1 of 2 nodes ready, node 1 is the controller", "  - node 2 is down: kraft up", ""]
    assert lines[3].split() == ["NODE", "STATE", "ROLE", "LEADS", "IN", "SYNC", "BEHIND", "PID", "HTTP"]
    (runbook,) = (line.split()[2] for line in lines if line.split()[:2] == ["node_down", "warning"])
    assert runbook.endswith("/docs/operate/node-failures.md")
    assert [condition["name"] for condition in json.loads(ended.out)["conditions"]] == ["node_down"]


@pytest.fixture
def answering(monkeypatch, cluster):
    """The nodes' processes are real, their HTTP API is the fake cluster's."""
    for module in ("cli.diagnosis.status", "cli.membership.leaving"):
        monkeypatch.setattr(f"{module}.local_servers", lambda *_, **__: [parse_server(cluster.address)])
    return cluster.replication


@pytest.mark.ci
def test_status_starts_with_the_verdict(kraft, answering):
    up(kraft, "-n", "3")
    answering.brokers.pop(4)
    answering.place("pay", (1, 2, 3), (2, 3, 1))
    ended = kraft("status", *FOLDER)
    assert (ended.code, ended.err) == (0, "")
    lines = ended.out.splitlines()
    assert lines[0] == "All well: 3 of 3 nodes ready, node 1 is the controller"
    assert lines[3].split()[:8] == ["1", "ready", "controller", "1", "2", "of", "2", "0"]
    assert lines[-1].startswith("1 topic with 2 partitions.  Data: ./kraft-data")
    assert all(len(line) <= 80 for line in lines)


@pytest.mark.ci
def test_status_lists_troubled_partitions_the_worst_first(kraft, answering):
    up(kraft, "-n", "3")
    answering.place("pay", (1, 2, 3), (2, 3, 1), (3, 1, 2))
    answering.placement["pay", 0]["in_sync_replica_ids"] = [1, 3]
    answering.placement["pay", 2] |= {"in_sync_replica_ids": [], "leader_id": None}
    answering.reasons = ["1 partition (pay-2) has no leader: waiting for any of the brokers [3], start them"]
    answering.brokers[2] |= {"lag_offsets_total": 1234}
    answering.add_broker(4, is_fenced=True)
    ended = kraft("status", *FOLDER)
    assert (ended.code, ended.err) == (5, "")
    lines = ended.out.splitlines()
    assert lines[0].startswith("NOT WELL: 3 of 4 nodes ready, node 1 is the controller, 1 partition without a leader, ")
    assert lines[1] == "  - 1 partition (pay-2) has no leader: waiting for any of the brokers [3], start them"
    assert "1,234" in lines[5]
    assert " ".join(lines[7].split()[:3]) == "4 offline observer"
    assert [line.split()[0] for line in lines if line.startswith("pay-")] == ["pay-2", "pay-0"]
    document = json.loads(kraft("status", *FOLDER, "--format", "json").out)
    assert (document["healthy"], len(document["troubled_partitions"])) == (False, 2)
    assert document["nodes"][3]["state"] == "fenced"
    assert [node["is_local"] for node in document["nodes"]] == [True, True, True, False]


@pytest.mark.ci
def test_status_lists_the_nodes_of_a_cluster_that_does_not_answer(kraft, cluster, answering):
    up(kraft)
    unavailable = {"error_code": 50003, "message": "no leader yet"}
    cluster.rules.append(lambda *_: (503, unavailable))
    ended = kraft("status", *FOLDER, "--timeout", "2")
    assert (ended.code, ended.out.splitlines()[:2]) == (
        5,
        ["NOT WELL: 1 of 1 node ready, no controller", "  - no leader yet"],
    )


@pytest.mark.ci
def test_an_added_node_is_drained_and_removed(kraft, away, answering):
    up(kraft, "-n", "3")
    up(kraft, "--add", "1")
    answering.place("pay", (4, 2, 3), (1, 2, 3))
    folder = away / "kraft-data" / "node-4"
    answering.refused["pay", 0] = "not now"
    assert kraft("down", "--node", "4", "--remove").code == 1
    assert folder.exists()
    answering.refused.clear()
    monitor = answering.brokers[4]
    monitor["is_fenced"] = True  # as the controller does when the node is stopped
    ended = kraft("down", "--node", "4", "--remove", "--format", "json")
    assert (ended.code, json.loads(ended.out)) == (0, {"removed": [4]})
    assert sorted(tuple(sorted(row["replica_ids"])) for row in answering.rows()) == [(1, 2, 3)] * 2
    assert 4 not in answering.brokers
    assert not folder.exists()
    assert [node.node_id for node in read_cluster(away / "kraft-data").nodes] == [1, 2, 3]


@pytest.mark.ci
def test_purge_deletes_only_a_cluster_and_only_after_a_confirmation(kraft, away):
    (away / "other").mkdir()
    (away / "other" / "thesis.txt").touch()
    assert kraft("purge", "-y", "--data-dir", "other").code == 3
    assert kraft("up", "--any-port", "--data-dir", "other").code == 4
    up(kraft)
    assert kraft("purge", "-y").code == 4
    kraft("down")
    ended = kraft("purge")
    assert ended.code == 1
    assert "confirm with -y" in ended.err
    (away / "kraft-data" / "note.txt").write_text("mine")
    assert kraft("purge", "-y").code == 0
    assert [entry.name for entry in (away / "kraft-data").iterdir()] == ["note.txt"]
    assert (away / "other" / "thesis.txt").exists()


@pytest.mark.ci
def test_fresh_replaces_a_cluster_unless_its_nodes_run(kraft):
    before = up(kraft)
    assert kraft("up", "--fresh").code == 4
    kraft("down")
    assert up(kraft, "--fresh")["cluster_id"] != before["cluster_id"]


def test_two_commands_at_once_do_not_start_a_node_twice(kraft, away):
    (away / "kraft-data").mkdir()
    with exclusive(away / "kraft-data"):
        ended = kraft("up", "--any-port")
    assert ended.code == 4
    assert "another kraft up" in ended.err


@pytest.mark.ci
def test_an_interrupted_formation_is_repeated(kraft, away):
    up(kraft, "-n", "2")
    kraft("down")
    for node_id in (1, 2):
        for name in ("metadata/journal", "metadata", "meta.properties"):
            path = away / "kraft-data" / f"node-{node_id}" / name
            path.rmdir() if path.is_dir() else path.unlink(missing_ok=True)
    up(kraft)
    assert read_meta_properties(away / "kraft-data" / "node-2") is not None


@pytest.mark.ci
def test_a_cluster_that_never_started_can_get_other_ports(kraft, away):
    ended = kraft("up", "-n", "2", "--any-port", "--set", "num.partitions=3", "--set", "broker.rack=dies@2")
    assert ended.code == 1
    before = read_cluster(away / "kraft-data")
    with socket.create_server(("127.0.0.1", before.nodes[1].kafka_port)):
        ended = kraft("up")
        assert ended.code == 4
        assert "use free ports with --any-port" in ended.err
        found = up(kraft, "--set", "broker.rack=ready")
    after = read_cluster(away / "kraft-data")
    assert after.cluster_id == before.cluster_id
    assert [node["http"] for node in found["nodes"]] == [node.http_url for node in after.nodes]
    assert "num.partitions=3" in after.nodes[1].config_file.read_text().splitlines()
    kraft("down")
    assert read_cluster(away / "kraft-data").nodes == after.nodes, "and keeps them once it has started"
    with socket.create_server(("127.0.0.1", after.nodes[1].kafka_port)):
        ended = kraft("up", "--any-port")
    assert ended.code == 4
    assert "keeps its ports" in ended.err


@pytest.mark.ci
def test_a_voter_that_lost_its_folder_is_not_formatted_silently(kraft, away):
    up(kraft, "-n", "3")
    kraft("down")
    folder = away / "kraft-data" / "node-2"
    for path in sorted(folder.rglob("*"), reverse=True):
        path.rmdir() if path.is_dir() else path.unlink()
    ended = kraft("up")
    assert ended.code == 1
    assert f"kraft node -c {folder}/server.properties --format" in ended.err
    assert not (folder / "meta.properties").exists()


@pytest.mark.ci
def test_a_damaged_cluster_file_is_reported(kraft, away):
    up(kraft)
    kraft("down")
    file = away / "kraft-data" / "cluster.json"
    whole = file.read_text()
    file.write_text(whole[:20])
    assert "cluster.json is damaged" in kraft("status", *FOLDER).err
    file.write_text(whole)


@pytest.mark.ci
def test_commands_find_the_local_cluster(kraft):
    found = up(kraft, "-n", "2")
    assert [f"http://{server}" for server in servers(Invocation())] == [node["http"] for node in found["nodes"]]
    kraft("down")
    kraft("purge", "-y")
    assert [str(server) for server in servers(Invocation())] == ["127.0.0.1:8082"]
