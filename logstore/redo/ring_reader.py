"""Read the entries that a crash has left in the redo log, and judge whether any may be missing (S26, S27).

The newest intact frame names the tail, and all frames from the tail on are needed. Only one frame is written at a time,
so only the frame after the newest one can be torn. Any needed frame that is not intact is damage (S18).

A broken frame after the newest one is *doubtful*. Nearly always the crash has torn it, and it was never acknowledged.
But it looks the same if it was written whole and damaged later, so elections must know of it (S29).
"""

from __future__ import annotations

import errno
from typing import TYPE_CHECKING, Final, NamedTuple

from logstore.redo.frames import (
    BLOCK_BYTES,
    FRAME_HEAD_BYTES,
    NO_SALT,
    RING_START,
    SALT_BYTES,
    Entry,
    Frame,
    Header,
    decode_entries,
    decode_frame_head,
    decode_header,
    frame_bytes_max,
    whole_blocks,
)

if TYPE_CHECKING:
    from collections.abc import Iterator

    from logstore.files.checkpoints import PartitionKey
    from logstore.storage import Storage

SCAN_BYTES: Final = 1 << 20


class Ring(NamedTuple):
    """What the file of a redo log holds."""

    headers: tuple[Header | None, Header | None]
    entries: dict[PartitionKey, list[Entry]]
    """The entries that count, in the order in which they were written."""
    uncertain: dict[PartitionKey, list[Entry]]
    """The intact entries that a lost void may have cancelled. They are older than `entries`."""
    damage: str | None = None
    """Why entries may be missing, or None if the ring is intact."""
    frames: tuple[Frame, ...] = ()
    """The needed frames that are intact, newest first."""
    doubtful_position: int | None = None
    unreadable: tuple[int, ...] = ()
    """The positions of the blocks that the disk can't read."""

    def unneeded_ranges(self, size_bytes: int) -> Iterator[tuple[int, int]]:
        """Yield (position, size) of the parts of the file that can become zeros without changing what it says."""
        kept = [(frame.position, _end_of(frame)) for frame in self.frames]
        if self.doubtful_position is not None:
            kept.append((self.doubtful_position, self.doubtful_position + BLOCK_BYTES))
        position = RING_START if any(self.headers) else RING_START + BLOCK_BYTES  # then that block has the salt
        for start, end in sorted([*kept, (size_bytes, size_bytes)]):
            if start > position:
                yield position, start - position
            position = max(position, end)


def read_ring(storage: Storage, path: str) -> Ring:
    """Read the file of a redo log. Raises OSError, but not for blocks that the disk can't read."""
    handle = storage.open_read_only(path)
    try:
        # Read from the disk, because the page cache may hold a write that has failed.
        storage.drop_clean_pages(handle, 0)
        status = storage.status(path)
        reader = _Reader(storage, handle, 0 if status is None else status.size_bytes)
        return reader.read_ring()._replace(unreadable=tuple(sorted(reader.unreadable)))
    finally:
        storage.close(handle)


def _end_of(frame: Frame) -> int:
    return frame.position + whole_blocks(FRAME_HEAD_BYTES + frame.body_bytes)


class _Reader:
    """One pass over the open file."""

    def __init__(self, storage: Storage, handle: int, size_bytes: int) -> None:
        self.unreadable: set[int] = set()
        self._storage = storage
        self._handle = handle
        self._size_bytes = size_bytes

    def read_ring(self) -> Ring:
        headers = decode_header(self._read(BLOCK_BYTES, 0)), decode_header(self._read(BLOCK_BYTES, BLOCK_BYTES))
        ring = Ring(headers, {}, {})
        header = headers[0] or headers[1]
        # Each lap begins with a frame at the ring's start, so that block has the latest salt too.
        salt = self._read(SALT_BYTES, RING_START) if header is None else header.salt
        if header is None:
            ring = ring._replace(damage="both copies of its header are damaged")
        elif salt != NO_SALT and self._size_bytes < header.size_bytes:
            # The lost part may have had the newest frames, and voids among them.
            ring = ring._replace(damage=f"it is shorter than its {header.size_bytes} bytes")
        if salt == NO_SALT:
            return ring
        heads = self._find_heads(salt)
        ring = self._with_entries(ring, heads)
        if ring.damage is not None:
            return ring
        if not ring.frames:
            return ring._replace(damage="it has no intact frame")
        newest = ring.frames[0]
        if len(ring.frames) != newest.sequence - newest.tail + 1:
            return ring._replace(damage=f"a frame between the frames {newest.tail} and {newest.sequence} is damaged")
        if self._may_hide_later_frame([head for head in heads if head.sequence >= newest.sequence]):
            return ring._replace(damage=f"the place of a frame after the frame {newest.sequence} can't be read")
        broken = (position for position in self._positions_after(newest) if self._is_broken_frame(position, salt))
        return ring._replace(doubtful_position=next(broken, None))

    def _read(self, size_bytes: int, position: int) -> bytes:
        """Read from the start of a block. A block that the disk can't read is noted, and returned as zeros."""
        end = min(position + size_bytes, self._size_bytes)
        data = b""
        try:
            if position not in self.unreadable:  # a disk may take seconds for each attempt
                data = self._storage.pread(self._handle, size_bytes, position)
        except OSError as error:
            if error.errno != errno.EIO:
                raise
        if position + len(data) >= end:
            return data
        if size_bytes > BLOCK_BYTES:
            return b"".join(self._read(min(BLOCK_BYTES, end - at), at) for at in range(position, end, BLOCK_BYTES))
        self.unreadable.add(position)
        return bytes(size_bytes)

    def _find_heads(self, salt: bytes) -> list[Frame]:
        """Return the heads of all frames with this salt, newest first. Their CRCs are not checked yet."""
        heads: list[Frame] = []
        for start in range(RING_START, self._size_bytes, SCAN_BYTES):
            data = self._read(SCAN_BYTES, start)
            salted = [at for at in range(0, len(data), BLOCK_BYTES) if data.startswith(salt, at)]
            heads += [head for at in salted if (head := decode_frame_head(data, at, start + at))]
        return sorted(heads, key=lambda head: -head.sequence)

    def _entries_of(self, head: Frame) -> list[Entry] | None:
        return decode_entries(self._read(FRAME_HEAD_BYTES + head.body_bytes, head.position))

    def _with_entries(self, ring: Ring, heads: list[Frame]) -> Ring:
        """Add the entries from the newest intact frame back to its tail, without those that a void has cancelled."""
        found = ring.entries if ring.damage is None else ring.uncertain
        voided: set[PartitionKey] = set()
        frames: list[Frame] = []
        for frame in heads:
            if frames and frame.sequence < frames[0].tail:
                break
            if (entries := self._entries_of(frame)) is None:
                continue
            if frames and frames[-1].sequence > frame.sequence + 1 and frames[-1].last_void > frame.sequence:
                found = ring.uncertain  # a damaged frame may have had a void
            frames.append(frame)
            for entry in reversed(entries):
                if not entry.content:
                    voided.add(entry.key)
                elif entry.key not in voided:
                    found.setdefault(entry.key, []).append(entry)
        for of_partition in (*ring.entries.values(), *ring.uncertain.values()):
            of_partition.reverse()
        return ring._replace(frames=tuple(frames))

    def _positions_after(self, frame: Frame) -> list[int]:
        """Return where the next frame can begin: behind this one, or at the ring's start if it would not fit there."""
        end = _end_of(frame)
        may_wrap = end + frame_bytes_max(self._size_bytes) > self._size_bytes
        return [end] * (end < self._size_bytes) + [RING_START] * may_wrap

    def _may_hide_later_frame(self, heads: list[Frame]) -> bool:
        """Return whether an unreadable block lies in one of these frames, or where its successor can begin."""
        return any(
            head.position <= position < _end_of(head) or position in self._positions_after(head)
            for head in heads
            for position in self.unreadable
        )

    def _is_broken_frame(self, position: int, salt: bytes) -> bool:
        """Return whether a frame of this use of the ring begins at `position`, but is not intact."""
        data = self._read(FRAME_HEAD_BYTES, position)
        if not data.startswith(salt):
            # The salt itself may be damaged. Other bytes hardly ever share most of a random salt.
            return sum(byte == other for byte, other in zip(data, salt, strict=False)) > SALT_BYTES // 2
        head = decode_frame_head(data, 0, position)
        return head is None or self._entries_of(head) is None
