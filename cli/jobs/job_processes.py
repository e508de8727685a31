"""Finds and ends all processes of a job.

A signal to the command's process group is not enough: `timeout` and shells with job control begin other groups, and
`setsid` begins another session. So a process belongs to a job if it is in the session of the job's command, if it has
the job's `KRAFT_RUN_ID` in its environment, or if its parent belongs to the job. macOS has no /proc, so there `ps`
lists the processes, and their environment does not count.

When a worker has died, its guard runs this file as a script. So the file imports only the standard library.
"""

import contextlib
import os
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Collection, Iterator
from pathlib import Path
from typing import Final, NamedTuple

RUN_ID_VARIABLE: Final = b"KRAFT_RUN_ID"
PROCESSES: Final = Path("/proc")
POLL_S: Final = 0.05
KILL_WAIT_S: Final = 5.0
"""How long to wait after SIGKILL. A process survives it if it belongs to another user or waits for a hung device."""


class CommandRun(NamedTuple):
    """One execution of the worker's command, identified by its pid and by the `KRAFT_RUN_ID` in its environment."""

    pid: int
    """The pid of the command, which is also the id of its session and of its process group."""
    run_id: str

    def __str__(self) -> str:
        return f"{self.pid}:{self.run_id}"


class _Process(NamedTuple):
    pid: int
    parent_pid: int
    session_id: int
    start: bytes
    """The start time of the process, which distinguishes it from a later process with the same pid."""


def end_runs(
    runs: Collection[CommandRun], grace_s: float = 0.0, must_hurry: Callable[[], bool] = lambda: False
) -> list[int]:
    """End all processes of the runs, and return the pids of the processes that could not be ended.

    With `grace_s`, the processes get SIGTERM first. SIGKILL follows after that time, or as soon as `must_hurry` returns
    true.
    """
    search = _Search(runs)
    pids = search.living_pids()
    if pids and grace_s:
        _send(pids, signal.SIGTERM)
        grace_deadline_s = time.monotonic() + grace_s
        while pids and time.monotonic() < grace_deadline_s and not must_hurry():
            time.sleep(POLL_S)
            pids = search.living_pids()
    # A group gets its signal at once, so this also reaches a child that was forked during the search. Without a
    # usable /proc it is all that we can do.
    _send([-run.pid for run in runs], signal.SIGKILL)
    kill_deadline_s = time.monotonic() + KILL_WAIT_S
    while pids and time.monotonic() < kill_deadline_s:
        _send(pids, signal.SIGKILL)
        time.sleep(POLL_S)
        pids = search.living_pids()
    return pids


def _send(pids: Collection[int], number: signal.Signals) -> None:
    for pid in pids:
        with contextlib.suppress(ProcessLookupError, PermissionError):
            os.kill(pid, number)


class _Search:
    """Finds the living processes of some runs, repeatedly.

    It remembers the processes that it has found, because a child can't be recognised by its parent once that has ended.
    """

    def __init__(self, runs: Collection[CommandRun]) -> None:
        self._session_ids = {run.pid for run in runs}
        self._variables = {b"%b=%b" % (RUN_ID_VARIABLE, run.run_id.encode()) for run in runs}
        self._members: set[tuple[int, bytes]] = set()
        """The pid and the start of each process that was found to belong to the runs."""

    def living_pids(self) -> list[int]:
        members: list[_Process] = []
        other_children: dict[int, list[_Process]] = {}
        for process in _living_processes():
            if self._is_member(process):
                members.append(process)
            else:
                other_children.setdefault(process.parent_pid, []).append(process)
        for member in members:  # the list grows meanwhile, so the loop reaches grandchildren too
            members.extend(other_children.pop(member.pid, ()))
        self._members.update((member.pid, member.start) for member in members)
        return [member.pid for member in members]

    def _is_member(self, process: _Process) -> bool:
        if process.session_id in self._session_ids or (process.pid, process.start) in self._members:
            return True
        try:
            environment = (PROCESSES / f"{process.pid}/environ").read_bytes()
        except OSError:  # it has ended, or it belongs to another user
            return False
        return not self._variables.isdisjoint(environment.split(b"\0"))


def _living_processes() -> Iterator[_Process]:
    return _processes_in_proc() if PROCESSES.exists() else _processes_by_ps()


def _processes_by_ps() -> Iterator[_Process]:
    command = ["/bin/ps", "-A", "-opid=", "-oppid=", "-ostate=", "-olstart="]
    try:
        rows = subprocess.run(command, capture_output=True, check=False).stdout.splitlines()  # noqa: S603 - no shell
    except OSError:
        return
    for pid, parent_pid, state, start in (row.split(maxsplit=3) for row in rows):
        if not state.startswith(b"Z"):
            with contextlib.suppress(OSError):  # it has ended meanwhile
                yield _Process(int(pid), int(parent_pid), os.getsid(int(pid)), start)


def _processes_in_proc() -> Iterator[_Process]:
    try:
        if (PROCESSES / "self").readlink().name != str(os.getpid()):
            return  # this /proc is that of another namespace, whose pids name other processes here
        folders = [folder for folder in PROCESSES.iterdir() if folder.name.isdecimal()]
    except OSError:
        return
    for folder in folders:
        try:
            # The fields of proc_pid_stat(5) from the third on. The name before them may have spaces and brackets.
            fields = (folder / "stat").read_bytes().rpartition(b") ")[2].split()
        except OSError:
            continue
        # A process whose main thread has ended looks like a zombie, although its other threads go on.
        if fields and (fields[0] not in b"ZX" or int(fields[17]) > 1):
            yield _Process(int(folder.name), int(fields[1]), int(fields[3]), fields[19])


if __name__ == "__main__":
    end_runs([CommandRun(int(pid), run_id) for pid, _, run_id in (word.partition(":") for word in sys.argv[1:])])
