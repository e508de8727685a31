"""`kraft log` shows the records that a power failure left in the redo log, however their location is named (S26)."""

import os
from pathlib import Path

import pytest

from logstore.storage import PosixStorage
from tests.logstore.harness.owner import append
from tests.logstore.redo.rings import owner_with_ring, tick


@pytest.fixture
def segment(kraft):
    """The only segment of a directory, which has lost its second record in a power failure."""
    owner = owner_with_ring(PosixStorage(), "data", reserved_bytes=0).open()
    log, path = owner.log(), Path("data/redo-log")
    append(log, [b"synced"])
    owner.settle()
    tick(owner)
    size_bytes = log.size_bytes
    append(log, [b"in the ring"])
    owner.settle()
    ring = path.read_bytes()
    owner.close()
    path.write_bytes(ring)
    Path("data/.kraft_cleanshutdown").unlink()
    os.truncate(log.segments[0].file.path, size_bytes)
    return Path(log.segments[0].file.path).absolute()


@pytest.mark.parametrize("levels_up", [1, 2, 3])
def test_a_dump_finds_the_ring_from_any_working_directory(kraft, segment, monkeypatch, levels_up):
    monkeypatch.chdir(here := segment.parents[levels_up - 1])
    for target in (segment, segment.relative_to(here), f"{segment.parent.relative_to(here)}/"):
        assert "payload: in the ring" in kraft("log", "dump", str(target), "--records").out, target
