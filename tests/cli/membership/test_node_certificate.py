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
    assert 0 == made.code, made.err
    assert 0o600 == stat.S_IMODE((away / "node-4.pem").stat().st_mode)
    joined = kraft("node", "-c", "there/server.properties", "--join", "node-4.pem", "--set", "num.partitions=5")
    assert 0 == joined.code, joined.err
    assert ["-c", str(away / "there" / "server.properties"), "--set", "num.partitions=5", "--format-directory"] == (
        executed[0]
    )
    config, _ = load_config(away / "there" / "server.properties", {}, [])
    assert (4, secure.cluster_id, {1: ("10.0.0.5", 9093)}) == (config.node_id, config.cluster_id, config.voters)
    assert ("10.0.0.6", 9093) == config.advertised_peer
    assert ["SASL_SSL://10.0.0.6:9092"] == [str(at) for at in config.advertised_kafka]
    assert ("User:admin",) == config.super_users
    assert 5 == config.num_partitions
    assert secure.authority_file.read_bytes() == (away / "there" / "ca.pem").read_bytes()
    assert 0o600 == stat.S_IMODE((away / "there" / "certificate.key").stat().st_mode)


def test_a_second_file_renews_the_certificate_and_nothing_else(kraft, executed, secure, away):
    assert 0 == kraft("node", "certificate", "10.0.0.6", "--id", "4").code
    assert 0 == kraft("node", "-c", "there/server.properties", "--join", "node-4.pem").code
    write_meta_properties(away / "there", MetaProperties(secure.cluster_id, 4, uuid.uuid4()))
    config, certificate = away / "there" / "server.properties", away / "there" / "certificate.pem"
    config.write_text(config.read_text() + "num.partitions=7\n")
    before = config.read_text(), certificate.read_text()
    assert 0 == kraft("node", "certificate", "10.0.0.6", "--id", "4").code
    assert 0 == kraft("node", "-c", "there/server.properties", "--join", "node-4.pem").code
    assert before[0] == config.read_text()
    assert before[1] != certificate.read_text()
    assert 1 == len(executed)


def test_a_file_brings_the_new_addresses_of_the_cluster(kraft, executed, secure, away):
    assert 0 == kraft("node", "certificate", "10.0.0.6", "--id", "4").code
    assert 0 == kraft("node", "-c", "there/server.properties", "--join", "node-4.pem").code
    write_meta_properties(away / "there", MetaProperties(secure.cluster_id, 4, uuid.uuid4()))
    document = (secure.directory / "cluster.json").read_text()
    (secure.directory / "cluster.json").write_text(document.replace("10.0.0.5", "10.0.0.9"))
    assert 0 == kraft("node", "certificate", "10.0.0.6", "--id", "4").code
    assert "restart the node" in kraft("node", "-c", "there/server.properties", "--join", "node-4.pem").err
    config, _ = load_config(away / "there" / "server.properties", {}, [])
    assert {1: ("10.0.0.9", 9093)} == config.voters


def test_a_file_of_another_node_is_refused(kraft, executed, secure, away):
    for node_id in ("4", "5"):
        assert 0 == kraft("node", "certificate", "10.0.0.6", "--id", node_id).code
    assert 0 == kraft("node", "-c", "there/server.properties", "--join", "node-4.pem").code
    ended = kraft("node", "-c", "there/server.properties", "--join", "node-5.pem")
    assert 4 == ended.code
    assert "is of node 4, node-5.pem is for node 5" in ended.err
    (away / "nonsense").write_text("a=b\n")
    assert 2 == kraft("node", "-c", "elsewhere/server.properties", "--join", "nonsense").code
    assert 1 == len(executed)


def test_a_cluster_of_one_machine_admits_no_others(kraft, secure, monkeypatch):
    document = (secure.directory / "cluster.json").read_text()
    (secure.directory / "cluster.json").write_text(document.replace("10.0.0.5", "127.0.0.1"))
    ended = kraft("node", "certificate", "10.0.0.6", "--id", "4")
    assert 4 == ended.code
    assert "--host" in ended.err
    assert 2 == kraft("node", "certificate", "10.0.0.6:9092", "--id", "4").code


def test_joining_an_encrypted_cluster_by_its_address_says_how_to_get_a_certificate(kraft, cluster, executed):
    listener = {"security_protocol": "SASL_SSL"}
    cluster.rules.append(
        lambda _, path: (
            (200, {"data": [{"cluster_id": "x", "listeners": [listener]}]}) if path == "/v3/clusters" else None
        )
    )
    ended = kraft("node", "-c", "node.properties", "--join", cluster.address)
    assert 4 == ended.code
    assert "kraft node certificate ADDRESS" in ended.err
    assert [] == executed
