"""A store as an interface: files by key, written whole and read by ranges.

A key is a path with slashes, without a leading one. Every failure is a `StoreError`, never an OSError, so that a store
can't take a log directory offline (R4). No message contains a secret.
"""

from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import AbstractContextManager
from typing import NamedTuple, Protocol

from wire.record_batch import Buffer


class StoreError(Exception):
    """The store did not do what was asked, or the outcome is unknown. The message names the file and the cause."""


class MissingFileError(StoreError):
    """The store answers, but has no such file."""


class DamagedFileError(StoreError):
    """A file is truncated, fails its CRC check, or has other content than its name promises."""


class TruncatedFileError(DamagedFileError):
    """A file ends too early. Unlike other damage, this shows in a listing of the files with their sizes."""


class ArchivedFileError(StoreError):
    """A bucket lists the file, but refuses to deliver it until an operator has fetched it from an archive class."""


class NewerFormatError(StoreError):
    """A later version of Kraft wrote the file."""


class DeniedError(StoreError):
    """The store accepts the access keys, but they do not have the right for this request."""


class LockedError(StoreError):
    """Another process, or another caller in this process, holds the lock."""


class ListedFile(NamedTuple):
    key: str
    size_bytes: int


class RetryLimits(NamedTuple):
    """For how long a store repeats a request while its server is busy or can't be reached."""

    limit_s: float
    on_delay: Callable[[StoreError], None] = lambda _: None
    """A callback that gets the latest failure when a request has been retried for some seconds."""


class Store(Protocol):
    @property
    def url(self) -> str:
        """The store's URL, for messages."""
        ...

    @property
    def has_server(self) -> bool:
        """Whether requests go to a server. They may then cost money, and are retried while that server is away."""
        ...

    def url_of(self, key: str) -> str:
        """Return the URL of a file or a folder in the store, for messages."""
        ...

    async def is_missing(self) -> bool:
        """Return whether the store is a folder that `make_folder` has yet to create."""
        ...

    async def make_folder(self) -> None:
        """Create the store's folder durably, unless it exists. Its parent must exist. A bucket needs no folder."""
        ...

    def lock(self, key: str, *, label: str) -> AbstractContextManager[None]:
        """Hold the lock with this key until the block or the process ends, and create the folders that it needs.

        Raises LockedError if the lock is taken. `label` names what the lock protects, for messages. A bucket has no
        locks and lets every caller in, so a lock may only refuse early what `create` would refuse later.
        """
        ...

    async def honours_conditions(self, folder: str = "") -> bool:
        """Check that `create` refuses a key that is taken, and return False if it overwrites the file instead.

        The check may leave a small file in `folder`, which is empty or ends with a slash.
        """
        ...

    async def put(self, key: str, data: Buffer) -> None:
        """Write a file durably, either whole or not at all. It replaces any file with the same key."""
        ...

    async def create(self, key: str, data: Buffer, *, is_secret: bool = True) -> bool:
        """Write a file as `put` does, but only if the key is free.

        Return False if the key already has other content, and True if it has the same content. In a folder, only the
        user who owns the file may read it, if it `is_secret`.
        """
        ...

    async def move(self, key: str, new_key: str) -> None:
        """Give a file that is not empty a new key, durably. It replaces any file there. Raises MissingFileError.

        After a failure, the whole file has one of the keys, or both. In a folder, the new key's folder must exist.
        """
        ...

    async def read(self, key: str, start: int = 0, end: int | None = None) -> bytes:
        """The bytes from `start` to `end`, by default all; raises DamagedFileError if the file ends before `end`."""
        ...

    async def drop_from_cache(self, key: str) -> None:
        """Have this machine forget the file's content, so that the next read shows what is really stored."""
        ...

    def list(self, prefix: str) -> AsyncIterator[str]:
        """Yield the keys of all files beneath `prefix`, which is empty or ends with a slash.

        The keys of one folder are yielded together.
        """
        ...

    async def folders(self, prefix: str) -> Sequence[str]:
        """Return the names of the folders directly beneath `prefix`, which ends with a slash. No file is listed.

        Some servers also name a folder whose last file was deleted.
        """
        ...

    async def sizes(self, prefix: str) -> dict[str, int]:
        """Return the size in bytes of each file beneath `prefix`, by key. The prefix is empty or ends with a slash."""
        ...

    async def archivable_files(self, prefix: str) -> Sequence[ListedFile]:
        """Return the files beneath `prefix` that a lifecycle rule could archive, oldest first. A folder has none."""
        ...

    async def delete(self, keys: Sequence[str]) -> None:
        """Delete files; a missing one is no error."""
        ...


def missing_file(store: Store, key: str) -> MissingFileError:
    return MissingFileError(f"{key} is missing in {store.url}")


def truncated_file(store: Store, key: str, end: int) -> TruncatedFileError:
    return TruncatedFileError(f"{key} in {store.url} is damaged: it ends before byte {end}")
