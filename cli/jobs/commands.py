"""Starts and ends the commands that `kraft work` runs for its jobs, and gives each its input and environment.

Each command runs in a session of its own, so that Ctrl-C reaches only the worker.

Invariant: no job's process outlives its worker, because another worker then gets the job. A small shell process, the
guard, waits for the worker to end in any way, and then has all processes of the unfinished jobs killed.
"""

import contextlib
import errno
import os
import subprocess
import sys
import tempfile
import threading
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import BinaryIO, Final

from cli.jobs import job_processes
from cli.jobs.error_output import ErrorOutput
from cli.jobs.job_processes import RUN_ID_VARIABLE, Run, end_runs
from cli.records.record_format import ConsumedRecord, json_headers
from cli.terminal.rendering import json_text

SHELL: Final = "/bin/sh"
VARIABLE_BYTES_MAX: Final = 120 * 1024
"""A longer environment variable is left out, because Linux starts no process that has a variable of 128 KiB."""
KILL_AFTER_S: Final = 3.0
_GUARD: Final = """
while read -r line; do runs=$line; done
[ -z "$runs" ] || "$@" $runs || for run in $runs; do kill -s KILL -- "-${run%:*}"; done 2>/dev/null
"""
"""The shell script of the guard. It reads lines from the worker until the worker's end closes the pipe.

Each line lists all unfinished runs, so only the last line counts. The script's arguments are the program that ends
those runs. If that program fails, for instance because Kraft was uninstalled meanwhile, the shell at least kills the
runs' process groups.
"""


@dataclass(eq=False, slots=True)
class Command:
    """The command of one job, from `Commands.start` to `Commands.forget`."""

    process: subprocess.Popen[bytes]
    run: Run
    errors: ErrorOutput
    ending: threading.Lock = field(default_factory=threading.Lock)
    """The lock that a thread holds while it ends the command's processes."""
    is_ended: bool = False


class Commands:
    """Starts the worker's command for each job, and tracks the running processes.

    Several threads may use it at once.
    """

    def __init__(self, arguments: Sequence[str]) -> None:
        self._arguments = list(arguments)
        self._lock = threading.Lock()
        self._running: set[Command] = set()
        self._is_aborted = False
        self._guard: subprocess.Popen[bytes] | None = None
        with contextlib.suppress(FileNotFoundError):  # an image without a shell: there the worker is the only process
            self._guard = subprocess.Popen(  # noqa: S603 - our own script
                [SHELL, "-c", _GUARD, SHELL, sys.executable, "-I", "-S", job_processes.__file__],
                stdin=subprocess.PIPE,
                stdout=subprocess.DEVNULL,
                bufsize=0,
                start_new_session=True,
            )

    def start(self, record: ConsumedRecord, delivery_count: int) -> Command | None:
        """Start the command for a job. Return None if `abort` was called, and raise OSError if it can't be started."""
        environment = _environment(record, delivery_count)
        with _input_file() as value, self._lock:
            if self._is_aborted:
                return None
            value.write(record.value or b"")
            value.seek(0)
            # Find out now whether the guard has ended, because the child would get SIGPIPE when it writes to it.
            self._inform_guard()
            try:
                return self._spawn(self._arguments, value, environment)
            except OSError as error:
                if error.errno != errno.ENOEXEC:
                    raise
                script = [SHELL, "-c", '"$@"', SHELL, *self._arguments]  # without #!, as a shell would run it
                return self._spawn(script, value, environment)
            finally:
                self._inform_guard()

    def _spawn(self, arguments: list[str], value: BinaryIO, environment: dict[bytes, bytes]) -> Command:
        """Start the process. The child reports itself to the guard before it executes the command.

        If the worker reported it afterwards, the worker could be killed in between, and the guard would miss the child.
        """
        run_id = os.urandom(8).hex()
        process = subprocess.Popen(  # noqa: S603 - the user's command
            arguments,
            stdin=value,
            stderr=subprocess.PIPE,
            env=environment | {RUN_ID_VARIABLE: run_id.encode()},
            start_new_session=True,
            preexec_fn=lambda: self._inform_guard(Run(os.getpid(), run_id)),  # noqa: PLW1509 - one write, with no lock
        )
        assert process.stderr is not None
        command = Command(process, Run(process.pid, run_id), ErrorOutput(process.stderr))
        self._running.add(command)
        return command

    def wait(self, command: Command) -> int:
        """Wait until the command exits, and return its exit code or negated signal number.

        Its children may still run.
        """
        # The command stays a zombie until `forget`, so that no other process gets its pid while `end` may use it.
        status = os.waitid(os.P_PID, command.run.pid, os.WEXITED | os.WNOWAIT)
        assert status is not None
        return status.si_status if status.si_code == os.CLD_EXITED else -status.si_status

    def end(self, command: Command) -> list[int]:
        """End all processes of the command, with SIGTERM and then SIGKILL, and wait until they are gone.

        Return the pids of the processes that could not be ended. If another thread is already ending them, wait for it.
        """
        with command.ending:
            with self._lock:  # waits for an `abort` that is under way
                if command.is_ended or self._is_aborted:
                    return []
            command.is_ended = True
            return end_runs([command.run], KILL_AFTER_S, lambda: self._is_aborted)

    def forget(self, command: Command) -> None:
        """Stop tracking a command that has exited, and reap it.

        Any processes that it has left running are not killed.
        """
        with command.ending, self._lock:
            command.is_ended = True
            self._running.remove(command)
            self._inform_guard()
        command.process.wait()

    def abort(self) -> list[int]:
        """Kill all processes of all commands, and start no more. Returns the pids of those that could not be ended."""
        with self._lock:
            if self._is_aborted:
                return []
            self._is_aborted = True
            return end_runs([command.run for command in self._running])

    def close(self) -> None:
        if self._guard is not None:
            self._guard.communicate()

    def _inform_guard(self, *more_runs: Run) -> None:
        """Send the guard the current list of unfinished runs, plus `more_runs`."""
        if self._guard is not None and self._guard.stdin is not None:
            line = " ".join(map(str, (*(command.run for command in self._running), *more_runs)))
            try:
                self._guard.stdin.write(line.encode() + b"\n")
            except BrokenPipeError:
                self._guard = None


def _input_file() -> BinaryIO:
    """Return a nameless file for a job's value. A pipe would block the worker if the command did not read it."""
    try:
        return os.fdopen(os.memfd_create("job"), "w+b")  # in memory, so it needs no folder that we may write
    except (AttributeError, OSError):  # a Python that was built for an old C library, as conda-forge's is, lacks it
        return tempfile.TemporaryFile()


def _environment(record: ConsumedRecord, delivery_count: int) -> dict[bytes, bytes]:
    variables = {
        b"KRAFT_TOPIC": record.topic.encode(),
        b"KRAFT_PARTITION": b"%d" % record.partition,
        b"KRAFT_OFFSET": b"%d" % record.offset,
        b"KRAFT_DELIVERY_COUNT": b"%d" % delivery_count,
        b"KRAFT_KEY": record.key,
        b"KRAFT_HEADERS": json_text(json_headers(record.headers)).encode(),
    }
    inherited = {name: value for name, value in os.environb.items() if name not in variables}
    return inherited | {
        name: value
        for name, value in variables.items()
        if value is not None and len(value) <= VARIABLE_BYTES_MAX and b"\0" not in value
    }
