"""Encodes and decodes the frame with which every file in a store begins.

A frame has the file's kind, the format's version, a length and a CRC, and then its content in MessagePack.

A reader refuses a later version, and ignores fields that it does not know. So a new field needs no new version if an
older reader may ignore it. Every other change of the format needs a new version.
"""

import struct
from typing import Final, TypeVar

import msgspec
from crc32c import crc32c

from archive.store import DamagedFileError, NewerFormatError
from wire.record_batch import Buffer

FORMAT_VERSION: Final = 1
SCHEDULE_FILES_VERSION: Final = 2
"""The version of a checkpoint that names files of schedules, which an older reader would leave out of a restore."""
READ_VERSION_MAX: Final = SCHEDULE_FILES_VERSION

T = TypeVar("T")
_FIELDS: Final = struct.Struct(">4sHII")  # kind, version, length of the content, its CRC
_CRC: Final = struct.Struct(">I")  # of the fields, so that damage is not mistaken for a later version
PREFIX_BYTES: Final = _FIELDS.size + _CRC.size


def encode_frame(kind: bytes, content: msgspec.Struct, *, version: int | None = None) -> bytes:
    """Return the frame for `content`. `kind` is the four bytes that say which kind of file this is."""
    encoded = msgspec.msgpack.encode(content)
    fields = _FIELDS.pack(kind, version or FORMAT_VERSION, len(encoded), crc32c(encoded))
    return b"".join((fields, _CRC.pack(crc32c(fields)), encoded))


def frame_bytes(prefix: Buffer) -> int:
    """Return the size of a whole frame, given its first `PREFIX_BYTES` bytes. Those bytes are not checked."""
    return PREFIX_BYTES + int(_FIELDS.unpack_from(prefix)[2])


def decode_frame(kind: bytes, content_type: type[T], data: Buffer, *, label: str) -> tuple[T, int]:
    """The content of the frame at the start of `data`, and the frame's size. `label` names the file in errors.

    Raises DamagedFileError and NewerFormatError.
    """
    view = memoryview(data)
    if len(view) < PREFIX_BYTES:
        raise damaged_file(label, f"it has only {len(view)} bytes")
    found_kind, version, size_bytes, crc = _FIELDS.unpack_from(view)
    if found_kind != kind or _CRC.unpack_from(view, _FIELDS.size)[0] != crc32c(view[: _FIELDS.size]):
        raise damaged_file(label, "it does not have the header of such a file")
    if version > READ_VERSION_MAX:
        raise NewerFormatError(
            f"{label} has format {version}, and this Kraft reads up to {READ_VERSION_MAX}: use a later version of Kraft"
        )
    encoded = view[PREFIX_BYTES : PREFIX_BYTES + size_bytes]
    if len(encoded) < size_bytes or crc32c(encoded) != crc:
        raise damaged_file(label, "it is cut, or its CRC does not match")
    try:
        return msgspec.msgpack.decode(encoded, type=content_type), PREFIX_BYTES + size_bytes
    except msgspec.DecodeError as error:
        raise damaged_file(label, str(error)) from None


def damaged_file(label: str, reason: str) -> DamagedFileError:
    return DamagedFileError(f"{label} is damaged: {reason}")
