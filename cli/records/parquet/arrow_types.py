"""Walks and merges Arrow types. The module is pure."""

from collections.abc import Callable
from typing import NoReturn

import pyarrow as pa

Path = tuple[str, ...]
"""The names of the fields that lead to a nested type. A map adds `key` or `value`, and a list adds nothing."""


class TypeConflictError(Exception):
    """No column can hold the values of both types. The message names the field and the types."""


def map_leaves(arrow: pa.DataType, change: Callable[[pa.DataType, Path], pa.DataType], path: Path = ()) -> pa.DataType:
    """Return the type with each *leaf* changed, in the order of Parquet's columns. A leaf is not nested."""
    if pa.types.is_struct(arrow):
        return pa.struct([(field.name, map_leaves(field.type, change, (*path, field.name))) for field in arrow])
    if pa.types.is_map(arrow):
        key = map_leaves(arrow.key_type, change, (*path, "key"))
        return pa.map_(key, map_leaves(arrow.item_type, change, (*path, "value")))
    if pa.types.is_list(arrow):
        return pa.list_(map_leaves(arrow.value_type, change, path))
    return change(arrow, path)


def leaves_of(arrow: pa.DataType) -> list[tuple[pa.DataType, Path]]:
    leaves = []

    def note(leaf: pa.DataType, path: Path) -> pa.DataType:
        leaves.append((leaf, path))
        return leaf

    map_leaves(arrow, note)
    return leaves


def _refuse(first: pa.DataType, second: pa.DataType, path: str) -> NoReturn:
    raise TypeConflictError(f"{path} is {_type_name(second)}, but was {_type_name(first)} in earlier records")


def _type_name(arrow: pa.DataType) -> str:
    return str(getattr(arrow, "extension_name", arrow)).removeprefix("arrow.").partition("<")[0]


def common_type(
    first: pa.DataType,
    second: pa.DataType,
    path: str,
    on_conflict: Callable[[pa.DataType, pa.DataType, str], pa.DataType] = _refuse,
) -> pa.DataType:
    """Return a type that holds the values of both types. By default, raise TypeConflictError if there is none.

    It holds them unchanged, except that a double rounds integers beyond 2^53.
    """
    if first == second or pa.types.is_null(second):
        return first
    if pa.types.is_null(first):
        return second
    if pa.types.is_struct(first) and pa.types.is_struct(second):
        fields = {field.name: field.type for field in first}
        for field in second:
            known = fields.get(field.name, pa.null())
            fields[field.name] = common_type(known, field.type, f"{path}.{field.name}", on_conflict)
        return pa.struct(fields.items())
    if pa.types.is_list(first) and pa.types.is_list(second):
        return pa.list_(common_type(first.value_type, second.value_type, path, on_conflict))
    if pa.types.is_map(first) and pa.types.is_map(second):
        key = common_type(first.key_type, second.key_type, path, on_conflict)
        return pa.map_(key, common_type(first.item_type, second.item_type, path, on_conflict))
    return _common_number(first, second) or on_conflict(first, second, path)


def _common_number(first: pa.DataType, second: pa.DataType) -> pa.DataType | None:
    if pa.types.is_decimal(first) and pa.types.is_decimal(second) and first.scale == second.scale:
        return first if first.precision > second.precision else second
    for is_of_family in (pa.types.is_signed_integer, pa.types.is_unsigned_integer, pa.types.is_floating):
        if is_of_family(first) and is_of_family(second):
            return first if first.bit_width > second.bit_width else second
    both = (first, second)
    if all(map(pa.types.is_integer, both)) and pa.uint64() not in both:
        return pa.int64()
    if any(map(pa.types.is_signed_integer, both)) and any(map(pa.types.is_floating, both)):
        return pa.float64()
    return None


def columns_count(arrow: pa.DataType) -> int:
    """Return how many columns the type has, with itself and all nested ones."""
    return 1 + sum(columns_count(arrow.field(index).type) for index in range(arrow.num_fields))


def absent_fields(own: pa.DataType, wanted: pa.DataType, path: Path = ()) -> list[str]:
    """Return the fields that a type lacks of its `common_type` with others, each as its names with dots between."""
    if pa.types.is_map(own):
        return absent_fields(own.item_type, wanted.item_type, path)
    if pa.types.is_list(own):
        return absent_fields(own.value_type, wanted.value_type, path)
    absent = []
    if pa.types.is_struct(own):
        types = {field.name: field.type for field in own}
        for field in wanted:
            inner = (*path, field.name)
            absent += absent_fields(types[field.name], field.type, inner) if field.name in types else [".".join(inner)]
    return absent
