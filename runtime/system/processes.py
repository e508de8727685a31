"""Identifies other processes, by /proc or else by the program `ps`, and waits for children."""

import os
import subprocess
from pathlib import Path
from typing import NamedTuple

from runtime.system import IS_MACOS


class ProcessIdentity(NamedTuple):
    """The start time and command line of a process, which distinguish it from a later process with the same pid."""

    started: str
    arguments: tuple[str, ...]
    """The command line of the process. It is empty while the process is ending."""

    def names(self, file: Path) -> bool:
        """Return whether one of the process's arguments is a path to `file`, however that path is spelled."""
        if str(file) in " ".join(self.arguments):  # ps splits a path with blanks
            return True
        wanted = file.resolve()
        return any(Path(text).name == file.name and Path(text).resolve() == wanted for text in self.arguments)


def process_identity(pid: int) -> ProcessIdentity | None:
    """The start time and command line of a process, or None if it has ended."""
    folder = Path("/proc", str(pid))
    if not Path("/proc/self/stat").exists():
        return _identity_from_ps(pid)
    try:
        # after the command's name, which may hold blanks and brackets: state is field 3, start time field 22
        fields = (folder / "stat").read_text(encoding="utf-8", errors="replace").rpartition(")")[2].split()
        arguments = (folder / "cmdline").read_bytes().decode(errors="surrogateescape").split("\0")
    except (OSError, ValueError):
        return None
    return None if _has_ended(folder, fields[0]) else ProcessIdentity(fields[19], tuple(filter(None, arguments)))


def works_in(pid: int, folder: Path) -> bool:
    """Return whether `folder` is the working directory of the process. Without /proc, the answer is always False."""
    try:
        return folder.samefile(f"/proc/{pid}/cwd")
    except OSError:
        return False


def _has_ended(folder: Path, state: str) -> bool:
    """Return whether the process has ended with all its threads. While a thread runs, its sockets may still be open."""
    if state == "X":
        return True
    try:
        return state == "Z" and len(list((folder / "task").iterdir())) <= 1
    except OSError:
        return True


def _identity_from_ps(pid: int) -> ProcessIdentity | None:
    """Return a process's identity according to `ps`, for systems without /proc. Return None if it has ended."""
    words = ps_fields(pid, "state=", "lstart=", "command=")  # the start is five words: Mon Dec 28 11:04:07 2026
    if len(words) <= 6 or words[0].startswith("Z"):
        return None
    return ProcessIdentity("_".join(words[1:6]), tuple(words[6:]))


def ps_fields(pid: int, *columns: str) -> list[str]:
    """Return the words that `ps` prints in these columns for a process, or no words if there is no such process."""
    command = ["/bin/ps", "-ww", *(f"-o{column}" for column in columns), "-p", str(pid)]
    # A start time is stored in a pid file, so it must not depend on the language or the time zone of a terminal.
    # Without UTF-8, `ps` would garble the letters of a path that are not ASCII.
    environment = {"LC_CTYPE": "UTF-8" if IS_MACOS else "C.UTF-8", "TZ": "UTC0"}
    ended = subprocess.run(command, env=environment, capture_output=True, check=False)  # noqa: S603 - no shell
    return os.fsdecode(ended.stdout).split()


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
