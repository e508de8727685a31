"""`kraft node` becomes the node itself and passes its options on; two nodes never share a folder."""

import os
import sys

import pytest

from broker.configuration.config import load_config
from cli.local import node_process
from cli.local.data_directory import LocalCluster, LocalNode
from cli.local.formation import form, node_settings


@pytest.fixture
def executed(monkeypatch):
    found = []
    monkeypatch.setattr("cli.membership.node.os.execv", lambda program, arguments: found.append((program, arguments)))
    return found


@pytest.fixture
def local(away):
    node = LocalNode(1, 18082, 19092, 19093, True, away / "kraft-data" / "node-1")  # noqa: FBT003 - is_voter
    cluster = LocalCluster("5L6g3nShT-eMCtK--X86sw", away / "kraft-data", (node,))
    (away / "kraft-data").mkdir()
    form(cluster, [r"super.users=User:CN=Smith\, John"])
    return node


def test_kraft_node_becomes_the_node_with_the_given_options(kraft, executed, away):
    (away / "node.toml").touch()
    given = ("-c", "node.toml", "--set", "num.partitions=3", "--format", "--insecure-listeners")
    assert kraft("node", *given).code == 0
    options = ["-c", str(away / "node.toml"), "--set", "num.partitions=3", "--format-directory", "--insecure-listeners"]
    assert executed == [(sys.executable, [sys.executable, "-P", "-m", "kraft_bundle.server", *options])]


def test_a_missing_file_is_reported_at_once(kraft, executed):
    assert kraft("node", "-c", "nowhere.properties").code == 3
    assert executed == []


def test_a_node_started_by_hand_is_known_to_status_and_down(kraft, executed, local):
    assert kraft("node", "-c", str(local.config_file)).code == 0
    assert f"{os.getpid()} " in local.pid_file.read_text()
    assert len(executed) == 1


def test_a_node_that_runs_is_not_started_twice(kraft, executed, local, monkeypatch):
    monkeypatch.setattr(node_process, "running_pid", lambda _: 4242)
    ended = kraft("node", "-c", str(local.config_file))
    assert (ended.code, ended.err) == (4, "kraft: node 1 is already running (pid 4242)\n")
    assert executed == []


def test_a_node_accepts_the_configuration_written_by_up(local, away):
    config, warnings = load_config(local.config_file, {}, [])
    assert warnings == []
    assert config.metadata_directory == away / "kraft-data" / "node-1" / "metadata"
    assert config.log_directories == (away / "kraft-data" / "node-1" / "data",)
    assert config.voters == {1: ("127.0.0.1", 19093)}
    assert config.super_users == (r"User:CN=Smith\, John",), "as on the command line"
    assert config.cluster_id == "5L6g3nShT-eMCtK--X86sw"
    assert node_settings(LocalCluster("x", away, (local,)), local)
