"""A full-screen display that is refreshed in place, and that reads the keys which the operator presses.

It uses the terminal's alternate screen, so that the earlier output comes back when the display ends. Invariant:
whatever fails, the terminal is restored when the command ends or is stopped (Ctrl-C, Ctrl-Z, SIGTERM).
"""

import os
import select
import shutil
import signal
import sys
import termios
import tty
from collections.abc import Sequence
from types import FrameType, TracebackType
from typing import Any, Final, Self

from cli.terminal.plain_text import clip, for_display

_ENTER: Final = "\x1b[?1049h\x1b[?25l\x1b[?7l"
"""Switches to the alternate screen, hides the cursor and turns off line wrapping. `_LEAVE` undoes that."""
_LEAVE: Final = "\x1b[?7h\x1b[?25h\x1b[?1049l"
_BEGIN: Final = "\x1b[?2026h\x1b[H"
"""Starts a frame at the top left corner. A terminal with synchronized output shows the whole frame at `_END`."""
_CLEAR_LINE: Final = "\x1b[2K"
_END: Final = "\x1b[?2026l"


def can_redraw() -> bool:
    """Whether stdout is a terminal that can show a `Screen`."""
    return sys.stdout.isatty() and os.environ.get("TERM", "dumb") != "dumb"


class Screen:
    """The whole terminal as a display.

    Use it as a context manager, and in the main thread because it sets signal handlers.
    """

    def __init__(self) -> None:
        self._keyboard = sys.stdin.fileno() if sys.stdin is not None and sys.stdin.isatty() else None
        self._modes: list[Any] | None = None
        self._handlers: dict[int, Any] = {}
        self._wake = -1
        self._woken = -1

    def __enter__(self) -> Self:
        """Take over the terminal."""
        # Python writes a byte to this pipe for each signal, which ends the `select` in `read_keys`.
        self._wake, self._woken = os.pipe()
        os.set_blocking(self._woken, False)
        signal.set_wakeup_fd(self._woken, warn_on_full_buffer=False)
        handlers = {signal.SIGWINCH: _ignore, signal.SIGTSTP: self._suspend, signal.SIGTERM: _end}
        self._handlers = {number: signal.signal(number, handler) for number, handler in handlers.items()}
        self._take()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        """Restore the terminal and the previous signal handlers."""
        try:
            self._give_back()
        finally:
            for number, handler in self._handlers.items():
                signal.signal(number, handler)
            signal.set_wakeup_fd(-1)
            os.close(self._wake)
            os.close(self._woken)

    @property
    def columns(self) -> int:
        return shutil.get_terminal_size().columns

    @property
    def rows(self) -> int:
        return shutil.get_terminal_size().lines

    def show(self, lines: Sequence[str]) -> None:
        """Replace the screen's content by these lines. Text beyond the last row or column is left out."""
        rows = self.rows
        columns = self.columns
        shown = [*lines[:rows], *[""] * (rows - len(lines))]
        _write(_BEGIN + "\n".join(_CLEAR_LINE + clip(for_display(line), columns) for line in shown) + _END)

    def read_keys(self, timeout_s: float) -> str:
        """Wait for keys and return them. Return an empty string after the timeout, or when the terminal is resized."""
        watched = [self._wake] if self._keyboard is None else [self._wake, self._keyboard]
        ready, _, _ = select.select(watched, [], [], timeout_s)
        if self._wake in ready:
            os.read(self._wake, 64)
        if self._keyboard not in ready:
            return ""
        typed = os.read(self._keyboard, 64)
        if not typed:  # the end of stdin
            self._keyboard = None
        return typed.decode(errors="replace")

    def _take(self) -> None:
        if self._keyboard is not None:
            self._modes = termios.tcgetattr(self._keyboard)
            tty.setcbreak(self._keyboard)
        _write(_ENTER)

    def _give_back(self) -> None:
        if self._keyboard is not None and self._modes is not None:
            termios.tcsetattr(self._keyboard, termios.TCSADRAIN, self._modes)
        _write(_LEAVE)

    def _suspend(self, _number: int, _frame: FrameType | None) -> None:
        """Handle Ctrl-Z: restore the terminal, stop this process, and take the terminal again after `fg`."""
        self._give_back()
        os.kill(os.getpid(), signal.SIGSTOP)
        self._take()


def _write(text: str) -> None:
    """Write to stdout without escaping control characters. `Screen.show` has already escaped the text of its lines."""
    sys.stdout.flush()
    sys.stdout.buffer.write(text.encode(sys.stdout.encoding, "backslashreplace"))
    sys.stdout.buffer.flush()


def _ignore(_number: int, _frame: FrameType | None) -> None:
    """Handle SIGWINCH by doing nothing. A handler must exist so that the signal wakes `Screen.read_keys`."""


def _end(number: int, _frame: FrameType | None) -> None:
    """Handle SIGTERM by raising SystemExit, so that `Screen.__exit__` restores the terminal."""
    sys.exit(128 + number)
