"""Read the first bytes of the keys or values in a batch, for less than it costs to parse the batch's records.

Schema validation uses this to find the schema ids in a batch. `wire.records` explains the tests on undecoded varints.
"""

from typing import Final

_NULL: Final = 1
"""The zigzag varint of -1, which is the size of a null key or value."""
HEADERS_MAX: Final = 20_000
"""The most headers that are read in one batch. A batch of one MiB could have half a million headers."""


def prefixes_of(  # noqa: C901, PLR0912 - a call for each varint would double its cost
    data: bytes, count: int, size_bytes: int, *, of_keys: bool, header: bytes
) -> tuple[set[bytes], set[bytes]] | None:
    """Return the distinct first `size_bytes` bytes of the records' values, or of their keys if `of_keys` is set.

    The result is two sets. The first has these prefixes. If a record has a non-empty header named `header`, the last
    such header's value goes into the second set instead. Null keys or values add nothing to either set.

    Return None unless `data` has exactly `count` valid records of the usual kind: their offset deltas count from 0,
    their headers are few and short, and their sizes and timestamp deltas take at most three bytes. The caller then uses
    `parse_records`, which returns the records or reports what is wrong.
    """
    found: set[bytes] = set()
    in_headers: set[bytes] = set()
    position = key_at = headers_count = 0
    try:
        for index in range(count):
            at = position + 1
            length = data[position]
            if length > 0x7F:
                length = length & 0x7F | data[at] << 7
                at += 1
                if length > 0x3FFF:
                    length = length & 0x3FFF | data[at] << 14
                    at += 1
            position = at + (length >> 1)
            at += 2  # the attributes, and the first byte of the time
            if data[at - 1] > 0x7F:
                at += 2 if data[at] > 0x7F else 1
                if data[at - 1] > 0x7F:
                    return None
            offset = data[at]
            if offset > 0x7F:
                at += 1
                offset = offset & 0x7F | data[at] << 7
            key_size = data[at + 1]
            at += 2
            if key_size != _NULL:
                if key_size > 0x7F:
                    key_size = key_size & 0x7F | data[at] << 7
                    at += 1
                if key_size & ~0x3FFE:
                    return None
                key_at = at
                at += key_size >> 1
            size = data[at]
            at += 1
            if size != _NULL:
                if size > 0x7F:
                    size = size & 0x7F | data[at] << 7
                    at += 1
                    if size > 0x3FFF:
                        size = size & 0x3FFF | data[at] << 14
                        at += 1
                if size & ~0x1FFFFE:
                    return None
            end = at + (size >> 1)
            if length & ~0x1FFFFE or offset != index << 1 or offset > 0x3FFF:
                return None
            if of_keys:
                at = key_at
                size = key_size
            if data[end] or end + 1 != position:
                headers_count += data[end] >> 1
                if headers_count > HEADERS_MAX or (named := _header_in(data, end, position, header)) is None:
                    return None
                if named and size != _NULL:
                    in_headers.add(named)
                    continue
            if size != _NULL:
                found.add(data[at : at + (size >> 1 if size < 2 * size_bytes else size_bytes)])
    except IndexError:
        return None
    return (found, in_headers) if position == len(data) else None


def _header_in(data: bytes, at: int, end: int, name: bytes) -> bytes | None:
    """Return the last non-empty value of the header `name` in a record, or b"" if there is none.

    `at` is the position of the header count. Return None unless the headers end exactly at `end`, are fewer than 64,
    and have names below 64 bytes and values below 8 KiB. Raise IndexError if `data` ends inside the headers.
    """
    found = b""
    count = data[at]
    if count & ~0x7E:
        return None
    at += 1
    while count:
        count -= 2
        name_size = data[at]
        name_at = at + 1
        at = name_at + (name_size >> 1) + 1
        size = data[at - 1]
        if size > 0x7F:
            size = size & 0x7F | data[at] << 7
            at += 1
        if name_size & ~0x7E or (size & ~0x3FFE and size != _NULL):
            return None
        if name_size >> 1 == len(name) and size > _NULL and data.startswith(name, name_at):
            found = data[at : at + (size >> 1)]
        at += size >> 1
    return found if at == end else None
