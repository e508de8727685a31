"""Check whether one Avro schema can read the records that were written with another.

Apache's Avro library decides whether it can. This module adds where in the schema each problem is.
"""

import re
from collections.abc import Iterator
from typing import Any, Final

from avro.compatibility import ReaderWriterCompatibilityChecker, SchemaCompatibilityType, lookup_writer_field
from avro.name import Names
from avro.schema import make_avsc_object

from schemas.formats.avro_types import AvroField, AvroType
from schemas.formats.parsed import quote

_UNFIT_DEFAULT: Final = "unfit_default"
"""The field property that holds a default which does not fit the field's type, so that errors can quote it."""
_NUMBER: Final = re.compile(r"\s*[+-]?(NaN|Infinity|(\d+\.?\d*|\.\d+)([eE][+-]?\d+)?[fFdD]?)\s*", re.ASCII)


def library_schema(kind: AvroType) -> Any:
    """Convert a parsed type into a schema object of Apache's Avro library."""
    return make_avsc_object(_what_matters(kind, set()), Names(validate_names=False), False, False)  # noqa: FBT003 - no checks of symbols and names


def _what_matters(kind: AvroType, defined: set[str]) -> Any:
    """Return a type as a JSON document that has only the attributes which affect compatibility.

    Every name gets the prefix `_.`, so that a name without a namespace does not inherit the enclosing namespace.
    `defined` collects the named types that are already written out.
    """
    if kind.kind == "union":
        return [_what_matters(branch, defined) for branch in kind.parts]
    if kind.parts:
        return {"type": kind.kind, "items" if kind.kind == "array" else "values": _what_matters(kind.parts[0], defined)}
    if not kind.name:
        return kind.kind
    if kind.name in defined:
        return f"_.{kind.name}"
    defined.add(kind.name)
    kept = {"enum": ("symbols", "default"), "fixed": ("size",), "record": ()}[kind.kind]
    document = {key: kind.attributes[key] for key in kept if kind.attributes.get(key) is not None}
    document |= {"type": kind.kind, "name": f"_.{kind.name}"}
    document["aliases"] = [f"_.{alias}" for alias in kind.attributes.get("aliases", ())]
    if kind.kind == "record":
        document["fields"] = [
            {"name": field.name, "type": _what_matters(field.type, defined)}
            | {"aliases": field.attributes.get("aliases", [])}
            | _default_of(field)
            for field in kind.fields
        ]
    return document


def _default_of(field: AvroField) -> dict[str, Any]:
    """Return the attributes that say to the library whether the field has a usable default.

    The library checks only that a default is present, so None stands in for the value. A default that does not fit the
    field's type counts as missing, because a reader can't use it.
    """
    if "default" not in field.attributes:
        return {}
    return {"default": None} if _has_default(field, ()) else {_UNFIT_DEFAULT: quote(field.attributes["default"])}


def _has_default(field: AvroField, outer: tuple[AvroField, ...]) -> bool:
    """Return whether the field has a default that a reader can use.

    `outer` has the fields whose defaults depend on this default. A default that depends on itself is endless, and so
    can't be used.
    """
    if "default" not in field.attributes or field in outer:
        return False
    default = field.attributes["default"]
    if field.type.kind in ("float", "double") and isinstance(default, str):  # Java parses such a text
        return _NUMBER.fullmatch(default) is not None
    return _is_default_for(field.type, default, (*outer, field))


def _is_default_for(kind: AvroType, value: Any, outer: tuple[AvroField, ...]) -> bool:
    """Return whether Java's reader can use `value` as the default of a field of the type `kind`.

    Java is lenient in two ways: it pads or truncates the value of a fixed, and it skips the unknown keys of a record.
    """
    match kind.kind, value:
        case "union", _:
            return any(_is_default_for(branch, value, outer) for branch in kind.parts)
        case "array", list():
            return all(_is_default_for(kind.parts[0], item, outer) for item in value)
        case "map", dict():
            return all(_is_default_for(kind.parts[0], item, outer) for item in value.values())
        case "record", dict():
            return all(
                _is_default_for(field.type, value[field.name], outer)
                if field.name in value
                else _has_default(field, outer)
                for field in kind.fields
            )
        case "enum", str():
            return value in kind.attributes["symbols"]
        case "int" | "long", int() if not isinstance(value, bool):
            return (value if value >= 0 else ~value).bit_length() < (32 if kind.kind == "int" else 64)
        case "float" | "double", _:
            return type(value) in (int, float)
        case ("null", None) | ("boolean", bool()) | ("string" | "bytes" | "fixed", str()):
            return True
    return False


def problems_between(reader: Any, writer: Any) -> list[str]:
    """Return the reasons why `reader` can't read the records of `writer`. Both come from `library_schema`."""
    comparison = _Comparison()
    if comparison.reads(reader, writer):
        return []
    return list(comparison.explain(reader, writer, _label(reader).rpartition(".")[2])) or ["the types do not match"]


class _Comparison:
    def __init__(self) -> None:
        self._checker = ReaderWriterCompatibilityChecker()  # type: ignore[no-untyped-call]  # the library's
        self._explained: set[tuple[int, int]] = set()

    def reads(self, reader: Any, writer: Any) -> bool:
        return self._checker.get_compatibility(reader, writer).compatibility is SchemaCompatibilityType.compatible

    def explain(self, reader: Any, writer: Any, path: str) -> Iterator[str]:
        """Yield a message for each path at or below `path` where `reader` can't read `writer`."""
        # Each pair of types is explained only once, which also ends the descent into a recursive type.
        if self.reads(reader, writer) or (id(reader), id(writer)) in self._explained:
            return
        self._explained.add((id(reader), id(writer)))
        if writer.type == "union":
            for branch in writer.schemas:
                yield from self.explain(reader, branch, path)
        elif reader.type == "union":
            same = next((candidate for candidate in reader.schemas if _label(candidate) == _label(writer)), None)
            if same is None:
                yield f"{path}: the reader's union has no branch for the writer's {_label(writer)}: add one"
            else:
                yield from self.explain(same, writer, path)
        elif reader.type != writer.type:
            yield f"{path}: the reader's {_label(reader)} cannot read the writer's {_label(writer)}"
        elif reader.type == "array":
            yield from self.explain(reader.items, writer.items, f"{path}[]")
        elif reader.type == "map":
            yield from self.explain(reader.values, writer.values, f"{path}[]")
        else:
            yield from self._explain_named(reader, writer, path)

    def _explain_named(self, reader: Any, writer: Any, path: str) -> Iterator[str]:
        if reader.name != writer.name and writer.fullname not in reader.props["aliases"]:
            yield f"{path}: the reader's {_label(reader)} was {_label(writer)}: keep the name, or make it an alias"
        if reader.type == "fixed" and reader.size != writer.size:
            yield f"{path}: the reader's fixed has {reader.size} bytes, the writer's {writer.size}"
        elif reader.type == "enum" and "default" not in reader.props:
            if missing := [symbol for symbol in writer.symbols if symbol not in reader.symbols]:
                yield f"{path}: the reader's enum lacks {quote(missing)}: keep them, or give the enum a default"
        elif reader.type == "record":
            for field in reader.fields:
                if (written := lookup_writer_field(writer, field)) is not None:
                    yield from self.explain(field.type, written.type, f"{path}.{field.name}")
                elif not field.has_default:
                    problem = f"{path}.{field.name}: the writer lacks this field, so the reader needs a default for it"
                    unfit = field.props.get(_UNFIT_DEFAULT)
                    yield problem if unfit is None else f"{problem}, and its default {unfit} does not fit its type"


def _label(schema: Any) -> str:
    return str(getattr(schema, "fullname", schema.type)).removeprefix("_.")
