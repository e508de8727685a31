"""`kraft node certificate` and `kraft node --join FILE`: a node on another machine joins a secure cluster."""

import stat
import uuid

import pytest

from broker.configuration.config import load_config
from broker.configuration.meta_properties import MetaProperties, new_cluster_id, write_meta_properties
from cli.local.data_directory import LocalCluster, LocalNode, SecureAccess
from cli.local.formation import form


@pytest.fixture
def executed(monkeypatch):
    found = []
    monkeypatch.setattr("cli.membership.node.os.execv", lambda _, arguments: found.append(arguments[4:]))
    return found


@pytest.fixture
def secure(away, monkeypatch):
    """A formed cluster that other machines reach at 10.0.0.5."""
    node = LocalNode(1, 8082, 9092, 9093, is_voter=True, directory=away / "kraft-data" / "node-1")
    cluster = LocalCluster(new_cluster_id(), away / "kraft-data", (node,)).reached_by(SecureAccess("10.0.0.5"))
    (away / "kraft-data").mkdir()
    form(cluster, ["num.partitions=4"])
    return cluster


def test_the_file_has_all_that_the_node_needs(kraft, executed, secure, away):
    made = kraft("node", "certificate", "10.0.0.6", "kafka2.lan", "--id", "4")
    assert made.code == 0, made.err
    assert stat.S_IMODE((away / "node-4.pem").stat().st_mode) == 0o600
    joined = kraft("node", "-c", "there/server.properties", "--join", "node-4.pem", "--set", "num.partitions=5")
    assert joined.code == 0, joined.err
    assert executed[0] == [
        "-c",
        str(away / "there" / "server.properties"),
        "--set",
        "num.partitions=5",
        "--format-directory",
    ]
    config, _ = load_config(away / "there" / "server.properties", {}, [])
    assert (config.node_id, config.cluster_id, config.voters) == (4, secure.cluster_id, {1: ("10.0.0.5", 9093)})
    assert config.advertised_peer == ("10.0.0.6", 9093)
    assert [str(at) for at in config.advertised_kafka] == ["SASL_SSL://10.0.0.6:9092"]
    assert config.super_users == ("User:admin",)
    assert config.num_partitions == 5
    assert (away / "there" / "ca.pem").read_bytes() == secure.authority_file.read_bytes()
    assert stat.S_IMODE((away / "there" / "certificate.key").stat().st_mode) == 0o600


def test_a_second_file_renews_the_certificate_and_nothing_else(kraft, executed, secure, away):
    assert kraft("node", "certificate", "10.0.0.6", "--id", "4").code == 0
    assert kraft("node", "-c", "there/server.properties", "--join", "node-4.pem").code == 0
    write_meta_properties(away / "there", MetaProperties(secure.cluster_id, 4, uuid.uuid4()))
    config, certificate = away / "there" / "server.properties", away / "there" / "certificate.pem"
    config.write_text(config.read_text() + "num.partitions=7\n")
    before = config.read_text(), certificate.read_text()
    assert kraft("node", "certificate", "10.0.0.6", "--id", "4").code == 0
    assert kraft("node", "-c", "there/server.properties", "--join", "node-4.pem").code == 0
    assert config.read_text() == before[0]
    assert certificate.read_text() != before[1]
    assert len(executed) == 1


def test_a_file_brings_the_new_addresses_of_the_cluster(kraft, executed, secure, away):
    assert kraft("node", "certificate", "10.0.0.6", "--id", "4").code == 0
    assert kraft("node", "-c", "there/server.properties", "--join", "node-4.pem").code == 0
    write_meta_properties(away / "there", MetaProperties(secure.cluster_id, 4, uuid.uuid4()))
    document = (secure.directory / "cluster.json").read_text()
    (secure.directory / "cluster.json").write_text(document.replace("10.0.0.5", "10.0.0.9"))
    assert kraft("node", "certificate", "10.0.0.6", "--id", "4").code == 0
    assert "restart the node" in kraft("node", "-c", "there/server.properties", "--join", "node-4.pem").err
    config, _ = load_config(away / "there" / "server.properties", {}, [])
    assert config.voters == {1: ("10.0.0.9", 9093)}


def test_a_file_of_another_node_is_refused(kraft, executed, secure, away):
    for node_id in ("4", "5"):
        assert kraft("node", "certificate", "10.0.0.6", "--id", node_id).code == 0
    assert kraft("node", "-c", "there/server.properties", "--join", "node-4.pem").code == 0
    ended = kraft("node", "-c", "there/server.properties", "--join", "node-5.pem")
    assert ended.code == 4
    assert "is of node 4, node-5.pem is for node 5" in ended.err
    (away / "nonsense").write_text("a=b\n")
    assert kraft("node", "-c", "elsewhere/server.properties", "--join", "nonsense").code == 2
    assert len(executed) == 1


def test_a_cluster_of_one_machine_admits_no_others(kraft, secure, monkeypatch):
    document = (secure.directory / "cluster.json").read_text()
    (secure.directory / "cluster.json").write_text(document.replace("10.0.0.5", "127.0.0.1"))
    ended = kraft("node", "certificate", "10.0.0.6", "--id", "4")
    assert ended.code == 4
    assert "--host" in ended.err
    assert kraft("node", "certificate", "10.0.0.6:9092", "--id", "4").code == 2


def test_joining_an_encrypted_cluster_by_its_address_says_how_to_get_a_certificate(kraft, cluster, executed):
    listener = {"security_protocol": "SASL_SSL"}
    cluster.rules.append(
        lambda _, path: (
            (200, {"data": [{"cluster_id": "x", "listeners": [listener]}]}) if path == "/v3/clusters" else None
        )
    )
    ended = kraft("node", "-c", "node.properties", "--join", cluster.address)
    assert ended.code == 4
    assert "kraft node certificate ADDRESS" in ended.err
    assert executed == []
