"""Payloads that are decoded together give what each gives alone, whether or not some of them are damaged."""

import json
import random

import msgspec
import pytest

from broker.schemas.jobs import Convert
from broker.schemas.worker import work_on
from schemas.model import Definition, SchemaFile
from tests.schemas.examples import parse, proto, record, text_of

INNER = {"type": "record", "name": "Inner", "fields": [{"name": "u", "type": ["null", "int", "string"]}]}
AVRO = record(
    ("text", "string"),
    ("int", "int"),
    ("double", "double"),
    ("float", "float"),
    ("day", {"type": "int", "logicalType": "date"}),
    ("enum", {"type": "enum", "name": "E", "symbols": ["A", "B"]}),
    ("inner", INNER),
    ("list", {"type": "array", "items": ["null", "bytes"]}),
)
DOCUMENT = {"text": "é", "int": -(2**31), "double": 1.5, "float": 0.1, "day": "2026-01-02", "enum": "B"}
DOCUMENT |= {"inner": {"u": "x"}, "list": [None, "AAE="]}
CASES = {
    "record": ("AVRO", AVRO, [DOCUMENT, DOCUMENT | {"double": "NaN", "inner": {"u": None}}]),
    "union": ("AVRO", ["null", "int", "boolean"], [None, 5, True]),
    "bytes": ("AVRO", "bytes", ["AAE="]),
    "protobuf": ("PROTOBUF", proto("message A { string a_b = 1; double d = 2; } message B {}"), [{"aB": "é", "d": 1}]),
    "json": ("JSON", {}, [DOCUMENT, [1e5, "\\u"], 10**30]),
}


def decoded(schema, payloads, is_v2):
    return msgspec.msgpack.decode(work_on(Convert("decode", schema, payloads, is_v2)).result)


@pytest.mark.parametrize("case", CASES)
def test_payloads_give_together_what_each_gives_alone(case):
    chance, (kind, source, documents) = random.Random(1), CASES[case]
    schema = Definition(kind, (SchemaFile("", text_of(source)),))
    parsed = parse(kind, source)
    intact = [parsed.encode(json.dumps(document, indent=1).encode(), is_v2=False) for document in documents]
    if case != "bytes":
        assert parsed.decode_together(intact, is_v2=False) == [parsed.decode(one, is_v2=False) for one in intact]
    for _ in range(400):
        payloads, is_v2 = chance.choices(intact, k=3), chance.random() < 0.5
        spoiled = chance.choice(intact)
        at, inserted = chance.randrange(len(spoiled)), bytes([chance.choice([0, 1, 2, 3, 0x1F, 0x7F, 0x80, 0xFF])])
        payloads[chance.randrange(3)] = (
            spoiled[:at] + chance.choice([inserted, b""]) + spoiled[at + chance.randrange(3) :]
        )
        assert decoded(schema, payloads, is_v2) == [decoded(schema, [one], is_v2)[0] for one in payloads], payloads
