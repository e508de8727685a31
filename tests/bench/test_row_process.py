"""A row of the README's table ends in time, and leaves neither a process nor data behind."""

import contextlib
import os
import select
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from scripts.bench.headline import row_process
from scripts.bench.headline.figures import Figure
from scripts.bench.headline.rows import Plan

SERVER = [sys.executable, "-c", "import signal; signal.alarm(120); signal.pause()"]
ROW = f"""
import json, os, pathlib, signal, subprocess, sys
ready, behaviour, plan, file = sys.argv[1:]
signal.alarm(120)
signal.signal(signal.SIGTERM, signal.SIG_IGN)
pathlib.Path(json.loads(plan)[-1], "records").touch()
server = subprocess.Popen({SERVER!r}, start_new_session=True)
pathlib.Path(ready).write_text(f"{{os.getpid()}} {{server.pid}}")
if behaviour == "hangs":
    signal.pause()
pathlib.Path(file).write_text('[{{"measure": "writes", "kraft": "1 /s"}}]')
os._exit(behaviour == "crashes")
"""


class Rows:
    """Rows that ignore SIGTERM, and never stop their server. A row's name says how it ends."""

    def __init__(self, folder: Path):
        self.data = folder / "data"
        self.data.mkdir()
        self.ready = folder / "ready"
        os.mkfifo(self.ready)
        self.descriptors = []
        self.popen = subprocess.Popen

    def start(self, *arguments, **options):
        """Return only when the row has started its server, so that no limit passes before."""
        process = self.popen(*arguments, **options)
        self.descriptors = [os.pidfd_open(int(pid)) for pid in self.ready.read_text().split()]
        return process

    def measure(self, name):
        return row_process.measure(name, Plan(warm_up_s=0, cpu_warm_up_s=0, directory=str(self.data)))

    def assert_nothing_is_left(self):
        row, server = self.descriptors
        assert select.select([row], [], [], 10)[0], "the row still runs"
        assert select.select([server], [], [], 10)[0], "its server still runs"
        assert list(self.data.iterdir()) == []


@pytest.fixture
def rows(tmp_path, monkeypatch):
    made = Rows(tmp_path)
    monkeypatch.setattr(row_process, "COMMAND", (sys.executable, "-c", ROW, str(made.ready)))
    monkeypatch.setattr(row_process, "CLEANUP_S_MAX", 0)
    monkeypatch.setattr(subprocess, "Popen", made.start)
    yield made
    for descriptor in made.descriptors:
        with contextlib.suppress(ProcessLookupError):
            signal.pidfd_send_signal(descriptor, signal.SIGKILL)
        os.close(descriptor)


@pytest.mark.timeout(30)
def test_a_row_that_ignores_sigterm_is_killed_with_its_server(rows, monkeypatch):
    monkeypatch.setattr(row_process, "ROW_S_MAX", 0)
    assert rows.measure("hangs") is None
    rows.assert_nothing_is_left()


def test_a_row_that_crashes_leaves_no_server(rows):
    assert rows.measure("crashes") is None
    rows.assert_nothing_is_left()


def test_a_finished_row_returns_its_figures_and_spares_the_processes_of_others(rows, tmp_path):
    environment = {**os.environ, row_process.FOLDER_VARIABLE: str(tmp_path)}
    with rows.popen(SERVER, env=environment) as other:
        try:
            assert rows.measure("finishes") == [Figure(measure="writes", kraft="1 /s")]
            assert other.poll() is None
        finally:
            other.kill()
    rows.assert_nothing_is_left()
