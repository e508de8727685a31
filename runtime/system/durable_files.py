"""Writes the small files that a start needs, such as settings, identities and keys, and creates their folders.

When a function returns, its result survives a power failure. Before that, a power failure leaves the old content or the
new one. All functions raise an OSError that names the file. Logs and Raft's journal take the same steps through their
own interfaces to the disk, which the simulator replaces.
"""

import errno
import os
import stat
from pathlib import Path
from typing import BinaryIO, Final

from runtime.system.file_errors import naming_file
from runtime.system.syncs import sync_file

PRIVATE: Final = 0o600
"""The mode for keys and passwords."""
_NOT_REPLACEABLE: Final = frozenset({errno.EACCES, errno.EPERM, errno.EBUSY, errno.EROFS})


def write_file(path: Path, content: bytes, *, mode: int = 0o644, like: os.stat_result | None = None) -> None:
    """Replace a file, or a symbolic link, atomically and durably.

    The file gets `mode` less the umask, or else the owner and the mode of `like`. It has them before its first byte.
    """
    # The name is hidden, so that a folder with the remains of an interrupted write still counts as empty.
    temporary = path.with_name(f".{path.name}.tmp")
    temporary.unlink(missing_ok=True)
    descriptor = os.open(temporary, os.O_WRONLY | os.O_CREAT | os.O_EXCL, mode if like is None else PRIVATE)
    try:
        with naming_file(path), os.fdopen(descriptor, "wb") as file:
            if like is not None:
                _copy_permissions(like, descriptor)
            _write_and_sync(file, content)
        temporary.replace(path)
    except BaseException:
        temporary.unlink(missing_ok=True)
        raise
    sync_folder(path.parent)


def write_settings(path: Path, text: str) -> None:
    """Do `write_file` for a file that operators edit, which keeps its owner, its mode and a symbolic link to it.

    Some files can be written but not replaced, such as another user's file or one that is mounted into a container.
    Those are overwritten, which is durable but not atomic.
    """
    target = Path(os.path.realpath(path))
    content = text.encode()
    former = target.stat() if target.exists() else None
    try:
        write_file(target, content, mode=0o666, like=former)
    except OSError as error:
        if former is None or error.errno not in _NOT_REPLACEABLE:
            raise
        with naming_file(target), target.open("wb") as file:
            _write_and_sync(file, content)


def make_folder(folder: Path, *, mode: int = 0o777) -> None:
    """Create a folder with its parents unless it exists, so that a power failure can't remove them (S1)."""
    missing = [path for path in (folder, *folder.parents) if not path.exists()]
    folder.mkdir(mode, parents=True, exist_ok=True)
    for made in missing:
        sync_folder(made.parent)


def sync_folder(folder: Path | str) -> None:
    """Return when the names in a folder are on the disk."""
    descriptor = os.open(folder, os.O_RDONLY | os.O_DIRECTORY)
    try:
        with naming_file(folder):
            sync_file(descriptor)
    finally:
        os.close(descriptor)


def _copy_permissions(former: os.stat_result, descriptor: int) -> None:
    """Change only what differs, because a mount with one owner and one mode for all its files refuses both calls."""
    new = os.fstat(descriptor)
    if (new.st_uid, new.st_gid) != (former.st_uid, former.st_gid):
        os.fchown(descriptor, former.st_uid, former.st_gid)
    if new.st_mode != former.st_mode:
        os.fchmod(descriptor, stat.S_IMODE(former.st_mode))


def _write_and_sync(file: BinaryIO, content: bytes) -> None:
    file.write(content)
    file.flush()
    sync_file(file.fileno())


def close_to_others(path: Path) -> None:
    """Close a file or folder to all accounts outside its group, unless it has another owner."""
    status = path.stat()
    if status.st_mode & stat.S_IRWXO and status.st_uid == os.geteuid():
        path.chmod(stat.S_IMODE(status.st_mode) & ~stat.S_IRWXO)
