"""The structure of JSON text, piece by piece, without a parser: for checks that must not build what the text holds."""

import re
from collections.abc import Iterator
from typing import Final

PIECE_BYTES: Final = 16 * 1024
"""The slowest check takes a few milliseconds for a piece."""

_MARK: Final = re.compile(rb'["{}\[\],:]')
_QUOTE: Final = ord('"')


def _without_escapes(text: bytes) -> Iterator[bytes]:
    """Yield the text in pieces of its own length, in which each quote begins or ends a string."""
    is_escaped = False
    for start in range(0, len(text), PIECE_BYTES):
        piece = text[start : start + PIECE_BYTES]
        if is_escaped:
            piece = b"_" + piece[1:]
        if b"\\" in piece:
            piece = piece.replace(b"\\\\", b"__").replace(b'\\"', b"__")
        is_escaped = piece.endswith(b"\\")
        yield piece


def without_strings(text: bytes) -> Iterator[bytes]:
    """Yield the text in pieces, with a space for each string."""
    is_in_string = False
    for piece in _without_escapes(text):
        parts = piece.split(b'"')
        yield b" " * is_in_string + b" ".join(parts[is_in_string::2])
        is_in_string ^= len(parts) % 2 == 0


def marks(text: bytes) -> Iterator[list[int]]:
    """Yield, piece by piece, the positions of the quotes around strings and of the punctuation between them."""
    is_in_string, start = False, 0
    for piece in _without_escapes(text):
        positions = []
        for found in _MARK.finditer(piece):
            position = found.start()
            if piece[position] == _QUOTE:
                is_in_string = not is_in_string
            elif is_in_string:
                continue
            positions.append(start + position)
        yield positions
        start += len(piece)
