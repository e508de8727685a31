"""Derives the types of Protobuf's messages. A well-known message has the type of its JSON form."""

from typing import Any, Final

from google.protobuf import json_format, message_factory
from google.protobuf.descriptor_pb2 import FieldDescriptorProto
from msgspec.structs import replace

from schemas.formats.parsed import compact_json
from schemas.formats.type_table import TypeTable
from schemas.value_types import ValueField, ValueType

ANY: Final = "google.protobuf.Any"
VALUE: Final = "google.protobuf.Value"
_SCALARS: Final = {
    "bool": ValueType(kind="boolean"),
    "string": ValueType(kind="string"),
    "bytes": ValueType(kind="bytes"),
    "float": ValueType(kind="float", bits=32),
    "double": ValueType(kind="float", bits=64),
    **{
        f"{name}{bits}": ValueType(kind="integer", bits=bits, is_unsigned=name in ("uint", "fixed"))
        for name in ("int", "uint", "sint", "fixed", "sfixed")
        for bits in (32, 64)
    },
}
_WELL_KNOWN: Final = {
    **{
        f"google.protobuf.{name}Value": _SCALARS[name.lower()]
        for name in ("Bool", "String", "Bytes", "Float", "Double", "Int32", "Int64", "UInt32", "UInt64")
    },
    "google.protobuf.Timestamp": ValueType(kind="timestamp", unit="nanos"),
    "google.protobuf.Duration": ValueType(kind="duration", unit="nanos"),
    "google.protobuf.FieldMask": ValueType(kind="string", format="field-mask"),
    ANY: ValueType(kind="any"),
    VALUE: ValueType(kind="any"),
}


class ProtobufTypes:
    """The types of the messages in one pool of descriptors. Each is derived when it is first asked for."""

    def __init__(self, pool: Any) -> None:
        self._pool = pool
        self._table = TypeTable()
        self.types = self._table.types

    def of_message(self, name: str) -> int:
        """Return the index of the message with this full name. Raise KeyError if the pool has no such message."""
        message = self._pool.FindMessageTypeByName(name)
        return self._table.define(name, lambda: replace(self._message(message), name=name, stored="message"))

    def _message(self, message: Any) -> ValueType:
        if message.full_name in _WELL_KNOWN:
            return _WELL_KNOWN[message.full_name]
        if message.full_name == "google.protobuf.Struct":
            return ValueType(kind="map", key=self._scalar("string"), item=self.of_message(VALUE))
        if message.full_name == "google.protobuf.ListValue":
            return ValueType(kind="list", item=self.of_message(VALUE))
        defaults = json_format.MessageToDict(
            message_factory.GetMessageClass(message)(),
            always_print_fields_with_no_presence=True,
            preserving_proto_field_name=True,
        )
        extensions = sorted(self._pool.FindAllExtensions(message), key=lambda field: field.number)
        fields = (self._field(field, defaults) for field in (*message.fields, *extensions))
        return ValueType(kind="record", fields=tuple(fields))

    def _field(self, field: Any, defaults: dict[str, Any]) -> ValueField:
        name = f"[{field.full_name}]" if field.is_extension else field.name
        oneof = field.containing_oneof
        # protoc puts each `optional` field of proto3 into a oneof of its own, whose name it makes up.
        is_alone = oneof is None or (len(oneof.fields) == 1 and oneof.name.lstrip("X_") == field.name.lstrip("X_"))
        return ValueField(
            name=name,
            type=self._of_field(field),
            json_name=None if field.is_extension or field.json_name == name else field.json_name,
            is_optional=field.is_extension or (field.has_presence and not field.is_required),
            default=compact_json(defaults[name]).decode() if name in defaults else None,
            oneof=None if is_alone else oneof.name,
            number=field.number,
        )

    def _of_field(self, field: Any) -> int:
        if field.message_type is not None and field.message_type.GetOptions().map_entry:
            entry = field.message_type.fields_by_name
            return self._table.add(ValueType(kind="map", key=self._one(entry["key"]), item=self._one(entry["value"])))
        if field.is_repeated:
            return self._table.add(ValueType(kind="list", item=self._one(field)))
        return self._one(field)

    def _one(self, field: Any) -> int:
        """Return the index of the type of one value of a field, even if the field is repeated."""
        if field.message_type is not None:
            return self.of_message(field.message_type.full_name)
        if (enum := field.enum_type) is None:
            return self._scalar(FieldDescriptorProto.Type.Name(field.type).removeprefix("TYPE_").lower())
        if enum.full_name == "google.protobuf.NullValue":
            return self._table.add(ValueType(kind="null", name=enum.full_name, stored="enum"))
        symbols = tuple(value.name for value in enum.values)
        numbers = tuple(value.number for value in enum.values)
        return self._table.add(
            ValueType(kind="enum", name=enum.full_name, stored="enum", symbols=symbols, numbers=numbers)
        )

    def _scalar(self, stored: str) -> int:
        return self._table.add(replace(_SCALARS[stored], stored=stored))
