"""Gets a client's tokens from a function or a file, and bridges a short failure of either with the last token.

Invariant: no error and no log line shows a token, or the message of the function's error, which may contain a secret.
"""

from __future__ import annotations

import base64
import json
import math
import time
from pathlib import Path
from typing import TYPE_CHECKING, Final

from kraft_log._clock import monotonic
from kraft_log.core.access.saved_text import decode_text
from kraft_log.core.access.secret import Secret

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

RETRY_S: Final = 1.0
SLOW_FAILURE_FACTOR: Final = 4
"""After a slow failure the pause is this many times as long, so that heartbeats do not all wait for the provider."""
FILE_BYTES_MAX: Final = 1 << 18


def checked_token(text: str) -> Secret:
    """Return the token without the white space around it. Raises ValueError if no header could carry it."""
    token = Secret(text.strip())
    if not (token.isascii() and token.isprintable()):  # the HTTP library would quote it in its error
        raise ValueError("the token must be one line of ASCII")
    return token


def has_expired(token: str) -> bool:
    """Whether the token's claim `exp` has passed. If the token does not show that claim, only a server can judge."""
    try:
        return float(json.loads(base64.urlsafe_b64decode(token.split(".")[1] + "=="))["exp"]) <= time.time()
    except (ValueError, LookupError, TypeError, OverflowError):
        return False


class LastToken:
    """The last token of one worker, consumer or reader. They share none, because the function may choose the user."""

    def __init__(self) -> None:
        self._token: str | None = None
        self._retry_s = -math.inf
        """While the function fails: the monotonic time before which it is not called again."""

    async def renew(self, fetch: Callable[[], Awaitable[str]]) -> str:
        """Return a token from `fetch`. If that raises, return the last token while it is valid, and else raise too."""
        began_s = monotonic()
        if began_s < self._retry_s and self._token and not has_expired(self._token):
            return self._token
        try:
            self._token = await fetch()
        except Exception as error:
            if not self._token or has_expired(self._token):
                raise
            if self._retry_s == -math.inf:
                import logging  # noqa: PLC0415 - slow to import, and every command imports this module

                text = "the token function has raised %s: using the last token until it expires"
                logging.getLogger("kraft_log").warning(text, type(error).__name__)
            now_s = monotonic()
            self._retry_s = now_s + max(RETRY_S, SLOW_FAILURE_FACTOR * (now_s - began_s))
        else:
            self._retry_s = -math.inf
        return self._token


class TokenFile:
    """A file whose token another program replaces from time to time, as Kubernetes does."""

    def __init__(self, path: str) -> None:
        self.path = Path(path).absolute()
        self._token = ""

    def read(self) -> str:
        """Return the file's present token. Raises ValueError if it has none, and the last one has expired.

        The file may be missing or empty for a moment while it is replaced. A pipe is read only once.
        """
        try:
            if not self._token or self.path.is_file() or not self.path.exists():
                self._token = self._read()
        except (OSError, ValueError) as error:
            if not self._token or has_expired(self._token):
                raise ValueError(f"the token file {self.path}: {getattr(error, 'strerror', error)}") from None
        return self._token

    def _read(self) -> str:
        with self.path.open("rb") as file:
            token = checked_token(decode_text(file.read(FILE_BYTES_MAX)))
        if not token:
            raise ValueError("it is empty")
        return token
