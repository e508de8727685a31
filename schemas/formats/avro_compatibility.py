"""Whether one Avro schema reads the records of another. Apache's library decides, and this module finds the places."""

from collections.abc import Iterator
from typing import Any

from avro.compatibility import ReaderWriterCompatibilityChecker, SchemaCompatibilityType, lookup_writer_field
from avro.name import Names
from avro.schema import make_avsc_object

from schemas.formats.avro_types import AvroType
from schemas.formats.parsed import quote


def library_schema(kind: AvroType) -> Any:
    return make_avsc_object(_what_matters(kind, set()), Names(validate_names=False), False, False)  # noqa: FBT003 - no checks of symbols and names


def _what_matters(kind: AvroType, defined: set[str]) -> Any:
    """The schema with only what decides compatibility. Names get a first part, so that none inherits a namespace."""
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
            | ({"default": None} if "default" in field.attributes else {})
            for field in kind.fields
        ]
    return document


def problems_between(reader: Any, writer: Any) -> list[str]:
    """`reader` and `writer` are results of `library_schema`."""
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

    def explain(self, reader: Any, writer: Any, place: str) -> Iterator[str]:
        if self.reads(reader, writer) or (id(reader), id(writer)) in self._explained:
            return
        self._explained.add((id(reader), id(writer)))
        if writer.type == "union":
            for branch in writer.schemas:
                yield from self.explain(reader, branch, place)
        elif reader.type == "union":
            if (same := next((one for one in reader.schemas if _label(one) == _label(writer)), None)) is None:
                yield f"{place}: the reader's union has no branch for the writer's {_label(writer)}: add one"
            else:
                yield from self.explain(same, writer, place)
        elif reader.type != writer.type:
            yield f"{place}: the reader's {_label(reader)} cannot read the writer's {_label(writer)}"
        elif reader.type == "array":
            yield from self.explain(reader.items, writer.items, f"{place}[]")
        elif reader.type == "map":
            yield from self.explain(reader.values, writer.values, f"{place}[]")
        else:
            yield from self._explain_named(reader, writer, place)

    def _explain_named(self, reader: Any, writer: Any, place: str) -> Iterator[str]:
        if reader.name != writer.name and writer.fullname not in reader.props["aliases"]:
            yield f"{place}: the reader's {_label(reader)} was {_label(writer)}: keep the name, or make it an alias"
        if reader.type == "fixed" and reader.size != writer.size:
            yield f"{place}: the reader's fixed has {reader.size} bytes, the writer's {writer.size}"
        elif reader.type == "enum" and "default" not in reader.props:
            if missing := [symbol for symbol in writer.symbols if symbol not in reader.symbols]:
                yield f"{place}: the reader's enum lacks {quote(missing)}: keep them, or give the enum a default"
        elif reader.type == "record":
            for field in reader.fields:
                if (written := lookup_writer_field(writer, field)) is not None:
                    yield from self.explain(field.type, written.type, f"{place}.{field.name}")
                elif not field.has_default:
                    yield f"{place}.{field.name}: the writer lacks this field, so the reader needs a default for it"


def _label(schema: Any) -> str:
    return str(getattr(schema, "fullname", schema.type)).removeprefix("_.")
