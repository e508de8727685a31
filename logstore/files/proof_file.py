"""The file `registration` of a log directory: a few hundred bytes that its owner replaces often (S22).

It has two slots of one sector, which are written in turns and in place: a write needs no space and no rename, and one
that is torn leaves the other slot. A slot has a CRC, a sequence number, the length of the content and the content.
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
    """Used on the owner's thread. Its methods raise OSError."""

    def __init__(self, storage: Storage, directory: str) -> None:
        self.path = f"{directory}/{FILE_NAME}"
        self.unsynced_sequence = 0
        """The sequence number of the last write if no sync has covered it, else 0."""
        self.content: bytes | None = None
        """What this process has written last."""
        self._storage = storage
        self._handle = -1
        self._sequence = 0

    def open(self) -> bytes | None:
        """Open the file, which is created if missing, and return its content; None if no slot is intact."""
        self._handle = self._storage.open(self.path, create=True)
        self._storage.drop_clean_pages(self._handle, 0)
        data = self._storage.pread(self._handle, 2 * SLOT_BYTES, 0)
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
        """Replace the content. It survives the end of the process at once, and a power cut after a sync."""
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
        """Note a sync by another thread, which began after the write with this number."""
        if sequence == self.unsynced_sequence:
            self.unsynced_sequence = 0

    def close(self) -> None:
        if self._handle >= 0:
            self._storage.close(self._handle)
            self._handle = -1


def _parse(slot: bytes) -> tuple[int, bytes] | None:
    """The sequence number and content of a slot; None if it was never written or is damaged."""
    if len(slot) < SLOT_BYTES or _CRC.unpack_from(slot)[0] != crc32c(slot[_CRC.size :]):
        return None
    sequence, length = _HEADER.unpack_from(slot, _CRC.size)
    start = _CRC.size + _HEADER.size
    return sequence, slot[start : start + length]
