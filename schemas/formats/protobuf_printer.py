"""Print a Protobuf descriptor as the text of a `.proto` file.

Invariant: protoc compiles the printed text to the same descriptor, with the messages in the same order.
"""

import json
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import groupby
from typing import Any, Final

from google.protobuf import text_encoding, text_format
from google.protobuf.descriptor_pb2 import Edition, FieldDescriptorProto

from schemas.formats.protobuf_files import File, derived_json_name

FIELD_NUMBER_MAX: Final = 2**29 - 1
Lines = Iterator[str]


def print_file(file: File, read_options: Callable[[Any], Any]) -> str:
    """Return the `.proto` text of a file's descriptor.

    `read_options` takes an options message and parses it again, so that the custom options which the file's imports
    declare are recognised.
    """
    return "\n".join(_Printer(file, read_options).lines()) + "\n"


class _Printer:
    def __init__(self, file: File, read_options: Callable[[Any], Any]) -> None:
        self._file = file
        self._read_options = read_options
        self._syntax = file.syntax or "proto2"

    def lines(self) -> Lines:
        file = self._file
        if self._syntax == "editions":
            yield f'edition = "{Edition.Name(file.edition).removeprefix("EDITION_")}";'
        else:
            yield f"syntax = {_string(self._syntax)};"
        if file.package:
            yield f"package {file.package};"
        kinds = dict.fromkeys(file.public_dependency, "public ") | dict.fromkeys(file.weak_dependency, "weak ")
        imports = [f"import {kinds.get(index, '')}{_string(name)};" for index, name in enumerate(file.dependency)]
        scope = f".{file.package}" if file.package else ""
        for block in (
            imports,
            list(self._option_lines(file)),
            *(list(self._message(message, scope)) for message in file.message_type),
            *(list(self._enum(enum)) for enum in file.enum_type),
            list(self._extensions(file.extension)),
            *(list(self._service(service)) for service in file.service),
        ):
            yield from ["", *block] if block else ()

    def _message(self, message: Any, scope: str) -> Lines:
        return _block(f"message {message.name}", self._body(message, f"{scope}.{message.name}"))

    def _body(self, message: Any, scope: str) -> Lines:
        """Yield the lines between the braces of a message.

        A map or group field implicitly declares a nested message where the field stands. So the nested messages that
        come before that message are printed before the field, which keeps their order.
        """
        nested = {f"{scope}.{nested_type.name}": nested_type for nested_type in message.nested_type}
        implied = {field.type_name: nested[field.type_name] for field in message.field if self._implies(field, nested)}
        waiting = list(nested)

        def nested_before(fields: Sequence[Any]) -> Lines:
            while any(field.type_name in implied and field.type_name in waiting for field in fields):
                if (name := waiting.pop(0)) not in implied:
                    yield from self._message(nested[name], scope)

        yield from self._option_lines(message)
        oneofs: dict[object, list[Any]] = {}
        for field in message.field:
            is_member = field.HasField("oneof_index") and not field.proto3_optional
            # A field outside any oneof gets a unique key, so that it keeps its position among the oneofs.
            oneofs.setdefault(field.oneof_index if is_member else object(), []).append(field)
        for key, fields in oneofs.items():
            yield from nested_before(fields)
            lines = [line for member in fields for line in self._field(member, implied.get(member.type_name))]
            if isinstance(key, int):
                oneof = message.oneof_decl[key]
                yield from _block(f"oneof {oneof.name}", [*self._option_lines(oneof), *lines])
            else:
                yield from lines
        for name in waiting:
            yield from () if name in implied else self._message(nested[name], scope)
        for enum in message.enum_type:
            yield from self._enum(enum)
        for numbers in message.extension_range:
            yield f"extensions {_range(numbers.start, numbers.end - 1)}{self._brackets(numbers)};"
        yield from self._reserved(message, [_range(span.start, span.end - 1) for span in message.reserved_range])
        yield from self._extensions(message.extension)

    def _implies(self, field: Any, nested: dict[str, Any]) -> bool:
        """Return whether a field is a map or a group, whose declaration also declares one of the `nested` messages."""
        inner = nested.get(field.type_name)
        is_group = field.type == FieldDescriptorProto.TYPE_GROUP and self._syntax == "proto2"
        return inner is not None and (is_group or inner.options.map_entry)

    def _field(self, field: Any, implied: Any = None) -> Lines:
        special = []
        if field.HasField("default_value"):
            special.append(f"default = {_default(field)}")
        if field.HasField("json_name") and field.json_name != derived_json_name(field.name) and not field.extendee:
            special.append(f"json_name = {_string(field.json_name)}")
        end = f"= {field.number}{self._brackets(field, special)}"
        if implied is None:
            yield f"{self._label(field)}{_type(field)} {field.name} {end};"
        elif implied.options.map_entry:
            yield f"map<{', '.join(map(_type, implied.field))}> {field.name} {end};"
        else:
            yield from _block(f"{self._label(field)}group {implied.name} {end}", self._body(implied, field.type_name))

    def _label(self, field: Any) -> str:
        if field.label == FieldDescriptorProto.LABEL_REPEATED:
            return "repeated "
        if field.proto3_optional:
            return "optional "
        if self._syntax != "proto2" or field.HasField("oneof_index"):
            return ""
        return "required " if field.label == FieldDescriptorProto.LABEL_REQUIRED else "optional "

    def _enum(self, enum: Any) -> Lines:
        values = [f"{value.name} = {value.number}{self._brackets(value)};" for value in enum.value]
        reserved = self._reserved(enum, [_range(span.start, span.end, 2**31 - 1) for span in enum.reserved_range])
        return _block(f"enum {enum.name}", [*self._option_lines(enum), *values, *reserved])

    def _reserved(self, parent: Any, ranges: list[str]) -> Lines:
        names = parent.reserved_name if self._syntax == "editions" else list(map(_string, parent.reserved_name))
        return (f"reserved {', '.join(items)};" for items in (ranges, names) if items)

    def _extensions(self, fields: Iterable[Any]) -> Lines:
        for extended, some in groupby(fields, key=lambda field: field.extendee):
            yield from _block(f"extend {extended}", [line for field in some for line in self._field(field)])

    def _service(self, service: Any) -> Lines:
        lines = list(self._option_lines(service))
        for method in service.method:
            takes = f"{'stream ' * method.client_streaming}{method.input_type}"
            head = f"rpc {method.name}({takes}) returns ({'stream ' * method.server_streaming}{method.output_type})"
            lines += _block(head, self._option_lines(method)) if method.HasField("options") else [f"{head};"]
        return _block(f"service {service.name}", lines)

    def _option_lines(self, parent: Any) -> Lines:
        return (f"option {option};" for option in self._options(parent))

    def _brackets(self, parent: Any, special: Sequence[str] = ()) -> str:
        options = [*special, *self._options(parent)]
        return f" [{', '.join(options)}]" if options else ""

    def _options(self, parent: Any) -> Lines:
        if not parent.HasField("options"):
            return
        for field, value in self._read_options(parent.options).ListFields():
            name = f"({field.full_name})" if field.is_extension else field.name
            elements = value if field.is_repeated else (value,)
            for element in elements:
                yield f"{name} = {_option_value(field, element)}"


def _block(head: str, lines: Iterable[str]) -> Lines:
    yield f"{head} {{"
    yield from (f"  {line}" for line in lines)
    yield "}"


def _type(field: Any) -> str:
    return str(field.type_name or FieldDescriptorProto.Type.Name(field.type).removeprefix("TYPE_").lower())


def _range(first: int, last: int, number_max: int = FIELD_NUMBER_MAX) -> str:
    return str(first) if first == last else f"{first} to {'max' if last >= number_max else last}"


def _string(text: str | bytes) -> str:
    return f'"{text_encoding.CEscape(text, as_utf8=isinstance(text, str))}"'


def _default(field: Any) -> str:
    if field.type == FieldDescriptorProto.TYPE_STRING:
        return _string(field.default_value)
    return f'"{field.default_value}"' if field.type == FieldDescriptorProto.TYPE_BYTES else str(field.default_value)


def _option_value(field: Any, value: Any) -> str:
    if field.message_type is not None:
        return f"{{ {text_format.MessageToString(value, as_one_line=True)} }}"
    if field.enum_type is not None:
        return str(field.enum_type.values_by_number[value].name)
    if isinstance(value, str | bytes):
        return _string(value)
    return json.dumps(value) if isinstance(value, bool) else str(value)
