"""Builds the OpenAPI parameters of an operation from the route's path, query and headers."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Any, Final

from msgspec import NODEFAULT, UNSET, inspect

from api.http.openapi.field_texts import texts_of_fields
from api.http.protocol.query import REQUIRED_IN_DOCUMENT, fields_of, integer_limits, type_of
from api.http.routing.path_templates import PATH_PARTS
from metadata.integers import MAX_INT32

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from api.http.openapi.schemas import Schema
    from api.http.protocol.query import Query
    from api.http.routing.route import Route

PART: Final = re.compile(r"\{(\w+)\}")
OF_OTHER_FIELDS: Final = ("Accept", "Content-Type", "Authorization")
"""The headers that are not listed as parameters, because OpenAPI describes them as media types or security schemes."""


def parameters_of(route: Route) -> list[dict[str, Any]]:
    headers = [
        {"name": name, "in": "header", "description": meaning, "schema": {"type": "string"}}
        for name, meaning in route.headers.items()
        if name not in OF_OTHER_FIELDS
    ]
    queries = [] if route.query is None else list(_of_query(route.query))
    examples = {} if route.has_json_body else route.example or {}
    for parameter in queries:
        if parameter["name"] in examples:
            parameter["example"] = examples[parameter["name"]]
    return [*_of_path(route), *queries, *headers]


def parts_of_paths(names: Iterable[str]) -> dict[str, Any]:
    """Return the definitions of these path parameters for `components`, to which the operations refer."""
    return {name: _part(name, PATH_PARTS[name].example) for name in names}


def _of_path(route: Route) -> Iterator[dict[str, Any]]:
    for name in PART.findall(route.path):
        if name in route.path_values:
            yield _part(name, route.path_values[name])
        else:
            yield {"$ref": f"#/components/parameters/{name}"}


def _part(name: str, example: str | int) -> dict[str, Any]:
    part = PATH_PARTS[name]
    schema: Schema = {"type": "string", "minLength": 1}
    if not part.is_text:
        schema = {"type": "integer", "format": "int32", "minimum": 0}
        if isinstance(example, str):  # such as the partition `-`, which is all of them
            # For a union of a number and a text, a generated Java client would put a class's name into the path.
            schema = {"type": "string", "pattern": f"^([0-9]+|{example})$"}
    return {
        "name": name,
        "in": "path",
        "required": True,
        "description": part.about,
        "schema": schema,
        "example": example,
    }


def _of_query(kind: type[Query]) -> Iterator[dict[str, Any]]:
    texts = texts_of_fields(kind)
    for name, field in fields_of(kind).items():
        schema = _schema_of(field)
        if field.default not in (NODEFAULT, UNSET, None):
            schema["default"] = field.default
        parameter: dict[str, Any] = {"name": name, "in": "query", "schema": schema}
        if field.required or getattr(field.type, "extra", None) == REQUIRED_IN_DOCUMENT.extra:
            parameter["required"] = True
        if field.encode_name in texts:
            parameter["description"] = texts[field.encode_name]
        yield parameter


def _schema_of(field: inspect.Field) -> Schema:
    match type_of(field):
        case inspect.IntType() as kind:
            minimum, maximum = integer_limits(kind)
            width = "int32" if maximum <= MAX_INT32 else "int64"
            return {"type": "integer", "format": width, "minimum": minimum, "maximum": maximum}
        case inspect.BoolType():
            return {"type": "boolean"}
        case inspect.LiteralType(values=allowed):
            return {"type": "string", "enum": list(allowed)}
    return {"type": "string"}
