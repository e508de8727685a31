"""The format of the file `redo-log`: two copies of a header, and then a ring of frames. Nothing here performs I/O.

One write is one frame, which has entries, a sequence number and one CRC. A frame begins at a block and fills whole
blocks, so a torn write can't harm an earlier frame. Each frame also names the oldest frame that is still needed, which
is called the tail. So the header does not change while the ring is in use.

A frame begins with the header's random salt, which is drawn again whenever the ring is taken into use. So neither the
value of a record nor a frame of an earlier use can pass for a frame. A frame of an earlier lap has a sequence number
below the tail.
"""

from __future__ import annotations

import struct
from typing import TYPE_CHECKING, Final, NamedTuple
from uuid import UUID

from crc32c import crc32c

if TYPE_CHECKING:
    from logstore.files.checkpoints import PartitionKey

BLOCK_BYTES: Final = 4096
"""The unit of all writes. Direct I/O needs a multiple of the disk's sector, which has at most this size."""
RING_START: Final = 2 * BLOCK_BYTES
FRAME_BYTES_MAX: Final = 4 << 20
SALT_BYTES: Final = 8
NO_SALT: Final = bytes(SALT_BYTES)

_MAGIC: Final = b"KRFTRDO1"
_CRC: Final = struct.Struct("<I")
# The magic, the size of the whole file, and the salt. A CRC follows.
_HEADER: Final = struct.Struct("<8sQ8s")
# The position in the file, the sequence number, the tail, the last frame with a void, and the size of the entries.
# The salt and the CRC come before these fields.
_FRAME_FIELDS: Final = struct.Struct("<QQQQI")
_CHECKED_FROM: Final = SALT_BYTES + _CRC.size
FRAME_HEAD_BYTES: Final = _CHECKED_FROM + _FRAME_FIELDS.size
# The topic id, the partition, the base offset of the segment, the position in it, and the size of the content.
_ENTRY_HEAD: Final = struct.Struct("<16sIQQI")
ENTRY_HEAD_BYTES: Final = _ENTRY_HEAD.size


class Header(NamedTuple):
    """The header of the file. `salt` is `NO_SALT` if the ring is not in use, and then no frame counts."""

    size_bytes: int
    salt: bytes


class Entry(NamedTuple):
    """Says that `content` belongs at `position` of a segment.

    An entry without content is a *void*: no earlier entry of its partition counts any more.
    """

    key: PartitionKey
    base_offset: int
    position: int
    content: bytes


class Frame(NamedTuple):
    """An intact frame. `last_void` is the sequence number of the last frame up to this one that has a void, or 0."""

    position: int
    sequence: int
    tail: int
    last_void: int
    body_bytes: int


def whole_blocks(size_bytes: int) -> int:
    """Round a size up to a multiple of the block."""
    return -(-size_bytes // BLOCK_BYTES) * BLOCK_BYTES


def frame_bytes_max(file_bytes: int) -> int:
    """Return the size of the largest frame that is written to a file of this size."""
    return min(FRAME_BYTES_MAX, (file_bytes - RING_START) // 4 // BLOCK_BYTES * BLOCK_BYTES)


def encode_header(header: Header) -> bytes:
    """Return the block that holds one copy of the header."""
    fields = _HEADER.pack(_MAGIC, *header)
    return (fields + _CRC.pack(crc32c(fields))).ljust(BLOCK_BYTES, b"\0")


def decode_header(block: bytes) -> Header | None:
    """Return the header in this block, or None if it is damaged."""
    if len(block) < BLOCK_BYTES:
        return None
    magic, size_bytes, salt = _HEADER.unpack_from(block)
    is_intact = magic == _MAGIC and _CRC.unpack_from(block, _HEADER.size)[0] == crc32c(block[: _HEADER.size])
    return Header(size_bytes, salt) if is_intact else None


def encode_entry_head(topic_id: bytes, partition: int, base_offset: int, position: int, size_bytes: int) -> bytes:
    return _ENTRY_HEAD.pack(topic_id, partition, base_offset, position, size_bytes)


def encode_frame(buffer: memoryview, salt: bytes, frame: Frame, body: bytes) -> memoryview:
    """Put a frame at the start of `buffer`, and return the blocks that it fills."""
    end = FRAME_HEAD_BYTES + len(body)
    size_bytes = whole_blocks(end)
    buffer[:SALT_BYTES] = salt
    _FRAME_FIELDS.pack_into(buffer, _CHECKED_FROM, *frame)
    buffer[FRAME_HEAD_BYTES:end] = body
    buffer[end:size_bytes] = bytes(size_bytes - end)
    _CRC.pack_into(buffer, SALT_BYTES, crc32c(buffer[_CHECKED_FROM:end]))
    return buffer[:size_bytes]


def decode_frame_head(data: bytes, at: int, position: int) -> Frame | None:
    """Return what the bytes after a salt at `data[at]` claim, or None if no frame at `position` could say that.

    The claim counts only if `decode_entries` accepts the whole frame.
    """
    if len(data) < at + FRAME_HEAD_BYTES:
        return None
    frame = Frame(*_FRAME_FIELDS.unpack_from(data, at + _CHECKED_FROM))
    return frame if frame.position == position and frame.body_bytes <= FRAME_BYTES_MAX else None


def decode_entries(data: bytes) -> list[Entry] | None:
    """Return the entries of the frame that `data` holds without its padding, or None if the frame is not intact."""
    if len(data) < FRAME_HEAD_BYTES or _CRC.unpack_from(data, SALT_BYTES)[0] != crc32c(data[_CHECKED_FROM:]):
        return None
    entries = []
    at = FRAME_HEAD_BYTES
    while at + ENTRY_HEAD_BYTES <= len(data):
        topic_id, partition, base_offset, position, size_bytes = _ENTRY_HEAD.unpack_from(data, at)
        at += ENTRY_HEAD_BYTES + size_bytes
        entries.append(Entry((UUID(bytes=topic_id), partition), base_offset, position, data[at - size_bytes : at]))
    return entries if at == len(data) else None
