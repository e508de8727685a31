"""The file `registration`, in which a log directory stores its proof of how recent it is (S22).

The content has a few hundred bytes, and the broker replaces it often. The file has two slots of one sector each, which
are overwritten in turn. So a write needs no new space and no rename, and a torn write leaves the other slot intact. A
slot has a CRC, a sequence number, the length of the content and the content.
"""

import struct
from typing import Final

from crc32c import crc32c

from logstore.storage import Storage, parent_directory, write_fully

FILE_NAME: Final = "registration"
SLOT_BYTES: Final = 512
_CRC: Final = struct.Struct(">I")
_HEADER: Final = struct.Struct(">QH")
CONTENT_BYTES_MAX: Final = SLOT_BYTES - _CRC.size - _HEADER.size


class ProofFile:
    """Reads and replaces the proof of one log directory. Only the node's loop uses it. Its methods raise OSError."""

    def __init__(self, storage: Storage, directory: str) -> None:
        self.path = f"{directory}/{FILE_NAME}"
        self.unsynced_sequence = 0
        """The sequence number of the last write if no sync has covered it, else 0."""
        self.content: bytes | None = None
        """The content that this process wrote last, or None before its first write."""
        self._storage = storage
        self._handle = -1
        self._sequence = 0

    def open(self) -> bytes | None:
        """Open or create the file, and return the content of the newest intact slot, or None if no slot is intact."""
        self._handle = self._storage.open(self.path, create=True)
        # Read from the disk, because the page cache may hold a write that a failed sync has lost.
        self._storage.drop_clean_pages(self._handle, 0)
        data = self._storage.pread(self._handle, 2 * SLOT_BYTES, 0)
        # Give the file its full size now, so that later writes need no new space.
        if len(data) < 2 * SLOT_BYTES:
            write_fully(self._storage, self._handle, bytes(2 * SLOT_BYTES - len(data)), len(data))
        self._storage.fsync(self._handle)  # before one slot changes, the other one must be on disk
        self._storage.fsync_directory(parent_directory(self.path))
        slots = [slot for start in (0, SLOT_BYTES) if (slot := _parse(data[start : start + SLOT_BYTES])) is not None]
        if not slots:
            return None
        self._sequence, content = max(slots)
        return content

    def write(self, content: bytes) -> None:
        """Replace the content. It survives a crash of the process at once, but a power failure only after a sync."""
        assert len(content) <= CONTENT_BYTES_MAX, len(content)
        sequence = self._sequence + 1
        checked = (_HEADER.pack(sequence, len(content)) + content).ljust(SLOT_BYTES - _CRC.size, b"\0")
        write_fully(self._storage, self._handle, _CRC.pack(crc32c(checked)) + checked, sequence % 2 * SLOT_BYTES)
        self._sequence = self.unsynced_sequence = sequence
        self.content = content

    def sync(self) -> None:
        """Make the last write durable."""
        if self.unsynced_sequence:
            self._storage.fdatasync(self._handle)
            self.unsynced_sequence = 0

    def on_synced(self, sequence: int) -> None:
        """Note that another thread has synced the file up to the write with the number `sequence`.

        If there was a later write, the file still counts as unsynced.
        """
        if sequence == self.unsynced_sequence:
            self.unsynced_sequence = 0

    def close(self) -> None:
        if self._handle >= 0:
            self._storage.close(self._handle)
            self._handle = -1


def _parse(slot: bytes) -> tuple[int, bytes] | None:
    """Return the sequence number and content of a slot, or None if the slot was never written or is damaged."""
    if len(slot) < SLOT_BYTES or _CRC.unpack_from(slot)[0] != crc32c(slot[_CRC.size :]):
        return None
    sequence, length = _HEADER.unpack_from(slot, _CRC.size)
    start = _CRC.size + _HEADER.size
    return sequence, slot[start : start + length]
