"""A node's identity survives a power failure as soon as it is written (S1, S16)."""

from uuid import uuid4

import pytest

from broker.configuration.meta_properties import forget_formation, format_directory, identify_directory
from tests.real_syncs import RealSyncs


@pytest.fixture
def syncs(tmp_path, monkeypatch):
    """The syncs since before the directory `new/node` was formatted."""
    watched = RealSyncs(tmp_path, monkeypatch)
    format_directory(tmp_path / "new/node", cluster_id="cluster", node_id=7, voter_directories={7: uuid4()})
    return watched


def test_a_directory_that_has_its_identity_after_a_power_failure_is_complete(syncs):
    assert "new/node/meta.properties" in syncs.durable()
    first = next(state for state in syncs.states if "new/node/meta.properties" in state)
    assert b"node.id=7" in first["new/node/meta.properties"]
    assert b"cluster.id=cluster" in first["new/node/formation.properties"]
    assert "new/node/meta.properties" not in syncs.paths, "the file had its name before its content was durable"


def test_s16_a_forgotten_formation_does_not_return(tmp_path, syncs):
    forget_formation(tmp_path / "new/node")
    assert set(syncs.durable()) == {"new", "new/node", "new/node/meta.properties"}


def test_a_new_log_directory_keeps_its_identity(tmp_path, syncs):
    identify_directory(tmp_path / "disk/logs", cluster_id="cluster", node_id=7)
    assert b"node.id=7" in syncs.durable()["disk/logs/meta.properties"]
