"""A JSON array of objects that are much alike, such as receipts, joined from prepared pieces.

The text of the objects is given in columns. No step takes a row at a time in Python, and what all rows share is encoded
once.
"""

from collections.abc import Sequence
from typing import Final, TypeAlias

import msgspec

Column: TypeAlias = bytes | list[bytes]
"""The text of all rows, or that of each."""

_encoder: Final = msgspec.json.Encoder()


def json_column(values: Sequence[int | str | None]) -> Column:
    """Encode one or more values."""
    if _are_equal(values):
        return _encoder.encode(values[0])
    texts = _encoder.encode_lines(values).split(b"\n")  # inside a string a line break is escaped
    texts.pop()
    return texts


def text_column(texts: list[bytes]) -> Column:
    """The column of one or more encoded values."""
    return texts[0] if _are_equal(texts) else texts


def _are_equal(values: Sequence[object]) -> bool:
    return values[0] == values[-1] and values.count(values[0]) == len(values)


def join_rows(columns: Sequence[Column], count: int, *, before: bytes, after: bytes) -> bytes:
    """Return `count` rows, at least one, with commas between them; a row is its text of each column."""
    shared, varying = [b""], []
    for column in columns:
        if isinstance(column, bytes):
            shared[-1] += column
        else:
            varying.append(column)
            shared.append(b"")
    if not varying:
        return before + b",".join(shared * count) + after
    first, *inner, last = shared
    width = 2 * len(varying)
    row = [b""] * width
    row[::2] = [last + b"," + first, *inner]
    pieces = row * count
    for place, texts in enumerate(varying):
        pieces[2 * place + 1 :: width] = texts
    pieces[0] = before + first
    pieces.append(last + after)
    return b"".join(pieces)
