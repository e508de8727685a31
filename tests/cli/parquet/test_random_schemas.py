"""Random values of random schemas go out to Parquet and in again, and other programs read the files."""

import os
import random

import pytest

from tests.cli.parquet.harness.random_schemas import MAKERS, object_of

pytestmark = pytest.mark.long
SEED = int(os.environ.get("KRAFT_TEST_SEED", "0"))
RENAMED = {"_offset": "value._offset", "_Key": "value._Key", "_value": "value._value"}
PANDAS_KINDS = {"FLOAT": "f", "DOUBLE": "f", "TIMESTAMP": "M", "TIMESTAMPTZ": "M"}


def exported(site, kind, number):
    """Write random values to a new topic, and return the topic, its schema's fields and its export."""
    schema, fields = MAKERS[kind](random.Random(f"{SEED} {kind} {number}")).root()
    topic = site.topic()
    site.register(f"{topic}-value", schema, kind)
    site.write_json(topic, [object_of(fields)() for _ in range(20)])
    ended = site.export(topic)
    assert "did not decode" not in ended.err
    return topic, fields, ended.out


@pytest.mark.parametrize("kind", MAKERS)
@pytest.mark.parametrize("number", [pytest.param(0, marks=pytest.mark.ci), *range(1, 10)])
def test_values_are_equal_after_an_export_and_an_import(site, kind, number):
    topic, _, file = exported(site, kind, number)
    copy = site.topic()
    site.load(copy, file, "--schema", f"{topic}-value")
    # Avro has one form for each value, so even the bytes are equal.
    options = () if kind == "AVRO" else ("--decode",)
    assert site.records(copy, *options) == site.records(topic, *options)


@pytest.mark.parametrize("kind", MAKERS)
@pytest.mark.parametrize("number", range(5))
def test_duckdb_and_pandas_read_the_types_of_the_schema(site, kind, number):
    import duckdb  # noqa: PLC0415 - the environment of the fast tests lacks it
    import pandas as pd  # noqa: PLC0415 - as above

    _, fields, file = exported(site, kind, number)
    (site.folder / "export.parquet").write_bytes(file)
    with duckdb.connect() as database:
        table = database.sql("FROM 'export.parquet'")
        found = dict(zip(table.columns, map(str, table.types), strict=True))
        for name, field in fields.items():
            assert found[RENAMED.get(name, name)] == str(database.sqltype(field.sql))
        assert database.sql("SELECT count(DISTINCT t) FROM 'export.parquet' t").fetchall() == [(20,)]
    frame = pd.read_parquet("export.parquet", dtype_backend="pyarrow")
    assert list(frame["_offset"]) == list(range(20))
    assert str(frame["_timestamp"].dtype) == "timestamp[ms, tz=UTC][pyarrow]"
    for name, field in fields.items():
        if field.sql in PANDAS_KINDS:
            assert frame[RENAMED.get(name, name)].dtype.kind == PANDAS_KINDS[field.sql]
