"""A pid file finds its process after an upgrade, after the clock was set, and until its last thread has ended."""

import os
import subprocess
import sys
from pathlib import Path

import psutil
import pytest

from runtime.system.processes import process_identity
from tests.waiting import until


def test_the_start_has_the_form_of_stored_pid_files_whatever_the_clock_says(monkeypatch):
    ticks = Path("/proc/self/stat").read_text().rpartition(")")[2].split()[19]
    assert process_identity(os.getpid()).started == ticks
    boot_s = psutil.boot_time()
    monkeypatch.setattr("psutil._pslinux.boot_time", lambda: boot_s + 86_400)
    assert process_identity(os.getpid()).started == ticks


@pytest.mark.ci
def test_a_process_is_identified_where_proc_has_only_processes():
    """systemd mounts such a /proc for `ProcSubset=pid`."""
    launcher = ["env", "unshare", "--user", "--map-root-user", "--pid", "--fork", "--mount", "sh", "-c"]
    launcher += ['mount -t proc -o subset=pid proc /proc && exec "$@"', "sh"]
    if subprocess.run([*launcher, "test", "!", "-e", "/proc/stat"], check=False).returncode:
        pytest.skip("it needs a user who may make namespaces with unshare")
    program = "from runtime.system.processes import process_identity; print(process_identity(1).arguments[1])"
    assert subprocess.check_output([*launcher, sys.executable, "-c", program], text=True) == "-c\n"


@pytest.mark.ci
async def test_a_process_lives_until_its_last_thread_has_ended():
    program = """
import ctypes, os, threading
threading.Thread(target=lambda: (os.read(0, 1), os._exit(0))).start()
ctypes.CDLL(None).pthread_exit(None)
"""
    with subprocess.Popen([sys.executable, "-c", program], stdin=subprocess.PIPE) as child:  # noqa: ASYNC220 - quick
        await until(lambda: psutil.Process(child.pid).status() == psutil.STATUS_ZOMBIE)
        assert process_identity(child.pid) is not None
        child.stdin.close()
        await until(lambda: process_identity(child.pid) is None)
