"""Create the file `redo-log`, and change its header. All functions block, raise OSError, and may run in any thread.

The header has two copies, which are written one after the other. The first copy counts if it is intact. So a torn write
leaves the old or the new header, and damage to one copy changes nothing.

A directory that has had a redo log always has the file, because a missing file means damage. While the redo log is
turned off, the file has only its header.
"""

from __future__ import annotations

from contextlib import contextmanager
from typing import TYPE_CHECKING, Final

from logstore.files.deletion import unlink_all
from logstore.redo.frames import (
    BLOCK_BYTES,
    NO_SALT,
    RING_START,
    Frame,
    Header,
    encode_frame,
    encode_header,
)
from logstore.storage import aligned_buffer, parent_directory, write_durably
from runtime.system.file_errors import naming_file

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator

    from logstore.storage import Storage

FIRST_FRAME: Final = Frame(position=RING_START, sequence=1, tail=1, last_void=0, body_bytes=0)
"""The empty frame with which each use of the ring begins, so that a ring in use without any frame is damaged."""
FILL_BYTES: Final = 1 << 20
"""The size of each write that fills a new file. The syncs of the logs can run between these writes."""


@contextmanager
def _durable_writes(storage: Storage, path: str) -> Iterator[Callable[[bytes, int], None]]:
    """Yield a function that writes whole blocks at a position of the file, and returns when they are durable."""
    file = storage.open_durable(path)
    buffer = aligned_buffer(FILL_BYTES)

    def write(blocks: bytes, position: int) -> None:
        buffer[: len(blocks)] = blocks
        write_durably(storage, file, buffer[: len(blocks)], position)

    try:
        with naming_file(path):
            yield write
    finally:
        storage.close(file.handle)


def create_ring(storage: Storage, path: str, size_bytes: int, is_cancelled: Callable[[], bool] = bool) -> bool:
    """Atomically replace the file by an unused ring of this size. Return False if that was cancelled.

    Every block is written now, so that a later write changes nothing but its own blocks, and is one operation.
    """
    temporary = f"{path}.tmp"
    unlink_all(storage, [temporary])
    try:
        storage.close(storage.open(temporary, create=True))
        with _durable_writes(storage, temporary) as write:
            write(2 * encode_header(Header(size_bytes, NO_SALT)), 0)
        if not zero_ring(storage, temporary, size_bytes, is_cancelled):
            return False
        storage.rename(temporary, path)
    finally:
        unlink_all(storage, [temporary])
    storage.fsync_directory(parent_directory(path))
    return True


def zero_ring(storage: Storage, path: str, size_bytes: int, is_cancelled: Callable[[], bool]) -> bool:
    """Write zeros to all of an unused ring except its header. Return False if that was cancelled."""
    with _durable_writes(storage, path) as write:
        for position in range(RING_START, size_bytes, FILL_BYTES):
            if is_cancelled():
                return False
            write(bytes(min(FILL_BYTES, size_bytes - position)), position)
    return True


def begin_use(storage: Storage, path: str, header: Header) -> None:
    """Take an unused ring into use with a new salt. The next frame follows `FIRST_FRAME`."""
    with _durable_writes(storage, path) as write:
        write(bytes(encode_frame(memoryview(bytearray(BLOCK_BYTES)), header.salt, FIRST_FRAME, b"")), RING_START)
        write(encode_header(header), 0)
        write(encode_header(header), BLOCK_BYTES)


def end_use(storage: Storage, path: str, size_bytes: int, *, second_first: bool = False) -> None:
    """Declare the ring empty. All that its entries say must be synced in the segments.

    The copy of the header that is damaged or out of date must be written first, because the other copy has to stay
    intact meanwhile. `second_first` says that this is the second copy.
    """
    positions = (BLOCK_BYTES, 0) if second_first else (0, BLOCK_BYTES)
    with _durable_writes(storage, path) as write:
        for position in positions:
            write(encode_header(Header(size_bytes, NO_SALT)), position)


def release_space(storage: Storage, path: str, ranges: Iterable[tuple[int, int]]) -> None:
    """Give the space of these (position, size) back to a full disk. The ring must be shrunk before its next use."""
    handle = storage.open(path)
    try:
        for position, size_bytes in ranges:
            storage.punch_hole(handle, size_bytes, position)
        storage.fsync(handle)  # a file system uses freed blocks only after its next commit
    finally:
        storage.close(handle)


def shrink_ring(storage: Storage, path: str) -> None:
    """Truncate an unused ring to its header. This needs no free space, so it works on a full disk."""
    end_use(storage, path, RING_START)
    handle = storage.open(path)
    try:
        storage.truncate(handle, RING_START)
        storage.fsync(handle)
    finally:
        storage.close(handle)
