"""The filters of `kraft consume` find what a node's search finds, in every mode of the command."""

import json

import pytest

from tests.cli.exports.lakes import committed, rows

ORDERS = [
    (b"a", b'{"total": 250.5, "name": "Zo\\u00eb"}', [("trace", b"x1")]),
    (b'"b"', b'{"total": 7, "name": "Ann"}', [("retries", b"4")]),
    (None, None, []),
    (b"b", b'{"total": 900, "name": "ANN"}', []),
    (b"c", b"plain text", []),
]
SCHEMA = {"type": "record", "name": "Order", "fields": [{"name": "total", "type": "int"}]}


@pytest.fixture
async def orders(site):
    await site.write([(*fields, -1) for fields in ORDERS])
    return site


@pytest.mark.parametrize(
    ("options", "offsets"),
    [
        ("--contains Zoë", "0"),
        ("--key b", "13"),
        ("--header trace", "0"),
        ("--header retries>3", "1"),
        ("--field total>200", "03"),
        ("--field total>200 --key b", "3"),
        ("--field name:ann", ""),
        ("--field name:ann --ignore-case", "13"),
        ("--key b -n 1", "1"),
    ],
)
@pytest.mark.sampled(2)
async def test_only_matching_records_are_printed(orders, kraft, options, offsets):
    assert (await kraft(orders, "consume", "t", "--from-beginning", "-f", "%o", *options.split())).out == offsets
    names = {"--field": "json", "-n": "max_records", "--ignore-case": "ignore_case"}
    words = options.replace("--ignore-case", "--ignore-case true").split()
    query = {names.get(name, name[2:]): value for name, value in zip(words[::2], words[1::2], strict=True)}
    query |= {"offset": "earliest", "timeout": 0, "search_decoded": "true"}
    lines = await orders.http(
        "GET", "/topics/t/records:stream", params=query, headers={"Accept": "application/x-ndjson"}
    )
    events = [json.loads(line) for line in lines.splitlines() if line]
    assert "".join(str(event["offset"]) for event in events if "offset" in event) == offsets


async def test_a_condition_that_is_not_understood_is_refused_by_its_option(source, kraft):
    ended = await kraft(source, "consume", "t", "--field", "a:1 AND b:2", code=2)
    assert "--field is not understood: it seems to have two conditions" in ended.err


@pytest.mark.ci
@pytest.mark.parametrize("mode", ["--drain", "--from-beginning"])
async def test_a_group_commits_what_it_has_passed_over_and_no_later_match(orders, kraft, mode):
    arguments = ("consume", "t", "-g", "g", mode, "-f", "%o", "--key", "b", "-n", "1")
    assert (await kraft(orders, *arguments)).out == "1"
    assert (await committed(orders))[0] == 2
    assert (await kraft(orders, *arguments)).out == "3"
    assert (await committed(orders))[0] == 4


@pytest.mark.ci
async def test_an_export_moves_past_records_that_do_not_match(orders, kraft, folder):
    await kraft(orders, *folder.export(), "--field", "total>200")
    assert (folder.rows(), await committed(orders)) == (rows([0, 3]), {0: 5, 1: 0})


@pytest.mark.ci
async def test_a_value_with_a_schema_is_searched_as_json_even_if_it_is_not_printed_so(site, kraft, tmp_path):
    (tmp_path / "order.avsc").write_text(json.dumps(SCHEMA))
    await kraft(site, "schema", "register", "t-value", "order.avsc")
    await site.write([(None, b"\0\0\0\0\1" + bytes([2 * total]), [], -1) for total in (5, 50, 6)])
    arguments = ("consume", "t", "--from-beginning", "--field", "total>10")
    assert (await kraft(site, *arguments, "-f", "%o:%V")).out == "1:6"
    assert json.loads((await kraft(site, *arguments, "--decode")).out) == {"total": 50}


@pytest.mark.ci
async def test_x1_an_export_fails_if_its_filter_could_not_decode_a_record(site, kraft, folder):
    await site.write([(None, value, [], -1) for value in (b"\0\0\0\0\7x", b'{"total": 1}', b'{"total": 11}')])
    ended = await kraft(site, *folder.export(), "--field", "total>10", "-q", code=1)
    assert ("left out 1 record of t that did not decode" in ended.err, folder.rows()) == (True, rows([2]))
