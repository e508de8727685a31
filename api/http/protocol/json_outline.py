"""Scans the structure of JSON text piece by piece, without parsing it.

It is for checks that must not build the objects which the text describes.
"""

import re
from collections.abc import Iterator
from typing import Final

PIECE_BYTES: Final = 16 * 1024
"""The size of the pieces. The slowest check takes a few milliseconds for a piece of this size."""

_MARK: Final = re.compile(rb'["{}\[\],:]')
_QUOTE: Final = ord('"')


def _without_escapes(text: bytes) -> Iterator[bytes]:
    """Yield the text in pieces, with escaped quotes and escaped backslashes replaced by underscores.

    Every quote that is left begins or ends a string. The length does not change, so positions stay valid.
    """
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
    """Yield the JSON text in pieces, with each string replaced by a space."""
    is_in_string = False
    for piece in _without_escapes(text):
        parts = piece.split(b'"')
        # The parts are alternately outside and inside a string. As an index, `is_in_string` selects those outside.
        yield b" " * is_in_string + b" ".join(parts[is_in_string::2])
        is_in_string ^= len(parts) % 2 == 0


def marks(text: bytes) -> Iterator[list[int]]:
    """Yield the positions of the JSON text's structural characters, in one list for each piece of the text.

    These are the quotes around strings, and the braces, brackets, commas and colons outside of strings.
    """
    is_in_string = False
    start = 0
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
