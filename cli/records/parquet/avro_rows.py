"""Encodes Arrow arrays in Avro's binary form, column by column, which is many times faster than asking a node.

Invariant: rows either give the same payloads as a node makes of the JSON from `json_rows.py`, or none. So this module
reports no errors, and takes only the columns whose types obviously fit.
"""

import uuid
from itertools import pairwise
from typing import Final

import pyarrow as pa
import pyarrow.compute as pc

from cli.records.parquet.arrays import joined, members_of
from cli.records.parquet.columns import DECIMAL_BYTES, Column
from cli.records.parquet.json_rows import ASSUMED_UTC
from wire.records import varint

_UUID_BYTES: Final = 16


class _UnfitError(Exception):
    """The rows need a node, which converts or refuses them."""


def avro_contents(array: pa.Array, column: Column, prefix: bytes) -> list[bytes] | None:
    """Return the prefix and the payload of each item, or None if any item is unusual."""
    if column.type.stored == "bytes" and not column.branches:  # such a payload has no length
        return None
    try:
        contents: list[bytes] = joined(prefix, _encode(array, column)).to_pylist()
    except (_UnfitError, pa.ArrowInvalid):  # the second is that of a cast that would change a value
        return None
    return contents


def _require(condition: object) -> None:
    if not condition:
        raise _UnfitError


def _encode(array: pa.Array, column: Column) -> pa.Array:
    if not len(array):
        return pa.array([], pa.binary())
    _require(column.is_nullable or not array.null_count)
    if not column.branches:
        return _encode_present(array, column)
    nulls = pa.repeat(varint(column.branches.index(True)) if column.is_nullable else b"", len(array))
    if array.null_count == len(array):
        return nulls
    _require(column.kind != "any")
    present = joined(varint(column.branches.index(False)), _encode_present(array.drop_null(), column))
    return pc.replace_with_mask(nulls, array.is_valid(), present) if array.null_count else present


def _encode_present(array: pa.Array, column: Column) -> pa.Array:
    """Encode items of a type that is no union."""
    arrow = array.type
    match column.kind:
        case "null" if array.null_count == len(array):
            return pa.repeat(b"", len(array))
        case "boolean" if arrow == pa.bool_():
            return pc.if_else(array, b"\1", b"\0")
        case "integer" if pa.types.is_integer(arrow):
            return _longs(array.cast(column.arrow))
        case "float" if arrow in (pa.float32(), column.arrow):
            return array.cast(column.arrow).view(pa.binary(column.arrow.byte_width)).cast(pa.binary())
        case "string" if arrow == pa.string():
            return _with_lengths(array.cast(pa.binary()))
        case "enum" if arrow == pa.string():
            indexes = pc.index_in(array, pa.array(column.type.symbols, pa.string()))
            _require(not indexes.null_count)
            return _longs(indexes)
        case "bytes" | "decimal" | "uuid":
            return _sized(_octets(array, column), column.type.size)
        case "date" | "time" | "timestamp":
            return _longs(_time_numbers(array, column))
        case "record" if pa.types.is_struct(arrow):
            return _records(array, column)
        case "list" if pa.types.is_list(arrow):
            return _collections(array, column)
        case "map" if pa.types.is_map(arrow) and arrow.key_type == pa.string():
            return _collections(array, column)
    raise _UnfitError


def _longs(numbers: pa.Array) -> pa.Array:
    """Encode integers as zigzag varints, with one round for each byte of the longest."""
    signed = numbers.cast(pa.int64())
    doubled = pc.shift_left(signed, 1)
    rest = pc.if_else(pc.less(signed, 0), pc.bit_wise_not(doubled), doubled).view(pa.uint64())
    low_bits, more_bit, width, none = (pa.scalar(number, pa.uint64()) for number in (0x7F, 0x80, 7, 0))
    pieces = []
    while rest.null_count < len(rest):
        following = pc.shift_right(rest, width)
        has_more = pc.not_equal(following, none)
        byte = pc.bit_wise_or(pc.bit_wise_and(rest, low_bits), pc.if_else(has_more, more_bit, none))
        pieces.append(byte.cast(pa.uint8()).view(pa.binary(1)).cast(pa.binary()))
        rest = pc.if_else(has_more, following, None)
    return joined(*pieces) if pieces else pa.array([], pa.binary())


def _with_lengths(contents: pa.Array) -> pa.Array:
    return joined(_longs(pc.binary_length(contents)), contents)


def _sized(contents: pa.Array, size: int | None) -> pa.Array:
    if size is None:
        return _with_lengths(contents)
    _require(pc.all(pc.equal(pc.binary_length(contents), size)).as_py())
    return contents


def _octets(array: pa.Array, column: Column) -> pa.Array:
    """Return the bytes that Avro stores for bytes, decimals or UUIDs."""
    match column.kind:
        case "bytes" if array.type == pa.binary():
            return array
        case "uuid" if array.type == pa.uuid() and column.type.size == _UUID_BYTES:
            return array.storage.cast(pa.binary())
        case "uuid" if array.type == pa.uuid():
            return pa.array([str(uuid.UUID(bytes=content)) for content in array.storage.to_pylist()], pa.binary())
        case "uuid" if array.type == pa.string() and column.type.size is None:
            return array.cast(pa.binary())
        case "decimal" if pa.types.is_decimal(array.type):
            stored = array.cast(column.arrow).view(pa.binary(DECIMAL_BYTES)).to_pylist()
            numbers = [int.from_bytes(content, "little", signed=True) for content in stored]
            least = column.type.size or 0
            sizes = (max(least, max(number, ~number).bit_length() // 8 + 1) for number in numbers)
            contents = [number.to_bytes(size, signed=True) for number, size in zip(numbers, sizes, strict=True)]
            return pa.array(contents, pa.binary())
    raise _UnfitError


def _time_numbers(array: pa.Array, column: Column) -> pa.Array:
    arrow = array.type
    match column.kind:
        case "date":
            _require(arrow == pa.date32())
        case "time":
            _require(pa.types.is_time(arrow))
            array.validate(full=True)  # it may have the time 24:00
        case _:
            _require(pa.types.is_timestamp(arrow))
            _require((arrow.tz is None) == column.type.is_local or arrow.tz == ASSUMED_UTC)
    return array.cast(column.arrow).view(pa.int32() if column.arrow.bit_width == 32 else pa.int64())


def _records(array: pa.StructArray, column: Column) -> pa.Array:
    children = dict(zip(array.type.names, array.flatten(), strict=True))
    fields = []
    for field, own in column.fields:
        _require(field.name in children or field.default == "null")
        fields.append(_encode(children.pop(field.name, pa.nulls(len(array))), own))
    _require(all(other.null_count == len(array) for other in children.values()))
    return joined(pa.repeat(b"", len(array)), *fields)


def _collections(array: pa.ListArray, column: Column) -> pa.Array:
    """Encode each list or map as one block, followed by the empty block that ends it."""
    assert column.item is not None
    members, offsets = members_of(array)
    if column.key is None:
        encoded = _encode(members, column.item)
    else:
        keys, items = members.flatten()
        names = keys.to_pylist()
        _require(all(len(set(names[start:end])) == end - start for start, end in pairwise(offsets.to_pylist())))
        encoded = joined(_encode(keys, column.key), _encode(items, column.item))
    counts = pc.subtract(offsets[1:], offsets[:-1])
    blocks = joined(_longs(counts), pc.binary_join(pa.ListArray.from_arrays(offsets, encoded), b""))
    return joined(blocks, pc.if_else(pc.equal(counts, 0), b"", b"\0"))
