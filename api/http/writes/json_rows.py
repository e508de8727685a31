"""Builds a JSON array of similar objects, such as receipts, quickly from pieces of text.

Each object is a row, and the text of the rows is given in columns. No Python loop runs over the rows, and the text that
all rows share is encoded only once.
"""

from collections.abc import Sequence
from typing import Final, TypeAlias

import msgspec

Column: TypeAlias = bytes | list[bytes]
"""One part of every row's text: `bytes` if all rows have the same text, or else a list with the text of each row."""

_encoder: Final = msgspec.json.Encoder()


def json_column(values: Sequence[int | str | None]) -> Column:
    """Encode each of the values as JSON, and return them as a column. `values` must not be empty."""
    if _are_equal(values):
        return _encoder.encode(values[0])
    # Splitting is safe, because a line break inside a JSON string is escaped.
    texts = _encoder.encode_lines(values).split(b"\n")
    texts.pop()
    return texts


def text_column(texts: list[bytes]) -> Column:
    """Return a column of values that are encoded already. `texts` must not be empty."""
    return texts[0] if _are_equal(texts) else texts


def _are_equal(values: Sequence[object]) -> bool:
    return values[0] == values[-1] and values.count(values[0]) == len(values)


def join_rows(columns: Sequence[Column], count: int, *, before: bytes, after: bytes) -> bytes:
    """Return `before`, then `count` rows with commas between them, then `after`. `count` must be at least 1.

    The text of a row is its text from each column, in the order of the columns.
    """
    shared = [b""]
    varying = []
    for column in columns:
        if isinstance(column, bytes):
            shared[-1] += column
        else:
            varying.append(column)
            shared.append(b"")
    if not varying:
        return before + b",".join(shared * count) + after
    first, *inner, last = shared
    # The pieces alternate between shared text and a row's own text. The first shared piece of a row also ends the row
    # before it.
    width = 2 * len(varying)
    row = [b""] * width
    row[::2] = [last + b"," + first, *inner]
    pieces = row * count
    for slot, texts in enumerate(varying):
        pieces[2 * slot + 1 :: width] = texts
    pieces[0] = before + first
    pieces.append(last + after)
    return b"".join(pieces)
