"""The registry refuses a version under which a reader would certainly get other values than were written."""

import io
import itertools

import fastavro
import pytest

from tests.schemas.examples import parse, proto, record

ADVICE = "add a new field instead, or set the level NONE if a connector such as Debezium registers the schema by itself"


def decimal(scale, precision=10, **more):
    return {"type": "bytes", "logicalType": "decimal", "precision": precision, "scale": scale, **more}


def time(name):
    return {"type": "int" if name in ("date", "time-millis") else "long", "logicalType": name}


def of_debezium(name):
    return {"type": "long", "connect.name": f"io.debezium.time.{name}"}


def avro_problems(reader, writer):
    return parse("AVRO", reader).problems_reading(parse("AVRO", writer))


def paths(problems):
    assert all(problem.endswith(ADVICE) for problem in problems), problems
    return [problem.partition(":")[0] for problem in problems]


@pytest.mark.parametrize(
    ("kinds", "stored"),
    [
        ([decimal(0), decimal(2), decimal(2, precision=12), decimal(4)], b"\x04\xd2"),
        ([time("timestamp-millis"), time("timestamp-micros")], 1234),
        ([time("local-timestamp-millis"), time("local-timestamp-micros")], 1234),
    ],
)
def test_avro_is_refused_exactly_if_fastavro_reads_another_value(kinds, stored):
    for kind, written_kind in itertools.product(kinds, repeat=2):
        payload = io.BytesIO()
        fastavro.schemaless_writer(payload, written_kind["type"], stored)
        read, written = (
            fastavro.schemaless_reader(io.BytesIO(payload.getvalue()), own) for own in (kind, written_kind)
        )
        problems = avro_problems(record(("a", kind)), record(("a", written_kind)))
        assert paths(problems) == ["Order.a"] * (read != written)


@pytest.mark.parametrize(
    ("reader", "writer", "is_refused"),
    [
        (time("timestamp-nanos"), time("timestamp-micros"), True),
        (time("time-micros"), time("time-millis"), True),
        (["null", time("timestamp-millis")], time("date"), True),
        (of_debezium("MicroTimestamp"), of_debezium("Timestamp"), True),
        (time("timestamp-millis"), of_debezium("MicroTimestamp"), True),
        (decimal(4, type="fixed", name="F", size=8), decimal(2, type="fixed", name="F", size=8), True),
        (decimal(2), {"type": "bytes", "logicalType": "decimal", "precision": 10}, True),
        (time("timestamp-micros"), of_debezium("MicroTimestamp"), False),
        (time("local-timestamp-millis"), time("timestamp-millis"), False),
        (time("timestamp-millis"), "long", False),
        ("bytes", decimal(2), False),
        (decimal(11), decimal(2), False),  # Avro ignores a scale above the precision
        ([time("time-micros"), time("time-millis")], time("time-millis"), False),
        ({"type": "long", "connect.name": [], "aliases": 1}, time("timestamp-millis"), False),
    ],
)
def test_avro_is_refused_only_if_both_versions_name_a_unit(reader, writer, is_refused):
    assert paths(avro_problems(record(("a", reader)), record(("a", writer)))) == ["Order.a"] * is_refused


@pytest.mark.parametrize(
    ("around", "path"),
    [
        (lambda kind: kind, "bytes"),
        (lambda kind: record(("a", ["null", kind])), "Order.a"),
        (lambda kind: record(("a", {"type": "array", "items": {"type": "map", "values": kind}})), "Order.a[][]"),
        (lambda kind: record(("next", ["null", "Order"]), ("a", kind)), "Order.a"),
        (
            lambda kind: record(("a", [record(("b", decimal(3)), name="x.In"), record(("b", kind), name="y.In")])),
            "Order.a.b",
        ),
    ],
)
def test_another_scale_is_found_at_any_depth(around, path):
    assert paths(avro_problems(around(decimal(4)), around(decimal(2)))) == [path]
    assert avro_problems(around(decimal(2)), around(decimal(2))) == []


def test_another_scale_is_found_behind_aliases_and_in_references():
    renamed = record(name="New", aliases=["Order"])
    renamed["fields"] = [{"name": "b", "aliases": ["a"], "type": decimal(4)}]
    assert paths(avro_problems(renamed, record(("a", decimal(2))))) == ["New.b"]
    new, old = (
        parse("AVRO", record(("price", "Money")), money=record(("a", decimal(scale)), name="Money")) for scale in (4, 2)
    )
    assert paths(new.problems_reading(old)) == ["Order.price.a"]


@pytest.mark.parametrize(
    ("reader", "writer", "found"),
    [
        ("int32 a = 2; int32 b = 1;", "int32 a = 1; int32 b = 2;", ["A.b = 1", "A.a = 2"]),
        ("int32 c = 1; int32 a = 2; int32 b = 3;", "int32 a = 1; int32 b = 2;", ["A.a = 2"]),
        ("enum E { X = 0; Z = 1; Y = 2; } E e = 1;", "enum E { X = 0; Y = 1; } E e = 1;", ["A.E.Y"]),
        ("enum F { X = 0; Y = 2; } map<int32, F> e = 1;", "enum E { X = 0; Y = 1; } map<int32, E> e = 1;", ["A.F.Y"]),
        ("enum E { X = 0; Y = 2; }", "enum E { X = 0; Y = 1; }", ["A.E.Y"]),
        ("enum E { X = 0; RENAMED = 1; Z = 2; } E e = 1;", "enum E { X = 0; Y = 1; } E e = 1;", []),
        ("int32 e = 1;", "enum E { X = 0; } E e = 1;", []),
        ("int32 b = 2; int32 a = 1;", "int32 a = 1; int32 b = 2;", []),
        ("string a = 2;", "int32 a = 1;", []),
        ("int32 former_a = 1; string a = 2;", "int32 a = 1; string next_a = 2;", []),
    ],
)
def test_protobuf_is_refused_if_fields_swap_numbers_or_an_enum_is_renumbered(reader, writer, found):
    reader, writer = (parse("PROTOBUF", proto(f"message A {{ {fields} }}")) for fields in (reader, writer))
    assert paths(reader.problems_reading(writer)) == found
    assert len(writer.problems_reading(reader)) == len(found)


def test_a_renumbered_enum_is_found_in_its_own_file_and_in_a_file_that_imports_it():
    files = [proto(f"enum Size {{ NONE = 0; LARGE = {number}; }}") for number in (2, 1)]
    new, old = (parse("PROTOBUF", file) for file in files)
    assert paths(new.problems_reading(old)) == ["Size.LARGE"]
    importing = proto("message A { Size size = 1; }", "size.proto")
    new, old = (parse("PROTOBUF", importing, **{"size.proto": file}) for file in files)
    assert paths(new.problems_reading(old)) == ["Size.LARGE"]
