"""Avro: which schemas are the same, which read each other, and their JSON."""

import contextlib
import datetime as dt
import io
import itertools
import json
import random
from decimal import Decimal

import fastavro
import pytest

from schemas.errors import MismatchError, RegistryError
from schemas.formats.avro_schema import AvroSchema
from schemas.formats.avro_values import JsonConverter
from schemas.model import Definition, SchemaFile
from tests.schemas.examples import ENDLESS_NULLS, ORDER, ORDER_WITH_NOTE, parse, record
from wire.records import encode_varint


def avro(schema, **references):
    return parse("AVRO", schema, **references)


def logical(kind, name, **more):
    return {"type": kind, "logicalType": name, **more}


def enum(*symbols, **more):
    return {"type": "enum", "name": "Size", "symbols": list(symbols), **more}


def test_spellings_of_a_schema_are_the_same_one():
    short = record(("size", enum("S")), ("other", "Size"), ("item", "string"), namespace="shop")
    long = record(("size", enum("S", namespace="shop")), ("other", "shop.Size"), ("item", {"type": "string"}))
    assert avro(dict(reversed(long.items())) | {"name": "shop.Order"}).canonical == avro(short).canonical


@pytest.mark.parametrize(
    "other",
    [record(("id", "long", 1)), record(("id", "long"), doc="d"), record(("id", logical("long", "timestamp-millis")))],
)
def test_defaults_docs_and_logical_types_make_another_schema(other):
    assert avro(other).canonical != avro(record(("id", "long"))).canonical


def nested(depth):
    return "int" if depth == 0 else {"type": "array", "items": nested(depth - 1)}


@pytest.mark.parametrize(
    ("schema", "reason"),
    [
        (record(("a", record(("b", "Money"), name="Inner"))), 'Order.a.b: the type "Money" is unknown'),
        (record(("a", "int"), ("a", "int")), "Order.a: the field is there twice"),
        (record(("a", ["int", {"type": "int"}])), "Order.a: a union must not have a type twice"),
        (record(("a", record())), "is defined twice"),
        (record(("a", enum("S")), ("b", enum("M"))), '"Size" is defined twice, in different ways'),
        (record(("a", "Size"), ("b", enum("S", namespace="other"))), 'Order.a: the type "Size" is unknown'),
        ([enum("S"), enum("S")], "a union must not have a type twice"),
        (record(("a", enum("S", default="M"))), 'the default "M" is none of the symbols'),
        ({"type": "record", "name": "R"}, 'needs "fields"'),
        (record(("first-name", "int")), '"first-name" is no name'),
        (nested(101), "more than 100 levels"),
        (7, "a type is a name"),
    ],
)
def test_an_invalid_schema_is_refused_with_the_location(schema, reason):
    with pytest.raises(RegistryError, match=reason):
        avro(schema).check_new()


def test_a_default_that_does_not_fit_is_refused_only_when_it_is_needed():
    schema = avro(record(("a", "int", "none")))
    schema.check_new()
    assert schema.encode(b'{"a":1}', is_v2=False) == b"\x02"
    with pytest.raises(MismatchError, match="a: is missing, and its default does not fit"):
        schema.encode(b"{}", is_v2=False)


PRICE = record(("cents", "long"), ("currency", "string", "EUR"), name="Price")


@pytest.mark.parametrize(
    ("kind", "fitting", "unfit"),
    [
        ("string", [""], [None, 0]),
        ("int", [0, -(2**31)], ["0", 2**31, 1.0, True]),
        ("double", [1, 1.5, "NaN", "1.5"], ["", None, False]),
        (["null", "long"], [None, 1], ["null", {"long": 1}]),
        (enum("S"), ["S"], ["M", 0]),
        (logical("bytes", "decimal", precision=4), ["\0"], [0]),
        ({"type": "array", "items": "int"}, [[], [1]], ["[]", ["1"], {}]),
        ({"type": "map", "values": "int"}, [{}], [[], {"a": None}]),
        (PRICE, [{"cents": 1}, {"cents": 1, "more": 2}], [{}, {"cents": "1"}, None]),
        (["null", "Order"], [None], [{}]),  # the default would need itself
    ],
)
def test_a_default_counts_only_if_it_fits_its_type(kind, fitting, unfit):
    for default in fitting:
        assert avro(record(("new", kind, default))).problems_reading(avro(record())) == []
    for default in unfit:
        stored = avro(record(("new", kind, default)))
        [problem] = stored.problems_reading(avro(record()))
        assert problem.endswith(f"its default {json.dumps(default)} does not fit its type")
        assert avro(record(("new", kind, default), doc="later")).problems_reading(stored) == []


def from_text(text):
    return AvroSchema(Definition("AVRO", (SchemaFile("", text),)))


BOX = record(("size", "Size"), ("order", ["null", "top.Order"]), name="Box")
FOR_JAVA_ONLY = [
    (
        '/* a "b" */ {"type": // c\n "enum", "name": "Size", "symbols": ["S"], "doc": "\\" http://a /* b */"}',
        enum("S", doc='" http://a /* b */'),
    ),
    (record(("a", ["null", "Size"]), ("b", enum("S"))), record(("a", ["null", enum("S")]), ("b", "Size"))),
    (record(("a", enum("S")), ("b", enum("S", doc="again"))), record(("a", enum("S")), ("b", "Size"))),
    (
        record(("a", PRICE), ("b", record(("cents", {"type": "long"}), ("currency", "string", "EUR"), name="Price"))),
        record(("a", PRICE), ("b", "Price")),
    ),
    (  # Box has its namespace from the record around its definition
        record(("a", "in.Box"), ("b", record(("c", BOX), ("d", enum("S")), name="in.Pack")), name="top.Order"),
        record(
            ("a", record(("size", enum("S")), ("order", ["null", "top.Order"]), name="in.Box")),
            ("b", record(("c", "Box"), ("d", "Size"), name="in.Pack")),
            name="top.Order",
        ),
    ),
]


@pytest.mark.parametrize(("given", "usual"), FOR_JAVA_ONLY)
def test_a_text_that_only_java_takes_is_stored_as_the_one_that_all_take(given, usual):
    parsed = from_text(given if isinstance(given, str) else json.dumps(given))
    parsed.check_new()
    assert avro(usual).canonical == parsed.canonical == from_text(parsed.text).canonical
    assert parsed.normal_form() == avro(usual).normal_form()
    fastavro.parse_schema(json.loads(parsed.text))


def test_a_valid_text_is_stored_as_it_is_and_an_error_keeps_its_line():
    assert from_text(' {"type": "long"}\n').text == ' {"type": "long"}\n'
    with pytest.raises(RegistryError, match="line 3 column 7"):
        from_text("/* a\nb */\n/* */ ]")


@pytest.mark.parametrize(
    ("reader", "writer", "problem"),
    [
        (ORDER_WITH_NOTE, ORDER, None),
        (ORDER, ORDER_WITH_NOTE, None),
        (record(("id", "double")), record(("id", "int")), None),
        (record(name="New", namespace="a", aliases=["Order"]), record(namespace="a"), None),
        (enum("S", default="S"), enum("S", "M"), None),
        (record(("next", ["null", "Order"]), ("n", "long")), record(("next", ["null", "Order"]), ("n", "int")), None),
        (ORDER, record(("id", "long")), "Order.item: the writer lacks this field"),
        (record(("id", "int")), ORDER, "Order.id: the reader's int cannot read the writer's long"),
        (
            record(("a", "int")),
            record(("a", ["null", "int"])),
            "Order.a: the reader's int cannot read the writer's null",
        ),
        (
            record(("a", ["null", enum("S")])),
            record(("a", ["null", enum("S", "M")])),
            'Order.a: the reader\'s enum lacks ["M"]',
        ),
        (record(name="New"), record(), "New: the reader's New was Order"),
    ],
)
def test_compatibility_names_the_location(reader, writer, problem):
    problems = avro(reader).problems_reading(avro(writer))
    assert [one.startswith(problem) for one in problems] == [True] * bool(problem), problems


EVERYTHING = record(
    ("time", logical("long", "timestamp-micros")),
    ("day", logical("int", "date")),
    ("price", logical("bytes", "decimal", precision=30, scale=2)),
    ("size", enum("S", "M")),
    ("raw", {"type": "fixed", "name": "Raw", "size": 2}),
    ("parts", {"type": "map", "values": {"type": "array", "items": ["null", "float", "Order"]}}),
)


def test_json_becomes_the_bytes_that_another_writer_makes():
    document = {
        "time": "1969-12-31T23:59:59.000001Z",
        "day": "2026-01-31",
        "price": "-1234567890123456789012345678.90",
        "size": "M",
        "raw": "AP8=",
        "parts": {"é": [None, 0.1]},
    }
    payload = avro(EVERYTHING).encode(json.dumps(document).encode(), is_v2=False)
    assert fastavro.schemaless_reader(io.BytesIO(payload), EVERYTHING) == {
        "time": dt.datetime(1969, 12, 31, 23, 59, 59, 1, tzinfo=dt.UTC),
        "day": dt.date(2026, 1, 31),
        "price": Decimal(document["price"]),
        "size": "M",
        "raw": b"\0\xff",
        "parts": {"é": [None, pytest.approx(0.1)]},
    }
    assert json.loads(avro(EVERYTHING).decode(payload, is_v2=False)) == document


@pytest.mark.parametrize(
    ("schema", "given", "read", "in_v2"),
    [
        (["null", "string"], {"string": "a"}, "a", {"string": "a"}),
        (["float", "double"], 0.123456789012, 0.123456789012, {"double": 0.123456789012}),
        (["null", "bytes"], "/w==", "/w==", {"bytes": "\xff"}),
        ("double", "NaN", "NaN", "NaN"),
        (logical("long", "timestamp-millis"), "1970-01-01T01:00:01+01:00", "1970-01-01T00:00:01.000Z", 1000),
        (logical("long", "timestamp-millis"), 2**63 - 1, 2**63 - 1, 2**63 - 1),
        (logical("long", "local-timestamp-nanos"), 1, "1970-01-01T00:00:00.000000001", 1),
        (logical("int", "time-millis"), "00:00:01.5", "00:00:01.500", 1500),
        (
            ORDER_WITH_NOTE,
            {"id": 1, "item": ""},
            {"id": 1, "item": "", "note": None},
            {"id": 1, "item": "", "note": None},
        ),
    ],
)
def test_a_value_is_read_back_without_loss(schema, given, read, in_v2):
    parsed = avro(schema)
    payload = parsed.encode(json.dumps(given).encode(), is_v2=False)
    assert [json.loads(parsed.decode(payload, is_v2=is_v2)) for is_v2 in (False, True)] == [read, in_v2]
    assert parsed.encode(json.dumps(in_v2).encode(), is_v2=True) == payload


@pytest.mark.parametrize(
    ("schema", "value", "reason"),
    [
        (ORDER, {"id": 1}, "item: is missing"),
        (ORDER, {"id": 1, "item": "", "iten": ""}, "iten: is not a field of Order"),
        (ORDER, {"id": True, "item": ""}, "id: must be a whole number"),
        ("int", 2**31, "32 bits"),
        ("float", 1e39, "32 bits"),
        ({"type": "array", "items": ["null", ORDER]}, [None, {"id": "1", "item": ""}], r"\[1\].id: must be a whole"),
        (logical("long", "timestamp-millis"), "2026-01-31T12:00:00", "like 2026-01-31T12:30:00Z"),
        (logical("long", "timestamp-millis"), "2026-01-31T12:00:00.0001Z", "more than 3 digits"),
        (logical("bytes", "decimal", precision=4, scale=2), "1.001", "2 after the point"),
        (logical("bytes", "decimal", precision=4, scale=2), "1e999999999", "4 digits at most"),
    ],
)
def test_a_value_that_would_change_is_refused(schema, value, reason):
    with pytest.raises(MismatchError, match=reason):
        avro(schema).encode(json.dumps(value).encode(), is_v2=False)


@pytest.mark.parametrize(
    ("schema", "payload"),
    [
        (ORDER, b"\x02"),
        (ORDER, b"\x02\x00x"),
        (ORDER, b"\x02\x02\xff"),
        (ORDER, b"\x02\x01abc"),
        (["null", "int"], b"\x04"),
        (["int", "null"], b"\x01"),
        (record(("a", {"type": "array", "items": ["int", "null"]})), b"\x02\x01\x00"),
        (enum("S", "M"), b"\x01"),
        ENDLESS_NULLS,
        ({"type": "array", "items": record()}, ENDLESS_NULLS[1]),
        ("int", b"\xff\xff\xff\xff\x7f"),
    ],
)
def test_bytes_that_java_could_not_read_do_not_fit(schema, payload):
    with pytest.raises(MismatchError):
        avro(schema).validate(payload)


@pytest.mark.parametrize("index", [-1, -2, -64, -65, -66, -(2**40), 2])
def test_a_union_has_only_its_own_indexes_wherever_it_stands(index):
    union, branch = ["int", "long"], encode_varint(index) + b"\x02"
    inner = record(("a", {"type": "map", "values": union}), name="Inner")
    in_inner = b"\x02\x00" + branch + b"\x00"
    for schema, payload in (
        (union, branch),
        (["null", {"type": "array", "items": union}], b"\x02\x02" + branch + b"\x00"),
        (record(("defined", inner), ("named", "Inner")), in_inner + b"\x00"),
        (record(("defined", inner), ("named", "Inner")), b"\x00" + in_inner),
    ):
        with pytest.raises(MismatchError, match=f"has no branch {index}"):
            avro(schema).validate(payload)


MONEY = logical("bytes", "decimal", precision=38, scale=18)


@pytest.mark.parametrize(
    ("schema", "given", "read"),
    [
        (MONEY, "1.123456789012345678", '"1.123456789012345678"'),
        (["null", MONEY], "1234567890123456789e-2", '"12345678901234567.890000000000000000"'),
        (["double", MONEY], "1.123456789012345678", '"1.123456789012345678"'),
        (["double", MONEY], "0.30000000000000004", "0.30000000000000004"),
        (["null", "double", "long"], "9007199254740993", "9007199254740993"),
        (["float", "double", "int"], "1", "1"),
        (["float", "double", "int"], "1.0", "1.0"),
        (["float", "double", "int"], "4294967297", "4294967297.0"),
        ([MONEY, "long"], "1", "1"),
        (["double", "boolean"], "true", "true"),
    ],
)
def test_a_number_keeps_its_digits(schema, given, read):
    parsed = avro(schema)
    assert parsed.decode(parsed.encode(given.encode(), is_v2=False), is_v2=False).decode() == read


def test_a_decimal_with_too_many_digits_is_refused_although_a_float_would_drop_them():
    with pytest.raises(MismatchError, match="18 after the point"):
        avro(MONEY).encode(b"1.0000000000000000001", is_v2=False)


CREATED, DELETED = (record(("id", "long"), name=name) for name in ("Created", "Deleted"))
NOTED = record(("id", "long"), ("note", "string", ""), name="Noted")
BRANCHES = [
    ("null", [None]),
    ("int", [5]),
    ("long", [5, 2**40]),
    ("float", [1.5, "NaN"]),
    ("double", [1.5, 1e300, "NaN"]),
    ("string", ["test", "S", "NaN", "1.5", "1970-01-02"]),
    ("bytes", ["\xb5\xeb-", ""]),
    (logical("int", "date"), [1, 2**30]),
    ({"type": "fixed", "name": "Raw", "size": 3}, ["\xb5\xeb-"]),
    (logical("fixed", "decimal", precision=6, size=3) | {"name": "Cents"}, ["\0\x04\xd2"]),
    (enum("S", "test"), ["S", "test"]),
    (enum("S", "M", name="Shape"), ["S", "M"]),
    (CREATED, [{"id": 7}]),
    (DELETED, [{"id": 7}]),
    (NOTED, [{"id": 7, "note": ""}]),
    (record(("long", "long"), name="Odd"), [{"long": 5}]),
    ({"type": "map", "values": "long"}, [{"id": 7}, {"long": 5}, {}]),
    ({"type": "map", "values": {"type": "map", "values": "long"}}, [{"Deleted": {"id": 7}}, {"map": {"id": 7}}]),
]
"""Types, each with values in the JSON of v2 that look like those of others."""


def label_of(kind):
    return kind if isinstance(kind, str) else kind.get("name", kind["type"])


@pytest.mark.ci
def test_json_that_was_read_is_written_with_the_same_branch_and_names_it_only_if_it_must():
    rng = random.Random(1)
    for union in [*itertools.permutations(BRANCHES, 2), *(rng.sample(BRANCHES, 6) for _ in range(40))]:
        if len({label_of(kind) for kind, _ in union}) < len(union):
            continue
        parsed = avro([kind for kind, _ in union])
        for kind, values in union:
            for value in values:
                payload = parsed.encode(json.dumps({label_of(kind): value}).encode(), is_v2=True)
                shown = parsed.decode(payload, is_v2=False)
                assert parsed.encode(shown, is_v2=False) == payload, (parsed.text, shown)
                if shown != (plain := avro([kind]).decode(b"\0" + payload[1:], is_v2=False)):
                    with contextlib.suppress(MismatchError):
                        assert parsed.encode(plain, is_v2=False) != payload, (parsed.text, shown)


@pytest.mark.parametrize(
    ("union", "given", "branch"),
    [
        (["bytes", "string"], "test", "string"),
        (["bytes", enum("OPEN")], "OPEN", "Size"),
        ([MONEY, "string"], "007", "string"),
        (["double", "string"], "NaN", "string"),
        ([NOTED, CREATED], {"id": 7}, "Created"),
        (["string", {"type": "map", "values": "string"}], {"string": "a"}, "map"),
    ],
)
def test_a_value_that_fits_several_branches_takes_the_one_that_changes_it_least(union, given, branch):
    parsed = avro(union)
    payload = parsed.encode(json.dumps(given).encode(), is_v2=False)
    assert json.loads(parsed.decode(payload, is_v2=True)) == {branch: given}


@pytest.mark.parametrize(("union", "given"), [([CREATED, DELETED], {"id": 7}), ([enum("S"), enum("S", name="B")], "S")])
def test_a_value_that_fits_two_named_types_must_name_one(union, given):
    with pytest.raises(MismatchError, match=r"event: fits both \w+ and \w+: name the branch, as in"):
        avro(record(("event", ["null", *union]))).encode(json.dumps({"event": given}).encode(), is_v2=False)


@pytest.mark.parametrize("value", [{}, {"map": {}}, {"map": {"map": {}}}])
def test_a_key_that_is_the_name_of_its_own_branch_is_not_lost(value):
    maps = {"type": "map", "values": {"type": "map", "values": {"type": "map", "values": "int"}}}
    parsed = avro([record(("n", "int", 0)), maps])
    payload = parsed.encode(json.dumps({"map": value}).encode(), is_v2=True)
    assert parsed.encode(parsed.decode(payload, is_v2=False), is_v2=False) == payload


def test_a_default_takes_the_first_branch_that_it_fits():
    parsed = avro(record(("a", ["bytes", "string"], "x"), ("b", [CREATED, DELETED], {"id": 1})))
    assert parsed.encode(b"{}", is_v2=False) == b"\x00\x02x\x00\x02"


@pytest.mark.parametrize("union", [["null", "string"], ["null", "long", "double", "string"], ["null", CREATED, NOTED]])
def test_the_output_of_a_usual_union_is_not_tried_out(union, monkeypatch):
    monkeypatch.delattr(JsonConverter, "means")
    value = {"id": 7} if CREATED in union else "a"
    assert (
        json.loads(avro(union).decode(avro(union).encode(json.dumps(value).encode(), is_v2=False), is_v2=False))
        == value
    )


def test_a_type_of_a_reference_is_found_by_its_name():
    schema = avro(record(("size", "Size"), namespace="shop"), size=enum("S", "M", namespace="shop"))
    assert schema.decode(b"\x02", is_v2=False) == b'{"size":"M"}'


def test_a_fixed_of_size_0_takes_no_bytes_and_is_read_back():
    empty = {"type": "fixed", "name": "Empty", "size": 0}
    schema = avro(record(("one", empty), ("maybe", ["null", "Empty"]), ("many", {"type": "array", "items": "Empty"})))
    document, payload = b'{"one":"","maybe":"","many":["",""]}', b"\x02\x04\x00"
    assert schema.encode(document, is_v2=False) == payload
    assert schema.encode(b'{"one":"","maybe":{"Empty":""},"many":["",""]}', is_v2=True) == payload
    assert schema.decode(payload, is_v2=False) == document
    with pytest.raises(MismatchError, match="values that take no bytes"):
        schema.decode(b"\x02" + encode_varint(200_000), is_v2=False)
