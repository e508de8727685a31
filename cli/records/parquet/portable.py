"""Replaces the types that a common reader of Parquet refuses, or that can't hold every valid value.

Spark refuses a whole file with one column of UUIDs, of times of day or of nanoseconds, so these become text. Protobuf's
times reach from the year 1 to 9999, and its durations as far, which 64 bits of nanoseconds do not. Its times get
microseconds, and `_value_rest` has any finer ones. Its durations become text, because Parquet stores no unit for them.
"""

import uuid

import pyarrow as pa
import pyarrow.compute as pc
from msgspec import structs

from cli.records.parquet.arrow_types import map_leaves
from schemas.value_types import SchemaTypes, ValueType


def portable_types(types: SchemaTypes) -> SchemaTypes:
    """Return the types as which to decode a schema's values."""
    return structs.replace(types, types=list(map(_portable_type, types.types)))


def _portable_type(found: ValueType) -> ValueType:
    is_uuid_text = found.format == "uuid" if found.kind == "string" else found.kind == "uuid" and found.size is None
    if is_uuid_text or found.kind == "duration":
        return ValueType(kind="string", stored=found.stored)
    if found.name == "google.protobuf.Timestamp" and found.kind == "timestamp":
        return structs.replace(found, unit="micros")
    return found


def portable_arrow(arrow: pa.DataType) -> pa.DataType:
    """Return the type with text in place of what is decoded as numbers or bytes, and then converted by `as_text`."""
    return map_leaves(arrow, lambda leaf, _: pa.string() if _is_refused(leaf) else leaf)


def _is_refused(leaf: pa.DataType) -> bool:
    return bool(leaf == pa.uuid() or pa.types.is_time(leaf) or (pa.types.is_timestamp(leaf) and leaf.unit == "ns"))


def as_text(array: pa.Array) -> pa.Array:
    """Return UUIDs in their usual form, and times as in ISO 8601, with all digits of their unit so that they sort."""
    if array.type == pa.uuid():
        return pa.array(
            [content and str(uuid.UUID(bytes=content)) for content in array.storage.to_pylist()], pa.string()
        )
    if pa.types.is_timestamp(array.type):
        texts = array.view(pa.timestamp(array.type.unit)).cast(pa.string())
        return pc.binary_join_element_wise(pc.replace_substring(texts, " ", "T"), "Z" if array.type.tz else "", "")
    return array.cast(pa.string())
