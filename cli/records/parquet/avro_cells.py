"""Reads Avro's binary form straight into cells, which is several times faster than asking a node for its JSON.

Invariant: a payload either gives the same cells as `json_cells.py` makes of the node's JSON, or none. So this module
reports no errors, and refuses every value that its column would not hold exactly.
"""

import re
import struct
from collections.abc import Callable, Iterable
from typing import Any, Final

from cli.records.parquet.columns import DECIMAL_BYTES, Column
from cli.records.parquet.time_texts import DAY_S, DIGITS

UNREAD: Final = object()
"""Stands for the cell of a payload that was not read."""
_LONG_OR_NEGATIVE: Final = 0x81
"""A number whose first byte has neither of these bits is half that byte. Most lengths and indexes need no call."""
_UUID: Final = re.compile(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}")

Reader = Callable[[bytes, int], tuple[Any, int]]
"""Takes a payload and a position, and returns the cell there and the position after it."""


class _UnsupportedError(Exception):
    """The schema has a type that only a node can decode."""


def avro_reader(column: Column) -> Reader | None:
    """Return the reader for whole payloads with this column's type, or None if the type is not supported."""
    if column.type.stored == "bytes" and not column.branches:  # such a payload has no length
        return None
    try:
        return _reader(column)
    except _UnsupportedError:
        return None


def read_cells(read: Reader, contents: Iterable[bytes], start: int) -> list[Any]:
    """Return the cell of the payload that begins at `start` in each of `contents`, or else `UNREAD`."""
    cells = []
    for content in contents:
        try:
            cell, end = read(content, start)
        except (ValueError, IndexError, OverflowError, struct.error):
            end = -1
        cells.append(cell if end == len(content) else UNREAD)
    return cells


def _reader(column: Column) -> Reader:
    read = _plain_reader(column)
    if not column.branches:
        return read
    value_mark = 2 * column.branches.index(False)
    null_mark = 2 * column.branches.index(True) if column.is_nullable else None

    def read_union(data: bytes, at: int) -> tuple[Any, int]:
        mark = data[at]
        if mark == value_mark:
            return read(data, at + 1)
        if mark == null_mark:
            return None, at + 1
        raise ValueError

    return read_union


def _plain_reader(column: Column) -> Reader:
    match column.kind:
        case "null":
            return lambda _, at: (None, at)
        case "boolean":
            return lambda data, at: ((False, True)[data[at]], at + 1)
        case "integer" | "date" | "time" | "timestamp":
            return _number_reader(column)
        case "float":
            return _struct_reader("<f" if column.type.bits == 32 else "<d")
        case "string":
            return _read_text
        case "uuid" if column.type.size is None:
            return _read_uuid
        case "bytes" | "uuid":
            return _bytes_reader(column.type.size)
        case "decimal":
            return _decimal_reader(column)
        case "enum":
            return _enum_reader(column.type.symbols)
        case "record":
            return _record_reader([_reader(own) for _, own in column.fields])
        case "list" | "map":
            return _collection_reader(column)
    raise _UnsupportedError


def _read_long(data: bytes, at: int) -> tuple[int, int]:
    number = data[at]
    if number > 0x7F:
        number &= 0x7F
        for shift in (7, 14, 21, 28, 35, 42, 49, 56):
            at += 1
            byte = data[at]
            if byte <= 0x7F:
                number |= byte << shift
                break
            number |= (byte & 0x7F) << shift
        else:
            at += 1
            number |= (0, 1 << 63)[data[at]]
    return (number >> 1) ^ -(number & 1), at + 1


def _number_reader(column: Column) -> Reader:
    if column.kind == "time":
        allowed = range(DAY_S * 10 ** DIGITS[column.arrow.unit])
    elif column.arrow.bit_width == 32:
        allowed = range(-(1 << 31), 1 << 31)
    else:
        return _read_long
    least = allowed.start
    end = allowed.stop

    def read(data: bytes, at: int) -> tuple[int, int]:
        found = _read_long(data, at)
        if least <= found[0] < end:
            return found
        raise ValueError

    return read


def _struct_reader(form: str) -> Reader:
    unpack = struct.Struct(form).unpack_from
    size = struct.calcsize(form)
    return lambda data, at: (unpack(data, at)[0], at + size)


def _read_bytes(data: bytes, at: int) -> tuple[bytes, int]:
    """Read bytes with a length. If the payload ends early, the position is past its end, which `read_cells` notices."""
    mark = data[at]
    if not mark & _LONG_OR_NEGATIVE:
        end = at + 1 + (mark >> 1)
        return data[at + 1 : end], end
    size, at = _read_long(data, at)
    if size < 0:
        raise ValueError
    return data[at : at + size], at + size


def _read_text(data: bytes, at: int) -> tuple[str, int]:
    mark = data[at]
    if mark & _LONG_OR_NEGATIVE:
        content, end = _read_bytes(data, at)
        return content.decode(), end
    end = at + 1 + (mark >> 1)
    return data[at + 1 : end].decode(), end


def _read_uuid(data: bytes, at: int) -> tuple[bytes, int]:
    text, at = _read_text(data, at)
    if not _UUID.fullmatch(text):
        raise ValueError
    return bytes.fromhex(text.replace("-", "")), at


def _bytes_reader(size: int | None) -> Reader:
    return _read_bytes if size is None else _struct_reader(f"{size}s")


def _decimal_reader(column: Column) -> Reader:
    read_bytes = _bytes_reader(column.type.size)
    limit = 10**column.arrow.precision

    def read(data: bytes, at: int) -> tuple[bytes, int]:
        content, at = read_bytes(data, at)
        unscaled = int.from_bytes(content, signed=True)
        if not -limit < unscaled < limit:
            raise ValueError
        return unscaled.to_bytes(DECIMAL_BYTES, "little", signed=True), at

    return read


def _enum_reader(symbols: tuple[str, ...]) -> Reader:
    def read(data: bytes, at: int) -> tuple[str, int]:
        mark = data[at]
        if not mark & _LONG_OR_NEGATIVE:
            return symbols[mark >> 1], at + 1
        index, at = _read_long(data, at)
        if index < 0:
            raise ValueError
        return symbols[index], at

    return read


def _record_reader(readers: list[Reader]) -> Reader:
    def read(data: bytes, at: int) -> tuple[tuple[Any, ...], int]:
        cells = []
        for read_field in readers:
            cell, at = read_field(data, at)
            cells.append(cell)
        return tuple(cells), at  # it takes half the memory of the list

    return read


def _collection_reader(column: Column) -> Reader:
    """Return the reader of a list or a map. Both come in blocks, of which the last is empty."""
    assert column.item is not None
    if column.key is None and not _takes_bytes(column.item):  # ten bytes could announce 2^60 items
        raise _UnsupportedError
    is_map = column.key is not None
    read_item = _record_reader([_read_text, _reader(column.item)]) if is_map else _reader(column.item)

    def read(data: bytes, at: int) -> tuple[Any, int]:
        items: list[Any] = []
        while data[at]:
            count, at = _read_long(data, at)
            if not count:  # a zero with several bytes
                raise ValueError
            if count < 0:  # the size of the block follows
                _, at = _read_long(data, at)
            for _ in range(abs(count)):
                item, at = read_item(data, at)
                items.append(item)
        return dict(items) if is_map else items, at + 1

    return read


def _takes_bytes(column: Column) -> bool:
    if column.branches:
        return True
    if column.kind == "record":
        return any(_takes_bytes(own) for _, own in column.fields)
    return column.kind != "null" and column.type.size != 0
