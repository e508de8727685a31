"""What `kraft up` and `kraft init` write survives a power failure, and an interrupted formation can be repeated."""

import os
import shutil
import stat

import pytest

from broker.configuration.meta_properties import read_formation, read_meta_properties
from cli.local.data_directory import read_cluster

SECURE = ("--secure", "--host", "localhost")
UP = ("up", "--any-port", "-n", "2", "--set", "num.partitions=7")


@pytest.fixture(autouse=True)
def _no_nodes(monkeypatch):
    for name in ("start_all", "report"):
        monkeypatch.setattr(f"cli.up.{name}", lambda *_, **__: None)


@pytest.mark.parametrize(
    "arguments",
    [(*UP, "--data-dir", "a/b"), (*UP, *SECURE), ("init", "--nodes", "one"), ("init", "--nodes", "one,two,three")],
)
def test_s1_every_file_and_every_name_is_fsynced(kraft, away, monkeypatch, arguments):
    synced = {}

    def record(descriptor):
        status = os.fstat(descriptor)
        is_folder = stat.S_ISDIR(status.st_mode)
        synced[status.st_ino] = (
            {one.name: one.inode() for one in os.scandir(descriptor)} if is_folder else status.st_size
        )

    monkeypatch.setattr(os, "fsync", record)
    ended = kraft(*arguments)
    assert ended.code == 0, ended.err
    written = set(away.rglob("*")) - {away / "stdin"}
    assert {".gitignore", "server.properties"} <= {path.name for path in written}
    for path in written:
        status = path.stat()
        assert synced[path.parent.stat().st_ino].get(path.name) == status.st_ino, path
        assert path.is_dir() or synced.get(status.st_ino) == status.st_size, path


@pytest.mark.parametrize("options", [(), pytest.param(SECURE, marks=pytest.mark.ci)])
def test_a_first_start_that_ends_at_any_fsync_can_be_repeated(kraft, away, monkeypatch, options):
    states = []
    monkeypatch.setattr(
        os, "fsync", lambda _: states.append(shutil.copytree(away / "kraft-data", away / f"state-{len(states)}"))
    )
    assert kraft(*UP, *options).code == 0
    monkeypatch.setattr(os, "fsync", lambda _: None)
    assert len(states) > 10
    for state in states:
        ended = kraft(*UP, *options, "--data-dir", str(state))
        assert ended.code == 0, ended.err
        cluster = read_cluster(state)
        voters = {1: read_meta_properties(cluster.nodes[0].directory).directory_id}
        assert (state / ".gitignore").read_text()
        for node in cluster.nodes:
            assert read_formation(node.directory).voter_directories == voters
            assert "num.partitions=7" in node.config_file.read_text().splitlines()
            assert not options or node.authority_file.read_text() == cluster.authority_file.read_text()


@pytest.mark.parametrize("lost", ["node-1/meta.properties", "cluster.json"])
def test_a_folder_with_records_is_never_formatted(kraft, away, lost):
    assert kraft(*UP).code == 0
    segment = away / "kraft-data/node-1/data/orders-0/0.log"
    segment.parent.mkdir(parents=True)
    segment.write_text("records")
    (away / "kraft-data" / lost).unlink()
    assert kraft(*UP).code != 0
    assert segment.read_text() == "records"
    assert not (away / "kraft-data" / lost).exists()
