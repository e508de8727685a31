"""C4: whatever JSON or CSV cell is given for a field, its value is stored or it is refused.

Each type is tried in each place where a format allows it. What a given value means is decided here, with fractions and
the standard library, and is compared with what the payload decodes to.
"""

import base64
import datetime as dt
import json
import random
import re
import struct
from decimal import Decimal
from fractions import Fraction

import pytest

from cli.records.inputs.cell_types import cell_types
from cli.records.inputs.csv_records import CellOptions, CsvRecords
from cli.terminal.failure import Failure
from schemas.errors import MismatchError
from tests.schemas.examples import parse, proto, record

IMPORTS = [f"google/protobuf/{name}.proto" for name in ("wrappers", "struct", "any", "timestamp", "duration")]
MONEY = {"type": "fixed", "name": "Money", "size": 16, "logicalType": "decimal", "precision": 30, "scale": 3}
SYMBOLS = ["A", "B"]
AVRO_TYPES = {
    "integer": ["int", "long"],
    "float32": ["float"],
    "float64": ["double"],
    "decimal": [MONEY],
    "boolean": ["boolean"],
    "string": ["string"],
    "bytes": ["bytes"],
    "enum": [{"type": "enum", "name": "E", "symbols": SYMBOLS}],
    "timestamp": [{"type": "long", "logicalType": f"timestamp-{unit}"} for unit in ("millis", "nanos")],
}
PROTOBUF_TYPES = {
    "integer": ["int32", "uint64", "sfixed64", "google.protobuf.Int64Value"],
    "float32": ["float", "google.protobuf.FloatValue"],
    "float64": ["double", "google.protobuf.DoubleValue"],
    "boolean": ["bool"],
    "string": ["string", "google.protobuf.StringValue"],
    "bytes": ["bytes", "google.protobuf.BytesValue"],
    "enum": ["E"],
    "timestamp": ["google.protobuf.Timestamp"],
    "duration": ["google.protobuf.Duration"],
    "json": ["google.protobuf.Value"],
}
ODD = [
    *("true", "false", "0", "1", "-1", "1.5", "1.0", "0.1", "1e2", "1e39", "1e400", "3.4028235e38", "[]", "{}", "[1]"),
    *(str(2**bits + more) for bits in (24, 31, 53, 63, 64, 130) for more in (0, 1)),
    *("9007199254740993.0", "1.0000000000000000001", "1e999999999999999999999"),
    *map(json.dumps, ("", "A", "1", "1.5", " 1", "1_0", "\u0661", "1e400", "NaN", "-Infinity", "true")),
    *map(json.dumps, ("16777217", "9007199254740993", "9007199254740993.0")),
    *map(json.dumps, ("YWJj", "YQ==", "hello world!", '{"id": 1234}', "日本語", "YQ==YQ==", "Y\nQ==")),
    *map(json.dumps, ("1.5s", "-0.000000001s", "0.0000000001s", "1_0s", "1.5e3s")),
    *(json.dumps(f"2025-01-31T08:00:00{rest}") for rest in ("Z", ".123456789-00:30", ".1234567891Z", ".1e1Z", "")),
    json.dumps("2025-01-31T080000.0000005Z"),
]


def random_values(chance, count):
    for _ in range(count):
        whole = chance.choice((-1, 1)) * chance.getrandbits(chance.choice((8, 26, 40, 56, 70)))
        number = chance.choice((f"{whole}", f"{whole}.0", f"{whole}.{chance.randrange(10**4)}", f"{whole}e-3"))
        yield chance.choice((number, json.dumps(number)))
        yield json.dumps("".join(chance.choices("AQgw09+/=. é", k=chance.randrange(9))))


def load(text):
    return json.loads(text, parse_float=Decimal)


def number_in(value):
    assert type(value) in (int, Decimal) or re.fullmatch(r"-?[0-9]+\.?[0-9]*(e-?[0-9]+)?|\+?[0-9]*\.?[0-9]*", value)
    return Fraction(Decimal(value))


def as_float(number, kind):
    return Fraction(struct.unpack("f", struct.pack("f", number))[0] if kind == "float32" else float(number))


def nanoseconds_in(text):
    whole, fraction, zone = re.fullmatch(r"([^.]*?)(\.[0-9]+)?(Z|[+-]\d\d:\d\d)", text).groups("")
    return (int(dt.datetime.fromisoformat(whole + zone).timestamp()) + Fraction(f"0{fraction}")) * 10**9


def check_same(kind, given, read):
    if kind == "json":
        kind = "float64" if type(given) in (int, Decimal) else "plain"
    if kind in ("float32", "float64") and given not in ("NaN", "-Infinity"):
        is_integer = re.fullmatch(r"[+-]?[0-9]+", str(given)) and not isinstance(given, Decimal)
        assert as_float(float(read), kind) == (
            number_in(given) if is_integer else as_float(float(number_in(given)), kind)
        )
    elif kind in ("integer", "decimal"):
        assert number_in(read) == number_in(given)
    elif kind == "enum" and given not in SYMBOLS:
        assert (SYMBOLS.index(read) if read in SYMBOLS else read) == number_in(given)
    elif kind == "bytes":
        assert base64.b64decode(read) == base64.urlsafe_b64decode(given.rstrip("=") + "==")
        assert re.fullmatch(r"[A-Za-z0-9+/_\n-]*=*", given)
    elif kind == "timestamp" and isinstance(given, str):
        assert nanoseconds_in(read) == nanoseconds_in(given)
    elif kind == "timestamp":  # Avro takes the stored number too
        assert type(given) is int
    elif kind == "duration":
        assert number_in(read[:-1]) == number_in(given[:-1])
    else:
        assert (read, isinstance(read, bool)) == (given, isinstance(given, bool))


def places(schema_type, declared):
    """Yield a schema for each place of a type, the JSON around a value there, and how to find the value again."""
    if schema_type == "AVRO":
        yield parse("AVRO", record(("a", declared))), '{"a":%s}', lambda read: read["a"]
        inner = {"type": "map", "values": {"type": "array", "items": ["null", declared]}}
        yield parse("AVRO", inner), '{"k":[%s]}', lambda read: read["k"][0]
        return
    body = f"""message M {{ optional {declared} a_b = 1; repeated {declared} list = 2; map<int32, {declared}> map = 3;
        oneof choice {{ M inner = 4; }} google.protobuf.Any any = 5; }} enum E {{ A = 0; B = 1; }}"""
    schema = parse("PROTOBUF", proto(body, *IMPORTS))
    yield schema, '{"inner":{"aB":%s}}', lambda read: read["inner"]["a_b"]
    yield schema, '{"list":[%s]}', lambda read: read["list"][0]
    yield schema, '{"map":{"7":%s}}', lambda read: read["map"]["7"]
    yield schema, '{"any":{"@type":"x/shop.M","a_b":%s}}', lambda read: read["any"]["a_b"]


CASES = [
    pytest.param(schema_type, kind, declared, id=f"{schema_type}-{kind}-{index}")
    for schema_type, types in (("AVRO", AVRO_TYPES), ("PROTOBUF", PROTOBUF_TYPES))
    for kind, some in types.items()
    for index, declared in enumerate(some)
]


@pytest.mark.parametrize(("schema_type", "kind", "declared"), CASES)
def test_json_is_stored_as_given_or_refused(schema_type, kind, declared):
    texts = [*ODD, *random_values(random.Random(f"{declared}"), 25)]
    for schema, around, find in places(schema_type, declared):
        stored_count = 0
        for text in texts:
            try:
                payload = schema.encode((around % text).encode(), is_v2=False)
            except MismatchError:
                continue
            stored_count += 1
            read = find(load(schema.decode(payload, is_v2=False)))
            try:
                check_same(kind, load(text), read)
            except Exception as error:
                error.add_note(f"{around % text} was stored as {read!r}")
                raise
        assert stored_count > 0


@pytest.mark.parametrize(
    ("body", "document", "reason"),
    [
        ("bytes a = 1;", '{"a":"hello world!"}', "a: must be bytes in base64"),
        ("bytes a = 1;", '{"a":"hi"}', "a: must be bytes in base64"),
        ("float a = 1;", '{"a":16777217}', "would change the integer 16777217 to 16777216"),
        ("int32 a = 1;", '{"a":1,"a":2}', 'the name "a" twice'),
        ("int32 a_b = 1;", '{"a_b":1,"aB":2}', "aB: is the same field as a_b"),
        ("map<int32, int32> a = 1;", '{"a":{"1":1,"01":2}}', "a.01: is the same key as 1"),
        ("M a = 1;", '{"a":""}', "a: must be an object"),
        ("repeated M a = 1;", '{"a":[[]]}', r"a\[0\]: must be an object"),
        ("google.protobuf.Struct a = 1;", '{"a":{"id":[9007199254740993]}}', "would change the integer"),
        (
            "google.protobuf.Any a = 1;",
            '{"a":{"@type":"x/google.protobuf.Int32Value","value":1,"more":2}}',
            'only "@type" and "value"',
        ),
    ],
)
def test_protobuf_names_what_it_would_lose(body, document, reason):
    with pytest.raises(MismatchError, match=reason):
        parse("PROTOBUF", proto(f"message M {{ {body} }}", *IMPORTS)).encode(document.encode(), is_v2=False)


@pytest.mark.parametrize(
    ("declared", "given", "read"),
    [
        ("bytes", '"-_8"', "+/8="),
        ("bytes", r'"YWJj\r\nYQ==\n"', "YWJjYQ=="),
        ("float", "3.4028235e38", 3.4028235e38),
        ("float", "16777217.0", 16777216),
        ("double", '"inf"', "Infinity"),
        ("int64", '"9007199254740993.0"', "9007199254740993"),
        ("int32", "1e2", 100),
    ],
)
def test_protobuf_takes_every_spelling_of_its_json(declared, given, read):
    schema = parse("PROTOBUF", proto(f"message M {{ {declared} a = 1; }}"))
    payload = schema.encode(b'{"a":%b}' % given.encode(), is_v2=False)
    assert json.loads(schema.decode(payload, is_v2=False)) == {"a": read}


@pytest.mark.parametrize("is_v2", [False, True])
def test_avro_refuses_a_rounded_integer_and_a_repeated_name_but_rounds_a_default(is_v2):
    schema = parse("AVRO", record(("a", "float", 16777217)))
    for document in (b'{"a":16777217}', b'{"a":1,"a":2}'):
        with pytest.raises(MismatchError):
            schema.encode(document, is_v2=is_v2)
    assert schema.encode(b"{}", is_v2=is_v2) == struct.pack("<f", 16777216)


def test_json_schema_stores_the_given_text():
    schema = parse("JSON", {})
    for text in ODD:
        if "e400" not in text and "e999" not in text:
            assert schema.decode(schema.encode(text.encode(), is_v2=False), is_v2=False) == text.encode()


NUMBER_COLUMNS = [
    ("AVRO", record(("other", ["null", MONEY], None), ("a", "Money"))),
    ("AVRO", record(("a", ["null", "long"]))),
    ("AVRO", record(("a", "double"))),
    ("PROTOBUF", proto("message M { google.protobuf.DoubleValue a = 1; }", *IMPORTS)),
    ("PROTOBUF", proto('message M { oneof o { sint64 b = 1 [json_name = "a"]; } }')),
    ("JSON", {"properties": {"a": {"$ref": "#/$defs/n"}}, "$defs": {"n": {"type": ["number", "null"]}}}),
]


@pytest.mark.parametrize(("schema_type", "declared"), NUMBER_COLUMNS)
@pytest.mark.parametrize("mark", ".,")
def test_a_csv_cell_is_stored_as_its_decimal_mark_says_or_refused(schema_type, declared, mark):
    chance = random.Random(1)
    schema = parse(schema_type, declared)
    records = CsvRecords(CellOptions(decimal=mark, value_types=cell_types(schema.value_types())), print)
    other = ",."[".,".index(mark)]
    digits = ("0", "1", "12", "234", "000", "5678")
    cells = ["1", f"1{other}234", "1_000", "\u0661"]
    cells += ["".join(chance.choice(digits) + chance.choice(("", ".", ",")) for _ in range(3)) for _ in range(100)]
    stored = []
    for cell in cells:
        try:
            payload = schema.encode(records.record(1, {"a": cell}, ()).value, is_v2=False)
        except (Failure, MismatchError):
            continue
        stored.append(cell)
        whole, _, fraction = cell.partition(mark)
        assert re.fullmatch(rf"[0-9]+|[1-9][0-9]{{0,2}}([{other}][0-9]{{3}})+", whole), cell
        *_, read = load(schema.decode(payload, is_v2=False)).values()
        assert float(read) == float(f"{whole.replace(other, '')}.{fraction}"), cell
    assert stored[:2] == cells[:2]
