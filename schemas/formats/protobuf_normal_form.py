"""The normal form of a Protobuf file: what remains when a library has parsed the file and printed it again.

Java's printer, for example, puts all fields before the nested messages, and writes `rpc ...;` for `rpc ... {}`. With
`normalize`, Confluent's registry also sorts whatever has numbers. The form keeps all defaults and options, and the
order of the messages that the text declares, because payloads name their message by its index.
"""

from collections.abc import Callable, Iterator
from typing import Any

from google.protobuf.descriptor_pb2 import FieldDescriptorProto, FileDescriptorProto

from schemas.formats.protobuf_files import File, messages_in


def normal_form(canonical: bytes, read_options: Callable[[Any], Any]) -> bytes:
    """Return the normal form of a file, given its canonical form.

    `read_options` takes an options message and parses it again, so that the custom options which the file can use are
    recognised.
    """
    file = FileDescriptorProto.FromString(canonical)
    messages = list(messages_in(file))
    for parent in (file, *messages):
        parent.extension.sort(key=lambda field: (field.extendee, field.number))
        for enum in parent.enum_type:
            _sort_values(enum)
            _sort_reserved(enum)
    for message in messages:
        message.extension_range.sort(key=lambda numbers: numbers.start)
        _sort_reserved(message)
    for message in file.message_type:
        _normalise_implied_messages(message, f".{file.package}" if file.package else "")
    for element in _elements_with_options(file):
        # protoc stores custom options in the order and in the pieces in which the text has them.
        options = read_options(element.options).SerializePartialToString(deterministic=True)
        element.ClearField("options")
        if options:
            element.options.MergeFromString(options)
    return bytes(file.SerializeToString(deterministic=True))


def _sort_values(enum: Any) -> None:
    """Sort the values of an enum by their number.

    The first value stays first, because it is the default. Aliases of one number keep their order, because JSON uses
    the first alias.
    """
    default_name = enum.value[0].name
    enum.value.sort(key=lambda value: (value.name != default_name, value.number))


def _sort_reserved(parent: Any) -> None:
    parent.reserved_range.sort(key=lambda numbers: numbers.start)
    parent.reserved_name.sort()


def _normalise_implied_messages(message: Any, scope: str) -> None:
    """Move the nested messages that maps and groups imply to the end, and name each map's message after its field.

    They are moved because such a message stands at the position of its field, and printers reorder fields. They are
    renamed because libraries disagree: for the map `labels`, Java's dynamic messages have `labelsEntry`, and protoc has
    `LabelsEntry`.
    """
    scope = f"{scope}.{message.name}"
    fields = {field.type_name: field for field in message.field}
    implied = set()
    for nested in message.nested_type:
        _normalise_implied_messages(nested, scope)
        field = fields.get(f"{scope}.{nested.name}")
        if field is not None and nested.options.map_entry:
            nested.name = field.type_name = f"map {field.name}"
        if field is not None and (nested.options.map_entry or field.type == FieldDescriptorProto.TYPE_GROUP):
            implied.add(nested.name)
    message.nested_type.sort(key=lambda nested: nested.name if nested.name in implied else "")


def _elements_with_options(element: File) -> Iterator[Any]:
    for field, value in element.ListFields():
        if field.name == "options":
            yield element
        elif field.message_type is not None and field.is_repeated:
            for child in value:
                yield from _elements_with_options(child)
