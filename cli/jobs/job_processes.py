"""Finds and ends all processes of a job.

A signal to the command's process group is not enough: `timeout` and shells with job control begin other groups, and
`setsid` begins another session. So a process belongs to a job if it is in the session of the job's command, if it has
the job's `KRAFT_RUN_ID` in its environment, or if its parent belongs to the job.

When a worker has died, its guard runs this file as a script. So the file imports no other module of Kraft.
"""

import contextlib
import os
import signal
import sys
import time
from collections.abc import Callable, Collection, Iterator
from pathlib import Path
from typing import Final, NamedTuple

import psutil

RUN_ID_VARIABLE: Final = b"KRAFT_RUN_ID"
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
    process: psutil.Process
    """It is not equal to a later process with the same pid."""
    parent_pid: int
    session_id: int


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
        self._run_ids = {run.run_id for run in runs}
        self._members: set[psutil.Process] = set()
        """The processes that were found to belong to the runs."""

    def living_pids(self) -> list[int]:
        members: list[_Process] = []
        other_children: dict[int, list[_Process]] = {}
        for process in _living_processes():
            if self._is_member(process):
                members.append(process)
            else:
                other_children.setdefault(process.parent_pid, []).append(process)
        for member in members:  # the list grows meanwhile, so the loop reaches grandchildren too
            members.extend(other_children.pop(member.process.pid, ()))
        self._members.update(member.process for member in members)
        return [member.process.pid for member in members]

    def _is_member(self, found: _Process) -> bool:
        if found.session_id in self._session_ids or found.process in self._members:
            return True
        try:
            return found.process.environ().get(RUN_ID_VARIABLE.decode()) in self._run_ids
        except (OSError, psutil.Error):  # it has ended, or it belongs to another user
            return False


def _living_processes() -> Iterator[_Process]:
    if os.uname().sysname == "Linux" and Path("/proc/self").resolve().name != str(os.getpid()):
        return  # /proc is missing, or is that of another namespace, whose pids name other processes here
    for pid in psutil.pids():
        with contextlib.suppress(OSError, psutil.Error):  # it has ended meanwhile
            process = psutil.Process(pid)
            # A process whose main thread has ended looks like a zombie, although its other threads go on.
            if process.status() not in (psutil.STATUS_ZOMBIE, psutil.STATUS_DEAD) or process.num_threads() > 1:
                yield _Process(process, process.ppid(), os.getsid(pid))


if __name__ == "__main__":
    end_runs([CommandRun(int(pid), run_id) for pid, _, run_id in (word.partition(":") for word in sys.argv[1:])])
