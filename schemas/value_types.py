"""One model of the types that a schema gives to its values, for Avro, JSON Schema and Protobuf alike.

A node's worker process derives the model from the parsed schema, with all names and references resolved. The model is
plain data, so the command needs no library of a format to type CSV cells and Parquet columns.

Types name each other by their index in `SchemaTypes.types`, because a type may contain itself. Every such cycle passes
through a record, a list or a map.
"""

from typing import Final, Literal, TypeAlias

from msgspec import Struct

Kind: TypeAlias = Literal[
    "null",
    "boolean",
    "integer",
    "float",
    "decimal",
    "string",
    "bytes",
    "uuid",
    "enum",
    "date",
    "time",
    "timestamp",
    "duration",
    "list",
    "map",
    "record",
    "union",
    "any",
]
TimeUnit: TypeAlias = Literal["millis", "micros", "nanos"]
NUMBER_KINDS: Final = frozenset[Kind]({"integer", "float", "decimal"})


class ValueField(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A field of a record."""

    name: str
    type: int
    """The index of the field's type."""
    json_name: str | None = None
    """A second name under which a writer may give a Protobuf field, such as `grossPrice` for `gross_price`."""
    is_optional: bool = False
    """Whether a stored record may lack the field: a Protobuf field with presence, or a property that JSON Schema does
    not require."""
    default: str | None = None
    """The JSON text of the value that is stored if a writer leaves the field out."""
    oneof: str | None = None
    """The name of the field's Protobuf `oneof`. A record has at most one of the fields with this name."""
    number: int | None = None
    """The number of a Protobuf field."""


class ValueType(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A type of a schema. Its `kind` says which of the other fields apply."""

    kind: Kind
    """The kind of its values. `any` is any JSON."""
    name: str | None = None
    """The full name of a named type. A Protobuf wrapper has its own name, and the kind of the value that it wraps."""
    stored: str | None = None
    """The type that Avro or Protobuf encodes, such as `long`, `fixed`, `sint32` or `message`."""
    bits: int | None = None
    """The width of an integer or a float. The numbers of JSON Schema have none."""
    is_unsigned: bool = False
    """Whether an integer has no sign."""
    precision: int | None = None
    """The number of a decimal's digits."""
    scale: int | None = None
    """The number of a decimal's digits after the point."""
    size: int | None = None
    """The number of bytes of Avro's `fixed`."""
    unit: TimeUnit | None = None
    """The resolution of a time, a timestamp or a duration."""
    is_local: bool = False
    """Whether a timestamp has no time zone."""
    format: str | None = None
    """The `format` of a string in JSON Schema, such as `date-time`, or a logical type of Avro that has no kind here."""
    symbols: tuple[str, ...] = ()
    """The names of an enum's values."""
    numbers: tuple[int, ...] = ()
    """The number of each symbol in Protobuf."""
    item: int | None = None
    """The type of a list's items or of a map's values. For a record of JSON Schema, it is the type of the properties
    that are not among `fields`, if the schema allows any."""
    key: int | None = None
    """The type of a map's keys. JSON writes every key as a string."""
    fields: tuple[ValueField, ...] = ()
    """The fields of a record, in the schema's order."""
    branches: tuple[int, ...] = ()
    """The types of a union, in the schema's order. None of them is a union."""


class SchemaTypes(Struct, frozen=True, kw_only=True):
    """The types of a schema and of all schemas that it refers to. A type names another by its index in `types`."""

    root: int
    """The type of a whole key or value. For Protobuf it is the file's first message, as which JSON is encoded."""
    messages: dict[str, int]
    """For Protobuf, the type of each message, by the indexes that select it in a payload, such as `0` or `1.0`."""
    types: list[ValueType]

    def choices(self, index: int) -> list[ValueType]:
        """Return the branches of a union, or else the type itself."""
        found = self.types[index]
        return [self.types[branch] for branch in found.branches] if found.kind == "union" else [found]
