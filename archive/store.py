"""A store as an interface: files by key, written whole and read by ranges.

A key is a path with slashes, without a leading one. Every failure is a `StoreError`, never an OSError, so that a store
can't take a log directory offline (R4). No message contains a secret.
"""

from collections.abc import AsyncIterator, Callable, Sequence
from typing import NamedTuple, Protocol

from wire.record_batch import Buffer


class StoreError(Exception):
    """The store did not do what was asked, or the outcome is unknown. The message names the file and the cause."""


class MissingFileError(StoreError):
    """The store answers, but has no such file."""


class DamagedFileError(StoreError):
    """A file is cut, has changed, or is not the one that its name promises."""


class NewerFormatError(StoreError):
    """A later version of Kraft wrote the file."""


class DeniedError(StoreError):
    """The store knows the keys, but they lack the right for what was asked."""


class Patience(NamedTuple):
    """For how long a store repeats a request while its server is busy or can't be reached."""

    limit_s: float
    on_delay: Callable[[StoreError], None] = lambda _: None
    """Called with the latest failure when a request has been repeated for some seconds."""


class Store(Protocol):
    @property
    def url(self) -> str:
        """The store's URL, for messages."""
        ...

    async def put(self, key: str, data: Buffer) -> None:
        """Write a file, whole or not at all, and durably; it replaces one of that key."""
        ...

    async def create(self, key: str, data: Buffer) -> bool:
        """As `put`, but only if the key is free; False if it has other content. Only its owner may read the file."""
        ...

    async def read(self, key: str, start: int = 0, end: int | None = None) -> bytes:
        """The bytes from `start` to `end`, by default all; raises DamagedFileError if the file ends before `end`."""
        ...

    def list(self, prefix: str) -> AsyncIterator[str]:
        """The keys beneath a prefix that is empty or ends with a slash; those of one folder follow each other."""
        ...

    async def sizes(self, prefix: str) -> dict[str, int]:
        """The size in bytes of each file beneath such a prefix, by key."""
        ...

    async def delete(self, keys: Sequence[str]) -> None:
        """Delete files; a missing one is no error."""
        ...


def missing_file(store: Store, key: str) -> MissingFileError:
    return MissingFileError(f"{key} is missing in {store.url}")


def cut_file(store: Store, key: str, end: int) -> DamagedFileError:
    return DamagedFileError(f"{key} in {store.url} is damaged: it ends before byte {end}")
