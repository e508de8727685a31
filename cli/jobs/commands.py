"""The processes of jobs: their input and environment, and their end.

Each runs in a session of its own, so that Ctrl-C reaches only the worker, and a signal for a job reaches its children.
Invariant: no job outlives its worker, since another worker gets it then. A small shell waits for the worker's end,
however that comes, and kills the jobs that still run.
"""

import contextlib
import errno
import os
import signal
import subprocess
import threading
from collections.abc import Sequence
from typing import BinaryIO, Final

from cli.records.record_format import ConsumedRecord, json_headers
from cli.terminal.rendering import json_text

SHELL: Final = "/bin/sh"
VARIABLE_BYTES_MAX: Final = 120 * 1024
"""Linux starts no process with a variable of 128 KiB."""
KILL_AFTER_S: Final = 3.0
_GUARD: Final = 'while read -r line; do groups=$line; done; [ -z "$groups" ] || kill -s KILL -- $groups 2>/dev/null'

Process = subprocess.Popen[bytes]


class Commands:
    """Used by several threads."""

    def __init__(self, arguments: Sequence[str]) -> None:
        self._arguments = list(arguments)
        self._lock = threading.Lock()
        self._running: set[Process] = set()
        self._is_aborted = False
        self._guard: Process | None = None
        with contextlib.suppress(FileNotFoundError):  # an image without a shell: there the worker is the only process
            self._guard = subprocess.Popen(  # noqa: S603 - our own script
                [SHELL, "-c", _GUARD],
                stdin=subprocess.PIPE,
                stdout=subprocess.DEVNULL,
                bufsize=0,
                start_new_session=True,
            )

    def start(self, record: ConsumedRecord, delivery_count: int) -> Process | None:
        """Start the command; None after `abort`. Raises OSError."""
        environment = _environment(record, delivery_count)
        value = os.fdopen(os.memfd_create("job"), "w+b")  # a file, so that the command need not read it
        with value, self._lock:
            if self._is_aborted:
                return None
            value.write(record.value or b"")
            value.seek(0)
            self._inform_guard()  # notices a guard that has ended, at which the child would get SIGPIPE
            try:
                return self._spawn(self._arguments, value, environment)
            except OSError as error:
                if error.errno != errno.ENOEXEC:
                    raise
                script = [SHELL, "-c", '"$@"', SHELL, *self._arguments]  # without #!, as a shell would run it
                return self._spawn(script, value, environment)
            finally:
                self._inform_guard()

    def _spawn(self, arguments: list[str], value: BinaryIO, environment: dict[bytes, bytes]) -> Process:
        """The child names itself to the guard before the command runs: the worker may be killed at any moment."""
        process = subprocess.Popen(  # noqa: S603 - the user's command
            arguments,
            stdin=value,
            env=environment,
            start_new_session=True,
            preexec_fn=lambda: self._inform_guard(os.getpid()),  # noqa: PLW1509 - one write, which takes no lock
        )
        self._running.add(process)
        return process

    def wait(self, process: Process) -> int:
        """Return the exit code; negative for a signal."""
        os.waitid(os.P_PID, process.pid, os.WEXITED | os.WNOWAIT)  # its id stays taken while `send` may use it
        with self._lock:
            self._running.remove(process)
            self._inform_guard()
        return process.wait()

    def send(self, process: Process, number: signal.Signals) -> None:
        """Send a signal to the command and its children, unless it has ended."""
        with self._lock:
            if process in self._running:
                with contextlib.suppress(ProcessLookupError, PermissionError):
                    os.killpg(process.pid, number)

    def abort(self) -> None:
        """Kill all commands, and start no more."""
        with self._lock:
            self._is_aborted = True
            running = list(self._running)
        for process in running:
            self.send(process, signal.SIGKILL)

    def close(self) -> None:
        if self._guard is not None:
            self._guard.communicate()

    def _inform_guard(self, *more_pids: int) -> None:
        if self._guard is not None and self._guard.stdin is not None:
            groups = " ".join(f"-{pid}" for pid in (*(one.pid for one in self._running), *more_pids))
            try:
                self._guard.stdin.write(groups.encode() + b"\n")
            except BrokenPipeError:
                self._guard = None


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
