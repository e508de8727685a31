"""A TLS context for asyncio that picks up changed certificate files. Open connections are not affected.

Changed files give a whole new context. OpenSSL keeps one certificate for each kind of key and never forgets an
authority, so a context that only loaded the files again would go on with the old certificates and authorities.
"""

import os
import ssl
from collections.abc import Callable, Iterable, Mapping
from typing import Any, Self

from runtime.tls.refused_handshakes import RefusedHandshakes

Version = tuple[int, int, int] | None
"""A file's inode, size and change time, which differ after every write or replacement; None if the file is missing."""


class RenewedContext(ssl.SSLContext):
    """A TLS context that hands each new connection to the context `current`, which it rebuilds when files change.

    Settings on this object itself have no effect. Use it on one loop only. `build` reads `files` and returns a context.
    If `build` fails in the constructor, the error is raised. If it fails later, the error is kept in `failure` and the
    old context goes on serving. `link` names the listener or the purpose in log messages.
    """

    def __new__(cls, *_: Any, **__: Any) -> Self:
        return super().__new__(cls, ssl.PROTOCOL_TLS_CLIENT)

    def __init__(self, link: str, build: Callable[[], ssl.SSLContext], files: Iterable[str] = ()) -> None:
        self._build = build
        self._refusals = RefusedHandshakes(link)
        self.versions: Mapping[str, Version] = _versions(files)
        """The version that each file had when `current` was built, by the file's name."""
        self.current = self._refusals.watch(build())
        self.failure: str | None = None
        """Why the last rebuild failed, for example because the files were being replaced; None if it succeeded."""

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
            self.versions = found
            self.failure = None

    def wrap_bio(self, *arguments: Any, **options: Any) -> ssl.SSLObject:
        self.renew()
        return self.current.wrap_bio(*arguments, **options)


def _versions(files: Iterable[str]) -> dict[str, Version]:
    return {file: _version(file) for file in files}


def _version(file: str) -> Version:
    try:
        found = os.stat(file)  # noqa: PTH116 - runs for each connection
    except OSError:
        return None
    return found.st_ino, found.st_size, found.st_ctime_ns
