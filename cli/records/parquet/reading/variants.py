"""Converts a column of Parquet's type VARIANT to JSON, as "Variant Binary Encoding" and "Variant Shredding" define it.

A variant has `metadata`, which lists the names of its objects' fields, and a binary `value`. A writer may move any part
of that value into ordinary columns below `typed_value`.
"""

import struct
from collections.abc import Sequence
from decimal import Decimal
from functools import lru_cache
from itertools import pairwise
from typing import Any, Final

import msgspec
import pyarrow as pa

from cli.records.parquet.arrays import members_of
from cli.records.parquet.json_rows import UnfitValueError, json_values

_MISSING: Final = object()
"""The value of a field that its object lacks."""
_PRIMITIVE, _SHORT_STRING, _OBJECT, _ARRAY = range(4)
_CONSTANTS: Final = {0: None, 1: True, 2: False}
_INTEGER_FORMATS: Final = {3: "<b", 4: "<h", 5: "<i", 6: "<q"}
_DECIMAL_BYTES: Final = {8: 4, 9: 8, 10: 16}
_BINARY: Final = 15
_STRING: Final = 16
_FIXED_TYPES: Final = {
    7: ("<d", pa.float64()),
    11: ("<i", pa.date32()),
    12: ("<q", pa.timestamp("us", "UTC")),
    13: ("<q", pa.timestamp("us")),
    14: ("<f", pa.float32()),
    17: ("<q", pa.time64("us")),
    18: ("<q", pa.timestamp("ns", "UTC")),
    19: ("<q", pa.timestamp("ns")),
    20: ("16s", pa.uuid()),
}


def has_variant_shape(arrow: pa.DataType) -> bool:
    return (
        pa.types.is_struct(arrow)
        and "metadata" in arrow.names
        and {*arrow.names} <= {"metadata", "value", "typed_value"}
    )


def variants_as_json(array: pa.StructArray, path: str) -> pa.Array:
    """Return the variants as a column of JSON. Raise UnfitValueError if one is malformed or has no JSON."""
    try:
        metadata = array.flatten()[array.type.names.index("metadata")].to_pylist()
        values = _values(array, [() if content is None else _names_in(content) for content in metadata], path)
        texts = [None if value is _MISSING else msgspec.json.encode(value) for value in values]
    except (ValueError, LookupError, TypeError, RecursionError, struct.error):
        raise UnfitValueError(f"{path} has a variant that is malformed, or nested too deeply") from None
    return pa.ExtensionArray.from_storage(pa.json_(), pa.array(texts, pa.string()))


def _values(group: pa.StructArray, names: Sequence[Sequence[str]], path: str) -> list[Any]:
    """Return what `value` and `typed_value` hold together. `names` has each item's names from its metadata."""
    if not pa.types.is_struct(group.type):
        raise TypeError
    columns = dict(zip(group.type.names, group.flatten(), strict=True))
    contents = columns.get("value", pa.nulls(len(group))).to_pylist()
    values: list[Any] = [
        _MISSING if content is None else _decode(memoryview(content), own, path)
        for content, own in zip(contents, names, strict=True)
    ]
    if (typed := columns.get("typed_value")) is not None:
        shredded = _shredded(typed, names, path)
        for index, is_valid in enumerate(typed.is_valid().to_pylist()):
            if is_valid:  # only an object may have a part in both
                values[index] = shredded[index] if values[index] is _MISSING else {**values[index], **shredded[index]}
    return values


def _shredded(typed: pa.Array, names: Sequence[Sequence[str]], path: str) -> list[Any]:
    if pa.types.is_struct(typed.type):
        objects: list[dict[str, Any]] = [{} for _ in names]
        for name, child in zip(typed.type.names, typed.flatten(), strict=True):
            for members, value in zip(objects, _values(child, names, path), strict=True):
                if value is not _MISSING:
                    members[name] = value
        return objects
    if pa.types.is_list(typed.type):
        groups, offsets = members_of(typed)
        spans = list(pairwise(offsets.to_pylist()))
        repeated = [own for own, (start, end) in zip(names, spans, strict=True) for _ in range(start, end)]
        items = [None if value is _MISSING else value for value in _values(groups, repeated, path)]
        return [items[start:end] for start, end in spans]
    return json_values(typed, None, path)


@lru_cache(maxsize=16)
def _names_in(content: bytes) -> Sequence[str]:
    metadata = memoryview(content)
    if metadata[0] & 0x0F != 1:  # the version
        raise ValueError
    width = (metadata[0] >> 6) + 1
    (count,), rest = _numbers(metadata[1:], width, 1)
    offsets, rest = _numbers(rest, width, count + 1)
    return [str(part, "utf-8") for part in _parts(rest, offsets)]


def _decode(content: memoryview, names: Sequence[str], path: str) -> Any:
    header, kind = divmod(content[0], 4)
    rest = content[1:]
    if kind == _PRIMITIVE:
        return _primitive(header, rest, path)
    if kind == _SHORT_STRING:
        return str(_first(rest, header), "utf-8")
    is_large = header & (0x10 if kind == _OBJECT else 0x04)
    (count,), rest = _numbers(rest, 4 if is_large else 1, 1)
    ids, rest = _numbers(rest, (header >> 2 & 3) + 1, count if kind == _OBJECT else 0)
    offsets, rest = _numbers(rest, (header & 3) + 1, count + 1)
    # An object's values are in any order. Each ends where the next begins, so no bytes are decoded twice.
    ends = dict(pairwise(sorted(offsets)))
    if len(set(offsets)) < len(offsets):
        raise ValueError
    items = [_decode(rest[start : ends[start]], names, path) for start in offsets[:-1]]
    return items if kind == _ARRAY else {names[at]: item for at, item in zip(ids, items, strict=True)}


def _primitive(type_id: int, content: memoryview, path: str) -> Any:
    if type_id in _CONSTANTS:
        return _CONSTANTS[type_id]
    if type_id in _INTEGER_FORMATS:
        return struct.unpack_from(_INTEGER_FORMATS[type_id], content)[0]
    if type_id in _DECIMAL_BYTES:
        unscaled = int.from_bytes(_first(content[1:], _DECIMAL_BYTES[type_id]), "little", signed=True)
        return msgspec.Raw(f"{Decimal(f'{unscaled}E-{content[0]}'):f}")
    if type_id in (_BINARY, _STRING):
        (size,), rest = _numbers(content, 4, 1)
        octets = bytes(_first(rest, size))
        return octets if type_id == _BINARY else octets.decode()  # msgspec writes bytes in base64
    layout, arrow = _FIXED_TYPES[type_id]
    return json_values(pa.array(struct.unpack_from(layout, content), arrow), None, path)[0]


def _numbers(content: memoryview, width: int, count: int) -> tuple[list[int], memoryview]:
    """Return the first `count` unsigned numbers of `width` bytes, and the bytes after them."""
    own = _first(content, width * count)
    return [int.from_bytes(own[at : at + width], "little") for at in range(0, len(own), width)], content[len(own) :]


def _parts(content: memoryview, offsets: list[int]) -> list[memoryview]:
    return [_first(content[start:], end - start) for start, end in pairwise(offsets)]


def _first(content: memoryview, size_bytes: int) -> memoryview:
    if not 0 <= size_bytes <= len(content):
        raise ValueError
    return content[:size_bytes]
