"""`kraft cluster`: the last step of an upgrade happens once all nodes run the new release, and only when confirmed."""

import json

import pytest

from tests.cli.harness.fake_cluster import consequence


@pytest.fixture
def version(cluster):
    found = cluster.replication.metadata_version
    found["version"] = 1
    return found


def test_an_upgrade_ends_with_one_command(kraft, cluster, version):
    assert "metadata version 1 of 2. To complete the upgrade: kraft cluster upgrade" in kraft("cluster", "version").out
    cluster.previews = [[consequence("No way back.")]]
    ended = kraft("cluster", "upgrade")
    assert ended.code == 1
    assert "No way back. Raise the metadata version from 1 to 2? There is no terminal to ask" in ended.err
    assert version["version"] == 1
    ended = kraft("cluster", "upgrade", "-y")
    assert (ended.code, ended.out) == (0, "The cluster has the latest metadata version, 2.\n")
    assert version["version"] == 2
    ended = kraft("cluster", "upgrade", "--format", "json")
    assert json.loads(ended.out) == {"version": 2, "latest_version": 2, "older_broker_ids": []}


@pytest.mark.parametrize(("ids", "text"), [([2], "Node 2 runs an older release"), ([1, 3], "Nodes 1, 3 run an older")])
def test_an_older_node_is_named(kraft, version, ids, text):
    version["older_broker_ids"] = ids
    assert text in kraft("cluster", "version").out
    ended = kraft("cluster", "upgrade", "-y")
    assert ended.code == 4
    assert f"kraft: {text}" in ended.err
    assert version["version"] == 1


def test_status_reminds_of_the_last_step(kraft, cluster, version):
    assert "To complete the upgrade: kraft cluster upgrade" in kraft("status", "-b", cluster.address).out
    version["version"] = 2
    assert "metadata" not in kraft("status", "-b", cluster.address).out


@pytest.mark.sampled(2)
@pytest.mark.parametrize(("voters", "moves"), [(0, "off"), (3, "off"), (0, "balance"), (3, "repair")])
def test_an_upgrade_advises_only_the_repairs_that_are_off(kraft, cluster, version, voters, moves):
    keeping = {"wanted_voters": voters, "replica_moves": moves}
    cluster.rules.append(lambda _, path: (200, keeping) if path.endswith("/keeping") else None)
    ended = kraft("cluster", "upgrade", "-y")
    assert ("quorum keep 3" in ended.err, "partition keep repair" in ended.err) == (not voters, moves == "off")
