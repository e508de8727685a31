"""`kraft up -n auto` starts a node for each core that it can use."""

import json

import pytest

from runtime.system.limits import usable_cores


@pytest.mark.ci
@pytest.mark.usefixtures("fake_nodes")
def test_auto_starts_a_node_a_core_with_one_replica_each(kraft, away, monkeypatch):
    monkeypatch.setattr("runtime.system.limits.usable_cores", lambda: 4)
    ended = kraft("up", "--any-port", "-n", "auto", "--set", "min.insync.replicas=2", "--format", "json")
    assert (ended.code, len(json.loads(ended.out)["nodes"])) == (0, 4)
    lines = (away / "kraft-data" / "node-4" / "server.properties").read_text().splitlines()
    assert {"default.replication.factor=1", "offsets.topic.replication.factor=1", "min.insync.replicas=2"} <= {*lines}
    monkeypatch.setattr("runtime.system.limits.usable_cores", lambda: 8)
    assert "4 nodes already running." in kraft("up", "-n", "auto").out
    ended = kraft("up", "-n", "many")
    assert ended.code == 2
    assert "'many': expected a number from 1 to 50, or auto." in ended.err


@pytest.mark.parametrize(
    ("limit", "cores"), [("max 100000", 8), ("250000 100000", 2), ("50000 100000", 1), ("6400000 100000", 8), (None, 8)]
)
def test_a_container_with_a_limit_has_fewer_cores(tmp_path, monkeypatch, limit, cores):
    monkeypatch.setattr("os.sched_getaffinity", lambda _: range(8))
    if limit is not None:
        (tmp_path / "cpu.max").write_text(f"{limit}\n")
    assert usable_cores(tmp_path / "cpu.max") == cores
