"""Read a file in spite of blocks that the disk can't read (EIO), such as bad sectors, or flipped bits under Btrfs.

An outage of the storage fails reads too, and ends without any loss. So no record is removed or given up on account of a
failed read (S18, S30). Only a file that can be rebuilt from the log counts as damaged at once.
"""

import errno
from typing import Final

from logstore.storage import Storage, read_whole_file

BLOCK_BYTES: Final = 4096
"""The unit in which the usual file systems read, and so fail to read."""


def read_with_zeros(storage: Storage, handle: int, size_bytes: int, position: int, unreadable: set[int]) -> bytes:
    """Read bytes that the file has, with zeros in place of its unreadable blocks. Raises any other OSError.

    The positions of those blocks are added to `unreadable`. They are not retried, because each try may take seconds.
    """
    end = position + size_bytes
    blocks = range(position - position % BLOCK_BYTES, end, BLOCK_BYTES)
    if not unreadable or unreadable.isdisjoint(blocks):
        data = try_read(storage, handle, size_bytes, position)
        if data is not None:
            return data
    pieces = []
    for block in blocks:
        start = max(block, position)
        piece_bytes = min(block + BLOCK_BYTES, end) - start
        piece = None if block in unreadable else try_read(storage, handle, piece_bytes, start)
        if piece is None:
            unreadable.add(block)
            piece = bytes(piece_bytes)
        pieces.append(piece)
    return b"".join(pieces)


def try_read(storage: Storage, handle: int, size_bytes: int, position: int) -> bytes | None:
    """Read as `pread` does, but return None if the disk can't read these bytes."""
    try:
        return storage.pread(handle, size_bytes, position)
    except OSError as error:
        if error.errno != errno.EIO:
            raise
        return None


def read_rebuildable_file(storage: Storage, path: str) -> bytes:
    """Read a small file with a checksum. Return no bytes if the disk can't read it, so that it counts as damaged."""
    try:
        return read_whole_file(storage, path)
    except OSError as error:
        if error.errno != errno.EIO:
            raise
        return b""
