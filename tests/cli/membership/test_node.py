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
    assert 0 == kraft("node", *given).code
    options = ["-c", str(away / "node.toml"), "--set", "num.partitions=3", "--format-directory", "--insecure-listeners"]
    assert [(sys.executable, [sys.executable, "-P", "-m", "kraft_bundle.server", *options])] == executed


def test_a_missing_file_is_reported_at_once(kraft, executed):
    assert 3 == kraft("node", "-c", "nowhere.properties").code
    assert [] == executed


def test_a_node_started_by_hand_is_known_to_status_and_down(kraft, executed, local):
    assert 0 == kraft("node", "-c", str(local.config_file)).code
    assert f"{os.getpid()} " in local.pid_file.read_text()
    assert 1 == len(executed)


def test_a_node_that_runs_is_not_started_twice(kraft, executed, local, monkeypatch):
    monkeypatch.setattr(node_process, "running_pid", lambda _: 4242)
    ended = kraft("node", "-c", str(local.config_file))
    assert (4, "kraft: node 1 is already running (pid 4242)\n") == (ended.code, ended.err)
    assert [] == executed


def test_a_node_accepts_the_configuration_written_by_up(local, away):
    config, warnings = load_config(local.config_file, {}, [])
    assert [] == warnings
    assert away / "kraft-data" / "node-1" / "metadata" == config.metadata_directory
    assert (away / "kraft-data" / "node-1" / "data",) == config.log_directories
    assert {1: ("127.0.0.1", 19093)} == config.voters
    assert (r"User:CN=Smith\, John",) == config.super_users, "as on the command line"
    assert "5L6g3nShT-eMCtK--X86sw" == config.cluster_id
    assert node_settings(LocalCluster("x", away, (local,)), local)
