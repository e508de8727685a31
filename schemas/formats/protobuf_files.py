"""The built-in Protobuf files, which need no reference, and the canonical form that identifies a Protobuf file."""

import importlib
import re
from collections.abc import Callable, Iterable, Iterator
from functools import cache
from typing import Any, Final, TypeAlias

from google.protobuf.descriptor_pb2 import FileDescriptorProto

from schemas.model import BUILT_IN_FILES

File: TypeAlias = Any
"""A parsed Protobuf file, which is a `FileDescriptorProto`."""
Compiler: TypeAlias = Callable[[str, list[File]], File]
"""A function that compiles a `.proto` text, given the files that it may import. It raises INVALID_SCHEMA on errors."""

META: Final = "confluent/meta.proto"
_OPTIONS_WITH_META: Final = {
    "File": "file",
    "Message": "message",
    "Field": "field",
    "Enum": "enum",
    "EnumValue": "enum_value",
}
_OF_CONFLUENT: Final = {
    META: 'package confluent; import "google/protobuf/descriptor.proto";'
    "message Meta { string doc = 1; map<string, string> params = 2;"
    "  repeated string tags = 3; repeated Rule rules = 4; }"
    "message Rule { string name = 1; string doc = 2; string expr = 3; string sql = 4; }"
    + "".join(
        f"extend google.protobuf.{kind}Options {{ Meta {name}_meta = 1088; }}"
        for kind, name in _OPTIONS_WITH_META.items()
    ),
    "confluent/type/decimal.proto": "package confluent.type;"
    "message Decimal { bytes value = 1; uint32 precision = 2; int32 scale = 3; }",
    "confluent/type/variant.proto": "package confluent.type; message Variant { bytes metadata = 1; bytes value = 2; }",
    "confluent/types/decimal.proto": 'import public "confluent/type/decimal.proto";',
}
"""The texts of the files that Confluent's serializers expect every registry to have built in.

They have only the names and numbers, because the wire format needs no more.
"""
_BUILT_IN_NAME: Final = re.compile(r"(?:google|confluent)/[a-z_/]+\.proto")


def built_in_names(text: str) -> list[str]:
    """Return the file names in a `.proto` text that may be imports of built-in files."""
    return _BUILT_IN_NAME.findall(text)


def with_built_in(names: Iterable[str], compiler: Compiler, files: dict[str, File]) -> dict[str, File]:
    """Add the built-in files among `names` to `files`, each after the files that it imports. Return `files`."""
    for name in names:
        if name not in files and (file := built_in(name, compiler)) is not None:
            with_built_in(file.dependency, compiler, files)[name] = file
    return files


def built_in(name: str, compiler: Compiler) -> File | None:
    if name in _OF_CONFLUENT:
        return _of_confluent(name, compiler)
    if name not in BUILT_IN_FILES:
        return None
    try:
        module = importlib.import_module(name.replace(".proto", "_pb2").replace("/", "."))  # noqa: TID251 - a library's module
    except ImportError:
        return None
    return FileDescriptorProto.FromString(module.DESCRIPTOR.serialized_pb)


@cache
def _of_confluent(name: str, compiler: Compiler) -> File:
    text = f'syntax = "proto3"; {_OF_CONFLUENT[name]}'
    file = compiler(text, list(with_built_in(built_in_names(text), compiler, {}).values()))
    file.name = name
    return file


def messages_in(parent: Any) -> Iterator[Any]:
    """Yield all message types in a file or message, including the nested ones."""
    messages = parent.message_type if hasattr(parent, "message_type") else parent.nested_type
    for message in messages:
        yield message
        yield from messages_in(message)


def derived_json_name(name: str) -> str:
    first, *others = name.split("_")
    return first + "".join(part[:1].upper() + part[1:] for part in others)


def canonical_form(compiled: File) -> bytes:
    """Return a file that protoc has compiled in the form that decides whether two files are the same schema.

    The form ignores the file's name, and the order of imports, enums, fields and oneofs. It keeps the order of
    messages, because a payload names its message type by index.
    """
    file = FileDescriptorProto.FromString(compiled.SerializeToString())
    public = {file.dependency[index] for index in file.public_dependency}
    file.dependency.sort()
    for name in ("name", "source_code_info", "public_dependency", "weak_dependency"):
        file.ClearField(name)
    file.public_dependency.extend(index for index, name in enumerate(file.dependency) if name in public)
    file.enum_type.sort(key=lambda enum: enum.name)
    for message in messages_in(file):
        names = [oneof.name for oneof in message.oneof_decl]
        message.oneof_decl.sort(key=lambda oneof: oneof.name)
        indexes = {oneof.name: index for index, oneof in enumerate(message.oneof_decl)}
        message.enum_type.sort(key=lambda enum: enum.name)
        message.field.sort(key=lambda field: field.number)
        for field in message.field:
            if field.HasField("oneof_index"):
                field.oneof_index = indexes[names[field.oneof_index]]
    return bytes(file.SerializeToString(deterministic=True))
