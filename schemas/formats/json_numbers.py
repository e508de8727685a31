"""The rules by which a number of JSON becomes a number of Avro or Protobuf.

Invariant (C4): a fraction may be rounded to its floating-point field. A number that is written as an integer is stored
exactly, or refused.
"""

import math
import re
import struct
from typing import Final

from schemas.errors import MismatchError
from schemas.formats.parsed import quote

NUMBER_TEXT: Final = re.compile(r"[+-]?(?:\d++\.?\d*+|\.\d++)(?:[eE][+-]?\d{1,9})?", re.ASCII)
"""Matches a number in a JSON string. Python would also read blanks, underscores and the digits of other scripts."""


def nearest_float(number: float, bits: int) -> float | None:
    """Return the nearest float of 32 or 64 bits, or None if the number is too large for that."""
    try:
        nearest: float = struct.unpack("<f", struct.pack("<f", float(number)))[0] if bits == 32 else float(number)
    except OverflowError:
        return None
    return nearest if math.isfinite(nearest) else None


def to_float(number: float, bits: int) -> float:
    """Return what a float of 32 or 64 bits stores. Raise MismatchError if it would round an integer, or overflow."""
    if (nearest := nearest_float(number, bits)) is None:
        raise MismatchError(f"must be a number that fits into {bits} bits, not {quote(number)}")
    if isinstance(number, int) and nearest != number:
        raise MismatchError(
            f"a float of {bits} bits would change the integer {quote(number)} to {quote(int(nearest))}: use a wider "
            "type, or append .0 to have it rounded"
        )
    return nearest
