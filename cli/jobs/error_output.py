"""Passes the standard error of a job's command on to the worker's own, and remembers its last line."""

import contextlib
import os
import select
import threading
from typing import IO, Final

STDERR: Final = 2
READ_BYTES: Final = 2**20
"""A pipe holds no more than this, so one read gets all that a command has written before its exit."""
TAIL_BYTES: Final = 4096


class ErrorOutput:
    """Copies a command's standard error to the worker's standard error in a thread, and keeps the last bytes.

    The thread ends when the last process has closed the pipe, which may be long after the job has ended.
    """

    def __init__(self, pipe: IO[bytes]) -> None:
        self._pipe = pipe
        self._lock = threading.Lock()
        self._tail = b""
        os.set_blocking(pipe.fileno(), False)
        threading.Thread(target=self._copy_all, daemon=True).start()

    def last_line(self) -> str:
        """Copy the output that is waiting in the pipe, and return its last line that is not blank."""
        self._copy_some()
        lines = self._tail.decode(errors="replace").strip().splitlines()
        return lines[-1].strip() if lines else ""

    def _copy_all(self) -> None:
        readable = select.poll()
        readable.register(self._pipe, select.POLLIN)
        while readable.poll() and self._copy_some():
            pass
        with self._lock:
            self._pipe.close()

    def _copy_some(self) -> bool:
        """Copy what the pipe holds without waiting. Return False if the pipe has reached its end."""
        with self._lock:
            try:
                chunk = b"" if self._pipe.closed else os.read(self._pipe.fileno(), READ_BYTES)
            except BlockingIOError:
                return True
            self._tail = (self._tail + chunk)[-TAIL_BYTES:]
            unwritten = memoryview(chunk)
            with contextlib.suppress(OSError):  # a job must not fail because the worker's own output is closed
                while unwritten:
                    unwritten = unwritten[os.write(STDERR, unwritten) :]
            return bool(chunk)
