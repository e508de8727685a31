"""Random schemas of the three formats, with random values in Kraft's JSON form and the types that DuckDB must see."""

import base64
import itertools
import struct
import uuid
from collections.abc import Callable
from typing import Any, NamedTuple

from tests.schemas.examples import proto

TEXTS = ("", "tea", "Müller 🙂", '"\\\n\0', "=1+1", "x" * 200, "null", "map")
FIELD_NAMES = ("id", "key", "value", "_offset", "_Key", "_value", "note", "total", "at")
MAP_KEYS = (("string", "VARCHAR", TEXTS), ("sint64", "BIGINT", ("-1", "7")), ("bool", "BOOLEAN", ("true", "false")))
BOOLEANS = (True, False)
ABSENT = object()


class Kind(NamedTuple):
    schema: Any
    sql: str
    """The type of its column in DuckDB."""
    draw: Callable[[], Any]


class Maker:
    def __init__(self, chance):
        self.chance = chance
        self._numbers = itertools.count()

    def name(self):
        return f"N{next(self._numbers)}"

    def one_of(self, *values):
        return lambda: self.chance.choice(values)

    def integer(self, bits, *, signed=True):
        least, end = (-(2 ** (bits - 1)), 2 ** (bits - 1)) if signed else (0, 2**bits)
        return lambda: self.chance.choice(
            (least, end - 1, 0, self.chance.randrange(least, end) >> self.chance.randrange(bits))
        )

    def real(self, form, *special):
        def draw():
            (number,) = struct.unpack(form, self.chance.randbytes(struct.calcsize(form)))
            return self.chance.choice((number if abs(number) < 1e308 else 1.5, 0.5, -0.0, *special))

        return draw

    def octets(self, size=None):
        return lambda: base64.b64encode(self.chance.randbytes(size or self.chance.choice((0, 3, 100)))).decode()

    def uuid(self):
        text = str(uuid.UUID(bytes=self.chance.randbytes(16)))
        return self.chance.choice((text, text, text, text.upper()))

    def decimal(self, precision, scale):
        def draw():
            unscaled = self.chance.randrange(1 - 10**precision, 10**precision) // 10 ** self.chance.randrange(precision)
            return f"{unscaled}e-{scale}"

        return draw

    def list_of(self, item):
        return lambda: [item.draw() for _ in range(self.chance.choice((0, 1, 3)))]

    def map_of(self, item, keys=TEXTS):
        return lambda: {key: item.draw() for key in self.chance.sample(keys, self.chance.choice((0, 1, 2)))}

    def either(self, draw, other):
        return lambda: other if self.chance.random() < 0.3 else draw()

    def fields(self, make, depth):
        names = self.chance.sample(FIELD_NAMES, self.chance.randint(1, 3 + 2 * depth))
        return {name: make(depth - 1) for name in names}


def object_of(fields):
    return lambda: {name: value for name, kind in fields.items() if (value := kind.draw()) is not ABSENT}


def struct_of(fields):
    return "STRUCT(" + ", ".join(f'"{name}" {kind.sql}' for name, kind in fields.items()) + ")"


class AvroMaker(Maker):
    def root(self):
        """Return a schema, and its fields."""
        fields = self.fields(self.kind, 3)
        return self.record(fields).schema, fields

    def record(self, fields):
        declared = [{"name": name, "type": kind.schema} for name, kind in fields.items()]
        return Kind({"type": "record", "name": self.name(), "fields": declared}, struct_of(fields), object_of(fields))

    def kind(self, depth):
        kind = self.plain(depth)
        chosen = self.chance.random()
        if chosen < 0.3:
            branches = self.chance.sample([kind.schema, "null"], 2)
            return Kind(branches, kind.sql, self.either(kind.draw, None))
        if chosen < 0.31:
            return Kind(["null", "long", "string", "double"], "JSON", self.one_of(None, 2**60 + 1, "7", 0.5, 2.0))
        if chosen < 0.32:
            name = self.name()
            chain = {"type": "record", "name": name, "fields": [{"name": "next", "type": ["null", name]}]}
            return Kind(chain, 'STRUCT("next" JSON)', self.one_of({"next": None}, {"next": {"next": {"next": None}}}))
        if chosen < 0.33:
            wide = {"type": "bytes", "logicalType": "decimal", "precision": 50, "scale": 2}
            return Kind(wide, "JSON", self.decimal(50, 2))
        return kind

    def plain(self, depth):
        match self.chance.randrange(7) if depth else None:
            case 0:
                return self.record(self.fields(self.kind, depth))
            case 1:
                item = self.kind(depth - 1)
                return Kind({"type": "array", "items": item.schema}, f"{item.sql}[]", self.list_of(item))
            case 2:
                item = self.kind(depth - 1)
                return Kind({"type": "map", "values": item.schema}, f"MAP(VARCHAR, {item.sql})", self.map_of(item))
        return self.chance.choice(list(self.scalars()))

    def scalars(self):
        def logical(stored, meaning, **more):
            return {"type": stored, "logicalType": meaning, **more}

        yield Kind("boolean", "BOOLEAN", self.one_of(*BOOLEANS))
        yield Kind("int", "INTEGER", self.integer(32))
        yield Kind("long", "BIGINT", self.integer(64))
        yield Kind("float", "FLOAT", self.real("<f", "NaN", "Infinity"))
        yield Kind("double", "DOUBLE", self.real("<d", "NaN", "-Infinity"))
        yield Kind("string", "VARCHAR", self.one_of(*TEXTS))
        yield Kind("bytes", "BLOB", self.octets())
        yield Kind({"type": "fixed", "name": self.name(), "size": 5}, "BLOB", self.octets(5))
        yield Kind({"type": "enum", "name": self.name(), "symbols": ["A", "B", "C"]}, "VARCHAR", self.one_of(*"ABC"))
        yield Kind(logical("string", "uuid"), "VARCHAR", self.uuid)
        yield Kind(logical("fixed", "uuid", name=self.name(), size=16), "VARCHAR", self.octets(16))
        yield Kind(logical("bytes", "decimal", precision=38, scale=9), "DECIMAL(38,9)", self.decimal(38, 9))
        money = logical("fixed", "decimal", precision=10, scale=2, size=7, name=self.name())
        yield Kind(money, "DECIMAL(10,2)", self.decimal(10, 2))
        yield Kind(logical("int", "date"), "DATE", self.one_of("0001-01-01", "1969-12-31", "2026-01-31", 5_000_000))
        yield Kind(logical("int", "time-millis"), "VARCHAR", self.one_of("00:00:00", "23:59:59.999"))
        yield Kind(logical("long", "time-micros"), "VARCHAR", self.one_of("12:30:00.000001", "23:59:59.5"))
        for unit in ("millis", "micros", "nanos"):
            yield Kind(
                logical("long", f"timestamp-{unit}"), "VARCHAR" if unit == "nanos" else "TIMESTAMPTZ", self.integer(52)
            )
            yield Kind(
                logical("long", f"local-timestamp-{unit}"),
                "VARCHAR" if unit == "nanos" else "TIMESTAMP",
                self.integer(52),
            )


class JsonMaker(Maker):
    def root(self):
        fields = self.fields(self.field, 3)
        return self.record(fields).schema, fields

    def record(self, fields):
        properties = {name: kind.schema[0] for name, kind in fields.items()}
        required = [name for name, kind in fields.items() if kind.schema[1]]
        draw = object_of(fields | {"unnamed": Kind(None, "", self.one_of(ABSENT, ABSENT, None, [1, {"a": 2.5}]))})
        return Kind({"type": "object", "properties": properties, "required": required}, struct_of(fields), draw)

    def field(self, depth):
        """Return a kind whose schema is a pair: the property's schema, and whether it is required."""
        kind = self.kind(depth)
        is_required = self.chance.random() < 0.5
        return Kind((kind.schema, is_required), kind.sql, kind.draw if is_required else self.either(kind.draw, ABSENT))

    def kind(self, depth):
        kind = self.plain(depth)
        if self.chance.random() < 0.3:
            return Kind({"anyOf": [kind.schema, {"type": "null"}]}, kind.sql, self.either(kind.draw, None))
        return kind

    def plain(self, depth):
        match self.chance.randrange(7) if depth else None:
            case 0:
                return self.record(self.fields(self.field, depth))
            case 1:
                item = self.kind(depth - 1)
                return Kind({"type": "array", "items": item.schema}, f"{item.sql}[]", self.list_of(item))
            case 2:
                item = self.kind(depth - 1)
                schema = {"type": "object", "additionalProperties": item.schema}
                return Kind(schema, f"MAP(VARCHAR, {item.sql})", self.map_of(item))
        times = ("2026-01-31T12:30:00Z", "2026-01-31T12:30:00.123456789+05:30", "1900-01-01T00:00:00.250Z")
        return self.chance.choice(
            (
                Kind({"type": "boolean"}, "BOOLEAN", self.one_of(*BOOLEANS)),
                Kind({"type": "integer"}, "BIGINT", self.integer(66)),
                Kind({"type": "number"}, "DOUBLE", self.real("<d", 7, 2**53 + 1)),
                Kind({"type": "string"}, "VARCHAR", self.one_of(*TEXTS)),
                Kind({"enum": ["a", "b"]}, "VARCHAR", self.one_of("a", "b")),
                Kind({"type": "string", "format": "uuid"}, "VARCHAR", self.uuid),
                Kind({"type": "string", "format": "date"}, "DATE", self.one_of("2026-01-31", "0001-01-01")),
                Kind({"type": "string", "format": "date-time"}, "TIMESTAMPTZ", self.one_of(*times)),
                Kind({"type": ["string", "integer"]}, "JSON", self.one_of("1", 1)),
                Kind({}, "JSON", self.one_of(None, "", {"a": [None, 10**30]})),
            )
        )


class ProtobufMaker(Maker):
    def root(self):
        self._messages = []
        fields = self.fields(self.field, 3)
        self.record(fields)
        imports = (f"google/protobuf/{name}.proto" for name in ("duration", "struct", "timestamp", "wrappers"))
        return proto("\n".join([*reversed(self._messages), "enum E { A = 0; B = 5; }"]), *imports), fields

    def fields(self, make, depth):
        # protoc refuses names that are equal in camel case.
        return {name: kind for name, kind in super().fields(make, depth).items() if name not in ("_Key", "_value")}

    def record(self, fields):
        name = self.name()
        lines = (f"{kind.schema} {own} = {number};" for number, (own, kind) in enumerate(fields.items(), 1))
        self._messages.append(f"message {name} {{ {' '.join(lines)} }}")
        return Kind(name, struct_of(fields) if fields else "JSON", object_of(fields))

    def field(self, depth):
        item = self.kind(depth)
        match self.chance.randrange(6):
            case 0:
                return Kind(f"repeated {item.schema}", f"{item.sql}[]", self.list_of(item))
            case 1:
                key, sql, keys = self.chance.choice(MAP_KEYS)
                return Kind(f"map<{key}, {item.schema}>", f"MAP({sql}, {item.sql})", self.map_of(item, keys))
            case 2:
                return Kind(f"optional {item.schema}", item.sql, self.either(item.draw, ABSENT))
        return Kind(item.schema, item.sql, self.either(item.draw, ABSENT))

    def kind(self, depth):
        if depth and self.chance.random() < 0.2:
            return self.record(self.fields(self.field, depth))
        times = ("2026-01-31T12:30:00.123456789Z", "1969-12-31T23:59:59.5Z", "0001-01-01T00:00:00Z")
        return self.chance.choice(
            (
                Kind("bool", "BOOLEAN", self.one_of(*BOOLEANS)),
                Kind("sint32", "INTEGER", self.integer(32)),
                Kind("int64", "BIGINT", self.integer(64)),
                Kind("fixed32", "UINTEGER", self.integer(32, signed=False)),
                Kind("uint64", "UBIGINT", self.integer(64, signed=False)),
                Kind("float", "FLOAT", self.real("<f", "NaN")),
                Kind("double", "DOUBLE", self.real("<d", "Infinity")),
                Kind("string", "VARCHAR", self.one_of(*TEXTS)),
                Kind("bytes", "BLOB", self.octets()),
                Kind("E", "VARCHAR", self.one_of("A", "B", 77)),
                Kind("google.protobuf.Int64Value", "BIGINT", self.integer(64)),
                Kind("google.protobuf.BytesValue", "BLOB", self.octets()),
                Kind("google.protobuf.Timestamp", "TIMESTAMPTZ", self.one_of(*times)),
                Kind(
                    "google.protobuf.Duration", "VARCHAR", self.one_of("0s", "-0.5s", "90.000000001s", "300000000000s")
                ),
                Kind("google.protobuf.Struct", "MAP(VARCHAR, JSON)", self.one_of({}, {"a": None, "b": [1.5, "c"]})),
                Kind("google.protobuf.Value", "JSON", self.one_of(None, "a", {"b": 0.5})),
            )
        )


MAKERS = {"AVRO": AvroMaker, "JSON": JsonMaker, "PROTOBUF": ProtobufMaker}
