"""Finds and kills the processes of a run of the tests. As a program, this file is the guard process.

Nodes outlive the command that starts them, in sessions of their own, and many tests replace the environment. So a
process is recognised by a resource limit, which all descendants inherit. Pytest's main process sets the limit on file
locks, which Linux does not enforce, to a random number. A guard process waits until pytest is done or dead, and then
kills the processes with that number, xdist's workers among them.
"""

import contextlib
import os
import re
import resource
import secrets
import select
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path

RLIMIT_LOCKS = 10
ROUNDS_MAX = 500
"""Not a time limit, because a busy machine may need that time for a single round."""


@contextlib.contextmanager
def guarded() -> Iterator[None]:
    """Kill all processes that start within this block, when it ends or when this process dies."""
    limits = resource.getrlimit(RLIMIT_LOCKS)
    if limits[1] != resource.RLIM_INFINITY:  # the number might not fit
        yield
        return
    mark = 2**61 + secrets.randbits(60)
    # The guard has no mark, not even that of a pytest which runs this one. Its own session hides it from Ctrl-C.
    resource.setrlimit(RLIMIT_LOCKS, (resource.RLIM_INFINITY, resource.RLIM_INFINITY))
    command = [sys.executable, "-I", "-S", __file__, str(mark), str(os.getpid())]
    guard = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.DEVNULL, start_new_session=True)
    resource.setrlimit(RLIMIT_LOCKS, (mark, resource.RLIM_INFINITY))
    try:
        yield
    finally:
        resource.setrlimit(RLIMIT_LOCKS, limits)
        guard.communicate(b"\n")  # a forked child may hold the pipe open


def kill_processes_in(folder: Path) -> None:
    """Kill the processes of this run of the tests that work in `folder`, or name it in their arguments."""

    def uses_folder(pid: int) -> bool:
        arguments = Path(f"/proc/{pid}/cmdline").read_bytes().replace(b"\0", b"/")
        return os.fsencode(folder) + b"/" in arguments or Path(f"/proc/{pid}/cwd").readlink().is_relative_to(folder)

    mark, _ = resource.getrlimit(RLIMIT_LOCKS)
    _kill_marked(mark, lambda pid: pid != os.getpid() and uses_folder(pid))


def _kill_marked(mark: int, is_chosen: Callable[[int], bool]) -> None:
    """Repeat until none is left, because a process may start another one just before it dies."""
    for _ in range(ROUNDS_MAX):
        has_killed = False
        for pid in (int(entry.name) for entry in Path("/proc").iterdir() if entry.name.isdigit()):
            with contextlib.suppress(OSError):  # it has ended, or it belongs to another user
                if _has_mark(pid, mark) and _is_alive(pid) and is_chosen(pid):
                    os.kill(pid, signal.SIGKILL)
                    has_killed = True
        if not has_killed:
            return
        time.sleep(0.02)  # sleeps: only a parent can wait for a process


def _has_mark(pid: int, mark: int) -> bool:
    """Read the limit from /proc, because some builds of Python lack `resource.prlimit`."""
    limits = Path(f"/proc/{pid}/limits").read_bytes()
    return re.search(rb"^Max file locks +%d " % mark, limits, re.MULTILINE) is not None


def _is_alive(pid: int) -> bool:
    return Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].split()[0] != b"Z"


if __name__ == "__main__":
    guarded_mark, parent = map(int, sys.argv[1:])
    while os.getppid() == parent and not select.select([sys.stdin], [], [], 0.2)[0]:
        pass
    _kill_marked(guarded_mark, lambda pid: pid != parent)
