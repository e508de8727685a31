"""Decodes JSON as one of several classes, for the unions that msgspec can't decode by itself.

Invariant: it never guesses. A tag decides, which is a field with other `Literal` values in each class. Without a tag,
exactly one class must accept the value and know all its fields.
"""

from __future__ import annotations

import enum
import functools
import types
import typing
from typing import TYPE_CHECKING, Annotated, Any, Literal, NamedTuple

import msgspec

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Mapping

    Decode = Callable[[bytes], Any]


class _Member(NamedTuple):
    name: str
    decode: Decode
    fields: Mapping[str, frozenset[object] | None] | None
    """The names in JSON of a class's fields, each with its values if it is a `Literal`. None for another type."""


def decoder_of(model: Any) -> Decode:
    """Return a function that parses JSON as `model`, and raises ValueError or msgspec's DecodeError."""
    try:
        return _cached_decoder(model)
    except TypeError:  # an annotation may have no hash
        return _new_decoder(model)


def _new_decoder(model: Any) -> Decode:
    if hasattr(model, "model_validate_json"):  # Pydantic
        return lambda content: model.model_validate_json(content)  # noqa: PLW0108 - a test may patch the method later
    kinds = list(_kinds_in(model))
    if not any(hasattr(kind, "model_validate_json") for kind in kinds):
        try:
            return msgspec.json.Decoder(model).decode
        except TypeError:
            if len(kinds) == 1:
                raise
    return _Union([_member_of(kind) for kind in kinds]).decode


_cached_decoder = functools.lru_cache(maxsize=256)(_new_decoder)


def _kinds_in(model: Any) -> Iterator[Any]:
    origin = typing.get_origin(model)
    if type(model).__name__ == "TypeAliasType":
        yield from _kinds_in(model.__value__)
    elif origin is Annotated and len(inner := list(_kinds_in(model.__origin__))) > 1:
        yield from inner
    elif origin in (typing.Union, types.UnionType):
        for member in typing.get_args(model):
            yield from _kinds_in(member)
    else:
        yield model


def _member_of(kind: Any) -> _Member:
    name = getattr(kind, "__name__", str(kind))
    if hasattr(kind, "model_validate_json"):
        is_root = getattr(kind, "__pydantic_root_model__", False)
        return _Member(name, kind.model_validate_json, None if is_root else _pydantic_fields(kind))
    described = msgspec.inspect.type_info(kind)
    fields: dict[str, frozenset[object] | None] | None = None
    if hasattr(described, "fields"):
        fields = {
            field.encode_name: frozenset(field.type.values) if hasattr(field.type, "values") else None
            for field in described.fields
        }
        if isinstance(described, msgspec.inspect.StructType) and described.tag_field is not None:
            fields[described.tag_field] = frozenset({described.tag})
    return _Member(name, msgspec.json.Decoder(kind).decode, fields)


def _pydantic_fields(kind: Any) -> dict[str, frozenset[object] | None]:
    fields: dict[str, frozenset[object] | None] = {
        computed.alias or name: None for name, computed in kind.model_computed_fields.items()
    }
    for name, field in kind.model_fields.items():
        values = None
        if typing.get_origin(field.annotation) is Literal:
            choices = typing.get_args(field.annotation)
            values = frozenset(choice.value if isinstance(choice, enum.Enum) else choice for choice in choices)
        aliases = (name, field.alias, field.validation_alias, field.serialization_alias)
        fields |= {alias: values for alias in aliases if isinstance(alias, str)}
    return fields


class _Union:
    def __init__(self, members: list[_Member]) -> None:
        self._members = members
        self._names = " | ".join(member.name for member in members)
        self._classes = [member for member in members if member.fields is not None]
        self._tags = _tags_of(self._classes)

    def decode(self, content: bytes) -> Any:
        document = msgspec.json.decode(content)
        if not isinstance(document, dict):
            return self._decode_as_only(content, [member for member in self._members if member.fields is None])
        if len(self._classes) == 1:
            return self._classes[0].decode(content)
        for field, members in self._tags.items():
            if isinstance(tag := document.get(field), str | int):
                if tag not in members:
                    raise msgspec.ValidationError(f"its field `{field}` names none of {self._names}")
                return members[tag].decode(content)
        knowing = [
            member for member in self._members if member.fields is None or document.keys() <= member.fields.keys()
        ]
        return self._decode_as_only(content, knowing)

    def _decode_as_only(self, content: bytes, members: list[_Member]) -> Any:
        results = []
        for member in members:
            try:
                results.append((member.name, member.decode(content)))
            except (ValueError, msgspec.DecodeError):
                if len(members) == 1:
                    raise
        if len(results) == 1:
            return results[0][1]
        fitting = " and ".join(name for name, _ in results)
        problem = f"it fits {fitting}" if results else f"it fits none of {self._names} in all its fields"
        advice = (
            "" if self._tags or len(self._classes) < 2 else ". Give each class a tag, such as type: Literal['paid']"
        )
        raise msgspec.ValidationError(problem + advice)


def _tags_of(classes: list[_Member]) -> dict[str, dict[object, _Member]]:
    """Return each field that tells all classes apart, with the class for each of its values."""
    tags = {}
    for field in classes[0].fields or () if classes else ():
        choices = [(member, (member.fields or {}).get(field) or ()) for member in classes]
        members = {value: member for member, values in choices for value in values}
        if all(values for _, values in choices) and len(members) == sum(len(values) for _, values in choices):
            tags[field] = members
    return tags
