"""Stdout and stderr that may fail before the command ends: `kraft topic create a b c | head -1`, a full disk.

A command that only prints ends when its output fails, every other one finishes its work first. Invariant: after its
first failure an output drops everything, so that neither the command nor the interpreter's last flush fails again.

This is also the one place where control characters in names and messages are escaped. Records, and other data that a
pipe must get byte for byte, go to `sys.stdout.buffer` or through `print_data`.
"""

import codecs
import io
import os
import select
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, TextIO

from cli.terminal.failure import OutputClosed
from cli.terminal.plain_text import for_display, printable, printable_lines


class Outlet(io.FileIO):
    """The file below `sys.stdout` or `sys.stderr`; closing it does not close the descriptor."""

    def __init__(self, descriptor: int, name: str, *, is_needed: bool) -> None:
        """`is_needed`: raise the first failure, do not only keep it in `failure`."""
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
    """`sys.stdout` or `sys.stderr` of a command: text that is written to it can't command a terminal."""

    def write(self, text: str) -> int:
        if not isinstance(text, str):  # click writes b"" to find out whether a stream takes bytes
            raise TypeError(f"write() argument must be str, not {type(text).__name__}")
        super().write(for_display(text))
        return len(text)


def print_data(text: str, *, is_one_line: bool = True) -> None:
    """Print what another program may read: a pipe or file gets the text exactly, and a terminal gets it escaped."""
    if sys.stdout.isatty():
        shown = printable(text) if is_one_line else printable_lines(text.encode(errors="backslashreplace")).decode()
        sys.stdout.write(f"{shown}\n")
    elif isinstance(sys.stdout, _EscapedText):
        io.TextIOWrapper.write(sys.stdout, f"{text}\n")
    else:
        sys.stdout.write(f"{text}\n")


@contextmanager
def outlet(name: str, *, is_needed: bool) -> Iterator[Outlet | None]:
    """Put an `Outlet` below `sys.stdout` or `sys.stderr` within the block; None for an in-memory stream."""
    usual: TextIO = getattr(sys, name)
    if (descriptor := _descriptor(usual)) is None:
        yield None
        return
    usual.flush()
    raw = Outlet(descriptor, name, is_needed=is_needed)
    # click takes a stream in ASCII for a mistake, and would write UTF-8 past this one, without escapes.
    encoding = "utf-8" if codecs.lookup(usual.encoding).name == "ascii" else usual.encoding
    stream = _EscapedText(
        io.BufferedWriter(raw), encoding, usual.errors, line_buffering=usual.isatty() or name == "stderr"
    )
    setattr(sys, name, stream)
    try:
        yield raw
    finally:
        setattr(sys, name, usual)
        raw.is_needed = False  # what is left over when the block has failed may be lost
        stream.flush()


@contextmanager
def finish_despite_failure() -> Iterator[None]:
    """Run a block to its end even if stdout fails; then raise that failure, unless the reader has left."""
    with outlet("stdout", is_needed=False) as raw:
        yield
        sys.stdout.flush()
    if raw is not None and raw.failure is not None and not isinstance(raw.failure, BrokenPipeError):
        raise raw.failure


def open_missing() -> None:
    """Open the null device for a closed stdout or stderr (`>&-`), so that no socket gets its number."""
    while (descriptor := os.open(os.devnull, os.O_RDWR)) <= 2:
        os.set_inheritable(descriptor, True)  # noqa: FBT003 - also for the node that this process may become
    os.close(descriptor)
    for name, number in (("stdout", 1), ("stderr", 2)):
        if getattr(sys, name) is None:
            setattr(sys, name, os.fdopen(number, "w", closefd=False))


def check_reader(*, socket: Any = None, timeout_s: float = 0.0) -> None:
    """Wait until `socket` is readable, or for the timeout; raises OutputClosed if the reader of stdout leaves."""
    if (stdout := _descriptor(sys.stdout)) is None:
        return
    waiting = select.poll()
    waiting.register(stdout, 0)  # poll always reports errors
    if socket is not None:
        waiting.register(socket, select.POLLIN)
    if dict(waiting.poll(timeout_s * 1000)).get(stdout, 0) & (select.POLLERR | select.POLLHUP):
        raise OutputClosed


def _descriptor(stream: TextIO) -> int | None:
    try:
        return stream.fileno()
    except io.UnsupportedOperation:
        return None
