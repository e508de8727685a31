"""`kraft status` of nodes that systemd or another machine runs."""

import json
import socket
from types import SimpleNamespace

import pytest

from cli.diagnosis.status import _troubled_partitions
from cli.local.data_directory import write_cluster
from cli.local.formation import plan
from cli.main import run
from cli.partitions.state_texts import TROUBLES
from tests.cli.harness.closed_port import closed_port
from tests.cli.harness.fake_cluster import FakeCluster


@pytest.fixture
def replication(cluster):
    for broker_id in (1, 2, 3):
        cluster.replication.voters[broker_id] = (f"10.0.0.{broker_id}", 9093)
    cluster.replication.place("pay", (1, 2, 3), (2, 3, 1))
    return cluster.replication


def test_the_given_node_reports_the_state_of_its_cluster(kraft, cluster, replication):
    ended = kraft("status", "-b", cluster.address)
    assert (ended.code, ended.err) == (0, "")
    lines = ended.out.splitlines()
    assert lines[0] == "All well: 4 of 4 nodes ready, node 1 is the controller"
    assert lines[2].split() == ["NODE", "STATE", "ROLE", "LEADS", "IN", "SYNC", "BEHIND", "HTTP"]
    assert [line.split()[2] for line in lines[3:7]] == ["controller", "voter", "voter", "observer"]
    assert lines[-1] == f"1 topic with 2 partitions.  Server: {cluster.address}  Cluster: {replication.cluster_id}"
    assert all(len(line) <= 80 for line in lines[:-1])
    cluster.add_topic("__consumer_offsets", 50)
    assert "1 topic with 2 partitions, 50 internal partitions.  " in kraft("status", "-b", cluster.address).out


@pytest.mark.parametrize("own_count", [3, 12])
def test_the_partitions_of_users_come_before_those_of_every_internal_topic(own_count):
    internal = {"__consumer_offsets": 50, "__schedules": 6, "__schemas": 1, "__transaction_state": 50}
    keys = [(name, index) for name, size in (internal | {"pay": own_count}).items() for index in range(size)]
    trouble = {"leader_id": 1, "is_under_min_isr": False, "is_under_replicated": True}

    def list_all_partitions(limit, after="/0", **_):
        name, _, index = after.partition("/")
        rest = [key for key in keys if key > (name, int(index))]
        return {"data": [{"topic_name": name, "partition_id": index} | trouble for name, index in rest[:limit]]}

    api = SimpleNamespace(list_all_partitions=list_all_partitions, using=lambda **_: api)
    document = {one.counted_in: one.state == "under-replicated" for one in TROUBLES} | {"internal_topics": internal}
    shown = [row["topic_name"] for row in _troubled_partitions(document, SimpleNamespace(api=api))]
    assert shown == (["pay"] * own_count + ["__consumer_offsets"] * 10)[:10]


def test_replicas_on_one_of_several_machines_are_mentioned_with_the_way_out(kraft, cluster, replication):
    pay = {"topic_name": "pay", "partition_id": 1}
    replication.health = {"one_machine_partitions_count": 1, "one_machine_partitions": [pay]}
    ended = kraft("status", "-b", cluster.address)
    hint = "All replicas of pay-1 are on one machine. To use the others too: kraft partition move pay --to 1,2,3,4"
    assert ended.code == 0
    assert hint in ended.out.splitlines()
    replication.health["one_machine_partitions_count"] = 1200
    (hint,) = json.loads(kraft("status", "-b", cluster.address, "--format", "json").out)["hints"]
    assert hint.startswith("All replicas of 1,200 partitions, such as pay-1, are on one machine.")


def test_problems_of_a_remote_cluster_are_reported(kraft, cluster, replication):
    replication.reasons = ["brokers [2] are fenced"]
    replication.brokers[2]["is_fenced"] = True
    ended = kraft("status", "-b", cluster.address)
    assert ended.code == 5
    assert "  - brokers [2] are fenced" in ended.out
    replication.unready = ["the quorum has no leader"]
    ended = kraft("status", "-b", cluster.address, "--format", "json")
    reason = f"the node at {cluster.address} is not ready: the quorum has no leader"
    assert (ended.code, json.loads(ended.out)["reasons"]) == (5, [reason])


def test_without_a_local_cluster_the_default_server_is_asked(kraft, cluster, replication, monkeypatch, capfd):
    assert "All well" in kraft("status").out, "that of KRAFT_BOOTSTRAP_SERVER"
    ended = kraft("status", "--data-dir", "elsewhere")
    assert ended.code == 3
    assert "no cluster in ./elsewhere" in ended.err
    ended = kraft("status", "-b", f"127.0.0.1:{closed_port()}")
    assert ended.code == 5
    assert "can't connect" in ended.err
    monkeypatch.delenv("KRAFT_BOOTSTRAP_SERVER")
    monkeypatch.setattr("cli.client.bootstrap.FIRST_HTTP_PORT", cluster.port)
    assert run(["status"]) == 0
    monkeypatch.setattr("cli.client.bootstrap.FIRST_HTTP_PORT", closed_port())
    assert run(["status"]) == 3
    assert "no cluster in ./kraft-data" in capfd.readouterr().err


@pytest.mark.parametrize("refused", ["/v3/clusters/-/quorum", "/readyz"])
def test_a_user_who_may_not_see_the_health_learns_that_and_no_more(kraft, cluster, replication, refused):
    answer = 403, {"error_code": 40301, "message": "User:alice needs DESCRIBE on the cluster"}
    cluster.rules.append(lambda _, path: answer if path == refused else None)
    assert kraft("status", "-b", cluster.address) == (6, "", "kraft: User:alice needs DESCRIBE on the cluster\n")


@pytest.mark.parametrize("command", ["status", "doctor"])
@pytest.mark.parametrize("named_by", ["--command-config", "KRAFT_COMMAND_CONFIG", "KRAFT_BOOTSTRAP_SERVER"])
def test_the_named_cluster_is_shown_and_not_the_one_in_the_folder(away, monkeypatch, capfd, command, named_by):
    (away / "kraft-data").mkdir()
    write_cluster(plan(away / "kraft-data", 1, any_port=True))
    address = f"127.0.0.1:{closed_port()}"
    (away / "file").write_text(f"bootstrap.servers={address}")
    if named_by.startswith("KRAFT"):
        monkeypatch.setenv(named_by, "file" if "CONFIG" in named_by else address)
    assert run([command, *([] if named_by.startswith("KRAFT") else [named_by, "file"])]) == 5
    said = "".join(capfd.readouterr())
    assert f"can't connect to {address}" in said
    assert "kraft up" not in said
    assert "kraft-data" not in said


def test_the_next_address_is_asked_if_the_first_is_isolated(kraft, cluster, replication):
    with FakeCluster() as first:
        first.replication.unready = ["the quorum has no leader"]
        ended = kraft("status", "-b", f"{first.address},{cluster.address}", "--format", "json")
    found = json.loads(ended.out)
    assert (ended.code, found["server"], len(found["nodes"])) == (5, cluster.address, 4)
    assert found["reasons"] == [f"the node at {first.address} is not ready: the quorum has no leader"]
    with socket.create_server(("127.0.0.1", 0)) as silent:
        servers = f"127.0.0.1:{silent.getsockname()[1]},{cluster.address}"
        assert "All well" in kraft("status", "-b", servers, "--timeout", "2").out
