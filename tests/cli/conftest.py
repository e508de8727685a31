"""Runs the command line in this process: exit code, stdout and stderr of one command."""

import os
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, NamedTuple

import pytest

from cli.local import node_process
from cli.local.data_directory import read_cluster
from cli.main import run
from tests.cli.harness.fake_cluster import FakeCluster

FAKE_NODE = Path(__file__).parent / "harness/fake_node.py"


class Ended(NamedTuple):
    """The result of a command."""

    code: int
    out: str
    err: str


@pytest.fixture
def cluster() -> Iterator[Any]:
    with FakeCluster() as fake:
        yield fake


@pytest.fixture
def away(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A working directory without a cluster, and a clean environment."""
    for name in [name for name in os.environ if name.startswith("KRAFT_") or name == "NO_COLOR"]:
        monkeypatch.delenv(name, raising=False)
    monkeypatch.chdir(tmp_path)
    return tmp_path


@pytest.fixture
def kraft(
    away: Path, cluster: Any, capfd: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> Callable[..., Ended]:
    """`kraft("topic", "list", stdin=b"...")` against the fake cluster, unless `-b` names another."""

    def call(*arguments: str, stdin: bytes = b"") -> Ended:
        source = away / "stdin"
        source.write_bytes(stdin)
        monkeypatch.setenv("KRAFT_BOOTSTRAP_SERVER", cluster.address)
        with source.open() as opened:
            monkeypatch.setattr(sys, "stdin", opened)
            code = run(list(arguments))
        sys.stdout.flush()
        captured = capfd.readouterr()
        return Ended(code, captured.out, captured.err)

    return call


@pytest.fixture
def fake_nodes(monkeypatch, away):
    """Replace nodes by a small script; stops those that a test leaves running."""
    monkeypatch.setattr(
        node_process, "node_command", lambda arguments: [sys.executable, "-S", str(FAKE_NODE), *arguments]
    )
    started, start = [], node_process.start

    def remembered(*arguments):
        started.append(start(*arguments))
        return started[-1]

    monkeypatch.setattr(node_process, "start", remembered)
    yield
    for folder in away.iterdir():
        cluster = read_cluster(folder) if folder.is_dir() else None
        if cluster is not None:
            node_process.stop(cluster.nodes, timeout_s=0.01)
    for process in started:
        process.wait(10)
