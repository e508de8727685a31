"""The `ParsedSchema` for Protobuf. Clients send the text of a `.proto` file, or its descriptor in base64.

A descriptor is first printed as text and then compiled, so that both forms give the same schema. A payload begins with
the indexes that select its message type in the file. JSON is always encoded as the file's first message type.
"""

import base64
import binascii
import re
from collections.abc import Iterator
from contextlib import suppress
from functools import cached_property, partial
from typing import Any, Final, Self

from google.protobuf import descriptor_pool, json_format, message_factory
from google.protobuf.descriptor_pb2 import FileDescriptorProto
from google.protobuf.message import DecodeError, EncodeError, Message

from schemas.errors import MismatchError, RegistryError, invalid_schema, shorten
from schemas.formats.parsed import ParsedSchema, compact_json, parse_value
from schemas.formats.protobuf_compatibility import Types, problems_between
from schemas.formats.protobuf_files import (
    META,
    Compiler,
    File,
    built_in_names,
    canonical_form,
    messages_in,
    with_built_in,
)
from schemas.formats.protobuf_normal_form import normal_form
from schemas.formats.protobuf_printer import print_file
from schemas.formats.protobuf_value_types import ANY, ProtobufTypes
from schemas.formats.protobuf_values import ProtobufValues
from schemas.framing import message_indexes
from schemas.model import BUILT_IN_FILES, Definition, SchemaFile
from schemas.value_types import SchemaTypes

OWN_NAME: Final = "registered schema.proto"
FIRST_MESSAGE: Final = b"\0"
"""The short form of the indexes before a payload that select the file's first message type."""
_MAP_ENTRY: Final = re.compile(r"\boption\s+map_entry\s*=\s*true\s*;")
_MAP_ENTRY_MARK: Final = "this_is_a_map_entry"
_OPTION_OF_CONFLUENT: Final = re.compile(r"\((confluent\.\w+_meta)\)")
_BARE_DEFAULT_OF_BYTES: Final = re.compile(r"(\bbytes \w+ = \d+ \[[^;]*?\bdefault = )([^\"'\n,\]]*)(?=[\n,\]])")
_NOTHING: Final = object()


class ProtobufSchema(ParsedSchema):
    def __init__(self, definition: Definition, compiler: Compiler) -> None:
        self._compiler = compiler
        self._imports: dict[str, File] = {}
        *references, own = definition.files
        for reference in references:
            file = self._load(reference)[0]
            file.name = reference.name
            self._imports[reference.name] = file
        self._file, self.text = self._load(own)
        self._file.name = OWN_NAME
        self.descriptor = self._file.SerializeToString()

    @cached_property
    def canonical(self) -> bytes:  # type: ignore[override]  # only a registration needs it
        return canonical_form(self._file)

    def normal_form(self) -> bytes:
        try:
            pool = self._pool
        except RegistryError:  # an import keeps such a schema
            pool = _pool_with({})
        return normal_form(self.canonical, partial(_read_options, pool))

    def _load(self, source: SchemaFile) -> tuple[File, str]:
        """Return the compiled form and the text of one file. Add the built-in files that it imports to `_imports`."""
        if source.descriptor:
            file = _parse_descriptor(source.descriptor)
            with_built_in(file.dependency, self._compiler, self._imports)
            return file, source.text
        try:
            given = base64.b64decode(source.text.strip(), validate=True)
        except (binascii.Error, ValueError):
            return self._compile(source.text), source.text
        text = self._print(_parse_descriptor(given))
        return self._compile(text), text

    def _print(self, file: File) -> str:
        with_built_in(file.dependency, self._compiler, self._imports)
        pool = _pool_with(self._imports)
        if file.extension or any(message.extension for message in messages_in(file)):  # it may use its own options
            file.name = OWN_NAME
            pool = _pool_with({**self._imports, OWN_NAME: file})
        try:
            return print_file(file, partial(_read_options, pool))
        except (LookupError, ValueError, DecodeError) as error:
            raise invalid_schema(f"the descriptor is inconsistent: {shorten(str(error))}") from None

    def _compile(self, text: str) -> File:
        """Compile a `.proto` text, also if it has two things that Java's serializers write and protoc refuses.

        These are a map that is written out as its entry message, and Confluent's Meta options without their import.
        """
        if "(confluent." in text and META not in text and "confluent." not in "".join(self._packages()):
            text += f'\nimport "{META}";'
        # protoc refuses `option map_entry`. So a reserved name marks these messages, and the option is set afterwards.
        text = _MAP_ENTRY.sub(f'reserved "{_MAP_ENTRY_MARK}";', text)
        with_built_in(built_in_names(text), self._compiler, self._imports)
        try:
            file = self._compiler(text, list(self._imports.values()))
        except RegistryError:
            if (mended := _mend_print_of_java(text)) == text:
                raise
            file = self._compiler(mended, list(self._imports.values()))
        for message in messages_in(file):
            if _MAP_ENTRY_MARK in message.reserved_name:
                message.reserved_name.remove(_MAP_ENTRY_MARK)
                message.options.map_entry = True
                message.ClearField("oneof_decl")
                for field in message.field:
                    field.ClearField("oneof_index")
                    field.ClearField("proto3_optional")
        return file

    def _packages(self) -> list[str]:
        return [f"{file.package}." for name, file in self._imports.items() if name not in BUILT_IN_FILES]

    def check_new(self) -> None:
        _ = self._pool

    def problems_reading(self, writer: Self) -> list[str]:
        return problems_between(Types(self._file, self._imports), Types(writer._file, writer._imports))

    @cached_property
    def _pool(self) -> Any:
        return _pool_with({**self._imports, OWN_NAME: self._file})

    @cached_property
    def _values(self) -> ProtobufValues:
        return ProtobufValues(ProtobufTypes(self._pool))

    @cached_property
    def _message_names(self) -> dict[tuple[int, ...], str]:
        """The full name of each message type, by the indexes that select it, with one for each level of nesting."""
        return dict(_named_messages(self._file.message_type, (), self._file.package))

    def value_types(self) -> SchemaTypes:
        types = ProtobufTypes(self._pool)
        messages = {".".join(map(str, at)): types.of_message(name) for at, name in self._message_names.items()}
        if not messages:
            raise invalid_schema("it has no message")
        return SchemaTypes(root=messages["0"], messages=messages, types=types.types)

    def _new_message(self, indexes: list[int]) -> Any:
        """Return an empty message of the type that `indexes` select."""
        if (name := self._message_names.get(tuple(indexes))) is None:
            raise MismatchError(f"the schema has no message with the indexes {indexes}")
        return message_factory.GetMessageClass(self._pool.FindMessageTypeByName(name))()

    @cached_property
    def _first_message(self) -> tuple[Any, frozenset[str]]:
        """The class of the messages that `encode` writes, and the names of its plain fields."""
        message = self._new_message([0])
        return type(message), _plain_names(message.DESCRIPTOR)

    def encode(self, document: bytes, *, is_v2: bool) -> bytes:  # noqa: ARG002 - both spellings of names are read
        message_class, plain_names = self._first_message
        value = self._values.exact(message_class.DESCRIPTOR.full_name, parse_value(document, is_exact=True))
        message, rest = _with_plain_fields(message_class, plain_names, value)
        try:
            if rest is not _NOTHING:
                json_format.ParseDict(rest, message, descriptor_pool=self._pool)
            return FIRST_MESSAGE + bytes(message.SerializeToString())
        except (json_format.ParseError, EncodeError) as error:
            raise MismatchError(shorten(" ".join(str(error).split()), 400)) from None

    def decode(self, payload: bytes, *, is_v2: bool) -> bytes:
        return self._as_json(self._read(payload), is_v2=is_v2)

    def decode_together(self, payloads: list[bytes], *, is_v2: bool) -> list[bytes] | None:
        """Look the message type up only once, if all payloads have the file's first type, as is usual."""
        if not all(payload.startswith(FIRST_MESSAGE) for payload in payloads):
            return None
        parse = self._new_message([0]).FromString
        return [self._as_json(parse(payload[len(FIRST_MESSAGE) :]), is_v2=is_v2) for payload in payloads]

    def _as_json(self, message: Any, *, is_v2: bool) -> bytes:
        return compact_json(
            json_format.MessageToDict(
                message,
                always_print_fields_with_no_presence=True,
                preserving_proto_field_name=not is_v2,
                descriptor_pool=self._pool,
            )
        )

    def validate(self, payload: bytes) -> None:
        if missing := self._read(payload).FindInitializationErrors():
            raise MismatchError("is required, but missing", missing[0])

    def check_whole(self, payload: bytes) -> None:
        messages = [self._read(payload)]
        while messages:
            message = messages.pop()
            size_bytes = len(message.SerializePartialToString())
            message.DiscardUnknownFields()
            if len(message.SerializePartialToString()) != size_bytes:
                raise MismatchError("the payload has fields that its schema lacks")
            if self._has_any:
                messages += self._packed_in(message)

    @cached_property
    def _has_any(self) -> bool:
        return any(found.name == ANY for found in self.value_types().types)

    def _packed_in(self, message: Any) -> Iterator[Any]:
        """Yield the message of each `Any` in a message, to which it is only bytes."""
        if message.DESCRIPTOR.full_name == ANY and message.type_url:
            packed = self._pool.FindMessageTypeByName(message.type_url.rpartition("/")[2])
            yield message_factory.GetMessageClass(packed).FromString(message.value)
        for field, value in message.ListFields():
            if field.message_type is None:
                continue
            if not field.message_type.GetOptions().map_entry:
                members = [value] if isinstance(value, Message) else value
            else:
                members = value.values() if field.message_type.fields_by_name["value"].message_type else ()
            for member in members:
                yield from self._packed_in(member)

    def _read(self, payload: bytes) -> Any:
        """Parse a payload, which has the number of indexes, the indexes of the message type, and then the message."""
        if (found := message_indexes(payload)) is None:
            raise MismatchError("the payload does not begin with the indexes of a message")
        indexes, at = found
        message = self._new_message(indexes)
        try:
            message.ParseFromString(payload[at:])
        except DecodeError:
            raise MismatchError(f"the payload is not a message {message.DESCRIPTOR.full_name}") from None
        return message


def _named_messages(messages: Any, above: tuple[int, ...], scope: str) -> Iterator[tuple[tuple[int, ...], str]]:
    """Yield the indexes and the full name of each of these messages, and of the messages inside them."""
    declared = [message for message in messages if not message.options.map_entry]
    for index, message in enumerate(messages):
        if message.options.map_entry and index >= len(declared):
            continue
        selected = declared[index] if message.options.map_entry else message  # Java does not count the entries of maps
        name = f"{scope}.{selected.name}".removeprefix(".")
        yield (*above, index), name
        yield from _named_messages(selected.nested_type, (*above, index), name)


def _mend_print_of_java(text: str) -> str:
    """Return the text with two faults of Java's printer corrected, which protoc refuses.

    The printer writes the default of a `bytes` field without quotes. It also writes Confluent's options without a
    leading dot, so in a package like `io.confluent.shop` protoc looks for them in `io.confluent`.
    """
    return _BARE_DEFAULT_OF_BYTES.sub(r'\1"\2"', _OPTION_OF_CONFLUENT.sub(r"(.\1)", text))


def _parse_descriptor(data: bytes) -> File:
    try:
        return FileDescriptorProto.FromString(data)
    except DecodeError:
        raise invalid_schema("it is neither the text of a .proto file nor a FileDescriptorProto in base64") from None


def _pool_with(files: dict[str, File]) -> Any:
    pool = descriptor_pool.DescriptorPool()
    for name, file in files.items():
        try:
            pool.Add(file)
        except TypeError as error:
            raise invalid_schema(f"{shorten(name)}: {shorten(str(error), 400)}") from None
    return pool


def _read_options(pool: Any, options: Any) -> Any:
    """Parse an options message again, so that the custom options which `pool` declares become readable fields."""
    try:
        kind = pool.FindMessageTypeByName(options.DESCRIPTOR.full_name)
    except KeyError:
        return options
    for extension in pool.FindAllExtensions(kind):
        if extension.message_type is not None:
            message_factory.GetMessageClass(extension.message_type)
    return message_factory.GetMessageClass(kind).FromString(options.SerializeToString())


def _plain_names(descriptor: Any) -> frozenset[str]:
    """Return the fields that the message's constructor sets from checked JSON just as `ParseDict` does."""
    if descriptor.full_name.startswith("google.protobuf."):  # such a type may have a JSON form of its own
        return frozenset()
    other_json_names = {field.json_name for field in descriptor.fields if field.json_name != field.name}
    return frozenset(
        field.name
        for field in descriptor.fields
        if field.message_type is None
        and field.type != field.TYPE_BYTES
        and field.name not in other_json_names
        and (field.enum_type is None or field.enum_type.full_name != "google.protobuf.NullValue")
        and (field.containing_oneof is None or len(field.containing_oneof.fields) == 1)
    )


def _with_plain_fields(message_class: Any, plain_names: frozenset[str], value: Any) -> tuple[Any, Any]:
    """Return a message with the plain fields of `value`, and what is left for `ParseDict`, which is far slower."""
    if plain_names:
        with suppress(TypeError, ValueError):  # `ParseDict` reads such a value, as "NaN", or explains its fault
            if plain_names.issuperset(value):
                return message_class(**value), _NOTHING
            plain = {name: member for name, member in value.items() if name in plain_names}
            return message_class(**plain), {name: member for name, member in value.items() if name not in plain}
    return message_class(), value
