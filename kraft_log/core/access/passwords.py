"""Follows a password's file, so that the password can change under a running program.

A new password is used only after a 401. So the file may get it at any time before the cluster does.
"""

from __future__ import annotations

import contextlib
import math
from pathlib import Path
from typing import Final

from kraft_log._clock import monotonic
from kraft_log.core.access.saved_text import BYTE_ORDER_MARK
from kraft_log.core.access.search import read_password
from kraft_log.core.access.secret import Secret

SPREAD_S: Final = 2.0
"""For how long a 401 for a new password is retried, because it may come from a node that lags behind the others."""


class Password:
    """A user's present password. Any thread may call it."""

    def __init__(self, text: str, file: str | Path | None = None) -> None:
        self.text = self.former_text = Secret(text)
        self.file = Path(file).absolute() if file and Path(file).is_file() else None
        """Where a new password may appear. A pipe does not count, because reading it again could block for ever."""
        self._changed_s = -math.inf

    def read_again(self) -> None:
        """Take the file's password if it is a new one."""
        if (text := self._read_file()) and text != self.text.removeprefix(BYTE_ORDER_MARK):
            self._changed_s = monotonic()
            self.former_text, self.text = self.text, text

    def secrets(self) -> list[Secret]:
        """Return the former password, the present one, and the next one, which a job may have read from the file."""
        return [self.former_text, self.text, self._read_file() or self.text]

    def _read_file(self) -> Secret | None:
        """Return the file's password, or None if the file is missing or empty, as while it is being replaced."""
        with contextlib.suppress(OSError, ValueError):
            if self.file is not None and self.file.is_file():
                return Secret((read_password(self.file, {}) or "").removeprefix(BYTE_ORDER_MARK))
        return None

    def is_new_at(self, time_s: float) -> bool:
        """Whether the password has changed after this monotonic time, or just before it."""
        return time_s < self._changed_s + SPREAD_S
