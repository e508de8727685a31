"""Find the fields that one Avro schema would read in another unit than the one in which they were written.

Avro matches only the stored types, so a reader takes a decimal of another scale, or a time of another unit, as it is.
"""

from collections.abc import Iterator
from typing import Final

from schemas.formats.avro_logical_types import unit_of
from schemas.formats.avro_types import AvroType
from schemas.formats.parsed import changed_values

_PROMOTIONS: Final = {"int": ("long", "float", "double"), "long": ("float", "double")}
"""The types as which Avro can also read a stored number."""


def changed_units(reader: AvroType, writer: AvroType) -> list[str]:
    """Return a problem for each path at which both types have a unit, and the units differ."""
    return list(_changes(reader, writer, reader.label.rpartition(".")[2], set()))


def _changes(reader: AvroType, writer: AvroType, path: str, seen: set[tuple[AvroType, AvroType]]) -> Iterator[str]:
    if writer.kind == "union":
        for branch in writer.parts:
            yield from _changes(reader, branch, path, seen)
        return
    match = _reading_type(reader, writer)
    # Each pair of types is compared only once, which also ends the descent into a recursive type.
    if match is None or (match, writer) in seen:
        return
    seen.add((match, writer))
    if writer.parts:
        yield from _changes(match.parts[0], writer.parts[0], f"{path}[]", seen)
    elif writer.kind == "record":
        written = {field.name: field.type for field in writer.fields}
        for field in match.fields:
            names = (field.name, *field.attributes.get("aliases", ()))
            if (name := next((name for name in names if name in written), None)) is not None:
                yield from _changes(field.type, written[name], f"{path}.{field.name}", seen)
    elif (unit := unit_of(match)) and (written_unit := unit_of(writer)) and unit != written_unit:
        yield changed_values(f"{path}: the reader has {unit}, the writer {written_unit}")


def _reading_type(reader: AvroType, writer: AvroType) -> AvroType | None:
    """Return the type that reads the values of `writer`, which is no union: `reader` or one of its branches, if any."""
    branches = reader.parts if reader.kind == "union" else [reader]
    same_kind = [branch for branch in branches if branch.kind == writer.kind]
    candidates = [
        *(branch for branch in same_kind if branch.name == writer.name),
        *(branch for branch in same_kind if branch.name and writer.name in branch.attributes.get("aliases", ())),
        *(branch for branch in same_kind if branch.name.rpartition(".")[2] == writer.name.rpartition(".")[2]),
        *(branch for branch in branches if branch.kind in _PROMOTIONS.get(writer.kind, ())),
    ]
    return next(iter(candidates), None)
