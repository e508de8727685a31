"""Passes the standard error of a job's command on to the worker's own, and reads the job's reason and delay from it."""

import contextlib
import os
import select
import threading
from typing import IO, Final

STDERR: Final = 2
READ_BYTES: Final = 2**20
"""A pipe holds no more than this, so one read gets all that a command has written before its exit."""
LINE_BYTES_MAX: Final = 2**16
"""Only the beginning of a longer line is kept. Dropping its front could leave a part of a password unmasked."""
DELAY_PREFIX: Final = b"KRAFT_DELAY_S="


class ErrorOutput:
    """Copies a command's standard error to the worker's standard error in a thread.

    The thread ends when the last process has closed the pipe, which may be long after the job has ended.
    """

    def __init__(self, pipe: IO[bytes]) -> None:
        self._pipe = pipe
        self._lock = threading.Lock()
        self._unfinished_line = b""
        self._last_line = b""
        self._delay: bytes | None = None
        os.set_blocking(pipe.fileno(), False)
        threading.Thread(target=self._copy_all, daemon=True).start()

    def conclude(self) -> tuple[str, str | None]:
        """Copy the output that is waiting in the pipe, and return the command's reason and its delay.

        The delay is the rest of the last line that begins with `DELAY_PREFIX`, or None without such a line. The reason
        is the last other line that is not blank.
        """
        self._copy_some()
        with self._lock:
            self._note_lines([self._unfinished_line])
            delay = None if self._delay is None else self._delay.decode(errors="replace")
            return self._last_line.decode(errors="replace"), delay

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
            *lines, rest = (self._unfinished_line + chunk).replace(b"\r", b"\n").split(b"\n")
            self._unfinished_line = rest[:LINE_BYTES_MAX]
            self._note_lines(lines)
            unwritten = memoryview(chunk)
            with contextlib.suppress(OSError):  # a job must not fail because the worker's own output is closed
                while unwritten:
                    unwritten = unwritten[os.write(STDERR, unwritten) :]
            return bool(chunk)

    def _note_lines(self, lines: list[bytes]) -> None:
        for line in lines:
            if line.startswith(DELAY_PREFIX):
                self._delay = line.removeprefix(DELAY_PREFIX).strip()
            elif text := line[:LINE_BYTES_MAX].strip():
                self._last_line = text
