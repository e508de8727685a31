"""Kraft works without Linux's own calls, in processes that `imitated_macos/` gives those of macOS instead."""

import errno
import fcntl
import os
import shutil
import subprocess
import sys
import textwrap
from pathlib import Path

import pytest

from runtime.system import syncs
from runtime.system.addresses import addresses_by_interface

PROJECT = Path(__file__).resolve().parents[2]
IMITATION = Path(__file__).with_name("imitated_macos")


def on_macos(*arguments, cwd=PROJECT, **variables):
    """Run Python with these arguments under the imitation, and return what it has printed."""
    kept = {name: value for name, value in os.environ.items() if not name.startswith("PYTEST")}
    environment = kept | {"PYTHONPATH": str(IMITATION)} | variables
    command = [sys.executable, *arguments]
    ended = subprocess.run(command, cwd=cwd, env=environment, capture_output=True, text=True, check=False)
    assert ended.returncode == 0, ended.stdout + ended.stderr
    return ended.stdout


@pytest.mark.ci
def test_a_process_knows_its_limits_its_addresses_and_other_processes():
    program = """
        import os, resource, subprocess
        from runtime.system import addresses, limits, processes
        assert not os.path.exists("/proc/self") and not hasattr(os, "fdatasync")
        print(limits.raise_open_files_limit(), limits.usable_cores() == os.cpu_count())
        assert resource.getrlimit(resource.RLIMIT_NOFILE)[0] > 256
        assert limits.open_files_count() >= 3 and 1 << 20 < limits.resident_bytes() < 1 << 30
        print(addresses.addresses_by_interface())
        child = subprocess.Popen(["cat", "-"], stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0)
        child.stdin.write(b"x")
        child.stdout.read(1)  # Popen may return before the kernel shows the new program's arguments
        identity = processes.process_identity(child.pid)
        os.environ["TZ"] = "JST-9"
        assert identity == processes.process_identity(child.pid), "a pid file must hold in another time zone"
        child.kill()
        while processes.process_identity(child.pid) is not None:  # it is a zombie until it is reaped
            pass
        print(identity.arguments, processes.wait_for_exit(child))
    """
    expected = ["10240 True", str(addresses_by_interface()), "('cat', '-') -9"]
    assert on_macos("-c", textwrap.dedent(program)).splitlines() == expected


@pytest.mark.parametrize(("number", "falls_back"), [(errno.ENOTSUP, True), (errno.ENOTTY, True), (errno.EIO, False)])
def test_only_a_file_system_without_the_full_sync_gets_the_weaker_one(monkeypatch, number, falls_back):
    def refuse(*_):
        raise OSError(number, os.strerror(number))

    weaker = []
    monkeypatch.setattr(syncs, "_FULL_SYNC", 51)
    monkeypatch.setattr(fcntl, "fcntl", refuse)
    monkeypatch.setattr(os, "fsync", weaker.append)
    if falls_back:
        syncs.sync_data(7)
    else:
        with pytest.raises(OSError):
            syncs.sync_data(7)
    assert weaker == [7] * falls_back


@pytest.mark.ci
def test_no_other_module_syncs_or_asks_for_the_system_by_itself():
    """`os.fsync` alone is not durable on macOS, and the imitation can't change `sys.platform`."""
    packages = ("api", "archive", "broker", "cli", "kraft", "kraft_bundle", "logstore", "runtime")
    files = [file for package in packages for file in (PROJECT / package).rglob("*.py")]
    words = ("os.fsync", "os.fdatasync", "sys.platform")
    found = {str(file.relative_to(PROJECT)) for file in files if any(map(file.read_text().__contains__, words))}
    # The launcher only refuses Windows, where `runtime.system` can't be imported.
    assert found == {"kraft_bundle/launcher.py", "runtime/system/__init__.py", "runtime/system/syncs.py"}


@pytest.mark.regression
def test_another_project_uses_the_fixtures(tmp_path):
    shutil.copy(PROJECT / "tests/pytest_plugin/application_tests.py", tmp_path / "test_application.py")
    for package in ("api", "cli", "metadata"):
        (tmp_path / package).mkdir()
        (tmp_path / package / "__init__.py").write_text("OWNER = 'the other project'\n")
    options = ["-p", "no:schemathesis", "-p", "no:hypothesispytest", "-o", "asyncio_mode=auto"]
    assert "6 passed" in on_macos("-m", "pytest", "-q", *options, cwd=tmp_path, TMPDIR=str(tmp_path))
    assert list(tmp_path.glob("kraft-*")) == []


@pytest.mark.long
def test_the_faults_of_the_fixtures_work(tmp_path):
    program = """
        import urllib.request, pytest
        from kraft_log.testing import ClusterError, cluster
        with cluster(3) as three:
            for fault, cure in ((three.kill, three.start), (three.pause, three.resume)):
                fault(2)
                cure(2)
            with pytest.raises(ClusterError, match="x" * 10):
                three.fail_next("Produce", "x" * 100_000)  # more than a socket holds
            three.fail_next("Produce", "NOT_LEADER_OR_FOLLOWER")
            three.mend()
            print(urllib.request.urlopen(three.http_url + "/metrics").read().decode())
    """
    assert "\nprocess_max_fds 10240" in on_macos("-c", textwrap.dedent(program), TMPDIR=str(tmp_path))


@pytest.mark.long
def test_a_job_that_ends_gets_sigterm_also_in_another_process_group(tmp_path):
    program = """
        import os, subprocess
        from cli.jobs import function_host
        from cli.jobs.guarded_processes import GuardedProcesses
        assert not function_host._has_children()
        processes = GuardedProcesses()
        script = "set -m; sh -c 'trap \\"echo asked; exit\\" TERM; echo began; while :; do sleep 1; done' & wait"
        job = processes.start(["bash", "-c", script], os.environb, stdout=subprocess.PIPE)
        assert b"began\\n" == job.popen.stdout.readline() and function_host._has_children()
        processes.end(job)
        print(job.wait(), job.popen.stdout.read())
        processes.forget(job)
        processes.close()
    """
    assert on_macos("-c", textwrap.dedent(program)) == "-15 b'asked\\n'\n"
