"""Encode and parse all records of a batch at once, as columns: a list of keys, a list of values, and so on.

Each step is one call that loops in C, which takes a third of the time of `wire.records`. That module is the reference:
this one gives the same bytes and the same records, or leaves the batch to it.
"""

import re
from collections.abc import Iterable, Sequence
from functools import cache
from itertools import repeat
from operator import add, itemgetter
from typing import Final, NamedTuple

from wire.record_batch import RecordBatch
from wire.records import (
    RECORDS_PER_BATCH_MAX,
    TIMESTAMP_MAX,
    Header,
    Record,
    encode_headers,
    read_varint,
    varint,
    varints,
)

RECORDS_MIN: Final = 32
"""For fewer records in a batch, `wire.records` is quicker."""
_NULL: Final = varint(-1)
_ZERO: Final = varint(0)
_KEY_BYTES_MAX: Final = 63
"""The length of such a key is one byte."""
_PIECES: Final = 7
"""Of each record, after a split at `_record_head`: its six groups, and the value."""


class Columns(NamedTuple):
    """Records in the order of their offsets."""

    offsets: Sequence[int]
    timestamps_ms: Sequence[int]
    keys: Sequence[bytes | None]
    values: Sequence[bytes | None]
    headers: Sequence[Sequence[Header]]

    @classmethod
    def of(cls, records: Sequence[Record]) -> "Columns":
        """The columns of one or more records."""
        return cls(*zip(*records, strict=True))


def encode_columns(keys: Sequence[bytes] | None, values: Sequence[bytes], headers: Sequence[Header]) -> list[bytes]:
    """As `encode_records`, for records with the batch's base timestamp and the same headers."""
    fields: list[Iterable[bytes]] = [repeat(_ZERO + _ZERO), _offset_deltas(len(values))]  # attributes, timestamp delta
    fields += [repeat(_NULL)] if keys is None else [_lengths(keys), keys]
    fields += [_lengths(values), values, repeat(encode_headers(headers))]
    records = list(map(b"".join, zip(*fields, strict=False)))
    parts = records + records
    parts[0::2], parts[1::2] = _lengths(records), records
    return parts


def parse_columns(batch: RecordBatch) -> Columns | None:
    """Return what `batch.records()` does, as columns; raises RefusedError if the batch does not decompress.

    None for a batch with headers, null values, long keys or gaps, with a value that looks like the start of a record,
    or with invalid records. The bytes are split wherever a record seems to start. If each length in those places then
    equals the length of what follows, the records are where a parser that follows the lengths would find them.
    """
    count = batch.record_count
    if not 0 < count <= min(batch.last_offset_delta + 1, RECORDS_PER_BATCH_MAX):
        return None
    data = batch.plain_records()
    if not data.endswith(_ZERO) or abs(batch.base_timestamp) > TIMESTAMP_MAX:
        return None
    # The header count of each record, a zero, marks the start of the next one.
    before, *pieces = _record_head().split(_ZERO + data[:-1], count)
    if before or len(pieces) != count * _PIECES:
        return None
    lengths, heads, timestamp_deltas, offset_deltas, keys, value_lengths, values = (
        pieces[index::_PIECES] for index in range(_PIECES)
    )
    if (
        offset_deltas != _offset_deltas(count)
        or value_lengths != _lengths(values)
        or lengths != varints(list(map(add, map(len, heads), map(add, map(len, values), repeat(1)))))
    ):
        return None
    offsets = range(batch.base_offset, batch.base_offset + count)
    return Columns(offsets, _timestamps(batch, timestamp_deltas), _keys(keys), values, [()] * count)


@cache
def _record_head() -> re.Pattern[bytes]:
    """A record up to its value: its length, then the rest, within which four fields are groups of their own."""
    number = rb"[\x80-\xff]{0,4}+[\x00-\x7f]"
    key = b"|".join([_NULL, *(re.escape(varint(size)) + b".{%d}" % size for size in range(_KEY_BYTES_MAX + 1))])
    return re.compile(rb"\x00(%b)(\x00(%b)(%b)(%b)(%b))" % (number, number, number, key, number), re.DOTALL)


def _timestamps(batch: RecordBatch, deltas: Sequence[bytes]) -> list[int]:
    if batch.is_log_append_time:
        return [batch.max_timestamp] * len(deltas)
    by_delta = {delta: batch.base_timestamp + read_varint(delta, 0)[0] for delta in set(deltas)}
    return list(map(by_delta.__getitem__, deltas))


def _keys(fields: list[bytes]) -> Sequence[bytes | None]:
    """The keys in fields that begin with their length."""
    nulls = fields.count(_NULL)
    if nulls == len(fields):
        return [None] * nulls
    if nulls == 0:
        return list(map(itemgetter(slice(1, None)), fields))
    return [None if field == _NULL else field[1:] for field in fields]


def _lengths(contents: Sequence[bytes]) -> list[bytes]:
    return varints(list(map(len, contents)))


def _offset_deltas(count: int) -> list[bytes]:
    return _varints_below(1 << count.bit_length())[:count]


@cache
def _varints_below(end: int) -> list[bytes]:
    return list(map(varint, range(end)))
