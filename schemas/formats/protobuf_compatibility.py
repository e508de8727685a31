"""Check whether a reader's Protobuf schema can read what a writer's schema writes, as Confluent's registry does.

Fields are compared by their number and wire type. The reader must have every message type of the writer, because a
record may have any of these types. Unlike in Confluent's registry, names count too where they show that values would
change: fields must not swap their numbers, and the values of an enum must keep theirs.
"""

from collections.abc import Iterator, Mapping
from typing import Any, Final

from google.protobuf.descriptor_pb2 import FieldDescriptorProto

from schemas.formats.parsed import changed_values
from schemas.formats.protobuf_files import File

Problems = Iterator[str]
_ENCODINGS: Final = {
    **dict.fromkeys(("int32", "int64", "uint32", "uint64", "bool", "enum"), "varint"),
    **dict.fromkeys(("sint32", "sint64"), "zigzag"),
    **dict.fromkeys(("string", "bytes"), "bytes"),
    "sfixed32": "fixed32",
    "sfixed64": "fixed64",
}
"""The wire encoding of each type that shares it with other types. Types with one encoding can replace each other."""


class Types:
    """A Protobuf file, with an index by full name of the messages and enums in the file and in its imports."""

    def __init__(self, file: File, imports: Mapping[str, File]) -> None:
        self.file = file
        self.messages: dict[str, Any] = {}
        self.enums: dict[str, Any] = {}
        self.local_names: dict[str, str] = {}
        """For the full name of each message and enum, the name without the package."""
        for descriptor in (*imports.values(), file):
            package = f".{descriptor.package}." if descriptor.package else "."
            self._add(descriptor.message_type, descriptor.enum_type, package, "")

    def _add(self, messages: Any, enums: Any, package: str, outer: str) -> None:
        for enum in enums:
            name = outer + enum.name
            self.enums[package + name] = enum
            self.local_names[package + name] = name
        for message in messages:
            name = outer + message.name
            self.messages[package + name] = message
            self.local_names[package + name] = name
            self._add(message.nested_type, message.enum_type, package, f"{name}.")

    def kind_of(self, field: Any) -> str:
        if field.type_name in self.messages:
            return "map" if self.messages[field.type_name].options.map_entry else "message"
        return str(FieldDescriptorProto.Type.Name(field.type).removeprefix("TYPE_").lower())


def problems_between(reader: Types, writer: Types) -> list[str]:
    comparison = _Comparison(reader, writer)
    problems = list(comparison.all_messages(reader.file.message_type, writer.file.message_type, ""))
    problems += comparison.all_enums(reader.file.enum_type, writer.file.enum_type, "")
    if reader.file.package != writer.file.package:
        problems.insert(0, f"the reader's package is {reader.file.package!r}, the writer's {writer.file.package!r}")
    return problems


class _Comparison:
    def __init__(self, reader: Types, writer: Types) -> None:
        self._reader = reader
        self._writer = writer
        self._compared: dict[tuple[int, int], tuple[Any, Any]] = {}

    def all_messages(self, read: Any, written: Any, outer: str) -> Problems:
        by_name = {message.name: message for message in read}
        for message in written:
            if message.options.map_entry:
                continue
            if message.name in by_name:
                yield from self._message(by_name[message.name], message, outer + message.name)
            else:
                yield f"{outer}{message.name}: the reader lacks this message: keep it"

    def all_enums(self, read: Any, written: Any, outer: str) -> Problems:
        """Compare the enums of the same name, also those that only other files use."""
        by_name = {enum.name: enum for enum in read}
        for enum in written:
            if enum.name in by_name:
                yield from self._enum(by_name[enum.name], enum, outer + enum.name)

    def _enum(self, read: Any, written: Any, path: str) -> Problems:
        if (id(read), id(written)) in self._compared:
            return
        self._compared[id(read), id(written)] = read, written
        former_numbers = {value.name: value.number for value in written.value}
        for value in read.value:
            if (former := former_numbers.get(value.name, value.number)) != value.number:
                yield changed_values(
                    f"{path}.{value.name}: the reader has the number {value.number}, the writer {former}"
                )

    def _message(self, read: Any, written: Any, path: str) -> Problems:
        if (id(read), id(written)) in self._compared:
            return
        self._compared[id(read), id(written)] = read, written
        fields, former = ({field.number: field for field in message.field} for message in (read, written))
        kept_names = {field.name for field in read.field} & {field.name for field in written.field}
        for number in sorted(fields.keys() | former.keys()):
            field = fields[number] if number in fields else former[number]
            at = f"{path}.{field.name} = {number}"
            if number in fields and number in former:
                # If only one version has one of the two names, the field may just have been renamed.
                former_name = former[number].name
                if field.name != former_name and {field.name, former_name} <= kept_names:
                    yield changed_values(f"{at}: the writer has this number for its field {former_name}")
                else:
                    yield from self._field(field, former[number], at)
            elif field.label == FieldDescriptorProto.LABEL_REQUIRED:
                yield f"{at}: the field is required, and only the {'reader' if number in fields else 'writer'} has it"
        yield from _oneofs(_members(read), _members(written), fields.keys(), former.keys(), path)
        yield from self.all_messages(read.nested_type, written.nested_type, f"{path}.")
        yield from self.all_enums(read.enum_type, written.enum_type, f"{path}.")

    def _field(self, field: Any, former: Any, path: str) -> Problems:
        kind = self._reader.kind_of(field)
        former_kind = self._writer.kind_of(former)
        if _ENCODINGS.get(kind, kind) != _ENCODINGS.get(former_kind, former_kind):
            yield f"{path}: the reader's {kind} cannot read the writer's {former_kind}: use a new number for it"
        elif kind == "map":
            entries = self._reader.messages[field.type_name].field, self._writer.messages[former.type_name].field
            for part, former_part in zip(*entries, strict=False):
                yield from self._field(part, former_part, f"{path} ({part.name})")
        elif kind == "message":
            name = self._reader.local_names[field.type_name]
            former_name = self._writer.local_names[former.type_name]
            if name != former_name:
                yield f"{path}: the reader's message is {name}, the writer's {former_name}: use a new number for it"
            else:
                messages = self._reader.messages[field.type_name], self._writer.messages[former.type_name]
                yield from self._message(*messages, name)
        elif _ENCODINGS.get(kind) != "bytes":
            label = _label(field, self._reader)
            former_label = _label(former, self._writer)
            if label and former_label and label != former_label:
                yield f"{path}: the reader's number is {label}, the writer's {former_label}"
            if field.type_name in self._reader.enums and former.type_name in self._writer.enums:
                enums = self._reader.enums[field.type_name], self._writer.enums[former.type_name]
                yield from self._enum(*enums, self._reader.local_names[field.type_name])


def _label(field: Any, types: Types) -> str:
    """Return the label (optional, required or repeated) that the `.proto` text gives a field, or "" for no label."""
    label = str(FieldDescriptorProto.Label.Name(field.label).removeprefix("LABEL_").lower())
    is_written = field.proto3_optional or (types.file.syntax in ("", "proto2") and not field.HasField("oneof_index"))
    return label if label != "optional" or is_written else ""


def _members(message: Any) -> dict[int, str]:
    """Return the name of the oneof of each field that is in a oneof, by the field's number."""
    fields = (field for field in message.field if field.HasField("oneof_index") and not field.proto3_optional)
    return {field.number: message.oneof_decl[field.oneof_index].name for field in fields}


def _oneofs(read: dict[int, str], written: dict[int, str], numbers: Any, former_numbers: Any, path: str) -> Problems:
    """Yield the problems that come from changed oneofs of one message.

    `read` and `written` are the `_members` of the reader's and the writer's message. `numbers` has all field numbers of
    the reader, and `former_numbers` has those of the writer.
    """
    origins: dict[str, set[str | int]] = {}
    for number, oneof in read.items():
        if number in former_numbers:
            origins.setdefault(oneof, set()).add(written.get(number, number))
    for oneof, found in origins.items():
        if len(found) > 1:
            yield f"{path}.{oneof}: the writer may set several fields of the reader's oneof, which keeps only one"
    remaining = {*read.values(), *(oneof for number, oneof in written.items() if number in numbers)}
    for number, oneof in written.items():
        if number not in numbers and oneof in remaining:
            yield f"{path}.{oneof}: the reader lacks field {number} of the writer's oneof: keep it"
