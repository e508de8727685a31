"""A store in a local or mounted folder.

It has its own threads, so a mount that hangs delays no other work.

A file is written and synced under a temporary name, and gets its real name only then. So a crash leaves no partial file
under a real name. Only `make_folder` and `lock` create the store's folder. If the folder is missing at any other time,
that is an error, because its mount may be lost.
"""

import asyncio
import contextlib
import errno
import fcntl
import os
import secrets
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from pathlib import Path
from typing import Final, TypeVar

from archive.store import ListedFile, LockedError, StoreError, missing_file, truncated_file
from logstore.storage import PosixStorage, write_fully
from runtime.background.thread_pool import ThreadPool
from runtime.system.syncs import sync_file
from wire.record_batch import Buffer

T = TypeVar("T")
_DISK: Final = PosixStorage()
_NO_HARD_LINKS: Final = frozenset({errno.EPERM, errno.ENOTSUP, errno.ENOSYS})
_WRITE_ATTEMPTS: Final = 3
_THREADS: Final = 8
_PRIVATE_FILE: Final = 0o600


class FolderStore:
    has_server: Final = False

    def __init__(self, path: str, *, is_private: bool = False) -> None:
        """With `is_private`, only their owner can read new files and folders. A secret file is always private."""
        self._root = Path(path).absolute()
        self._file_mode = _PRIVATE_FILE if is_private else 0o644
        self._folder_mode = 0o700 if is_private else 0o777
        self._threads = ThreadPool(_THREADS, "folder-store")

    @property
    def url(self) -> str:
        return str(self._root)

    def url_of(self, key: str) -> str:
        return f"{self.url}/{key}"

    async def is_missing(self) -> bool:
        return not await self._run("list", "the files", self._root.is_dir)

    async def make_folder(self) -> None:
        await asyncio.get_running_loop().run_in_executor(self._threads, self._make_root)

    def _make_root(self) -> None:
        try:
            if not self._root.is_dir():
                self._root.mkdir(self._folder_mode)
                _DISK.fsync_directory(str(self._root.parent))
        except OSError as error:
            raise StoreError(f"cannot create the folder {self.url}: {error.strerror}") from error

    @contextlib.contextmanager
    def lock(self, key: str, *, label: str) -> Iterator[None]:
        self._make_root()
        path = self._root / key
        with contextlib.ExitStack() as opened:
            try:
                path.parent.mkdir(parents=True, exist_ok=True)
                fcntl.flock(opened.enter_context(path.open("ab")), fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                raise LockedError(f"{label} is locked") from None
            except OSError as error:
                raise StoreError(f"cannot write to {label}: {error.strerror}") from error
            yield

    async def honours_conditions(self, folder: str = "") -> bool:  # noqa: ARG002 - as in `Store`
        return True

    async def put(self, key: str, data: Buffer) -> None:
        await self._run("write", key, lambda: self._write(key, data, mode=self._file_mode, publish=Path.replace))

    async def create(self, key: str, data: Buffer, *, is_secret: bool = True) -> bool:
        def create() -> bool:
            try:
                self._write(key, data, mode=_PRIVATE_FILE if is_secret else self._file_mode, publish=_link)
            except FileExistsError:
                return (self._root / key).read_bytes() == data
            return True

        return await self._run("write", key, create)

    async def move(self, key: str, new_key: str) -> None:
        def move() -> None:
            try:
                (self._root / key).replace(self._root / new_key)
            except FileNotFoundError:
                self._check_root()
                raise missing_file(self, key) from None
            for moved in (new_key, key):
                _DISK.fsync_directory(str((self._root / moved).parent))

        await self._run("move", key, move)

    async def read(self, key: str, start: int = 0, end: int | None = None) -> bytes:
        def read() -> bytes:
            try:
                with (self._root / key).open("rb") as file:
                    file.seek(start)
                    data = file.read(-1 if end is None else end - start)
            except FileNotFoundError:
                self._check_root()
                raise missing_file(self, key) from None
            if end is not None and len(data) < end - start:
                raise truncated_file(self, key, end)
            return data

        return await self._run("read", key, read)

    async def drop_from_cache(self, key: str) -> None:
        def drop() -> None:
            # The read reports any failure. macOS lacks the call.
            with contextlib.suppress(OSError, AttributeError), (self._root / key).open("rb") as file:
                os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)

        await self._run("read", key, drop)

    async def list(self, prefix: str) -> AsyncIterator[str]:
        folders = [prefix]
        while folders:
            for name in await self._keys_in(folders.pop()):
                if name.endswith("/"):
                    folders.append(name)
                else:
                    yield name

    async def folders(self, prefix: str) -> Sequence[str]:
        return [key[len(prefix) : -1] for key in await self._keys_in(prefix) if key.endswith("/")]

    async def _keys_in(self, folder: str) -> Sequence[str]:
        """Return the keys of what lies directly in `folder`. The key of a folder ends with a slash."""

        def scan() -> Sequence[str]:
            try:
                with os.scandir(self._root / folder) as entries:
                    return [folder + entry.name + ("/" if entry.is_dir() else "") for entry in entries]
            except FileNotFoundError:
                self._check_root()
                return ()

        return await self._run("list", folder or "the files", scan)

    async def sizes(self, prefix: str) -> dict[str, int]:
        def measure() -> dict[str, int]:
            sizes = {}
            for key in keys:
                with contextlib.suppress(FileNotFoundError):  # deleted or renamed since the listing
                    sizes[key] = (self._root / key).stat().st_size
            return sizes

        keys = [key async for key in self.list(prefix)]
        return await self._run("list", prefix or "the files", measure) if keys else {}

    async def archivable_files(self, prefix: str) -> Sequence[ListedFile]:  # noqa: ARG002 - as in `Store`
        return ()

    async def delete(self, keys: Sequence[str]) -> None:
        def delete() -> None:
            self._check_root()
            for key in keys:
                (self._root / key).unlink(missing_ok=True)
            for folder in {Path(key).parent for key in keys}:
                with contextlib.suppress(OSError):  # it is not empty
                    # The slice spares the root and the folder directly beneath it, such as `topics`.
                    for emptied in (folder, *folder.parents)[:-2]:
                        (self._root / emptied).rmdir()

        await self._run("delete", "files", delete)

    async def _run(self, verb: str, key: str, work: Callable[[], T]) -> T:
        try:
            return await asyncio.get_running_loop().run_in_executor(self._threads, work)
        except OSError as error:
            raise StoreError(f"cannot {verb} {key} in {self.url}: {error.strerror}") from error

    def _check_root(self) -> None:
        if not self._root.is_dir():
            raise StoreError(f"the folder {self.url} does not exist: check the path, and that it is mounted")

    def _write(self, key: str, data: Buffer, *, mode: int, publish: Callable[[Path, Path], object]) -> None:
        """Write and sync a temporary file, and then call `publish` to give that file the name `key`."""
        path = self._root / key
        temporary = path.with_name(f"{path.name}.{secrets.token_hex(4)}.tmp")
        handle = self._open_new(temporary, mode)
        try:
            try:
                write_fully(_DISK, handle, data, 0)
                sync_file(handle)
            finally:
                os.close(handle)
            publish(temporary, path)
        finally:
            temporary.unlink(missing_ok=True)
        # Sync every folder of the path, because another thread may have created a folder and not synced its name yet.
        for folder in Path(key).parents:
            _DISK.fsync_directory(str(self._root / folder))

    def _open_new(self, path: Path, mode: int) -> int:
        """Create the file, and any missing folders beneath the root, and return the file's descriptor.

        It makes several attempts, because `delete` may remove an empty folder before the file is created in it.
        """
        flags = os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC
        for _ in range(_WRITE_ATTEMPTS):
            with contextlib.suppress(FileNotFoundError):
                return os.open(path, flags, mode)
            self._check_root()
            with contextlib.suppress(FileNotFoundError):
                for folder in reversed(path.relative_to(self._root).parents[:-1]):
                    (self._root / folder).mkdir(self._folder_mode, exist_ok=True)
        return os.open(path, flags, mode)


def _link(temporary: Path, path: Path) -> None:
    """Give the temporary file the name `path`, or raise FileExistsError if that name is taken.

    A hard link does this atomically. Without hard links (exFAT), the check and the rename are two steps.
    """
    try:
        os.link(temporary, path)
    except OSError as error:
        if error.errno not in _NO_HARD_LINKS:
            raise
        if path.exists():
            raise FileExistsError(errno.EEXIST, os.strerror(errno.EEXIST)) from None
        temporary.replace(path)
