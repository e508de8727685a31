"""The shapes of a JSON Schema, which are the simplified view that the compatibility check works on.

A shape is either of one kind, such as string or object, or a combination of other shapes.
"""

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
"""The keywords of each JSON type. A schema without `type` counts as being of each type whose keywords it uses."""


@dataclass(eq=False, slots=True)
class Shape:
    kind: str
    """A JSON type, one of `COMBINATIONS`, `ANYTHING`, `NOTHING`, or one of the keywords enum, const, not and if."""
    keywords: dict[str, Any]
    shapes: Shapes
    members: list[Any] = field(default_factory=list)
    """The members of a combination. Each member is a shape, or a schema that `parts` turns into a shape."""

    def inner(self, schema: Any) -> Shape:
        """Return the shape of a schema that is nested in this shape, such as the schema of a property."""
        return schema if isinstance(schema, Shape) else self.shapes.of(schema)

    def parts(self) -> list[Shape]:
        return [self.inner(member) for member in self.members]


class Shapes:
    """Makes the shapes of one schema and its references. Each shape is made once, when it is first needed."""

    def __init__(self, documents: JsonDocuments) -> None:
        self._documents = documents
        self._made: dict[int, Shape] = {}

    def of(self, schema: Any) -> Shape:
        """Return the shape of `schema`, following each `$ref`. Raise INVALID_SCHEMA if a `$ref` leads to itself."""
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
        """Return whether a schema with a `$ref` has other keywords that restrict a value.

        Before the draft of 2019, keywords beside `$ref` have no effect.
        """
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
        """Return one shape for each demand that `schema` makes of a value, apart from its `$ref`."""
        shapes = [Shape(kind, schema, self) for kind in ("enum", "const", "not", "if") if kind in schema]
        for kind in COMBINATIONS:
            if isinstance(members := schema.get(kind), list):
                distinct = {canonical_json(member): member for member in members}
                shapes.append(Shape(kind, schema, self, list(distinct.values())))
        match schema.get("type"):
            case str(kind):
                shapes.append(Shape(kind, schema, self))
            case list(kinds):
                shapes.append(Shape("anyOf", schema, self, [Shape(str(kind), schema, self) for kind in kinds]))
            case _:
                shapes += [Shape(kind, schema, self) for kind, words in _KEYWORDS.items() if words & schema.keys()]
        return shapes
