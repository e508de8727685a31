"""A JSON Schema as the rules of compatibility see it: each schema is of one kind, or a combination of others."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Final

from schemas.errors import invalid_schema
from schemas.formats.parsed import canonical_json, quote

if TYPE_CHECKING:
    from schemas.formats.json_documents import JsonDocuments

ANYTHING: Final = "anything"
NOTHING: Final = "nothing"
COMBINATIONS: Final = ("allOf", "anyOf", "oneOf")
_KEYWORDS: Final = {
    "array": {
        *("items", "prefixItems", "additionalItems", "unevaluatedItems", "minItems", "maxItems", "uniqueItems"),
        *("contains", "minContains", "maxContains"),
    },
    "object": {
        *("properties", "patternProperties", "additionalProperties", "unevaluatedProperties", "propertyNames"),
        *("required", "minProperties", "maxProperties", "dependencies", "dependentRequired", "dependentSchemas"),
    },
    "number": {"minimum", "maximum", "exclusiveMinimum", "exclusiveMaximum", "multipleOf"},
    "string": {"minLength", "maxLength", "pattern", "format"},
}
"""A schema without `type` is of the kinds whose keywords it has."""


@dataclass(eq=False, slots=True)
class Shape:
    kind: str
    """A type of JSON, one of `COMBINATIONS`, `ANYTHING`, `NOTHING`, or the keyword enum, const, not or if."""
    keywords: dict[str, Any]
    shapes: Shapes
    members: list[Any] = field(default_factory=list)
    """Of a combination: shapes, or the schemas that stand for them."""

    def inner(self, schema: Any) -> Shape:
        """The shape of a schema inside this one."""
        return schema if isinstance(schema, Shape) else self.shapes.of(schema)

    def parts(self) -> list[Shape]:
        return [self.inner(member) for member in self.members]


class Shapes:
    """The shapes of one schema with its references, each made once and when it is first needed."""

    def __init__(self, documents: JsonDocuments) -> None:
        self._documents = documents
        self._made: dict[int, Shape] = {}

    def of(self, schema: Any) -> Shape:
        followed: set[int] = set()
        while isinstance(schema, dict) and "$ref" in schema and not self._has_more_than_reference(schema):
            if id(schema) in followed:
                raise invalid_schema(f"$ref {quote(schema['$ref'])} leads only to itself")
            followed.add(id(schema))
            schema = self._documents.target_of(schema)
        if id(schema) not in self._made:
            self._made[id(schema)] = self._make(schema)
        return self._made[id(schema)]

    def _has_more_than_reference(self, schema: dict[str, Any]) -> bool:
        """Before the draft of 2019, keywords beside `$ref` have no effect."""
        return self._documents.draft > 7 and bool(self._demands(schema))

    def _make(self, schema: Any) -> Shape:
        if not isinstance(schema, dict):
            return Shape(NOTHING if schema is False else ANYTHING, {}, self)
        members: list[Any] = self._demands(schema)
        if "$ref" in schema:
            members.append(self._documents.target_of(schema))
        if len(members) == 1:
            only: Shape = members[0]
            return only
        return Shape("allOf" if members else ANYTHING, schema, self, members)

    def _demands(self, schema: dict[str, Any]) -> list[Shape]:
        """All that a value must meet, besides a `$ref`."""
        shapes = [Shape(kind, schema, self) for kind in ("enum", "const", "not", "if") if kind in schema]
        for kind in COMBINATIONS:
            if isinstance(members := schema.get(kind), list):
                distinct = {canonical_json(one): one for one in members}
                shapes.append(Shape(kind, schema, self, list(distinct.values())))
        match schema.get("type"):
            case str(kind):
                shapes.append(Shape(kind, schema, self))
            case list(kinds):
                shapes.append(Shape("anyOf", schema, self, [Shape(str(kind), schema, self) for kind in kinds]))
            case _:
                shapes += [Shape(kind, schema, self) for kind, words in _KEYWORDS.items() if words & schema.keys()]
        return shapes
