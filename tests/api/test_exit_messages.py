"""A node that ends for lack of space names the directory whose disk is full."""

import errno
from pathlib import Path
from types import SimpleNamespace

from api.process.exit_messages import full_disk_message

CONFIG = SimpleNamespace(
    node_id=1, node_directory=Path("/n"), metadata_directory=Path("/n/metadata"), log_directories=(Path("/data"),)
)


def message(monkeypatch, error, *full):
    monkeypatch.setattr("shutil.disk_usage", lambda path: SimpleNamespace(free=0 if str(path) in full else 1 << 30))
    return full_disk_message(error, CONFIG)


def test_the_outermost_directories_without_space_are_named(monkeypatch):
    error = RuntimeError("the quorum failed")
    error.__cause__ = OSError(errno.ENOSPC, "No space left on device")
    assert message(monkeypatch, error, "/n/metadata").startswith("the disk of /n/metadata is full")
    assert message(monkeypatch, error, "/n", "/n/metadata").startswith("the disk of /n is full")
    assert message(monkeypatch, error).startswith("the disk of /n/metadata or /data or /n is full")


def test_other_errors_keep_their_message(monkeypatch):
    assert message(monkeypatch, OSError(errno.EIO, "Input/output error"), "/data") is None
