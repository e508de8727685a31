"""The one model of a schema's types: what each format resolves to, and the route that serves it."""

import msgspec
import pytest

from tests.api.http.harness.real_groups import C
from tests.schemas.examples import ORDERS, closed, parse, proto, record


def outline(types, index=None, above=()):
    """Return a type as nested dictionaries, with "again" where it contains itself."""
    index = types.root if index is None else index
    if index in above:
        return "again"
    found = msgspec.to_builtins(types.types[index])

    def inner(at):
        return outline(types, at, (*above, index))

    found |= {part: inner(found[part]) for part in ("key", "item") if part in found}
    if "branches" in found:
        found["branches"] = list(map(inner, found["branches"]))
    if "fields" in found:
        found["fields"] = {field.pop("name"): field | {"type": inner(field["type"])} for field in found["fields"]}
    return found


def logical(stored, name, /, **more):
    return {"type": stored, "logicalType": name, **more}


@pytest.mark.parametrize(
    ("schema", "expected"),
    [
        ("int", {"kind": "integer", "bits": 32}),
        ("double", {"kind": "float", "bits": 64}),
        (logical("bytes", "decimal", precision=10, scale=2), {"kind": "decimal", "precision": 10, "scale": 2}),
        (logical("bytes", "decimal", precision=1, scale=2), {"kind": "bytes", "format": "decimal"}),
        (logical("int", "date"), {"kind": "date"}),
        (logical("long", "date"), {"kind": "integer", "bits": 64, "format": "date"}),
        (logical("int", "time-millis"), {"kind": "time", "unit": "millis"}),
        (logical("long", "timestamp-nanos"), {"kind": "timestamp", "unit": "nanos"}),
        (logical("long", "local-timestamp-micros"), {"kind": "timestamp", "unit": "micros", "is_local": True}),
        (logical("string", "uuid"), {"kind": "uuid"}),
        (logical("fixed", "uuid", name="Id", size=16), {"kind": "uuid", "name": "Id", "size": 16}),
        (
            {"type": "enum", "name": "a.E", "symbols": ["B", "A"]},
            {"kind": "enum", "name": "a.E", "symbols": ("B", "A")},
        ),
    ],
)
def test_avro_scalars_keep_their_details(schema, expected):
    stored = schema if isinstance(schema, str) else schema["type"]
    assert outline(parse("AVRO", schema).value_types()) == expected | {"stored": stored}


def test_avro_names_are_resolved_and_defaults_are_in_krafts_json():
    money = logical("fixed", "decimal", name="Money", size=2, precision=4, scale=2)
    schema = record(("price", "Money", "\u0001\u0000"), ("next", ["null", "Order"], None), ("count", "int", "no"))
    fields = outline(parse("AVRO", schema, Money=money).value_types())["fields"]
    assert fields["price"] == {
        "type": {"kind": "decimal", "name": "Money", "stored": "fixed", "precision": 4, "scale": 2, "size": 2},
        "default": '"2.56"',
    }
    assert fields["next"]["type"]["branches"] == [{"kind": "null", "stored": "null"}, "again"]
    assert fields["next"]["default"] == "null"
    assert "default" not in fields["count"]


def test_protobuf_has_presence_json_names_and_well_known_types():
    body = """
        message Order {
          map<sint32, Order> by_id = 1;
          message Line { repeated fixed64 codes = 1; }
          optional Size size = 2;
          oneof paid { google.protobuf.UInt32Value in_cash = 3; google.protobuf.Timestamp at = 4; }
          google.protobuf.Struct more = 5;
        }
        enum Size { S = 0; XL = 7; }"""
    imports = (f"google/protobuf/{name}.proto" for name in ("wrappers", "timestamp", "struct"))
    types = parse("PROTOBUF", proto(body, *imports)).value_types()
    fields = outline(types)["fields"]
    assert fields["by_id"] == {
        "type": {"kind": "map", "key": {"kind": "integer", "stored": "sint32", "bits": 32}, "item": "again"},
        "json_name": "byId",
        "default": "{}",
        "number": 1,
    }
    assert fields["size"] == {
        "type": {"kind": "enum", "name": "shop.Size", "stored": "enum", "symbols": ("S", "XL"), "numbers": (0, 7)},
        "is_optional": True,
        "number": 2,
    }
    wrapper = {"kind": "integer", "name": "google.protobuf.UInt32Value", "stored": "message"}
    assert fields["in_cash"]["type"] == wrapper | {"bits": 32, "is_unsigned": True}
    assert (fields["at"]["oneof"], fields["at"]["type"]["kind"]) == ("paid", "timestamp")
    assert (fields["more"]["type"]["kind"], fields["more"]["type"]["item"]["kind"]) == ("map", "any")
    # Java's serializers do not count the entry of the map, and the others do.
    names = {indexes: types.types[index].name for indexes, index in types.messages.items()}
    assert names == {"0": "shop.Order", "0.0": "shop.Order.Line", "0.1": "shop.Order.Line"}


INTEGER = {"kind": "integer"}
STRING = {"kind": "string"}
ANY = {"kind": "any"}


@pytest.mark.parametrize(
    ("schema", "expected"),
    [
        (True, ANY),
        ({"$ref": "id.json"}, INTEGER),
        ({"allOf": [{"type": "number"}, {"$ref": "id.json"}, {"minLength": 1}]}, INTEGER),
        ({"type": ["integer", "null", "number"]}, {"kind": "union", "branches": [{"kind": "null"}, {"kind": "float"}]}),
        ({"type": "string", "format": "date"}, STRING | {"format": "date"}),
        ({"oneOf": [{"const": "a"}, {"enum": ["b"]}]}, {"kind": "enum", "symbols": ("a", "b")}),
        ({"anyOf": [{"const": "a"}, {"type": "string"}]}, STRING),
        ({"type": "array", "items": {"$ref": "#"}}, {"kind": "list", "item": "again"}),
        ({"type": "array", "items": [{"type": "string"}]}, {"kind": "list", "item": ANY}),
        ({"additionalProperties": {"type": "integer"}}, {"kind": "map", "key": STRING, "item": INTEGER}),
        (closed(["a"], a={"type": "integer"}), {"kind": "record", "fields": {"a": {"type": INTEGER}}}),
        (
            {"allOf": [{"properties": {"a": {"type": "integer"}}}, {"properties": {"a": {}}, "required": ["a"]}]},
            {"kind": "record", "item": ANY, "fields": {"a": {"type": INTEGER}}},
        ),
        (
            {"oneOf": [closed(["a", "b"], a={"type": "integer"}, b={}), closed(["a"], a={"type": "string"})]},
            {
                "kind": "record",
                "fields": {
                    "a": {"type": {"kind": "union", "branches": [INTEGER, STRING]}},
                    "b": {"type": ANY, "is_optional": True},
                },
            },
        ),
    ],
)
def test_json_schema_is_outlined_through_references_and_combinations(schema, expected):
    assert outline(parse("JSON", schema, **{"id.json": {"type": "integer"}}).value_types()) == expected


def test_json_schema_with_very_many_combinations_still_gets_types():
    members = [{"anyOf": [{"required": [f"a{at}"]}, {"required": [f"b{at}"]}]} for at in range(40)]
    schema = {"allOf": members, "properties": {"id": {"type": "integer"}}}
    assert outline(parse("JSON", schema).value_types())["fields"]["id"]["type"] == INTEGER


@pytest.mark.ci
@pytest.mark.asyncio(loop_scope="module")
async def test_a_node_serves_the_types_of_each_format(api, name):
    await api.ready(name, 1)
    for kind, schema in ORDERS.items():
        schema_id = await api.register(f"{name}-{kind}", schema, kind)
        body = await api.ok("GET", f"{C}/topics/{name}/schemas/{schema_id}/types", node=2)
        fields = body["types"][body["root"]]["fields"]
        assert {field["name"]: body["types"][field["type"]]["kind"] for field in fields} == {
            "id": "integer",
            "item": "string",
        }
    guid = (await api.ok("GET", f"/subjects/{name}-{kind}/versions/1"))["guid"]
    assert await api.ok("GET", f"{C}/topics/{name}/schemas/{guid}/types") == body
    assert (await api("GET", f"{C}/topics/{name}/schemas/999/types")).status == 404
