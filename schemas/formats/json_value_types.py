"""Derives the `SchemaTypes` of a JSON Schema.

A JSON Schema is a set of demands and not a type, so the types are an outline: they ignore limits, `not` and `if`. All
objects that a schema allows in one place become one record, whose fields are the properties that any of them declares.
"""

from collections.abc import Callable, Iterable
from typing import Any, Final, TypeAlias

from schemas.formats.json_shapes import NOTHING, Shape
from schemas.formats.type_table import TypeTable
from schemas.value_types import SchemaTypes, ValueField, ValueType

Demands: TypeAlias = tuple[Shape, ...]
"""Shapes that are no combinations, and that a value must all fit. Without any, every value fits."""
Choices: TypeAlias = list[Demands]
"""A value must fit at least one of these."""

CHOICES_MAX: Final = 1_000
"""The most choices that an `allOf` may multiply to. A member that would exceed them is ignored."""
_JSON_TYPES: Final = ("null", "boolean", "integer", "number", "string", "array", "object")
_TYPES_OF_VALUES: Final = dict(zip((type(None), bool, int, float, str, list, dict), _JSON_TYPES, strict=True))
_SCALARS: Final = {
    "null": ValueType(kind="null"),
    "boolean": ValueType(kind="boolean"),
    "integer": ValueType(kind="integer"),
    "number": ValueType(kind="float"),
}


class JsonTypes:
    def __init__(self) -> None:
        self._table = TypeTable()
        self._choices: dict[Shape, Choices] = {}

    def of(self, root: Shape) -> SchemaTypes:
        return SchemaTypes(root=self._index_of(self._choices_of(root)), messages={}, types=self._table.types)

    def _choices_of(self, shape: Shape) -> Choices:
        if shape not in self._choices:
            self._choices[shape] = [()]  # for a combination that has itself as a member
            if shape.kind == "allOf":
                self._choices[shape] = self._all_of(shape.parts())
            elif shape.kind in ("anyOf", "oneOf"):
                choices = (demands for part in shape.parts() for demands in self._choices_of(part))
                self._choices[shape] = list(dict.fromkeys(choices))
            elif shape.kind == NOTHING:
                self._choices[shape] = []
            elif shape.kind in (*_JSON_TYPES, "enum", "const"):
                self._choices[shape] = [(shape,)]
        return self._choices[shape]

    def _all_of(self, shapes: Iterable[Shape]) -> Choices:
        choices: Choices = [()]
        for more in map(self._choices_of, shapes):
            if len(choices) == 1 or len(choices) * len(more) <= CHOICES_MAX:
                choices = [tuple(dict.fromkeys(first + second)) for first in choices for second in more]
        return choices

    def _index_of(self, choices: Choices) -> int:
        if not all(choices):
            return self._table.add(ValueType(kind="any"))
        by_type: dict[str, Choices] = {}
        for demands in choices:
            for json_type in _json_types(demands):
                by_type.setdefault(json_type, []).append(demands)
        if "number" in by_type:
            by_type.pop("integer", None)
        branches = tuple(self._branch(name, by_type[name]) for name in _JSON_TYPES if name in by_type)
        return branches[0] if len(branches) == 1 else self._table.add(ValueType(kind="union", branches=branches))

    def _branch(self, json_type: str, choices: Choices) -> int:
        if json_type in _SCALARS:
            return self._table.add(_SCALARS[json_type])
        if json_type == "string":
            return self._table.add(_text(choices))
        make = self._list if json_type == "array" else self._object
        return self._table.define((json_type, frozenset(map(frozenset, choices))), lambda: make(choices))

    def _inner(self, choices: Choices, schema_in: Callable[[dict[str, Any]], Any]) -> Choices:
        """Return the choices for a part of a value. `schema_in` finds that part's schema among a shape's keywords."""
        return [
            inner
            for demands in choices
            for inner in self._all_of(shape.inner(schema_in(shape.keywords)) for shape in demands)
        ]

    def _list(self, choices: Choices) -> ValueType:
        items = self._inner(choices, lambda keywords: "prefixItems" in keywords or keywords.get("items"))
        return ValueType(kind="list", item=self._index_of(items))

    def _object(self, choices: Choices) -> ValueType:
        others = self._inner(
            choices, lambda keywords: "patternProperties" in keywords or keywords.get("additionalProperties")
        )
        item = self._index_of(others) if others else None
        declaring: dict[str, Choices] = {}
        for demands in choices:
            for name in dict.fromkeys(name for shape in demands for name in _properties(shape.keywords)):
                declaring.setdefault(name, []).append(demands)
        if item is not None and not declaring:
            return ValueType(kind="map", key=self._table.add(ValueType(kind="string")), item=item)
        required = set.intersection(*map(_required, choices))
        fields = (self._field(name, some, is_optional=name not in required) for name, some in declaring.items())
        return ValueType(kind="record", fields=tuple(fields), item=item)

    def _field(self, name: str, choices: Choices, *, is_optional: bool) -> ValueField:
        inner = self._inner(choices, lambda keywords: _properties(keywords).get(name))
        return ValueField(name=name, type=self._index_of(inner), is_optional=is_optional)


def _json_types(demands: Demands) -> set[str]:
    """Return the JSON types of the values that fit all demands.

    A keyword such as `properties` allows values of other types too. It counts only if no demand names a type.
    """
    named = []
    for shape in demands:
        if shape.kind in ("enum", "const"):
            named.append({_TYPES_OF_VALUES[type(value)] for value in _listed(shape)})
        elif "type" in shape.keywords:
            named.append({shape.kind})
    if not named:
        return {shape.kind for shape in demands}
    return set.intersection(*(types | {"integer"} if "number" in types else types for types in named))


def _text(choices: Choices) -> ValueType:
    symbols: dict[str, None] = {}
    for demands in choices:
        listing = next((shape for shape in demands if shape.kind in ("enum", "const")), None)
        if listing is None:
            first, *others = map(_format, choices)
            return ValueType(kind="string", format=first if all(other == first for other in others) else None)
        symbols |= dict.fromkeys(value for value in _listed(listing) if isinstance(value, str))
    return ValueType(kind="enum", symbols=tuple(symbols))


def _format(demands: Demands) -> str | None:
    return next((found for shape in demands if isinstance(found := shape.keywords.get("format"), str)), None)


# An import keeps invalid schemas, so the functions below can't rely on the types of the keywords.


def _listed(shape: Shape) -> list[Any]:
    values = shape.keywords[shape.kind]
    return values if shape.kind == "enum" and isinstance(values, list) else [values]


def _properties(keywords: dict[str, Any]) -> dict[str, Any]:
    return found if isinstance(found := keywords.get("properties"), dict) else {}


def _required(demands: Demands) -> set[str]:
    lists = (names for shape in demands if isinstance(names := shape.keywords.get("required"), list))
    return {name for names in lists for name in names if isinstance(name, str)}
