"""Builds the JSON schemas of the types that the API takes and returns.

msgspec generates the schemas, and this module refines them:
- Each field gets the docstring that stands under it in the source.
- Each integer gets its width, because typed clients would otherwise truncate offsets to 32 bits.
- The schema of an answer lists the fields that the answer always has as required.
- A response allows unknown fields and enum values, so that a generated client survives an upgrade of the cluster.
- A default in a request body moves into the field's description. If it stayed a `default`, generators for TypeScript
  would demand the field from every caller.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, TypeAlias

import msgspec
from msgspec import inspect

from api.http.openapi.field_texts import in_one_line, texts_of_fields
from metadata.integers import MAX_INT32

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

Schema: TypeAlias = dict[str, Any]
REFERENCE: Final = "#/components/schemas/{name}"
SUBTYPES: Final = ("type", "item_type", "key_type", "value_type")


class Schemas:
    """The JSON schemas of the API's types, indexed by type. `components` has the schemas of the structs by name."""

    def __init__(self, *, bodies: Iterable[Any], answers: Iterable[Any]) -> None:
        parsed = list(dict.fromkeys(bodies))
        sent = list(dict.fromkeys(answers))
        wanted = list(dict.fromkeys([*parsed, *sent]))
        schemas, components = msgspec.json.schema_components(wanted, ref_template=REFERENCE)
        self.components: dict[str, Schema] = {name: _refined(schema) for name, schema in sorted(components.items())}
        in_bodies = set(structs_in(parsed))
        for kind in structs_in(wanted):
            _describe_fields(self.components[kind.__name__], kind, is_answer=kind not in in_bodies)
        for kind in structs_in(sent):
            _allow_growth(self.components[kind.__name__], kind, self.components)
        self._schemas: dict[Any, Schema] = {
            kind: _refined(schema) for kind, schema in zip(wanted, schemas, strict=True)
        }

    def __getitem__(self, kind: Any) -> Schema:
        """Return the schema of a type, which is most often a reference to an entry of `components`."""
        return self._schemas[kind]


def structs_in(types: Iterable[Any]) -> Iterator[type[msgspec.Struct]]:
    """Yield each struct that occurs in these types, at any depth, once."""
    seen = set()
    waiting = list(inspect.multi_type_info(types))
    while waiting:
        node = waiting.pop()
        if id(node) in seen:
            continue
        seen.add(id(node))
        if isinstance(node, inspect.StructType):
            yield node.cls
            waiting += [field.type for field in node.fields]
        waiting += [part for name in SUBTYPES if isinstance(part := getattr(node, name, None), inspect.Type)]
        waiting += [*getattr(node, "types", ()), *getattr(node, "item_types", ())]


def _describe_fields(schema: Schema, kind: type[msgspec.Struct], *, is_answer: bool) -> None:
    """Add the fields' descriptions to a struct's schema, remove their defaults, and work out which are required."""
    texts = texts_of_fields(kind)
    properties = schema["properties"]
    required = {*schema["required"], *(_fields_always_sent(kind) if is_answer else ())}
    schema["required"] = [
        name for name in properties if name in required and not (is_answer and _is_object_or_null(properties[name]))
    ]
    for name, field in properties.items():
        default = field.pop("default", None)
        said = [texts[name]] if name in texts else []
        if default and not is_answer:
            said.append(f"Default: `{default}`.")
        if said:
            field["description"] = " ".join(said)


def _allow_growth(schema: Schema, kind: type[msgspec.Struct], components: dict[str, Schema]) -> None:
    """Let the schema of a struct in a response accept unknown fields, and unknown values in its enums except its tag.

    Generated clients throw at a value that an `enum` lacks, so the known values move to the field's description.
    """

    def opened(part: Any, values: list[str]) -> Any:
        if isinstance(part, list):
            return [opened(child, values) for child in part]
        if not isinstance(part, dict):
            return part
        named = components[part["$ref"].rpartition("/")[2]] if "$ref" in part else part
        if named.get("type") == "string" and {"enum", "const"} & named.keys():
            values += named.get("enum") or [named["const"]]
            return {key: child for key, child in part.items() if key not in ("$ref", "enum", "const")} | {
                "type": "string"
            }
        return {key: opened(child, values) for key, child in part.items()}

    schema["additionalProperties"] = True  # openapi-generator refuses unknown fields unless this is stated
    properties = schema["properties"]
    for name in properties.keys() - {kind.__struct_config__.tag_field}:
        known: list[str] = []
        field = properties[name] = opened(properties[name], known)
        if known:
            listed = ", ".join(f"`{value}`" for value in known)
            field["description"] = f"{field.get('description', '')} Known values: {listed}.".lstrip()


def _is_object_or_null(field: Schema) -> bool:
    """Return whether a field holds an object or null.

    Such a field of an answer is not listed as required, because openapi-generator's Java client assumes that a required
    object is never null.
    """
    alternatives = field.get("anyOf", ())
    return {"type": "null"} in alternatives and any("$ref" in alternative for alternative in alternatives)


def _fields_always_sent(kind: type[msgspec.Struct]) -> Iterator[str]:
    """Yield the fields that have a default and are nevertheless in every encoded answer."""
    declared = inspect.type_info(kind)
    assert isinstance(declared, inspect.StructType)
    if not kind.__struct_config__.omit_defaults:
        absent = (msgspec.UNSET, msgspec.NODEFAULT)
        yield from (
            field.encode_name for field in declared.fields if not any(field.default is marker for marker in absent)
        )


def _refined(schema: Any) -> Any:
    """Return a copy of a schema that suits client generators.

    Objects forbid additional properties, integers get their width, enums of strings get the type `string`, and tuples
    become plain arrays of a fixed length.
    """
    if isinstance(schema, list):
        return [_refined(child) for child in schema]
    if not isinstance(schema, dict):
        return schema
    refined = {key: value if key in ("default", "enum") else _refined(value) for key, value in schema.items()}
    if isinstance(refined.get("description"), str):  # not a property of this name
        refined["description"] = in_one_line(refined["description"])
    # Clients must send only known fields, although some structs accept more from nodes of other versions.
    if "properties" in refined and refined.get("type") == "object":
        refined.setdefault("additionalProperties", False)
    if refined.get("type") == "integer":
        refined["format"] = "int32" if refined.get("maximum", MAX_INT32 + 1) <= MAX_INT32 else "int64"
    if "prefixItems" in refined:
        # msgspec ends a tuple with `"items": false`, for which openapi-python-client refuses the whole document.
        kinds = [item for at, item in enumerate(refined["prefixItems"]) if item not in refined["prefixItems"][:at]]
        del refined["prefixItems"]
        refined["items"] = kinds[0] if len(kinds) == 1 else {"anyOf": kinds}
    if "anyOf" in refined:
        refined["anyOf"] = _without_spare_maps(refined["anyOf"])
    match refined.get("enum"):
        case [str(only)]:
            del refined["enum"]
            refined |= {"type": "string", "const": only}
        case [str(), *_]:
            refined["type"] = "string"
    return refined


def _without_spare_maps(alternatives: list[Schema]) -> list[Schema]:
    """Return the alternatives of a field without those that are free-form maps, unless only null would remain.

    Such a map repeats another form of the field, and the Java that openapi-generator makes for both does not compile.
    """
    others = [
        alternative
        for alternative in alternatives
        if "properties" in alternative or "additionalProperties" not in alternative
    ]
    return others if any(alternative != {"type": "null"} for alternative in others) else alternatives
