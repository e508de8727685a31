"""Encode and parse all records of a batch at once, as columns: a list of keys, a list of values, and so on.

Each step is one call that loops in C, so this takes a third of the time of `wire.records`. That module is the
reference. This module either gives the same bytes and records, or returns None so that the caller uses `wire.records`.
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
"""The fewest records in a batch for which columns are worthwhile. For fewer records, `wire.records` is faster."""
_NULL: Final = varint(-1)
_ZERO: Final = varint(0)
_KEY_BYTES_MAX: Final = 63
"""The longest key that `parse_columns` handles. The length of such a key still fits into a varint of one byte."""
_PIECES: Final = 7
"""How many pieces a split with `_record_head` gives for each record: the pattern's six groups, and the value."""


class Columns(NamedTuple):
    """The fields of several records, with one sequence for each field, in the order of the records' offsets."""

    offsets: Sequence[int]
    timestamps_ms: Sequence[int]
    keys: Sequence[bytes | None]
    values: Sequence[bytes | None]
    headers: Sequence[Sequence[Header]]

    @classmethod
    def of(cls, records: Sequence[Record]) -> "Columns":
        """Turn one or more records into columns."""
        return cls(*zip(*records, strict=True))


def encode_columns(keys: Sequence[bytes] | None, values: Sequence[bytes], headers: Sequence[Header]) -> list[bytes]:
    """Encode records like `encode_records`, if they all have the batch's base timestamp and the same `headers`."""
    fields: list[Iterable[bytes]] = [repeat(_ZERO + _ZERO), _offset_deltas(len(values))]  # attributes, timestamp delta
    fields += [repeat(_NULL)] if keys is None else [_lengths(keys), keys]
    fields += [_lengths(values), values, repeat(encode_headers(headers))]
    records = list(map(b"".join, zip(*fields, strict=False)))
    parts = records + records
    parts[0::2] = _lengths(records)
    parts[1::2] = records
    return parts


def parse_columns(batch: RecordBatch) -> Columns | None:
    """Return the same records as `batch.records()`, as columns. Raise RefusedError if the batch does not decompress.

    Return None if the batch has headers, null values, long keys, gaps in its offsets, invalid records, or a value that
    looks like the start of a record.

    A regular expression splits the bytes wherever a record seems to start. Then each length field is compared with the
    real length of its piece. If all are equal, a parser that follows the lengths would find the same records.
    """
    count = batch.record_count
    if not 0 < count <= min(batch.last_offset_delta + 1, RECORDS_PER_BATCH_MAX):
        return None
    data = batch.plain_records()
    if not data.endswith(_ZERO) or abs(batch.base_timestamp) > TIMESTAMP_MAX:
        return None
    # A record without headers ends with a zero, which the pattern uses to find the start of the next record. So the
    # last record's zero is moved to the front, where the first record needs one.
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
    """Return the pattern that matches a zero byte and then a record up to the start of its value.

    Its groups are the record's length, everything between that length and the value, and inside that second group the
    timestamp delta, the offset delta, the key with its length, and the value's length.
    """
    number = rb"[\x80-\xff]{0,4}+[\x00-\x7f]"
    key = b"|".join([_NULL, *(re.escape(varint(size)) + b".{%d}" % size for size in range(_KEY_BYTES_MAX + 1))])
    return re.compile(rb"\x00(%b)(\x00(%b)(%b)(%b)(%b))" % (number, number, number, key, number), re.DOTALL)


def _timestamps(batch: RecordBatch, deltas: Sequence[bytes]) -> list[int]:
    if batch.is_log_append_time:
        return [batch.max_timestamp] * len(deltas)
    by_delta = {delta: batch.base_timestamp + read_varint(delta, 0)[0] for delta in set(deltas)}
    return list(map(by_delta.__getitem__, deltas))


def _keys(fields: list[bytes]) -> Sequence[bytes | None]:
    """Return the keys from encoded key fields, each of which is a length of one byte followed by the key."""
    nulls = fields.count(_NULL)
    if nulls == len(fields):
        return [None] * nulls
    if nulls == 0:
        return list(map(itemgetter(slice(1, None)), fields))
    return [None if field == _NULL else field[1:] for field in fields]


def _lengths(contents: Sequence[bytes]) -> list[bytes]:
    return varints(list(map(len, contents)))


def _offset_deltas(count: int) -> list[bytes]:
    # The count is rounded up to a power of two, so that the cache holds only a few lists.
    return _varints_below(1 << count.bit_length())[:count]


@cache
def _varints_below(end: int) -> list[bytes]:
    return list(map(varint, range(end)))
