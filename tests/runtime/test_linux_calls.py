"""A build of Python that lacks some of Linux's names switches no protection off silently."""

import errno
import json
import os
import re
import socket
import subprocess
import sys
import textwrap
import time
from pathlib import Path

import pytest

from kraft_log._clock import monotonic_with_sleep
from runtime.sockets.dead_peers import watch_for_dead_peer
from runtime.system import IS_LINUX, linux_calls

pytestmark = pytest.mark.skipif(not IS_LINUX, reason="not applicable: these are Linux's calls")

PROJECT = Path(__file__).resolve().parents[2]
PACKAGES = "api archive broker cli kraft kraft_bundle kraft_log logstore metadata runtime schemas wire"
OLD_BUILD = """
import os
for name in ("RWF_NOWAIT", "pidfd_open", "memfd_create"):
    vars(os).pop(name, None)
"""
"""Removes what conda-forge's builds lack."""


def run_on_old_build(program, *arguments):
    command = [sys.executable, "-c", OLD_BUILD + textwrap.dedent(program), *map(str, arguments)]
    ended = subprocess.run(command, cwd=PROJECT, capture_output=True, text=True, check=False)
    assert ended.returncode == 0, ended.stderr
    return ended.stdout.splitlines()


def test_a_dead_peer_is_detected_without_the_names_of_the_options(monkeypatch):
    expected = {"TCP_KEEPIDLE": 1, "TCP_KEEPINTVL": 1, "TCP_KEEPCNT": 5, "TCP_USER_TIMEOUT": 5000}
    options = {name: getattr(socket, name, 18) for name in expected}  # only the last is known to be missing
    for name in expected:
        monkeypatch.delattr(socket, name, raising=False)
    with socket.socket() as sock:
        watch_for_dead_peer(sock, 5000)
        assert {name: sock.getsockopt(socket.IPPROTO_TCP, option) for name, option in options.items()} == expected


def test_the_clients_clock_counts_sleep_without_the_clocks_name(monkeypatch):
    boot_time = getattr(time, "CLOCK_BOOTTIME", 7)
    with monkeypatch.context() as patch:
        patch.delattr(time, "CLOCK_BOOTTIME", raising=False)
        patch.setattr(time, "clock_gettime", lambda clock: clock)
        clock = monotonic_with_sleep()
    assert clock == boot_time


def test_the_c_library_makes_the_calls_that_python_lacks(tmp_path):
    (tmp_path / "file").write_bytes(b"0123456789")
    program = """
        import sys
        from runtime.system import linux_calls

        handle = os.open(sys.argv[1], os.O_RDONLY)
        space = memoryview(bytearray(4))
        print(linux_calls.preadv2(handle, [space], 7, 0), bytes(space[:3]))
        print(linux_calls.preadv2(handle, [space], 2**32 + 7, 0))
        try:
            linux_calls.preadv2(handle, [space], 0, 1 << 30)
        except OSError as unknown_flag:
            print(unknown_flag.errno)
        memory = linux_calls.memfd_create("job")
        print(os.readlink(f"/proc/self/fd/{memory}"), os.get_inheritable(memory))
        print(linux_calls.missing_calls())
    """
    lines = run_on_old_build(program, tmp_path / "file")
    assert lines == ["3 b'789'", "0", str(errno.EOPNOTSUPP), "/memfd:job (deleted) False", "{}"]
    assert getattr(os, "RWF_NOWAIT", 8) == linux_calls.RWF_NOWAIT


@pytest.mark.ci
def test_a_child_process_needs_no_thread_without_pidfd_open():
    program = """
        import asyncio, threading
        from runtime.system.linux_calls import supply_pidfd_open
        from runtime.system.threads import watch_children_without_threads

        async def main():
            watch_children_without_threads(asyncio.get_running_loop())
            child = await asyncio.create_subprocess_exec("cat", stdin=asyncio.subprocess.PIPE)
            print(threading.active_count())
            child.stdin.close()
            print(await child.wait())

        supply_pidfd_open()
        asyncio.run(main())
    """
    assert run_on_old_build(program) == ["1", "0"]


def test_a_python_without_ctypes_works_and_names_what_it_lacks(tmp_path):
    (tmp_path / "file").write_bytes(b"0123456789")
    program = """
        import sys
        sys.modules["ctypes"] = None
        from logstore.storage import PosixStorage
        from runtime.system import linux_calls

        linux_calls.supply_pidfd_open()
        print(PosixStorage().is_cached(os.open(sys.argv[1], os.O_RDONLY), 10, 0))
        print(*sorted(linux_calls.missing_calls()))
    """
    lines = run_on_old_build(program, tmp_path / "file")
    assert lines == ["True", "ctypes fallocate memfd_create pidfd_open preadv2 sync_file_range"]


def test_every_name_that_the_source_looks_for_has_a_substitute_or_is_reported(monkeypatch):
    lookup = re.compile(r'(?:hasattr|getattr)\((os|socket|time|resource|signal|select|fcntl|mmap|termios), "(\w+)"')
    files = (file for package in PACKAGES.split() for file in (PROJECT / package).rglob("*.py"))
    names = {f"{module}.{name}" for file in files for module, name in lookup.findall(file.read_text(encoding="utf-8"))}
    substituted = {"os.RWF_NOWAIT", "os.memfd_create", "os.pidfd_open"}
    for_other_systems = {"fcntl.F_FULLFSYNC", "os.register_at_fork", "select.poll"}
    others = names - substituted - for_other_systems
    for name in others:
        monkeypatch.delattr(name, raising=False)
    assert linux_calls.missing_calls().keys() == others, "add the name to runtime/system/linux_calls.py"


@pytest.mark.ci
def test_the_nodes_log_and_the_doctor_name_a_missing_call(tmp_path):
    (tmp_path / "sitecustomize.py").write_text("import os\ndel os.posix_fadvise\n")
    environment = os.environ | {"PYTHONPATH": str(tmp_path), "KRAFT_DATA_DIR": str(tmp_path / "data")}

    def kraft(*words):
        command = [Path(sys.executable).with_name("kraft"), *words]
        return subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True, text=True, check=False)

    try:
        assert kraft("up", "-n", "1", "--any-port").returncode == 0
        assert "Notice: this Python lacks os.posix_fadvise, so after a failed fsync" in kraft("doctor").stdout
    finally:
        kraft("down")
    lines = (tmp_path / "data/node-1/kraft.log").read_text().splitlines()
    assert [json.loads(line)["name"] for line in lines if "system call missing" in line] == ["os.posix_fadvise"]
