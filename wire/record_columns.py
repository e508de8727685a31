"""Encode all records of a batch at once, from columns: a list of keys and a list of values.

Each step is one call that loops in C, so this takes a third of the time of `wire.records`. That module is the
reference, and this module gives the same bytes.
"""

from collections.abc import Iterable, Sequence
from functools import cache
from itertools import repeat
from typing import Final

from wire.records import Header, encode_headers, varint, varints

_NULL: Final = varint(-1)
_ZERO: Final = varint(0)
_SHORT_BYTES: Final = 8192


def encode_columns(keys: Sequence[bytes] | None, values: Sequence[bytes], headers: Sequence[Header]) -> list[bytes]:
    """Encode records like `encode_records`, if they all have the batch's base timestamp and the same `headers`."""
    fields: list[Iterable[bytes]] = [_beginnings(1 << len(values).bit_length())]
    fields += [repeat(_NULL)] if keys is None else [_lengths(keys), keys]
    fields += [_lengths(values), values, repeat(encode_headers(headers))]
    records = list(map(b"".join, zip(*fields, strict=False)))
    parts = records + records
    parts[0::2] = _lengths(records)
    parts[1::2] = records
    return parts


def _lengths(contents: Sequence[bytes]) -> list[bytes]:
    short = _short_lengths()
    try:
        return [short[len(content)] for content in contents]
    except IndexError:
        return varints(list(map(len, contents)))


@cache
def _short_lengths() -> list[bytes]:
    return varints(range(_SHORT_BYTES))


@cache
def _beginnings(count: int) -> list[bytes]:
    """Return the attributes, the timestamp delta and the offset delta of a batch's first records.

    `count` is a power of two, so that the cache holds only a few lists.
    """
    return [_ZERO + _ZERO + delta for delta in varints(range(count))]
