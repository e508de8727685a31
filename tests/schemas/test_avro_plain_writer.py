"""The quick ways of parsing JSON and of writing Avro give what the general ways give, or nothing (C4)."""

import io
import json
import random

import fastavro
import pytest

from schemas.errors import MismatchError
from schemas.formats.avro_payloads import AvroPayloads
from schemas.formats.avro_plain_writer import PlainWriter
from schemas.formats.avro_types import AvroParser
from schemas.formats.avro_values import JsonConverter
from schemas.formats.parsed import parse_value
from tests.schemas.examples import record

NUMBERS = [
    0,
    1,
    -1,
    63,
    64,
    8191,
    8192,
    2**24 + 1,
    2**31 - 1,
    2**31,
    -(2**31),
    -(2**31) - 1,
    2**63 - 1,
    2**63,
    0.1,
    1e39,
]
TEXTS = ["", "S", "test", "NaN", "1.5", "é", "\ud800", "1970-01-02", "2026-01-31T12:30:00.5Z", "x" * 9000]
SCALARS = [None, True, False, *NUMBERS, *TEXTS]
NAMES = ["a", "b", "long", "map"]
LEAVES = [
    *("null", "boolean", "int", "long", "float", "double", "string", "bytes"),
    {"type": "int", "logicalType": "date"},
    {"type": "long", "logicalType": "timestamp-millis"},
    {"type": "string", "logicalType": "uuid"},
    {"type": "bytes", "logicalType": "decimal", "precision": 6, "scale": 2},
    {"type": "fixed", "size": 3},
    {"type": "enum", "symbols": ["S", "test"]},
]


def random_type(rng, depth, *, may_be_union=True):
    name = f"N{rng.getrandbits(60)}"
    match rng.choice(["leaf", "leaf", "union", "union", "record", "record", "array", "map"]) if depth else "leaf":
        case "union" if may_be_union:
            branches = ["null", *(random_type(rng, depth - 1, may_be_union=False) for _ in range(rng.randint(1, 3)))]
            rng.shuffle(branches)
            return list(
                {kind if isinstance(kind, str) else kind.get("name", kind["type"]): kind for kind in branches}.values()
            )
        case "record":
            fields = [(field, random_type(rng, depth - 1)) for field in rng.sample(NAMES, rng.randint(0, 3))]
            return record(
                *[(*field, random_value(rng, field[1])) if rng.random() < 0.5 else field for field in fields], name=name
            )
        case "array":
            return {"type": "array", "items": random_type(rng, depth - 1)}
        case "map":
            return {"type": "map", "values": random_type(rng, depth - 1)}
    leaf = rng.choice(LEAVES)
    return leaf | {"name": name} if isinstance(leaf, dict) and leaf["type"] in ("fixed", "enum") else leaf


def random_value(rng, kind):
    """Return a value that often fits, and often nearly does."""
    if rng.random() < 0.1:
        return rng.choice([*SCALARS, [], {}, {"long": 1}, {"map": {}}])
    if isinstance(kind, list):
        return random_value(rng, rng.choice(kind))
    match kind if isinstance(kind, str) else kind.get("logicalType", kind["type"]):
        case "record":
            return {field["name"]: random_value(rng, field["type"]) for field in kind["fields"] if rng.random() < 0.8}
        case "array":
            return [random_value(rng, kind["items"]) for _ in range(rng.randint(0, 2))]
        case "map":
            return {key: random_value(rng, kind["values"]) for key in rng.sample(NAMES, rng.randint(0, 2))}
        case "null" | "boolean" as name:
            return None if name == "null" else rng.random() < 0.5
        case "int" | "long" | "float" | "double":
            return rng.choice(NUMBERS)
    return rng.choice([*TEXTS, 1, 0.1])


def parsed_type(schema):
    return AvroParser().parse_file(json.loads(json.dumps(schema)))[0]


@pytest.mark.parametrize("is_v2", [False, True])
def test_a_plain_payload_is_that_of_the_general_converter(is_v2):
    rng, written_count = random.Random(1), 0
    for _ in range(500):
        kind = parsed_type(schema := random_type(rng, 3))
        payloads, plain = AvroPayloads(kind), PlainWriter(kind, is_v2=is_v2)
        converter = JsonConverter(payloads.names, is_v2=is_v2)
        for _ in range(20):
            value = parse_value(json.dumps(random_value(rng, schema)).encode(), is_exact=True)
            if (payload := plain.write(value)) is not None:
                assert payload == payloads.write(converter.convert(kind, value)), (schema, value)
                written_count += 1
    assert 3_000 < written_count < 9_000


def test_a_usual_record_is_written_plainly_as_the_avro_library_writes_it():
    schema = record(
        ("id", "long"),
        ("note", ["null", "string"], None),
        ("price", ["null", "double"]),
        ("tags", {"type": "array", "items": "string"}, []),
        ("owner", ["null", record(("name", "string"), name="Owner")]),
    )
    value = {"id": -(2**40), "price": 1.5, "owner": {"name": "Zoë"}}
    fastavro.schemaless_writer(expected := io.BytesIO(), schema, value)
    assert PlainWriter(parsed_type(schema), is_v2=False).write(value) == expected.getvalue()


@pytest.mark.parametrize("document", [b'{"a":1,"a":1}', b'[{"b":{"a":"x","\\u0061":"y"}}]'])
def test_compact_json_with_a_name_twice_is_refused(document):
    with pytest.raises(MismatchError, match="twice"):
        parse_value(document, is_exact=True)


def test_compact_json_keeps_the_digits_of_its_numbers():
    texts = ["0.10000000000000000001", "1.50", "1E5", "1e999", "-0.0", "123456789012345678901234567890"]
    assert list(map(str, parse_value(f"[{','.join(texts)}]".encode(), is_exact=True))) == texts
