"""A progress line on stderr, if that is a terminal."""

import os
import shutil
import sys
import time
from types import TracebackType
from typing import Final, Self

from cli.terminal.invocation import Invocation
from cli.terminal.plain_text import own_controls

FIRST_AFTER_S: Final = 0.5  # no progress line for fast commands
INTERVAL_S: Final = 0.1
_CLEAR: Final = own_controls("\r\x1b[K")


class StatusLine:
    """A progress line on stderr.

    It is overwritten at most ten times a second, and erased when its `with` block ends.
    """

    def __init__(self, invocation: Invocation, *, reads: int | None = None) -> None:
        """Create the progress line.

        `reads` is a file descriptor that the command reads. If that is a terminal, no progress is shown.
        """
        self.enabled = sys.stderr.isatty() and not invocation.quiet and not (reads is not None and os.isatty(reads))
        self._next_s = time.monotonic() + FIRST_AFTER_S
        self._is_shown = False

    @property
    def is_due(self) -> bool:
        """Whether `show` would display a text at this moment. Check this before you compute an expensive text."""
        return self.enabled and time.monotonic() >= self._next_s

    def show(self, text: str) -> None:
        """Replace the line's text, or do nothing if no update is due."""
        if self.is_due:
            columns = shutil.get_terminal_size().columns
            sys.stderr.write(f"{_CLEAR}{text[: columns - 1]}")  # a wrapped line can't be erased
            sys.stderr.flush()
            self._is_shown = True
            self._next_s = time.monotonic() + INTERVAL_S

    def clear(self) -> None:
        """Erase the line; call it before other output."""
        if self._is_shown:
            sys.stderr.write(_CLEAR)
            sys.stderr.flush()
            self._is_shown = False

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        self.clear()
