"""Wrappers for stdout and stderr, which may fail before the command ends, as on a full disk or with `| head -1`.

A command that only prints ends when its output fails. Every other command finishes its work first. Invariant: after its
first failure an output drops everything, so that neither the command nor the interpreter's last flush fails again.

This is also the only place where control characters in names and messages are escaped. Records, and other data that a
pipe must get byte for byte, go to `sys.stdout.buffer` or through `print_data`.
"""

import codecs
import io
import os
import select
import stat
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, TextIO

from cli.terminal.failure import OutputClosed
from cli.terminal.plain_text import for_display, printable, printable_lines


class Outlet(io.FileIO):
    """The raw file underneath `sys.stdout` or `sys.stderr`, which silently drops all output after a write has failed.

    Closing an outlet does not close its file descriptor.
    """

    def __init__(self, descriptor: int, name: str, *, is_needed: bool) -> None:
        """Wrap the descriptor. The first write error is kept in `failure`, and with `is_needed` it is also raised."""
        super().__init__(descriptor, "wb", closefd=False)
        self.failure: OSError | None = None
        self.is_needed = is_needed
        self._name = name

    def write(self, content: Any) -> int:
        """Write as FileIO does, but wait if another program has made the descriptor non-blocking."""
        if self.failure is not None:
            return len(content)
        try:
            while (written := super().write(content)) is None:
                select.select([], [self], [])
        except OSError as error:
            error.filename = self._name
            self.failure = error
            if self.is_needed:
                raise
            return len(content)
        return written


class _EscapedText(io.TextIOWrapper):
    """A replacement for `sys.stdout` or `sys.stderr` that escapes control characters, which a terminal would obey."""

    def write(self, text: str) -> int:
        if not isinstance(text, str):  # click writes b"" to find out whether a stream takes bytes
            raise TypeError(f"write() argument must be str, not {type(text).__name__}")
        super().write(for_display(text))
        return len(text)


def print_data(text: str, *, is_one_line: bool = True) -> None:
    """Print text that another program may read. A pipe or file gets the exact text, and a terminal gets it escaped."""
    if sys.stdout.isatty():
        shown = printable(text) if is_one_line else printable_lines(text.encode(errors="backslashreplace")).decode()
        sys.stdout.write(f"{shown}\n")
    elif isinstance(sys.stdout, _EscapedText):
        io.TextIOWrapper.write(sys.stdout, f"{text}\n")
    else:
        sys.stdout.write(f"{text}\n")


@contextmanager
def outlet(name: str, *, is_needed: bool) -> Iterator[Outlet | None]:
    """Replace the stream `name` ("stdout" or "stderr") within the block by one that escapes text and has an `Outlet`.

    Yield the outlet. If the stream has no file descriptor because it is in memory, leave it alone and yield None.
    """
    usual: TextIO = getattr(sys, name)
    if (descriptor := _descriptor(usual)) is None:
        yield None
        return
    usual.flush()
    raw = Outlet(descriptor, name, is_needed=is_needed)
    # click treats an ASCII stream as misconfigured. It would then write UTF-8 to the underlying buffer, and so bypass
    # the escaping.
    encoding = "utf-8" if codecs.lookup(usual.encoding).name == "ascii" else usual.encoding
    stream = _EscapedText(
        io.BufferedWriter(raw), encoding, usual.errors, line_buffering=usual.isatty() or name == "stderr"
    )
    setattr(sys, name, stream)
    try:
        yield raw
    finally:
        setattr(sys, name, usual)
        # Output is still buffered here if the block has failed. It may be lost, so this flush must not raise.
        raw.is_needed = False
        stream.flush()


@contextmanager
def finish_despite_failure() -> Iterator[None]:
    """Run a block to its end even if writing to stdout fails, and raise the write error afterwards.

    A broken pipe is not raised, because it only means that the reader wants no more output.
    """
    with outlet("stdout", is_needed=False) as raw:
        yield
        sys.stdout.flush()
    if raw is not None and raw.failure is not None and not isinstance(raw.failure, BrokenPipeError):
        raise raw.failure


def open_missing() -> None:
    """Open the null device in place of each standard stream that is closed, as after `>&-` in a shell.

    Otherwise the next socket would get that descriptor number, and the command's output would be written to the socket.
    """
    while (descriptor := os.open(os.devnull, os.O_RDWR)) <= 2:
        os.set_inheritable(descriptor, True)  # noqa: FBT003 - also for the node that this process may become
    os.close(descriptor)
    for name, number in (("stdout", 1), ("stderr", 2)):
        if getattr(sys, name) is None:
            setattr(sys, name, os.fdopen(number, "w", closefd=False))


def check_reader(*, socket: Any = None, timeout_s: float = 0.0) -> None:
    """Raise OutputClosed if the reader of stdout has left, or leaves while this function waits.

    The function waits for at most `timeout_s`, and returns earlier when `socket` becomes readable.
    """
    if (stdout := _descriptor(sys.stdout)) is None:
        return
    waiting = select.poll()
    # Linux always reports a hang-up, but macOS only on request. It then watches for input, which would end the wait at
    # once for a file, and would take a socket that is closed in the other direction for one without a reader.
    waiting.register(stdout, select.POLLHUP if stat.S_ISFIFO(os.fstat(stdout).st_mode) else 0)
    if socket is not None:
        waiting.register(socket, select.POLLIN)
    if dict(waiting.poll(timeout_s * 1000)).get(stdout, 0) & (select.POLLERR | select.POLLHUP):
        raise OutputClosed


def _descriptor(stream: TextIO) -> int | None:
    try:
        return stream.fileno()
    except io.UnsupportedOperation:
        return None
