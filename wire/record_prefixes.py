"""The first bytes of the keys or values of a batch, for less than it costs to parse its records."""

from typing import Final

_NULL: Final = 1
"""The size -1, as a varint."""


def prefixes_of(data: bytes, count: int, size_bytes: int, *, of_keys: bool) -> set[bytes] | None:  # noqa: C901, PLR0912 - a call for each varint would double its cost
    """Return the different beginnings, of up to `size_bytes`, of the keys or values that are not null.

    Returns None unless `data` has just `count` valid records, with the offsets from 0, no headers, and sizes and times
    that take at most three bytes: `parse_records` then has the records or the reason.
    """
    found: set[bytes] = set()
    position = 0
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
                if of_keys:
                    found.add(data[at : at + min(size_bytes, key_size >> 1)])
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
                size >>= 1
                if not of_keys:
                    found.add(data[at : at + (size if size < size_bytes else size_bytes)])  # noqa: FURB136 - a call costs more
                at += size
            if data[at] or at + 1 != position or length & ~0x1FFFFE or offset != index << 1 or offset > 0x3FFF:
                return None
    except IndexError:
        return None
    return found if position == len(data) else None
