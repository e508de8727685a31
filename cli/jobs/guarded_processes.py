"""Starts and ends the processes in which `kraft work` runs jobs: a command for each job, or Python with `--call`.

Each process runs in a session of its own, so that Ctrl-C reaches only the worker.

Invariant (Q7): no job's process outlives its worker, because another worker then gets the job. A small shell process,
the guard, waits for the worker to end in any way, and then has all processes of the unfinished jobs killed.
"""

import contextlib
import errno
import os
import signal
import subprocess
import sys
import threading
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Final

from cli.jobs import job_processes
from cli.jobs.job_processes import RUN_ID_VARIABLE, CommandRun, end_runs
from kraft_log.core.logs import log
from runtime.system.processes import wait_for_exit

SHELL: Final = "/bin/sh"
GRACE_S: Final = 3.0
"""How long a job has to end by itself, after SIGTERM or a cancellation, before its processes are killed."""
_GUARD: Final = """
trap '' TERM INT HUP
while read -r line; do runs=$line; done
[ -z "$runs" ] || "$@" $runs || for run in $runs; do kill -s KILL -- "-${run%:*}"; done 2>/dev/null
"""
"""The shell script of the guard. It reads lines from the worker until the worker's end closes the pipe.

Each line lists all unfinished runs, so only the last line counts. The script's arguments are the program that ends
those runs. If that program fails, for instance because Kraft was uninstalled meanwhile, the shell at least kills the
runs' process groups. It ignores SIGTERM, which a service manager may send to all processes of the worker at once.
"""


@dataclass(eq=False, slots=True)
class GuardedProcess:
    """A process, from `GuardedProcesses.start` to `GuardedProcesses.forget`."""

    popen: subprocess.Popen[bytes]
    run: CommandRun
    ending: threading.Lock = field(default_factory=threading.Lock)
    """The lock that a thread holds while it ends the process and its descendants."""
    is_ended: bool = False

    def wait(self) -> int:
        """Wait until the process exits, and return its exit code or negated signal number.

        Its children may still run.
        """
        # The process stays a zombie until `forget`, so that no other process gets its pid while `end` may use it.
        return wait_for_exit(self.popen)


class GuardedProcesses:
    """Tracks the running processes of one `kraft work`. Several threads may use it at once."""

    def __init__(self) -> None:
        self.is_aborted = False
        self._lock = threading.Lock()
        self._running: set[GuardedProcess] = set()
        self._guard: subprocess.Popen[bytes] | None = None
        with contextlib.suppress(FileNotFoundError):  # an image without a shell: there the worker is the only process
            self._guard = subprocess.Popen(  # noqa: S603 - our own script
                [SHELL, "-c", _GUARD, SHELL, sys.executable, "-P", job_processes.__file__],
                stdin=subprocess.PIPE,
                stdout=subprocess.DEVNULL,
                bufsize=0,
                start_new_session=True,
            )

    def start(
        self, arguments: Sequence[str], environment: Mapping[bytes, bytes], **files: Any
    ) -> GuardedProcess | None:
        """Start a process. Return None if `abort` was called, and raise OSError if it can't be started.

        `files` are the arguments of `Popen` that give the process its descriptors, such as `stdin`.
        """
        with self._lock:
            if self.is_aborted:
                return None
            # Find out now whether the guard has ended, because the child would get SIGPIPE when it writes to it.
            self._inform_guard()
            try:
                return self._spawn(arguments, environment, files)
            except OSError as error:
                if error.errno != errno.ENOEXEC:
                    raise
                script = [SHELL, "-c", '"$@"', SHELL, *arguments]  # without #!, as a shell would run it
                return self._spawn(script, environment, files)
            finally:
                self._inform_guard()

    def _spawn(
        self, arguments: Sequence[str], environment: Mapping[bytes, bytes], files: Mapping[str, Any]
    ) -> GuardedProcess:
        """Start the process. The child reports itself to the guard before it executes the program.

        If the worker reported it afterwards, the worker could be killed in between, and the guard would miss the child.
        """
        run_id = os.urandom(8).hex()
        popen = subprocess.Popen(  # noqa: S603 - the user's command
            arguments,
            env={**environment, RUN_ID_VARIABLE: run_id.encode()},
            start_new_session=True,
            preexec_fn=lambda: self._inform_guard(CommandRun(os.getpid(), run_id)),  # noqa: PLW1509 - one write, with no lock
            **files,
        )
        process = GuardedProcess(popen, CommandRun(popen.pid, run_id))
        self._running.add(process)
        return process

    def end(self, process: GuardedProcess, *, at_once: bool = False) -> None:
        """End the process and all its descendants, and wait until they are gone, even if another thread ends them.

        They get SIGTERM, and SIGKILL after `GRACE_S`. With `at_once`, they get only SIGKILL.
        """
        with process.ending:
            with self._lock:  # waits for an `abort` that is under way
                if process.is_ended or self.is_aborted:
                    return
            process.is_ended = True
            _report_survivors(end_runs([process.run], 0.0 if at_once else GRACE_S, lambda: self.is_aborted))

    def forget(self, process: GuardedProcess) -> None:
        """Stop tracking a process that has exited, and reap it. Descendants that it has left running are not killed."""
        with process.ending, self._lock:
            process.is_ended = True
            self._running.remove(process)
            self._inform_guard()
        process.popen.wait()

    def abort(self) -> None:
        """Kill all processes with their descendants, and start no more."""
        with self._lock:
            if not self.is_aborted:
                self.is_aborted = True
                _report_survivors(end_runs([process.run for process in self._running]))

    def close(self) -> None:
        """End the guard, which first kills the processes that were not forgotten."""
        with self._lock:
            guard, self._guard = self._guard, None
        if guard is not None:
            guard.communicate()

    def _inform_guard(self, *more_runs: CommandRun) -> None:
        """Send the guard the current list of unfinished runs, plus `more_runs`."""
        if self._guard is not None and self._guard.stdin is not None:
            line = " ".join(map(str, (*(process.run for process in self._running), *more_runs)))
            try:
                self._guard.stdin.write(line.encode() + b"\n")
            except BrokenPipeError:
                self._guard = None


def _report_survivors(pids: Sequence[int]) -> None:
    if pids:
        log.warning(
            "these processes of a job could not be killed, and may still be running: %s", " ".join(map(str, pids))
        )


def exit_text(code: int) -> str:
    """Describe a result of `GuardedProcess.wait`, as in `exit code 3` or `Segmentation fault`."""
    return f"exit code {code}" if code >= 0 else signal.strsignal(-code) or f"signal {-code}"
