"""Compress and decompress the records of Kafka's record batches.

This module reads two forms of snappy: the xerial framing of Java clients (a header, then blocks of at most 32 KiB), and
librdkafka's single raw block. It writes the xerial form, because every client reads that. It refuses data with
INVALID_RECORD if the data is invalid or decompresses to more than `decompressed_bytes_max`.

Invariant: no output buffer is larger than that limit.

The library of the codecs takes 1.5 MiB of memory, so each function imports it only when it is needed.
"""

import mmap
import struct
from enum import IntEnum
from typing import Final

from wire.errors import ErrorCode, RefusedError


class Compression(IntEnum):
    """The codec in bits 0-2 of a batch's attributes."""

    NONE = 0
    GZIP = 1
    SNAPPY = 2
    LZ4 = 3
    ZSTD = 4


class TooLargeError(RefusedError):
    """The records decompress to more than the limit, although they may be valid. The code is INVALID_RECORD."""


# A producer's batch may decompress to 256 times its size, but to 64 MiB at most. Regardless of this rule, 8 MiB and
# 16 times the compressed size are always allowed. For comparison, real logs compress 5 to 30-fold.
RATIO_MAX: Final = 256
RATIO_ALWAYS_ALLOWED: Final = 16
DECOMPRESSED_BYTES_MAX: Final = 64 * 1024 * 1024
DECOMPRESSED_BYTES_ALWAYS_ALLOWED: Final = 8 * 1024 * 1024
_FIRST_GUESS_BYTES: Final = 64 * 1024
_GUESSED_RATIO: Final = 16
_LARGE_BYTES: Final = 1024 * 1024
_PIECE_BYTES: Final = 256 * 1024
_XERIAL_MAGIC: Final = b"\x82SNAPPY\x00"
_XERIAL_HEADER: Final = _XERIAL_MAGIC + struct.pack(">ii", 1, 1)
_XERIAL_BLOCK_BYTES: Final = 32 * 1024
_LENGTH: Final = struct.Struct(">i")
_LZ4_INDEPENDENT: Final = 0x20  # flags in the byte after the magic number
_LZ4_BLOCK_CHECKSUM: Final = 0x10
_LZ4_CONTENT_SIZE: Final = 0x08
_LZ4_CONTENT_CHECKSUM: Final = 0x04


def decompressed_bytes_cap(compressed_bytes: int) -> int:
    """Return the largest size to which a producer's batch of `compressed_bytes` may decompress."""
    by_ratio = max(DECOMPRESSED_BYTES_ALWAYS_ALLOWED, compressed_bytes * RATIO_MAX)
    return max(min(by_ratio, DECOMPRESSED_BYTES_MAX), compressed_bytes * RATIO_ALWAYS_ALLOWED)


DEFAULT_LEVELS: Final = {Compression.GZIP: 6, Compression.LZ4: 9, Compression.ZSTD: 3}
"""The default compression levels of Kafka's clients. Snappy has no levels.

As in Kafka, the default level of lz4 stands for its fast compressor, and not for that level of the slow one.
"""
LZ4_DENSE_LEVEL: Final = 10
"""A level of lz4's slow compressor, for records that the fast one leaves too large."""
_LZ4_FAST_LEVEL: Final = 0


def compress(codec: Compression, data: bytes, *, level: int | None = None) -> bytes:
    """Compress as Kafka's clients do: lz4 frames with independent blocks (KIP-57), snappy in xerial framing."""
    if codec is Compression.NONE:
        return data
    import cramjam  # noqa: PLC0415 - see the module's docstring

    if codec is Compression.SNAPPY:
        return _compress_xerial(data)
    level = DEFAULT_LEVELS[codec] if level is None else level
    if codec is Compression.GZIP:
        return bytes(cramjam.gzip.compress(data, level=level))
    if codec is Compression.LZ4:
        if level == DEFAULT_LEVELS[codec]:
            level = _LZ4_FAST_LEVEL
        compressor = cramjam.lz4.Compressor(level=level, content_checksum=False, block_linked=False)
        compressor.compress(data)
        return bytes(compressor.finish())
    return bytes(cramjam.zstd.compress(data, level=level))


def decompress(codec: Compression, data: bytes, *, decompressed_bytes_max: int | None = None) -> bytes:
    """Decompress the records of a batch. Raise RefusedError if they are invalid or exceed the limit.

    The limit is `decompressed_bytes_max`, or by default the limit for a producer's batch (`decompressed_bytes_cap`).
    """
    limit = decompressed_bytes_cap(len(data)) if decompressed_bytes_max is None else decompressed_bytes_max
    if codec is Compression.NONE:
        return data
    import cramjam  # noqa: PLC0415 - see the module's docstring

    try:
        if codec is Compression.SNAPPY:
            return _decompress_snappy(data, limit)
        return _decompress_frames(codec, data, limit)
    except cramjam.DecompressionError as error:
        raise RefusedError(
            ErrorCode.INVALID_RECORD, f"the records of the batch do not decompress as {codec.name.lower()}: {error}"
        ) from error


def decompress_stored(codec: Compression, data: bytes) -> bytes:
    """Decompress the records of a stored batch, for which 64 MiB are allowed at any compression ratio.

    The limit is higher than that of `decompress`, because a mirror or a restore brings batches that another broker has
    accepted.
    """
    limit = max(DECOMPRESSED_BYTES_MAX, decompressed_bytes_cap(len(data)))
    return decompress(codec, data, decompressed_bytes_max=limit)


def check_lz4(data: bytes) -> None:
    """Raise RefusedError unless `data` is a single lz4 frame with independent blocks, as Kafka's clients need it.

    The caller must already have decompressed `data` successfully, because this function trusts the lengths in it.
    """
    # The shortest frame header has 7 bytes: the magic number, the flags, the largest block size and a checksum.
    flags = data[4]
    position = 7
    end = len(data)
    if not flags & _LZ4_INDEPENDENT:
        raise RefusedError(
            ErrorCode.INVALID_RECORD, "lz4: the blocks depend on each other, which Java clients cannot read"
        )
    position += 8 * bool(flags & _LZ4_CONTENT_SIZE)
    # The top bit of a block's size only marks an uncompressed block. A size of 0 ends the frame.
    while size := int.from_bytes(data[position : position + 4], "little") & 0x7FFFFFFF:
        position += 4 + size + 4 * bool(flags & _LZ4_BLOCK_CHECKSUM)
    position += 4 + 4 * bool(flags & _LZ4_CONTENT_CHECKSUM)
    if position != end:
        raise RefusedError(
            ErrorCode.INVALID_RECORD, "lz4: there is more than one frame, and clients read only the first"
        )


def _too_large(codec: Compression, limit: int) -> RefusedError:
    return TooLargeError(
        ErrorCode.INVALID_RECORD,
        f"the batch is too large: its records decompress ({codec.name.lower()}) to more than the allowed {limit} bytes",
    )


def _decompress_frames(codec: Compression, data: bytes, limit: int) -> bytes:
    """Decompress gzip, lz4 or zstd, and retry with a larger buffer until the result fits or `limit` is reached.

    The size has to be guessed, because the frames of Java clients do not state it.
    """
    import cramjam  # noqa: PLC0415 - see the module's docstring

    decompress_into = getattr(cramjam, codec.name.lower()).decompress_into
    # A guess that is too low costs a second decompression, so it is generous as long as the buffer stays small.
    generous_bytes = min(len(data) * _GUESSED_RATIO, _LARGE_BYTES - 1)
    size = min(limit, max(_FIRST_GUESS_BYTES, generous_bytes, len(data) * 4))
    while True:
        output = _make_output(size)
        try:
            written = decompress_into(data, output)
        except cramjam.DecompressionError as error:
            # Only the text of cramjam's error distinguishes a buffer that is too small from invalid data.
            if "whole buffer" not in str(error):
                raise
            if size >= limit:
                raise _too_large(codec, limit) from None
            size = min(limit, size * 4)
        else:
            return copy_bytes(memoryview(output)[:written])


def copy_bytes(source: memoryview) -> bytes:
    """Return a copy of `source`, without blocking other threads for long.

    A large copy is made in pieces that are then joined. Other threads wait only for one piece at a time, because `join`
    lets them run.
    """
    if len(source) < _LARGE_BYTES:
        return bytes(source)
    return b"".join([bytes(source[at : at + _PIECE_BYTES]) for at in range(0, len(source), _PIECE_BYTES)])


def _make_output(size: int) -> bytearray | mmap.mmap:
    """Return a buffer of `size` bytes to decompress into.

    A large buffer is an anonymous mmap, because other threads would wait while a bytearray is filled with zeros.
    """
    return bytearray(size) if size < _LARGE_BYTES else mmap.mmap(-1, size)


def _compress_xerial(data: bytes) -> bytes:
    import cramjam  # noqa: PLC0415 - see the module's docstring

    view = memoryview(data)
    parts = [_XERIAL_HEADER]
    for start in range(0, len(view), _XERIAL_BLOCK_BYTES):
        block = bytes(cramjam.snappy.compress_raw(view[start : start + _XERIAL_BLOCK_BYTES]))
        parts += (_LENGTH.pack(len(block)), block)
    return b"".join(parts)


def _decompress_snappy(data: bytes, limit: int) -> bytes:
    if not data.startswith(_XERIAL_MAGIC):
        return _decompress_raw_snappy(data, left=limit, limit=limit)
    parts: list[bytes] = []
    position = len(_XERIAL_HEADER)
    end = len(data)
    left = limit
    while position < end:
        if end - position < _LENGTH.size:
            raise RefusedError(ErrorCode.INVALID_RECORD, "a xerial snappy stream ends inside a block length")
        (length,) = _LENGTH.unpack_from(data, position)
        position += _LENGTH.size
        if length < 0 or length > end - position:
            raise RefusedError(ErrorCode.INVALID_RECORD, f"a xerial snappy block claims {length} bytes, too many")
        part = _decompress_raw_snappy(data[position : position + length], left=left, limit=limit)
        left -= len(part)
        position += length
        parts.append(part)
    return b"".join(parts)


def _decompress_raw_snappy(data: bytes, *, left: int, limit: int) -> bytes:
    """Decompress one raw snappy block. Raise TooLargeError if the result would have more than `left` bytes.

    A block begins with its decompressed size, so the check comes before the allocation. `limit` is the limit of the
    whole batch, for the error message.
    """
    import cramjam  # noqa: PLC0415 - see the module's docstring

    size = cramjam.snappy.decompress_raw_len(data)
    if size > left:
        raise _too_large(Compression.SNAPPY, limit)
    output = _make_output(size)
    written = cramjam.snappy.decompress_raw_into(data, output)
    return copy_bytes(memoryview(output)[:written])
