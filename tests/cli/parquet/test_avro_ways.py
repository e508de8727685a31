"""The fast way for Avro agrees with the general way, which is the node's own code."""

import json
import os
import random

import pytest

from cli.records.parquet.avro_cells import UNREAD, avro_reader, read_cells
from cli.records.parquet.avro_rows import avro_contents
from cli.records.parquet.columns import array_of, column_of
from cli.records.parquet.json_cells import JsonCells, parse_exactly
from schemas.errors import MismatchError
from tests.cli.parquet.harness.random_schemas import AvroMaker
from tests.schemas.examples import parse

SEED = int(os.environ.get("KRAFT_TEST_SEED", "0"))


def plain_case(chance):
    """Return a parsed schema without a column of JSON, its column, and payloads."""
    maker = AvroMaker(chance)
    kind = next(one for one in (maker.record(maker.fields(maker.kind, 2)) for _ in range(99)) if "JSON" not in one.sql)
    parsed = parse("AVRO", kind.schema)
    types = parsed.value_types()
    payloads = [parsed.encode(json.dumps(kind.draw()).encode(), is_v2=False) for _ in range(10)]
    return parsed, column_of(types, types.root), payloads


def general_cell(parsed, column, payload):
    """Return the cell that the node's JSON gives, or UNREAD if there is no exact one."""
    try:
        cell, is_exact = JsonCells(column).cell(parse_exactly(parsed.decode(payload, is_v2=False)))
    except MismatchError:
        return UNREAD
    return cell if is_exact else UNREAD


@pytest.mark.parametrize("number", range(10))
def test_payloads_are_read_and_written_as_a_node_does(number):
    parsed, column, payloads = plain_case(random.Random(f"{SEED} {number}"))
    exact = [payload for payload in payloads if general_cell(parsed, column, payload) is not UNREAD]
    cells = read_cells(avro_reader(column), exact, 0)
    assert UNREAD not in cells
    assert avro_contents(array_of(cells, column, column.arrow), column, b"") == exact
    general = [general_cell(parsed, column, payload) for payload in exact]
    assert avro_contents(array_of(general, column, column.arrow), column, b"") == exact


@pytest.mark.parametrize("number", range(10))
def test_damaged_payload_is_not_read_if_a_node_refuses_it(number):
    chance = random.Random(f"{SEED} {number}")
    parsed, column, payloads = plain_case(chance)
    for payload in payloads:
        at = chance.randrange(len(payload))
        for damaged in (payload[:at], payload + b"\0", payload[:at] + chance.randbytes(1) + payload[at + 1 :]):
            if general_cell(parsed, column, damaged) is UNREAD:
                assert read_cells(avro_reader(column), [damaged], 0) == [UNREAD]
