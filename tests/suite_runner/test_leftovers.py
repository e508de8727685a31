"""No test leaves a process running, however the test or pytest ends."""

import signal
import subprocess
import sys
from pathlib import Path

import pytest

from runtime.system.processes import process_identity
from tests.faults.harness.cluster import Cluster
from tests.suite_runner.small_project import SmallProject
from tests.waiting import wait_until

pytestmark = pytest.mark.ci

START_DAEMON = """
    import pathlib, subprocess, time

    def start_daemon(folder):
        script = "sleep 300 >/dev/null 2>&1 & echo $!"
        pid = subprocess.check_output(["/bin/sh", "-c", script], cwd=folder, env={}, start_new_session=True)
        pathlib.Path("pid.new").write_bytes(pid)
        pathlib.Path("pid.new").rename("pid")
"""


def is_running(pid: int) -> bool:
    return (identity := process_identity(pid)) is not None and bool(identity.arguments)


@pytest.mark.parametrize(
    ("number", "workers"),
    [(signal.SIGINT, ()), (signal.SIGKILL, ()), (signal.SIGKILL, ("-pxdist.plugin", "-n1"))],
    ids=["ctrl-c", "kill-9", "kill-9-with-workers"],
)
def test_a_daemon_ends_with_pytest_and_other_processes_stay(tmp_path, number, workers):
    project = SmallProject(tmp_path, "tests.leftovers")
    project.write("test_it.py", START_DAEMON + "\n    def test_it(): start_daemon('/'); time.sleep(300)")
    with project.start(*workers) as run, subprocess.Popen(["cat"], stdin=subprocess.PIPE, cwd=tmp_path) as other:
        try:
            wait_until((tmp_path / "pid").exists, "the daemon has started", timeout_s=60)
            daemon = int((tmp_path / "pid").read_text())
            assert is_running(daemon)
        finally:
            run.send_signal(number)
        run.communicate()
        wait_until(lambda: not is_running(daemon), "the daemon has ended")
        assert other.poll() is None


def test_a_daemon_of_a_test_that_times_out_ends_before_the_next_test(tmp_path):
    project = SmallProject(tmp_path, "tests.leftovers", "pytest_timeout")
    tests = """
    import os, signal
    def test_first(tmp_path): start_daemon(tmp_path); os.kill(os.getpid(), signal.SIGALRM); time.sleep(300)
    def test_second():
        file = pathlib.Path("/proc", pathlib.Path("pid").read_text().strip(), "cmdline")
        assert not file.exists() or not file.read_bytes()
    """
    project.write("test_it.py", START_DAEMON + tests)
    _, output = project.run("--timeout=100")
    assert "Timeout" in output
    assert "1 failed, 1 passed" in output


def test_a_cluster_whose_start_times_out_leaves_no_node(tmp_path: Path, monkeypatch):
    pids, run = [], subprocess.run

    def time_out(command, **options):
        run(command, **options)
        pids.append(int((tmp_path / "node-1/pid").read_text().split()[0]))
        assert is_running(pids[0])
        raise subprocess.TimeoutExpired(sys.executable, 1)

    monkeypatch.setattr(subprocess, "run", time_out)
    with pytest.raises(subprocess.TimeoutExpired):
        Cluster(tmp_path, 1)
    assert not is_running(pids[0])
