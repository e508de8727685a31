"""Identifies other processes, and waits for children."""

import os
import subprocess
import time
from pathlib import Path
from typing import NamedTuple

from runtime.system import IS_LINUX


class ProcessIdentity(NamedTuple):
    """The start time and command line of a process, which distinguish it from a later process with the same pid."""

    started: str
    """The start time in the form that pid files have. Setting the clock or the time zone does not change it."""
    arguments: tuple[str, ...]
    """The command line of the process. It is empty while the process is ending."""

    def names(self, file: Path) -> bool:
        """Return whether one of the process's arguments is a path to `file`, however that path is spelled."""
        wanted = file.resolve()
        return any(Path(text).name == file.name and Path(text).resolve() == wanted for text in self.arguments)


def process_identity(pid: int) -> ProcessIdentity | None:
    """The start time and command line of a process, or None if it has ended."""
    import psutil  # noqa: PLC0415 - slow to import, and most commands look at no process

    try:
        process = psutil.Process(pid)
        # A process whose main thread has ended looks like a zombie, but its other threads may still hold its sockets.
        if process.status() in (psutil.STATUS_ZOMBIE, psutil.STATUS_DEAD) and process.num_threads() <= 1:
            return None
        started = _start_ticks(pid) if IS_LINUX else _start_text(process.create_time())
        try:
            return ProcessIdentity(started, tuple(process.cmdline()))
        except psutil.ZombieProcess:
            return ProcessIdentity(started, ())
    except (psutil.Error, FileNotFoundError, ProcessLookupError, ValueError):  # the last for a negative pid
        return None


def _start_ticks(pid: int) -> str:
    """Return the start in ticks since the boot, which is field 22 of Linux's `stat`.

    psutil adds the time of the boot, which moves with the clock, and which a /proc with `subset=pid` does not have.
    """
    after_name = Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2]
    return after_name.split()[19].decode()


def _start_text(start_s: float) -> str:
    """Format a start time of macOS, which does not move when the clock is set."""
    return "_".join(time.asctime(time.gmtime(start_s)).split())


def works_in(pid: int, folder: Path) -> bool:
    """Return whether `folder` is the working directory of the process."""
    import psutil  # noqa: PLC0415 - as above

    try:
        return folder.samefile(psutil.Process(pid).cwd())
    except (OSError, psutil.Error):
        return False


def wait_for_exit(child: subprocess.Popen[bytes]) -> int:
    """Wait until the child exits, and return its exit code or negated signal number.

    The child stays a zombie until `child.wait()`, so that no other process gets its pid meanwhile. On macOS, Python
    before 3.13 lacks the call for that. There the pid stays taken only while the child's process group has a member.
    """
    if not hasattr(os, "waitid"):
        return child.wait()
    status = os.waitid(os.P_PID, child.pid, os.WEXITED | os.WNOWAIT)
    assert status is not None
    return status.si_status if status.si_code == os.CLD_EXITED else -status.si_status
