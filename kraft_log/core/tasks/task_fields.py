"""Compares an argument with its JSON field by field, so that old and new code can share a queue.

A decoder drops the fields that its class lacks, so a worker looks for them itself. The comparison follows the value
and not its annotation, because only the value shows which member of a union was chosen.
"""

import dataclasses
import datetime as dt
from collections import defaultdict, deque
from collections.abc import Iterator, Mapping
from decimal import Decimal
from enum import Enum
from typing import Any, Final, Literal, NamedTuple, get_args, get_origin

import msgspec

_NO_DEFAULT: Final = object()
_EMPTY_FACTORIES: Final = (list, tuple, set, frozenset, dict)
_SEQUENCES: Final = (list, tuple, deque)
COLLECTIONS: Final = (*_SEQUENCES, set, frozenset)
_CONSTANTS: Final = (type(None), int, float, str, bytes, Decimal, Enum, dt.timedelta)
"""A default that is a time or a UUID is often computed at the import, and then differs in each process."""


class Field(NamedTuple):
    """A field or an item of a value."""

    value: Any
    default: Any = _NO_DEFAULT
    attribute: str = ""
    """The field's name in Python."""


class _Part(NamedTuple):
    """The JSON at one place of an argument, and the values that it became. Only inside a set are there several."""

    documents: list[Any]
    values: list[Any]
    allows_extra: bool = False


def unknown_fields(document: object, value: object) -> set[str]:
    """Return the fields of the parsed JSON that its decoded value has dropped, each as `Class.field`."""
    unknown = set()
    pending = [_Part([document], [value])]
    while pending:
        part = pending.pop()
        values = [without_root(value) for value in part.values]
        arrays = [document for document in part.documents if isinstance(document, list)]
        if arrays and (collections := [value for value in values if isinstance(value, COLLECTIONS)]):
            pending += _items(arrays, collections, allows_extra=part.allows_extra)
        owners = [(value, fields) for value in values if (fields := fields_of(value, part.documents[0])) is not None]
        if not owners:
            continue
        allows_extra = any(_allows_extra(owner, inherited=part.allows_extra) for owner, _ in owners)
        known = _by_name(fields for _, fields in owners)
        for name, documents in _by_name(map(entries_of, part.documents)).items():
            if name not in known and not allows_extra:
                unknown.add(f"{type(owners[0][0]).__name__}.{name}")
            elif name in known and any(isinstance(document, dict | list) for document in documents):
                pending.append(_Part(documents, [field.value for field in known[name]], allows_extra))
    return unknown


def _items(arrays: list[list[Any]], collections: list[Any], *, allows_extra: bool) -> Iterator[_Part]:
    """Pair the arrays' items with their values. A set has lost its order, so its items are compared all at once."""
    documents = [document for array in arrays for document in array]
    values = [value for collection in collections for value in collection]
    if len(collections) == 1 and isinstance(collections[0], _SEQUENCES) and len(documents) == len(values):
        pairs = zip(documents, values, strict=True)
        yield from (_Part([item], [value], allows_extra) for item, value in pairs if isinstance(item, dict | list))
    elif containers := [document for document in documents if isinstance(document, dict | list)]:
        yield _Part(containers, values, allows_extra)


def entries_of(document: object) -> Mapping[Any, Any]:
    """Return the members of a JSON object, or the items of an array by their places."""
    if isinstance(document, list):
        return dict(enumerate(document))
    return document if isinstance(document, dict) else {}


def _by_name(mappings: Iterator[Mapping[Any, Any]]) -> dict[Any, list[Any]]:
    merged = defaultdict(list)
    for mapping in mappings:
        for name, entry in mapping.items():
            merged[name].append(entry)
    return merged


def without_root(value: Any) -> Any:
    """Return the content of a Pydantic `RootModel`, and any other value as it is."""
    return value.root if getattr(type(value), "__pydantic_root_model__", False) else value


def _allows_extra(owner: object, *, inherited: bool) -> bool:
    """Return whether Pydantic's `extra` decides. A dataclass or a `TypedDict` inside a model follows that model."""
    config = getattr(owner, "model_config", getattr(owner, "__pydantic_config__", None))
    return config.get("extra") is not None if isinstance(config, dict) else inherited


def fields_of(value: Any, document: object) -> Mapping[Any, Field] | None:
    """Return the fields by their names in the JSON, or by their places in an array. None means that it has none."""
    if isinstance(value, msgspec.Struct):
        return _struct_fields(value)
    if isinstance(value, dict) and isinstance(document, dict):
        # A `TypedDict` drops keys. Any other dict keeps their order, but may have converted them.
        is_converted = len(value) == len(document) and value.keys() != document.keys()
        return dict(zip(document if is_converted else value, map(Field, value.values()), strict=True))
    if hasattr(value, "__pydantic_fields_set__"):
        return _model_fields(value)
    if dataclasses.is_dataclass(value):
        return {
            field.name: Field(
                getattr(value, field.name, None), _default(field.default, field.default_factory), field.name
            )
            for field in dataclasses.fields(value)
        }
    if attributes := getattr(value, "__attrs_attrs__", None):
        return {
            field.name: Field(
                getattr(value, field.name, None),
                _default(field.default, getattr(field.default, "factory", None)),
                field.name,
            )
            for field in attributes
        }
    if (
        isinstance(value, tuple)
        and (defaults := getattr(value, "_field_defaults", None))
        and isinstance(document, list)
    ):
        names = value._fields  # type: ignore[attr-defined]  # it is a named tuple
        return {place: Field(value[place], defaults.get(name, _NO_DEFAULT), name) for place, name in enumerate(names)}
    return None


def _struct_fields(value: msgspec.Struct) -> Mapping[Any, Field]:
    config = value.__struct_config__
    fields = {} if config.tag_field is None else {config.tag_field: Field(config.tag)}
    # `msgspec.structs.fields` would evaluate the class's annotations at each call.
    names = value.__struct_fields__
    defaults = dict(zip(reversed(names), reversed(value.__struct_defaults__), strict=False))
    for name, stored_name in zip(names, value.__struct_encode_fields__, strict=True):
        default = defaults.get(name, _NO_DEFAULT)
        fields[stored_name] = Field(getattr(value, name), _default(default, getattr(default, "factory", None)), name)
    return dict(enumerate(fields.values())) if config.array_like else fields


def _model_fields(model: Any) -> Mapping[str, Field]:
    """Return the fields of a Pydantic model, under each name that the model may have read or written."""
    fields = {}
    for name, computed in type(model).__pydantic_decorators__.computed_fields.items():
        fields[computed.info.alias or name] = Field(None)
    for name, info in type(model).model_fields.items():
        value = getattr(model, name, None)
        if name not in model.model_fields_set:
            is_tag = get_origin(info.annotation) is Literal and len(get_args(info.annotation)) == 1
            default = _NO_DEFAULT if is_tag else _default(info.default, info.default_factory)
            fields[info.serialization_alias or name] = Field(value, default, name)
            continue
        # A field that was set is stored whatever its value is, because `exclude_unset` tells the difference.
        fields[name] = fields[info.serialization_alias or name] = Field(value)
        for alias in getattr(info.validation_alias, "choices", [info.validation_alias or name]):
            path = getattr(alias, "path", [alias])
            fields[path[0]] = Field(value if len(path) == 1 else None)
    return fields


def _default(default: object, factory: Any) -> object:
    return factory() if factory in _EMPTY_FACTORIES else default


def is_same_constant(value: Any, default: Any) -> bool:
    """Return whether the default can stand for the value. `==` would take 0 for False, and 1.0 for 1.00."""
    if type(value) is not type(default):
        return False
    if isinstance(value, _CONSTANTS):
        return bool(value == default) and repr(value) == repr(default)
    if isinstance(value, COLLECTIONS):
        return len(value) == len(default) and all(map(is_same_constant, value, default))
    fields = fields_of(value, value)
    default_fields = fields_of(default, default)
    if fields is None or default_fields is None or list(fields) != list(default_fields):
        return False
    return all(is_same_constant(field.value, default_fields[name].value) for name, field in fields.items())
