"""A TLS context for asyncio that follows its files: a new connection uses them as they are, and open ones stay.

Changed files give a whole new context. OpenSSL keeps one certificate for each kind of key and never forgets an
authority, so a context that loaded them again would go on with the old ones.
"""

import os
import ssl
from collections.abc import Callable, Iterable, Mapping
from typing import Any, Self

from kraft.tls.refused_handshakes import RefusedHandshakes

Version = tuple[int, int, int] | None
"""Changes with every write or replacement of a file; None if there is no file."""


class RenewedContext(ssl.SSLContext):
    """Hands each connection to `current`; its own settings have no effect. Use it on one loop only.

    `build` reads `files` and returns a context. The constructor passes its errors on; later ones become `failure`.
    `link` names the listener or the use in the log.
    """

    def __new__(cls, *_: Any, **__: Any) -> Self:
        return super().__new__(cls, ssl.PROTOCOL_TLS_CLIENT)

    def __init__(self, link: str, build: Callable[[], ssl.SSLContext], files: Iterable[str] = ()) -> None:
        self._build = build
        self._refusals = RefusedHandshakes(link)
        self.versions: Mapping[str, Version] = _versions(files)
        """The files that `current` was built from."""
        self.current = self._refusals.watch(build())
        self.on_connection: Callable[[ssl.SSLContext], None] | None = None
        """May change the context before each connection."""
        self.failure: str | None = None
        """Why the files can't be used as they are, for example while they are being replaced."""

    def renew(self, *, is_forced: bool = False) -> None:
        """Build the context again if its files have changed. If that fails, the next call tries again."""
        found = _versions(self.versions)
        if found == self.versions and not is_forced and self.failure is None:
            return
        try:
            self.current = self._refusals.watch(self._build())
        except Exception as error:  # noqa: BLE001 - whatever is wrong with the files, the old certificate still serves
            self.failure = str(error)
        else:
            self.versions, self.failure = found, None

    def wrap_bio(self, *arguments: Any, **options: Any) -> ssl.SSLObject:
        self.renew()
        if self.on_connection is not None:
            self.on_connection(self.current)
        return self.current.wrap_bio(*arguments, **options)


def _versions(files: Iterable[str]) -> dict[str, Version]:
    return {file: _version(file) for file in files}


def _version(file: str) -> Version:
    try:
        found = os.stat(file)  # noqa: PTH116 - runs for each connection
    except OSError:
        return None
    return found.st_ino, found.st_size, found.st_ctime_ns
