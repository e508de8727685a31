"""Encode and parse the records of a batch in format 2 (KIP-98).

A record consists of its length, attributes (one unused byte), timestamp delta, offset delta, key length, key, value
length, value and header count. Then each header follows with its key length, key, value length and value. A null key or
value has the length -1. Malformed records raise RefusedError(INVALID_RECORD).

The numbers are zigzag varints, and the fast paths test them without decoding them. An encoded number is twice its
value, it is odd if the value is negative, and 1 stands for -1. So `number & ~0x3FFE` is zero only for a number that is
not negative and fits into two bytes, and `number & ~0x7E` makes the same test for one byte.

This is the hot path of the HTTP API. So common records are parsed inline, and only the others field by field in
`_parse_record`.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from functools import partial
from itertools import islice, repeat
from operator import le
from typing import Final, NamedTuple

from wire.errors import ErrorCode, RefusedError
from wire.text import AS_JAVA

Header = tuple[str, bytes | None]
RecordFields = tuple[bytes | None, bytes | None, Sequence[Header], int]
"""A record to encode: its key, value, headers and timestamp in milliseconds."""


class Record(NamedTuple):
    """One parsed record of the log. In a batch with LogAppendTime, every record has the batch's timestamp."""

    offset: int
    timestamp_ms: int
    key: bytes | None
    value: bytes | None
    headers: tuple[Header, ...]


class TooManyHeadersError(Exception):
    """A record has more than `RUN_HEADERS_MAX` headers."""

    def __init__(self, offset_delta: int) -> None:
        super().__init__(offset_delta)
        self.offset_delta = offset_delta


_new_record: Final[Callable[[Iterable[object]], Record]] = partial(tuple.__new__, Record)
"""Makes a `Record` from its fields like `Record._make`, but faster, because it calls no Python code."""
RECORD_BYTES_MIN: Final = 7
# The most records that a batch may have. One compressed MiB can hold ten million empty records, whose objects would
# take gigabytes. Brokers refuse to store a batch with more records, so every stored batch can be parsed.
RECORDS_PER_BATCH_MAX: Final = 1 << 19
RUN_BYTES: Final = 32 * 1024
"""The approximate size of a run, which is the part of a large batch that is parsed in one step."""
RUN_HEADERS_MAX: Final = 1 << 15
"""The most headers that a record may have when its batch is parsed in runs.

A record's headers can't be parsed in steps, and a compressed batch of a few KiB can hold millions of headers.
"""
WHOLE_BYTES_MAX: Final = 2 * RUN_HEADERS_MAX
"""The most bytes of records that are parsed in one step without being split into runs.

More could take too long, because a header may have only two bytes.
"""
TIMESTAMP_MAX: Final = 1 << 62  # also for deltas: sums of two stay within Kafka's 64 bits
_TABLE_SIZE: Final = 8192  # varints of at most two bytes
_REACH_BYTES: Final = 160  # at least the 138 bytes that the inline parser may read beyond a misread record
_NULL: Final = b"\x01"  # varint of -1
_ZERO: Final = b"\x00"


def encode_varint(value: int) -> bytes:
    """Encode a signed 64-bit integer as a zigzag varint of 1 to 10 bytes."""
    unsigned = (value << 1) ^ (value >> 63)
    out = bytearray()
    while unsigned > 0x7F:
        out.append((unsigned & 0x7F) | 0x80)
        unsigned >>= 7
    out.append(unsigned)
    return bytes(out)


_VARINTS: Final = [
    *[bytes((value << 1,)) for value in range(64)],
    *[bytes(((value << 1) & 0x7F | 0x80, value >> 6)) for value in range(64, _TABLE_SIZE)],
]

# A plain record has no key, no headers, and the batch's base timestamp. For each offset delta, this table has the bytes
# between such a record's length and its value's length: attributes, timestamp delta 0, offset delta and null key.
_PLAIN_PREFIXES: Final = [b"\x00\x00" + delta + _NULL for delta in _VARINTS]
_PLAIN_VALUE_BYTES_MAX: Final = _TABLE_SIZE - 10
"""The longest value for which the length of a plain record is still in `_VARINTS`.

Besides the value, that length counts at most eight bytes.
"""


def varint(value: int) -> bytes:
    """Encode a zigzag varint like `encode_varint`, but take small values from a table."""
    return _VARINTS[value] if 0 <= value < _TABLE_SIZE else encode_varint(value)


def varints(values: Sequence[int]) -> list[bytes]:
    """Return the zigzag varint of each value. No value may be negative."""
    try:
        return list(map(_VARINTS.__getitem__, values))
    except IndexError:
        return list(map(varint, values))


def encode_records(records: Sequence[RecordFields], base_timestamp: int) -> list[bytes]:
    """Encode records with the offset deltas 0, 1, 2 and so on. Return pieces of bytes, which the caller joins."""
    pieces, encoded_count = _encode_plain_records(records, base_timestamp)
    add = pieces.extend
    varints = _VARINTS
    table_size = _TABLE_SIZE
    former_headers: Sequence[Header] = ()
    tail = _ZERO
    others = islice(records, encoded_count, None)
    for offset_delta, (key, value, headers, timestamp_ms) in enumerate(others, encoded_count):
        delta = timestamp_ms - base_timestamp
        timestamp = varints[delta] if 0 <= delta < table_size else encode_varint(delta)
        offset = varints[offset_delta] if offset_delta < table_size else encode_varint(offset_delta)
        if value is None:
            value = b""  # noqa: PLW2901 - a null is written as its length alone
            value_length = _NULL
        else:
            value_length = varints[len(value)] if len(value) < table_size else encode_varint(len(value))
        size = len(timestamp) + len(offset) + len(value_length) + len(value)
        if key is None and not headers:
            # The attributes, the null key and the header count take one byte each.
            size += 3
            length = varints[size] if size < table_size else encode_varint(size)
            add((length, _ZERO, timestamp, offset, _NULL, value_length, value, _ZERO))
        else:
            if key is None:
                key = b""  # noqa: PLW2901 - as for the value
                key_length = _NULL
            else:
                key_length = varints[len(key)] if len(key) < table_size else encode_varint(len(key))
            if headers is not former_headers:
                former_headers = headers
                tail = encode_headers(headers) if headers else _ZERO
            size += 1 + len(key_length) + len(key) + len(tail)
            length = varints[size] if size < table_size else encode_varint(size)
            add((length, _ZERO, timestamp, offset, key_length, key, value_length, value, tail))
    return pieces


def _encode_plain_records(records: Sequence[RecordFields], base_timestamp: int) -> tuple[list[bytes], int]:
    """Encode the records at the start of `records` that have a short value, the base timestamp, and no key or headers.

    Return their pieces of bytes and the number of these records. Most records that come over HTTP are of this kind, and
    all their varints can be taken from tables.
    """
    pieces: list[bytes] = []
    add = pieces.extend
    varints = _VARINTS
    count = 0
    for prefix, (key, value, headers, timestamp_ms) in zip(_PLAIN_PREFIXES, records, strict=False):
        if key is not None or value is None or headers or timestamp_ms != base_timestamp:
            break
        size = len(value)
        if size > _PLAIN_VALUE_BYTES_MAX:
            break
        value_length = varints[size]
        add((varints[len(prefix) + len(value_length) + size + 1], prefix, value_length, value, _ZERO))
        count += 1
    return pieces, count


def encode_headers(headers: Sequence[Header]) -> bytes:
    """Encode the last part of a record, which is the number of headers followed by the headers."""
    pieces = [varint(len(headers))]
    for key, value in headers:
        try:
            name = key.encode()
        except UnicodeEncodeError:
            raise invalid(f"the header name {key!a} is not Unicode text") from None
        pieces.append(varint(len(name)))
        pieces.append(name)
        if value is None:
            pieces.append(_NULL)
        else:
            pieces.append(varint(len(value)))
            pieces.append(value)
    return b"".join(pieces)


def parse_records(
    data: bytes,
    *,
    count: int,
    base_offset: int,
    last_offset_delta: int,
    base_timestamp: int,
    append_timestamp: int | None = None,
) -> list[Record]:
    """Parse exactly `count` records, which must fill `data`. Raise RefusedError(INVALID_RECORD) if they are malformed.

    If `append_timestamp` is given, every record gets that timestamp. The size of `data` bounds the memory that is used.
    """
    if count < 0 or count * RECORD_BYTES_MIN > len(data):
        raise invalid(f"the batch announces {count} records in {len(data)} bytes")
    if count > RECORDS_PER_BATCH_MAX:
        raise invalid(f"the batch holds {count} records, more than {RECORDS_PER_BATCH_MAX}: send smaller batches")
    if not -TIMESTAMP_MAX <= base_timestamp <= TIMESTAMP_MAX:
        raise invalid(f"the batch's base timestamp {base_timestamp} is out of range")
    try:
        # Each of the three parsers continues where the faster one before it has stopped.
        records, position = _parse_plain_records(data, count, base_offset, base_timestamp)
        position = _parse_common_records(
            data, count, base_offset, base_timestamp, position=position, data_end=len(data), records=records
        )
        while len(records) < count:
            record, position = _parse_record(data, position, len(data), base_offset, base_timestamp)
            records.append(record)
    except IndexError:
        raise invalid("the records end inside a record") from None
    if position != len(data):
        raise invalid(f"{len(data) - position} bytes remain after the last of {count} records")
    _check_offsets([record.offset for record in records], base_offset, base_offset + last_offset_delta)
    if append_timestamp is not None:
        return [record._replace(timestamp_ms=append_timestamp) for record in records]
    return records


def record_runs(data: bytes, *, count: int, skipped: int) -> Iterator[tuple[bytes, int]]:
    """Split `count` encoded records into runs of about `RUN_BYTES`, and yield each run with its number of records.

    The caller parses each run with `parse_records`. A run is left out if all its offset deltas are below `skipped`. The
    last run has all remaining bytes, even malformed ones, so that `parse_records` reports them. For a record with too
    many headers, yield the records before it and then raise TooManyHeadersError.
    """
    start = position = last = taken = 0
    with suppress(IndexError):
        while taken < count:
            last = position
            length = data[position]
            position += 1
            if length > 0x7F:
                length, position = read_varint(data, last)
                length *= 2
            position += abs(length) >> 1
            taken += 1
            if position - start < RUN_BYTES:
                continue
            # Only a run's last record can have too many headers, because a record of that size always ends its run.
            offset_delta, headers_count = _offset_delta_and_headers_count(data, last)
            is_refused = headers_count > RUN_HEADERS_MAX and headers_count * 2 < position - last <= len(data) - last
            if offset_delta >= skipped and is_refused:
                yield data[start:last], taken - 1
                raise TooManyHeadersError(offset_delta)
            if taken == count and not is_refused:
                break
            if offset_delta >= skipped:
                yield data[start:position], taken
            start = position
            count -= taken
            taken = 0
    yield data[start:], count


def _offset_delta_and_headers_count(data: bytes, position: int) -> tuple[int, int]:
    """Return the offset delta and header count of the record at `position`. Raise IndexError if `data` ends first."""
    _, position = read_varint(data, read_varint(data, position)[1] + 1, bytes_max=10)
    offset_delta, position = read_varint(data, position)
    for _ in ("key", "value"):
        size, position = read_varint(data, position)
        position += max(size, 0)
    return offset_delta, read_varint(data, position)[0]


def slice_records(data: bytes, *, count: int, offsets: int, skipped: int, count_max: int) -> tuple[bytes, int] | None:
    """Return the bytes and the number of up to `count_max` records, from the offset delta `skipped` on.

    `data` has `count` encoded records. `offsets` is the number of offsets that the batch spans, including offsets
    without a record. Return None if the wanted records are too large to parse in one step, or if the average size of a
    record suggests so. Malformed records may raise IndexError or RefusedError.
    """
    if not 0 < count <= min(offsets, RECORDS_PER_BATCH_MAX):
        return None
    # At least this many records come before `skipped`, even if all offsets without a record are before it too.
    passed = min(max(skipped - (offsets - count), 0), count)
    if min(count_max, count - passed) * len(data) > count * WHOLE_BYTES_MAX:
        return None
    position = _skip_records(data, 0, passed)
    while passed < min(count, skipped) and _offset_delta_at(data, position) < skipped:
        position = _skip_records(data, position, 1)
        passed = passed + 1
    taken = min(count_max, count - passed)
    end = len(data) if passed + taken == count else _skip_records(data, position, taken)
    return (data[position:end], taken) if end - position <= WHOLE_BYTES_MAX else None


def _skip_records(data: bytes, position: int, count: int) -> int:
    """Return the position after `count` records, reading only their lengths. May raise IndexError or RefusedError."""
    for _ in range(count):
        length = data[position]
        if length <= 0x7F:
            position += 1 + (length >> 1)
        elif (high := data[position + 1]) <= 0x7F:
            # The length itself takes 2 bytes, and its continuation bit adds 64 to `length >> 1`: 2 - 64 = -62.
            position += (length >> 1) + (high << 6) - 62
        else:
            length, position = read_varint(data, position)
            position += abs(length)
    return position


def _offset_delta_at(data: bytes, position: int) -> int:
    """Return the offset delta of the record at `position`. Raises IndexError or RefusedError."""
    _, position = read_varint(data, read_varint(data, position)[1] + 1, bytes_max=10)
    return read_varint(data, position)[0]


def parse_in_place(
    data: bytes, position: int, end: int, *, count: int, base_offset: int, base_timestamp: int, records: list[Record]
) -> bool:
    """Parse the `count` records in `data[position:end]`, append them to `records`, and return True.

    For a few records this is faster than `parse_records`, and the batch need not be copied out of `data` first. The
    records must be valid, fill the range exactly, and have consecutive offsets from `base_offset` on. Otherwise return
    False and append nothing. The caller can then use `parse_records`, which reports what is wrong.
    """
    first = len(records)
    try:
        position = _parse_common_records(
            data, first + count, base_offset, base_timestamp, position=position, data_end=end, records=records
        )
        while len(records) < first + count:
            record, position = _parse_record(data, position, end, base_offset, base_timestamp)
            records.append(record)
    except (IndexError, RefusedError):
        position = -1
    if position == end and -TIMESTAMP_MAX <= base_timestamp <= TIMESTAMP_MAX:
        at = 0
        while at < count and records[first + at][0] == base_offset + at:
            at += 1
        if at == count:
            return True
    del records[first:]
    return False


def _check_offsets(offsets: list[int], first: int, last: int) -> None:
    """Raise RefusedError unless the offsets rise, with or without gaps, and are within the batch."""
    if offsets and not first <= offsets[0] <= offsets[-1] <= last:
        raise invalid(
            f"the offsets {offsets[0]} to {offsets[-1]} of records lie outside of their batch {first} to {last}"
        )
    if any(map(le, offsets[1:], offsets)):
        raise invalid("the offsets of the records do not rise")


def _parse_plain_records(data: bytes, count: int, base_offset: int, base_timestamp: int) -> tuple[list[Record], int]:
    """Parse the records at the start of `data` that have no key, headers, timestamp delta or gap in their offsets.

    Return these records and the position after them. HTTP producers send such records. One comparison with a prepared
    prefix replaces the parsing of all their fields except the lengths.
    """
    values: list[bytes] = []
    add = values.append
    starts_with = data.startswith
    position = 0
    for prefix in _PLAIN_PREFIXES[:count]:
        at = position + 1
        length = data[position]
        if length > 0x7F:
            length = length & 0x7F | data[at] << 7
            at += 1
        if not starts_with(prefix, at):
            break
        end = at + (length >> 1) - 1  # of the value: one byte for "no headers" follows
        at += len(prefix)
        size = data[at]
        at += 1
        if size > 0x7F:
            size = size & 0x7F | data[at] << 7
            at += 1
        # An odd number is negative; above 0x3fff the varint has more than the two bytes read.
        if (length | size) & ~0x3FFE or at + (size >> 1) != end or data[end]:
            break
        add(data[at:end])
        position = end + 1
    fields = zip(
        range(base_offset, base_offset + len(values)), repeat(base_timestamp), repeat(None), values, repeat(())
    )
    return list(map(_new_record, fields)), position


def _parse_common_records(
    data: bytes,
    count: int,
    base_offset: int,
    base_timestamp: int,
    *,
    position: int,
    data_end: int,
    records: list[Record],
) -> int:
    """Parse records from `position` on, and append them until `records` has `count`. Return the position after them.

    The function stops early within `_REACH_BYTES` of the end of `data`, because the inline code reads ahead before it
    checks the lengths. The caller must parse the remaining records.
    """
    add = records.append
    make = _new_record
    last_safe_position = len(data) - _REACH_BYTES
    for _ in range(count - len(records)):
        if position > last_safe_position:
            break
        at = position + 1
        length = data[position]
        if length > 0x7F:
            length = length & 0x7F | data[at] << 7
            at += 1
        end = at + (length >> 1)
        delta = data[at + 1]  # after the attributes
        at += 2
        if delta > 0x7F:
            delta = delta & 0x7F | data[at] << 7
            at += 1
        offset = data[at]
        at += 1
        if offset > 0x7F:
            offset = offset & 0x7F | data[at] << 7
            at += 1
            if offset > 0x3FFF:
                offset = offset & 0x3FFF | data[at] << 14
                at += 1
        key_size = data[at]
        at += 1
        key = None
        if key_size != 1:
            key = data[at : at + (key_size >> 1)]
            at += key_size >> 1
        size = data[at]
        at += 1
        if size > 0x7F:
            size = size & 0x7F | data[at] << 7
            at += 1
        tail = at + (size >> 1)
        # A record with a null value, a negative number, a long varint or a wrong length is parsed field by field.
        if (
            (length | size) & ~0x3FFE
            or delta > 0x3FFF
            or offset & ~0x1FFFFE
            or (key_size & ~0x7E and key_size != 1)
            or tail >= end
            or end > data_end
        ):
            record, position = _parse_record(data, position, data_end, base_offset, base_timestamp)
        else:
            headers = _parse_headers(data, tail, end) if tail + 1 != end or data[tail] else ()
            timestamp_ms = base_timestamp + ((delta >> 1) ^ -(delta & 1))
            record = make((base_offset + (offset >> 1), timestamp_ms, key, data[at:tail], headers))
            position = end
        add(record)
    return position


def _parse_record(
    data: bytes, position: int, data_end: int, base_offset: int, base_timestamp: int
) -> tuple[Record, int]:
    """Parse the record at `position` field by field. Return the record and the position after it.

    Raise IndexError if `data` ends inside a varint.
    """
    length, position = read_varint(data, position)
    end = position + length
    if length < RECORD_BYTES_MIN - 1 or end > data_end:
        raise invalid(f"a record claims {length} bytes, {data_end - position} are left")
    timestamp_delta, position = read_varint(data, position + 1, bytes_max=10)
    if not -TIMESTAMP_MAX <= timestamp_delta <= TIMESTAMP_MAX:
        raise invalid(f"a record's timestamp delta {timestamp_delta} is out of range")
    offset_delta, position = read_varint(data, position)
    key, position = _read_bytes(data, position, end, "key")
    value, position = _read_bytes(data, position, end, "value")
    headers = _parse_headers(data, position, end)
    return _new_record((base_offset + offset_delta, base_timestamp + timestamp_delta, key, value, headers)), end


def _read_bytes(data: bytes, position: int, end: int, field: str) -> tuple[bytes | None, int]:
    size = data[position]
    if not size & ~0x7E:  # one byte and not negative, as nearly always
        last = position + 1 + (size >> 1)
        if last <= end:
            return data[position + 1 : last], last
    elif size == _NULL[0]:
        return None, position + 1
    length, position = read_varint(data, position)
    if length == -1:
        return None, position
    if length < 0 or length > end - position:
        raise invalid(f"a record's {field} claims {length} bytes, {end - position} are left in the record")
    return data[position : position + length], position + length


def _parse_headers(data: bytes, position: int, end: int) -> tuple[Header, ...]:
    """Parse the header count at `position` and the headers, which must fill the record up to `end`."""
    count, position = read_varint(data, position)
    if count < 0 or count * 2 > end - position:
        raise invalid(f"a record claims {count} headers in {end - position} bytes")
    headers: list[Header] = []
    for _ in range(count):
        name, position = _read_bytes(data, position, end, "header key")
        if name is None:
            raise invalid("a record's header key is null")
        value, position = _read_bytes(data, position, end, "header value")
        headers.append((name.decode("utf-8", AS_JAVA), value))
    if position != end:
        raise invalid("a record does not end where its fields do")
    return tuple(headers)


def key_hashes(data: bytes, positions: list[int]) -> list[int | None]:
    """Return the hash of the key of each record that begins at one of `positions`, or None if it has no key.

    Hashes are equal only within one process. Raise IndexError and RefusedError as `read_varint` does.
    """
    hashes: list[int | None] = []
    for position in positions:
        at = position
        while data[at] > 0x7F:  # the record's length
            at += 1
        at += 2
        while data[at] > 0x7F:  # its timestamp, after one byte of attributes
            at += 1
        at += 1
        while data[at] > 0x7F:  # its offset
            at += 1
        size_bytes = data[at + 1]
        if size_bytes < 0x80 and not size_bytes & 1:
            size_bytes >>= 1
            at += 2
        else:
            size_bytes, at = read_varint(data, at + 1)
        hashes.append(None if size_bytes < 0 else hash(data[at : at + size_bytes]))
    return hashes


def read_varint(data: bytes, position: int, *, bytes_max: int = 5) -> tuple[int, int]:
    """Read a zigzag varint of at most `bytes_max` bytes. Return its value and the position after it.

    Raise IndexError if `data` ends inside the varint, and RefusedError if the varint is too long.
    """
    value = shift = 0
    for at in range(position, position + bytes_max):
        byte = data[at]
        value |= (byte & 0x7F) << shift
        if byte < 0x80:
            return (value >> 1) ^ -(value & 1), at + 1
        shift += 7
    raise invalid(f"the varint at byte {position} of the records has more than {bytes_max} bytes")


def invalid(message: str) -> RefusedError:
    return RefusedError(ErrorCode.INVALID_RECORD, message)
