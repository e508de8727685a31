"""`kraft node --join` writes the settings of the running cluster, and refuses another cluster's directory."""

import uuid

import pytest

from broker.configuration.config import load_config
from broker.configuration.meta_properties import MetaProperties, new_cluster_id, write_meta_properties


@pytest.fixture
def replication(cluster):
    return cluster.replication


@pytest.fixture
def executed(monkeypatch):
    found = []
    monkeypatch.setattr("cli.membership.node.os.execv", lambda _, arguments: found.append(arguments[4:]))
    return found


def lines(path):
    return [line for line in path.read_text().splitlines() if line and not line.startswith("#")]


def test_a_new_file_has_all_settings_that_the_node_needs(kraft, cluster, replication, executed, away):
    ended = kraft("node", "-c", "n5/node.properties", "--join", cluster.address)
    assert ended.code == 0, ended.err
    file = away / "n5" / "node.properties"
    assert executed == [["-c", str(file), "--format-directory"]]
    config, warnings = load_config(file, {}, [])
    assert warnings == []
    assert (config.node_id, config.cluster_id, config.voters) == (5, replication.cluster_id, {1: ("127.0.0.1", 9093)})
    assert config.peer_listener == ("127.0.0.1", 9133)
    assert not config.is_voter
    assert config.log_directories == (away / "n5" / "data",)


def test_given_settings_are_written_to_the_new_file(kraft, cluster, executed, away):
    given = ("--set", "node.id=9", "--set", "http.listeners=http://127.0.0.1:9999", "--set", "broker.rack=b")
    assert kraft("node", "-c", "node.properties", "--join", cluster.address, *given).code == 0
    assert {"node.id=9", "http.listeners=http://127.0.0.1:9999", "broker.rack=b"} <= set(
        lines(away / "node.properties")
    )
    assert "--set" not in executed[0]


def test_the_defaults_that_leaders_share_are_written_to_the_file(kraft, cluster, executed, away):
    synonyms = [{"value": "2", "source": "STATIC_BROKER_CONFIG"}, {"value": "1", "source": "DEFAULT_CONFIG"}]
    config = {"name": "min.insync.replicas", "value": "3", "synonyms": synonyms}
    cluster.rules.append(lambda _, target: (200, {"data": [config]}) if target.endswith("/1/configs") else None)
    assert kraft("node", "-c", "node.properties", "--join", cluster.address).code == 0
    assert "min.insync.replicas=2" in lines(away / "node.properties")


@pytest.mark.parametrize(("url", "is_taken"), [("s3://logs/kraft?region=here", True), ("../remote", False)])
def test_a_new_node_gets_the_settings_of_a_controller_and_the_store(kraft, cluster, executed, away, url, is_taken):
    stated = {"num.partitions": "6", "remote.storage.url": url, "log.level": "debug"}
    configs = [{"name": k, "synonyms": [{"value": v, "source": "STATIC_BROKER_CONFIG"}]} for k, v in stated.items()]
    cluster.rules.append(lambda _, target: (200, {"data": configs}) if target.endswith("/1/configs") else None)
    assert kraft("node", "-c", "node.properties", "--join", cluster.address).code == 0
    written = lines(away / "node.properties")
    assert [f"{key}={value}" in written for key, value in stated.items()] == [True, is_taken, False]


@pytest.mark.parametrize(("given", "retention_ms"), [((), "-1"), (("--set", "log.retention.hours=2"), "7200000")])
def test_a_new_node_gets_the_defaults_in_force_unless_the_operator_chooses(
    kraft, cluster, executed, away, given, retention_ms
):
    """The node that responds keeps records for 5 ms by its own file, and another node's file overrules that."""
    stated = {"log.retention.ms": ("-1", "5"), "log.cleanup.policy": ("compact",), "offsets.retention.minutes": ("9",)}
    stated["log.dir.shared.percent"] = ("10",)
    configs = [
        {"name": key, "synonyms": [{"value": value, "source": "STATIC_BROKER_CONFIG"} for value in values]}
        for key, values in stated.items()
    ]
    cluster.rules.append(lambda _, target: (200, {"data": configs}) if target.endswith("/1/configs") else None)
    assert kraft("node", "-c", "node.properties", "--join", cluster.address, *given).code == 0
    config, _ = load_config(away / "node.properties", {}, [])
    assert config.topic_defaults == {"retention.ms": retention_ms, "cleanup.policy": "compact"}
    assert (config.groups.offsets_retention_ms, config.log_dir_shared_percent) == (9 * 60_000, 10)


@pytest.mark.sampled(2)
@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("node.properties", "node.id=7\npeer.listeners=127.0.0.1:7003\nnode.directory=here"),
        ("node.toml", '[node]\nid = 7\ndirectory = "here"\n[peer]\nlisteners = "127.0.0.1:7003"\n'),
    ],
)
@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_an_existing_file_gets_only_missing_settings(kraft, cluster, replication, executed, away, name, text, encoding):
    (away / name).write_text(text, encoding)
    for _ in range(2):
        assert kraft("node", "-c", name, "--join", cluster.address, "--set", "num.partitions=3").code == 0
    assert executed[1] == ["-c", str(away / name), "--set", "num.partitions=3", "--format-directory"]
    config, _ = load_config(away / name, {}, [])
    assert (config.node_id, config.cluster_id) == (7, replication.cluster_id)
    assert (away / name).read_text().count("controller.quorum.voters") == 1
    assert "num.partitions" not in (away / name).read_text()


def test_the_wrong_cluster_is_refused_and_nothing_is_written(kraft, cluster, replication, executed, away):
    file = away / "node.properties"
    file.write_text(f"cluster.id={new_cluster_id()}\nnode.id=7\npeer.listeners=127.0.0.1:7003\n")
    before = file.read_text()
    ended = kraft("node", "-c", file.name, "--join", cluster.address)
    assert ended.code == 4
    assert "but the cluster that responds is" in ended.err
    write_meta_properties(away, MetaProperties(new_cluster_id(), 7, uuid.uuid4()))
    file.write_text(before.split("\n", 1)[1] + "node.directory=.\n")
    ended = kraft("node", "-c", file.name, "--join", cluster.address)
    assert ended.code == 4
    assert "belongs to cluster" in ended.err
    assert "controller.quorum.voters" not in file.read_text()
    assert executed == []


def test_a_voter_and_the_id_of_a_broker_in_service_are_refused(kraft, cluster, replication, executed):
    ended = kraft("node", "-c", "node.properties", "--join", cluster.address, "--set", "node.id=1")
    assert ended.code == 4
    assert "node 1 is a voter" in ended.err
    ended = kraft("node", "-c", "node.properties", "--join", cluster.address, "--set", "node.id=3")
    assert ended.code == 4
    assert "broker 3 is already online" in ended.err
    replication.brokers[3]["is_fenced"] = True  # its disk was replaced
    assert kraft("node", "-c", "node.properties", "--join", cluster.address, "--set", "node.id=3").code == 0
    assert len(executed) == 1


def test_a_cluster_on_loopback_addresses_is_refused_from_other_machines(kraft, cluster, monkeypatch):
    monkeypatch.setattr("cli.membership.join._own_address", lambda _: "10.0.0.4")
    ended = kraft("node", "-c", "node.properties", "--join", cluster.address)
    assert ended.code == 4
    assert "which no other machine reaches" in ended.err


def test_on_another_machine_the_listeners_have_an_address_that_the_cluster_reaches(
    kraft, cluster, replication, executed, away, monkeypatch
):
    monkeypatch.setattr("cli.membership.join._own_address", lambda _: "10.0.0.4")
    replication.voters = {1: ("10.0.0.1", 9093)}
    ended = kraft("node", "-c", "node.properties", "--join", cluster.address)
    assert ended.code == 2
    assert "--insecure-listeners" in ended.err
    assert not (away / "node.properties").exists()
    ended = kraft("node", "-c", "node.properties", "--join", cluster.address, "--insecure-listeners")
    assert ended.code == 0, ended.err
    expected = {"http://10.0.0.4:8082", "PLAINTEXT://10.0.0.4:9092", "10.0.0.4:9093"}
    assert expected <= {line.partition("=")[2] for line in lines(away / "node.properties")}


def test_a_node_that_has_joined_starts_also_without_an_answer(kraft, cluster, executed, away):
    assert kraft("node", "-c", "node.properties", "--join", cluster.address).code == 0
    ended = kraft("node", "-c", "node.properties", "--join", "127.0.0.1:1")
    assert ended.code == 0
    assert "starts with its file" in ended.err
    assert kraft("node", "-c", "other.properties", "--join", "127.0.0.1:1").code == 5
    assert kraft("node", "--join", cluster.address).code == 2
    assert len(executed) == 2
