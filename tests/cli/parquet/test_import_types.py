"""X4: each type that DuckDB, pandas, Polars and Spark write by default is imported with its meaning, or refused."""

import datetime as dt
import json
import math
import random
import struct
from contextlib import ExitStack, suppress
from decimal import Decimal
from pathlib import Path

import pyarrow as pa
import pytest

from cli.records.parquet.json_rows import UnfitValueError
from cli.records.parquet.reading.variants import variants_as_json
from tests.cli.parquet.conftest import file_of
from tests.cli.parquet.harness.random_schemas import MAKERS, object_of
from tests.cli.parquet.harness.stored_records import framed, write
from tests.schemas.examples import proto, record

pytestmark = pytest.mark.long
REFUSED = object()
MILLIS = {"type": "long", "logicalType": "timestamp-millis"}
UUID = "9c4d4afb-3fde-4168-b065-56718cca3eb7"
DAY = dt.date(2025, 1, 31)
EIGHT = dt.datetime(2025, 1, 31, 8)  # noqa: DTZ001 - a time without a zone is one of the types
DUCKDB = {
    "true": True,
    **{f"-7::{kind}": -7 for kind in ("TINYINT", "SMALLINT", "INTEGER", "BIGINT", "HUGEINT")},
    **{f"7::U{kind}": 7 for kind in ("TINYINT", "SMALLINT", "INTEGER", "HUGEINT")},
    "18446744073709551615::UBIGINT": 2**64 - 1,
    "12345678901234567890123::BIGNUM": "12345678901234567890123",
    "0.1::FLOAT": Decimal("0.1"),
    "0.1::DOUBLE": Decimal("0.1"),
    "0 / 0": "NaN",
    "[-3 / 0]": ["-Infinity"],
    "1.5::DECIMAL(4, 1)": Decimal("1.5"),
    "12345678901234567890.12::DECIMAL(38, 2)": Decimal("12345678901234567890.12"),
    "'Köln'": "Köln",
    "'a'::BLOB": "YQ==",
    "'0101'::BIT": "0101",
    "'b'::ENUM('a', 'b')": "b",
    f"'{UUID}'::UUID": UUID,
    """'{"a": [1]}'::JSON""": {"a": [1]},
    "NULL": None,
    "DATE '2025-01-31'": "2025-01-31",
    "DATE 'infinity'": "infinity",
    "DATE '20000-01-01'": REFUSED,
    "TIME '08:00:00.5'": "08:00:00.500",
    "TIME '24:00:00'": "24:00:00",
    "'08:00:00.123456789'::TIME_NS": "08:00:00.123456789",
    "TIMETZ '08:00:00+02'": "06:00:00Z",
    **{f"'2025-01-31 08:00:00'::TIMESTAMP{unit}": "2025-01-31T08:00:00" for unit in ("", "_S", "_MS", "_NS")},
    **{f"'-infinity'::TIMESTAMP{unit}": "-infinity" for unit in ("", "_S", "_MS", "_NS", "TZ")},
    "TIMESTAMPTZ '2025-01-31 08:00:00+02'": "2025-01-31T06:00:00Z",
    "INTERVAL 90 MINUTE": "PT1H30M",
    "{'in': [INTERVAL '14 months 3 days 4.5 seconds', NULL]}": {"in": ["P14M3DT4.500S", None]},
    "[1, 2]::INT[2]": [1, 2],
    "MAP {1: 'a'}": {"1": "a"},
    "(1::UTINYINT, 'a')": {"element1": 1, "element2": "a"},
    "{'metadata': 'a'::BLOB, 'value': 'b'::BLOB}": {"metadata": "YQ==", "value": "Yg=="},
    "{'a': 1, 'b': [1.5], 'c': DATE '2025-01-31'}::VARIANT": {"a": 1, "b": [Decimal("1.5")], "c": "2025-01-31"},
    "union_value(a := 1)::UNION(a INT, b TEXT)": REFUSED,
    "'POINT(1 2)'::GEOMETRY": REFUSED,
}
SPARK = {
    "true": True,
    **{f"CAST(-7 AS {kind})": -7 for kind in ("TINYINT", "SMALLINT", "INT", "BIGINT")},
    "CAST(0.1 AS FLOAT)": Decimal("0.1"),
    "CAST('NaN' AS DOUBLE)": "NaN",
    "12345678901234567890.12": Decimal("12345678901234567890.12"),
    **{f"CAST('Köln' AS {kind})": "Köln" for kind in ("STRING", "CHAR(4)", "VARCHAR(9)")},
    "X'61'": "YQ==",
    "NULL": None,
    "DATE '2025-01-31'": "2025-01-31",
    "TIMESTAMP '2025-01-31 08:00:00.123456+02:00'": "2025-01-31T06:00:00.123456Z",
    "array(TIMESTAMP '9999-12-31 00:00:00Z')": ["9999-12-31T00:00:00Z"],
    "TIMESTAMP_NTZ '2025-01-31 08:00:00'": "2025-01-31T08:00:00",
    "INTERVAL '90' MINUTE": "5400s",
    "map('a', array(INTERVAL '-1-2' YEAR TO MONTH))": {"a": ["-P14M"]},
    "named_struct('a', INTERVAL '1' DAY)": {"a": "86400s"},
    """parse_json('{"a": 1, "b": [1.50, "x", null]}')""": {"a": 1, "b": [Decimal("1.5"), "x", None]},
    """array(parse_json('{"a": {}}'), parse_json('2'))""": [{"a": {}}, 2],
    "st_geomfromwkb(X'0101000000000000000000F03F0000000000000040')": REFUSED,
}


def stored(site, topic):
    printed = site.kraft("consume", topic, "--from-beginning").out
    return [json.loads(line, parse_float=Decimal) for line in printed.splitlines()]


def check_types(site, cases, save):
    """Import one file with all columns that have a meaning in JSON, and one for each other. `save` writes a file."""
    topic = site.topic()
    taken = {f"c{index}": case for index, case in enumerate(cases) if case[1] is not REFUSED}
    for index, (cell, meaning) in enumerate(cases):
        if meaning is REFUSED:
            save({"odd_one": cell}, path := site.folder / f"refused{index}")
            assert "odd_one " in site.load(topic, b"", path, code=1).err
    save({name: cell for name, (cell, _) in taken.items()}, path := site.folder / "taken")
    site.load(topic, b"", path)
    assert stored(site, topic) == [{name: meaning for name, (_, meaning) in taken.items()}]


def duckdb_file(query, path="duck.parquet"):
    import duckdb  # noqa: PLC0415 - the environment of the fast tests lacks it

    with duckdb.connect() as database:
        database.sql(f"COPY ({query}) TO '{path}' (FORMAT parquet)")
    return Path(path).read_bytes()


def select(columns):
    return "SELECT " + ", ".join(f"{cell} AS {name}" for name, cell in columns.items())


@pytest.fixture
def pd():
    return pytest.importorskip("pandas")


def test_x4_types_of_duckdb(site):
    check_types(site, DUCKDB.items(), lambda columns, path: duckdb_file(select(columns), path))


def test_x4_types_of_spark(site, spark):
    check_types(site, SPARK.items(), lambda columns, path: spark.sql(select(columns)).write.parquet(str(path)))


def test_x4_types_of_pandas(site, pd):
    integers = [f"{kind}{bits}" for kind in ("int", "uint", "Int", "UInt") for bits in (8, 16, 32, 64)]
    periods = {"Y": "2025", "Q": "2025Q1", "M": "2025-01", "D": "2025-01-31", "h": "2025-01-31T08:00", "W": REFUSED}
    periods |= {"min": "2025-01-31T08:00", "s": "2025-01-31T08:00:00", "Q-MAR": REFUSED}
    cases = [
        *((pd.Series([7], dtype=kind), 7) for kind in (*integers, "category")),
        *((pd.Series([0.5], dtype=kind), Decimal("0.5")) for kind in ("float16", "float32", "float64", "Float64")),
        *((pd.Series([True], dtype=kind), True) for kind in ("bool", "boolean")),
        *((pd.Series(["a"], dtype=kind), "a") for kind in ("str", "string", "object", "category")),
        *((pd.Series([EIGHT]).dt.as_unit(unit), "2025-01-31T08:00:00") for unit in ("s", "ms", "us", "ns")),
        *((pd.Series([pd.Period(EIGHT, frequency)]), meaning) for frequency, meaning in periods.items()),
        (pd.Series([pd.Period("1969-12", "M")]), "1969-12"),
        (pd.Series([pd.Timestamp.max]), "2262-04-11T23:47:16.854775807"),
        (pd.Series([EIGHT]).dt.tz_localize("Europe/Berlin"), "2025-01-31T07:00:00Z"),
        (pd.Series([pd.Timedelta(hours=25)]), "90000s"),
        (pd.Series([pd.Interval(0, 5)]), {"left": 0, "right": 5, "closed": "right"}),
        ([math.nan], None),
        ([math.inf], "Infinity"),
        ([None], None),
        ([b"a"], "YQ=="),
        ([DAY], "2025-01-31"),
        ([dt.time(8)], "08:00:00"),
        ([Decimal("1.50")], Decimal("1.50")),
        ([[1, 2]], [1, 2]),
        ([{"a": 1}], {"a": 1}),
    ]
    check_types(site, cases, lambda columns, path: pd.DataFrame(columns).to_parquet(path))


def test_x4_types_of_polars(site):
    pl = pytest.importorskip("polars")
    integers = [getattr(pl, f"{kind}{bits}") for kind in ("Int", "UInt") for bits in (8, 16, 32, 64)]
    cases = [
        *((pl.Series([7], dtype=kind), 7) for kind in integers),
        *((pl.Series([2**100], dtype=kind), REFUSED) for kind in (pl.Int128, pl.UInt128)),
        *((pl.Series([0.5], dtype=kind), Decimal("0.5")) for kind in (pl.Float16, pl.Float32, pl.Float64)),
        *((pl.Series(["a"], dtype=kind), "a") for kind in (pl.String, pl.Categorical, pl.Enum(["b", "a"]))),
        *((pl.Series([EIGHT], dtype=pl.Datetime(unit)), "2025-01-31T08:00:00") for unit in ("ms", "us", "ns")),
        *((pl.Series([dt.timedelta(hours=25)], dtype=pl.Duration(unit)), "90000s") for unit in ("ms", "us", "ns")),
        (pl.Series([EIGHT]).dt.replace_time_zone("Europe/Berlin"), "2025-01-31T07:00:00Z"),
        (pl.Series([[1, 2]], dtype=pl.Array(pl.Int8, 2)), [1, 2]),
        (pl.Series([["a"]], dtype=pl.List(pl.Categorical)), ["a"]),
        ([True], True),
        ([math.nan], "NaN"),
        ([None], None),
        ([b"a"], "YQ=="),
        ([DAY], "2025-01-31"),
        ([dt.time(8)], "08:00:00"),
        ([Decimal("1.50")], Decimal("1.50")),
        ([{"a": [1]}], {"a": [1]}),
    ]
    check_types(site, cases, lambda columns, path: pl.DataFrame(columns).write_parquet(path))


@pytest.mark.ci
def test_x4_extension_type_that_is_not_listed_is_refused(site):
    field = pa.field("price", pa.int64(), metadata={"ARROW:extension:name": "shop.money"})
    table = pa.table([[150]], pa.schema([field]))
    assert "column price has the type shop.money" in site.load(site.topic(), file_of(table), code=1).err


def test_variants_of_mixed_shapes_keep_their_values(site):
    cells = {
        "{'a': 1}": {"a": 1},
        "{'a': 'x', 'b': {'c': [true, NULL]}}": {"a": "x", "b": {"c": [True, None]}},
        "{'a': 2}": {"a": 2},
        "range(300)": list(range(300)),
        "repeat('ö', 70)": "ö" * 70,
        "-12345678901234567890.12": Decimal("-12345678901234567890.12"),
        "0.1::FLOAT": Decimal("0.1"),
        "'NaN'::DOUBLE": "NaN",
        "'a'::BLOB": "YQ==",
        f"'{UUID}'::UUID": UUID,
        "DATE '2025-01-31'": "2025-01-31",
        "TIME '08:00:00'": "08:00:00",
        "TIMESTAMPTZ '2025-01-31 08:00:00Z'": "2025-01-31T08:00:00Z",
        "'2025-01-31 08:00:00.000000001'::TIMESTAMP_NS": "2025-01-31T08:00:00.000000001",
        "NULL": None,
    }
    topic = site.topic()
    site.load(topic, duckdb_file(f"FROM (VALUES {', '.join(f'(({cell})::VARIANT)' for cell in cells)}) AS t(x)"))
    assert [row["x"] for row in stored(site, topic)] == list(cells.values())


def test_damaged_variant_is_refused_or_is_still_json():
    metadata = b"\x01\x02\x00\x01\x02ab"
    value = b"\x02\x02\x00\x01\x00\x02\x08\x05x" + b"\x03\x01\x00\x02\x0c\x07"
    assert variants_as_json(pa.array([{"metadata": metadata, "value": value}]), "v").to_pylist() == [
        '{"a":"x","b":[7]}'
    ]
    chance = random.Random(0)
    for _ in range(2000):
        both = bytearray(metadata + value)
        both[chance.randrange(len(both))] = chance.randrange(256)
        with suppress(UnfitValueError):
            row = {"metadata": bytes(both[: len(metadata)]), "value": bytes(both[len(metadata) :])}
            json.loads(variants_as_json(pa.array([row]), "v").to_pylist()[0])


def test_int96_is_an_instant_with_all_its_digits_and_years(site):
    topic, instants, locals_ = site.topic(), site.topic(), site.topic()
    options = {"use_deprecated_int96_timestamps": True, "store_schema": False}
    columns = {"fine": pa.array([-1, 1], pa.timestamp("ns")), "far": [EIGHT.replace(year=9999), None]}
    site.load(topic, file_of(columns, **options))
    assert stored(site, topic) == [
        {"fine": "1969-12-31T23:59:59.999999999Z", "far": "9999-01-31T08:00:00Z"},
        {"fine": "1970-01-01T00:00:00.000000001Z", "far": None},
    ]
    site.register(f"{instants}-value", record(("at", MILLIS)))
    site.register(f"{locals_}-value", record(("at", MILLIS | {"logicalType": "local-timestamp-millis"})))
    for target, zone in ((instants, "Z"), (locals_, "")):
        site.load(target, file_of({"at": [EIGHT]}, **options), "--schema")
        assert site.values(target)[0]["at"].replace(".000", "") == f"2025-01-31T08:00:00{zone}"


@pytest.mark.parametrize(
    ("cell", "kind", "expected"),
    [
        ("0 / 0", "double", struct.pack("<d", math.nan)[:7]),
        ("DATE 'infinity'", {"type": "int", "logicalType": "date"}, b"\xfe\xff\xff\xff\x0f"),
        ("TIMESTAMPTZ 'infinity'", MILLIS, b"\xfe" + b"\xff" * 8 + b"\x01"),
        ("DATE 'infinity'", "string", b"\x10infinity"),
        ("INTERVAL 90 MINUTE", "string", b"\x0ePT1H30M"),
        (
            "INTERVAL '1 month 2 days 3 milliseconds'",
            {"type": "fixed", "name": "D", "size": 12, "logicalType": "duration"},
            struct.pack("<III", 1, 2, 3),
        ),
    ],
)
def test_unusual_value_goes_into_a_field_that_can_hold_it(site, cell, kind, expected):
    topic = site.topic()
    site.register(f"{topic}-value", record(("a", kind)))
    site.load(topic, duckdb_file(f"SELECT {cell} AS a"), "--schema")
    assert site.kraft("consume", topic, "--from-beginning", "-f", "%v").out[5:].startswith(expected)


@pytest.mark.parametrize(
    ("usual", "unusual", "kind", "taken"),
    [
        ("1::DOUBLE", "0 / 0", "int32", 1),
        ("TIMESTAMPTZ '2025-01-31 08:00:00Z'", "'infinity'", "google.protobuf.Timestamp", "2025-01-31T08:00:00Z"),
        ("INTERVAL 25 HOUR", "INTERVAL 1 MONTH", "google.protobuf.Duration", "90000s"),
    ],
)
def test_x4_late_value_that_its_field_cannot_hold_is_refused_before_the_first_write(site, usual, unusual, kind, taken):
    topic = site.topic()
    imports = 'import "google/protobuf/timestamp.proto"; import "google/protobuf/duration.proto";'
    site.register(f"{topic}-value", proto(f"{imports} message A {{ {kind} odd = 1; }}"), "PROTOBUF")
    file = duckdb_file(f"SELECT if(i < 99, {usual}, {unusual}) AS odd FROM range(100) AS t(i)")
    assert "row 100: odd is " in site.load(topic, file, "--schema", code=1).err
    site.load(topic, duckdb_file(f"SELECT {usual} AS odd"), "--schema")
    assert site.values(topic) == [{"odd": taken}]


@pytest.mark.parametrize("ids", [list(range(1001, 1031)), [7, 3, 9], list(range(30, 0, -3))])
def test_integer_index_of_pandas_is_a_column_only_if_it_has_a_name(site, pd, ids):
    index = pd.RangeIndex(ids[0], ids[-1] + ids[1] - ids[0], ids[1] - ids[0]) if len(ids) > 3 else pd.Index(ids)
    frame = pd.DataFrame({"item": [f"i{number}" for number in ids]}, index)
    named = frame.rename_axis("id")
    expected = [{"id": number, "item": f"i{number}"} for number in ids]
    for own in (named, named.assign(id=ids), named.set_index("item", append=True).assign(n=1)):
        site.load(topic := site.topic(), own.to_parquet(), "--key-field", "id")
        assert [{name: row[name] for name in row if name != "n"} for row in stored(site, topic)] == expected
        assert [one["key"] for one in site.records(topic)] == list(map(str, ids))
    assert "reset_index()" in site.load(topic := site.topic(), frame.to_parquet()).err
    assert stored(site, topic) == [{"item": row["item"]} for row in expected]


@pytest.mark.ci
def test_x4_unnamed_index_of_anything_but_integers_is_imported_as_reset_index_would_name_it(site, pd):
    days = pd.date_range("2025-01-30", periods=2)
    cases = [
        (days, {"index": "2025-01-30T00:00:00"}),
        (days.tz_localize("UTC"), {"index": "2025-01-30T00:00:00Z"}),
        (days.to_period("D"), {"index": "2025-01-30"}),
        (pd.to_timedelta([1, 2], "s"), {"index": "1s"}),
        (pd.Index(["ann", "bob"]), {"index": "ann"}),
        (pd.Index([0.5, 1.0]), {"index": Decimal("0.5")}),
        (pd.Index([False, True]), {"index": False}),
        (pd.CategoricalIndex(["a", "b"]), {"index": "a"}),
        (pd.CategoricalIndex([0, 1]), {"index": 0}),
        (pd.IntervalIndex.from_breaks([0, 5, 9]), {"index": {"left": 0, "right": 5, "closed": "right"}}),
        (pd.MultiIndex.from_arrays([["a", "b"], days.date]), {"level_0": "a", "level_1": "2025-01-30"}),
        (pd.MultiIndex.from_arrays([[7, 8], ["a", "b"]], names=["id", None]), {"id": 7, "level_1": "a"}),
    ]
    topic = site.topic()
    Path("frames").mkdir()
    for number, (index, _) in enumerate(cases):
        pd.DataFrame({"n": [3, 4]}, index).to_parquet(f"frames/{number}.parquet")
    pd.DataFrame({"index": [3, 4]}, ["a", "b"]).to_parquet("frames/last.parquet")
    assert "index" not in site.load(topic, b"", "frames").err
    assert stored(site, topic)[::2] == [*(row | {"n": 3} for _, row in cases), {"level_0": "a", "index": 3}]

    timed = pd.DataFrame({"n": [3, 4]}, days.tz_localize("UTC")).to_parquet()
    site.load(topic := site.topic(), timed, "--time-field", "index", "--key-field", "index")
    first = site.records(topic)[0]
    assert (first["timestamp"], first["key"]) == (1738195200000, "2025-01-30T00:00:00Z")


@pytest.mark.ci
def test_x4_unnamed_index_of_integers_is_left_out_silently_only_if_it_numbers_the_rows(site, pd):
    cases = [
        (pd.RangeIndex(3), False),
        (pd.Index([0, 1, 2]), False),
        (pd.RangeIndex(1, 4), True),
        (pd.RangeIndex(0, 6, 2), True),
        (pd.Index([0, 2, 1], "uint8"), True),
        (pd.Index([0, 1, None], "Int64"), True),
        (pd.MultiIndex.from_arrays([[0, 1, 2], [5, 5, 5]]), True),
    ]
    topic = site.topic()
    for index, is_named in cases:
        said = site.load(topic, pd.DataFrame({"n": [1, 1, 1]}, index).to_parquet()).err
        assert ("reset_index()" in said) == is_named, index
    frame = pd.DataFrame({"n": [1, 1, 1], "shop": ["a", "b", "c"]}, [0, 8, 3])
    frame.to_parquet("shops", partition_cols=["shop"])
    assert site.load(site.topic(), b"", "shops").err.count("reset_index()") == 1
    assert stored(site, topic) == [{"n": 1}] * 3 * len(cases)


def test_index_of_pandas_that_would_be_lost_is_refused(site, pd):
    topic = site.topic()
    frame = pd.DataFrame({"item": ["tea", "cake"], "shop": ["a", "b"]}, pd.RangeIndex(5, 7, name="id"))
    frame.to_parquet("shops", partition_cols=["shop"])
    assert "the column id was the index" in site.load(topic, b"", "shops", code=1).err
    assert (
        "the name item is" in site.load(topic, frame.set_index(pd.Index([2, 9], name="item")).to_parquet(), code=1).err
    )
    frame.assign(id=[1, 2]).to_parquet("both", partition_cols=["shop"])
    assert "the name id is" in site.load(topic, b"", "both", code=1).err
    labelled = pd.DataFrame({"index": [1], "level_0": [2]}, ["a"])
    assert "a column is called level_0" in site.load(topic, labelled.to_parquet(), code=1).err
    weekly = pd.DataFrame({"n": [1]}, pd.period_range("2025-01-06", periods=1, freq="W"))
    assert "__index_level_0__" in site.load(topic, weekly.to_parquet(), code=1).err
    site.register(f"{topic}-value", record(("n", "long")))
    assert "index" in site.load(topic, pd.DataFrame({"n": [1]}, ["a"]).to_parquet(), "--schema", code=1).err
    assert site.records(topic) == []


def test_frame_with_nan_as_the_name_of_a_column_is_imported(site, pd):
    site.load(topic := site.topic(), pd.get_dummies(pd.Series(["a"]), dummy_na=True).to_parquet())
    assert stored(site, topic) == [{"a": True, "nan": False}]


def test_whole_float_gives_the_key_of_an_integer(site):
    topic = site.topic()
    site.load(topic, {"id": [1001.0, None, 1.5, -0.0]}, "--key-field", "id")
    assert [one["key"] for one in site.records(topic)] == ["1001", None, "1.5", "0"]


def rewritten(tool, content):
    Path("export.parquet").write_bytes(content)
    if tool == "duckdb":
        return duckdb_file("FROM 'export.parquet'")
    pl = pytest.importorskip("polars")
    with ExitStack() as cleanup:
        if tool == "polars-text":  # Polars can write a column of JSON that has values only as text
            pl.register_extension_type("arrow.json", as_storage=True)
            cleanup.callback(pl.unregister_extension_type, "arrow.json")
        pl.read_parquet("export.parquet").write_parquet("polars.parquet")
    return Path("polars.parquet").read_bytes()


@pytest.mark.parametrize("tool", ["duckdb", "polars-text"])
@pytest.mark.parametrize("kind", MAKERS)
@pytest.mark.parametrize("number", range(4))
def test_export_has_the_same_records_after_a_tool_has_rewritten_it(site, tool, kind, number):
    schema, fields = MAKERS[kind](random.Random(f"{kind} {number}")).root()
    topic, copy = site.topic(), site.topic()
    site.register(f"{topic}-value", schema, kind)
    site.write_json(topic, [object_of(fields)() for _ in range(20)])
    site.load(copy, rewritten(tool, site.export(topic).out), "--schema", f"{topic}-value")
    assert site.records(copy, "--decode") == site.records(topic, "--decode")


@pytest.mark.parametrize("tool", [None, "duckdb", "polars"])
def test_copy_gives_a_field_its_default_where_the_version_lacked_it(site, tool):
    def version(*added):
        line = record(("n", "int"), *added) | {"name": "Line"}
        return record(("lines", {"type": "array", "items": line}), *added)

    topic, copy = site.topic(), site.topic()
    old, new = version(), version(("currency", ["string", "null"], "EUR"))
    old_id, new_id = (site.register(f"{topic}-value", schema) for schema in (old, new))
    with_nulls = {"lines": [{"n": 2, "currency": None}], "currency": None}
    write(site, topic, framed(old_id, old, {"lines": [{"n": 1}]}), framed(new_id, new, with_nulls))
    content = site.export(topic).out
    site.load(copy, rewritten(tool, content) if tool else content, "--schema", f"{topic}-value")
    assert site.values(copy) == [{"lines": [{"n": 1, "currency": "EUR"}], "currency": "EUR"}, with_nulls]
