"""A search finds a record as people ask for it and as producers write it, or is refused; it never misses silently."""

import json
import random
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from api.http.protocol.errors import ApiError
from api.http.streams import search
from api.http.streams.search_query import SearchQuery, filter_of
from broker.metrics import BrokerCounts
from broker.search import conditions
from runtime.background.work_queue import WorkQueue
from wire.record_batch import build_batch, iterate_batches

SCHEMA_ID = b"\0\0\0\0\x07"
ORDER = rb"""{
  "status": "FAILED", "total": 250.50, "id": 12345678901234567891, "zero": -0.0, "tiny": 15e-4, "price": "19.90",
  "zip": "01234", "paid": false, "note": null, "empty": "", "nan": NaN, "half": "\ud83d",
  "customer": {"name": "Zo\u00eb O'Brien", "first name": "Ann"}, "http.status": {"code.major": 5}, "dc:title": "x y",
  "items": [{"sku": "A1", "n": 1}, {"sku": "B2", "n": 30}], "tags": ["a", "b"], "grid": [[1, 2], [3]],
  "url": "http:\/\/h\/p?a=1&b=2", "at": "2026-01-02 12:30:00", "text": "rock and roll", "html": "<b>",
  "padded": " x ", "quoted": "\"q\"", "a>b": "c", "$ref": "r", "payload": "{\"inner\": {\"city\": \"Z\\u00fcrich\"}}",
  "star": "a*"
}"""


def is_found(value=b"", stored_key=None, headers=(), **query) -> bool:
    """Whether a search finds the record; its batch must pass the first check then."""
    wanted = filter_of(SearchQuery(**query))
    batch = bytes(build_batch([(b"\xff\\", b"\xc3", (), 1), (stored_key, value, headers, 1)]))
    matches = wanted.matches(next(iterate_batches(batch)).records()[1])
    assert wanted.may_match(batch) or not matches
    return matches


@pytest.mark.parametrize(
    "expression",
    [
        "status:FAILED", "status: FAILED", " status : FAILED ", 'status:"FAILED"', "status:'FAILED'", "status=FAILED",
        "status:“FAILED”", '"status": "FAILED",', "$.status:FAILED", '.status == "FAILED"', "$['status'] === 'FAILED'",
        "status != NEW", "status<>NEW", "items[0].sku:A1", "items.1.sku:B2", "items[-1].sku:B2", "items.sku:B2",
        "items[*].sku:B2", "items[].sku:B2", "items.*.sku:B2", "*.name:Zoë O'Brien",
        r'customer.name:"Zo\u00eb O\u0027Brien"',
        "customer.first name:Ann", 'customer["first name"]:Ann', "tags:b", 'tags:["a","b"]', "tags!=c", "grid:3",
        "grid[0][1]:2", "total:250.5", "total:250.500", "total:2.505e2", '"total": 250.5,', 'total:"250.5"', "zero:0",
        "tiny:0.0015", "id:12345678901234567891", "id>12345678901234567890", "total>200", "total > 200", "total:>200",
        "total>=250.5", "total<=250.5", "total<1e3", "total>-1", "items.n>29", "price<20", "price:19.90", "paid:false",
        "paid:False", "note:null", "empty:", 'empty:""', "nan:NaN", "http.status.code.major:5",
        '"http.status"."code.major">4', "dc:title:x y", 'dc:title: "x y"', "url:http://h/p?a=1&b=2",
        "at:2026-01-02 12:30:00", "text:rock and roll", "html:<b>", "padded: x ", 'padded:" x "', 'quoted:"q"',
        "$ref:r", "'a>b':c", "payload.inner.city:Zürich", "star:'a*'",
    ],
)  # fmt: skip
def test_a_field_is_found_as_people_type_it(expression):
    for before in (b"", SCHEMA_ID, "\ufeff".encode()):
        assert is_found(before + ORDER, json=expression)


@pytest.mark.parametrize(
    "expression",
    [
        "status:failed", "status:FAIL", "status!=FAILED", "missing!=x", "missing:null", "sku:A1", "items[1].sku:A1",
        "items[2].sku:A1", "tags!=a", "total:250", "total>250.5", "total<250.5", "status>0", "paid>-1",
        "paid:0", "nan>0",
        "id:12345678901234567890", "zip:1234", "price:19.9", "note:", "status.status:FAILED", "text:rock: live",
    ],
)  # fmt: skip
def test_what_a_document_does_not_have_is_not_found(expression):
    assert not is_found(ORDER, json=expression)


@pytest.mark.parametrize(
    "value", [None, b"", b"a:1", b'{"a":1', b"\xff", b'{"a":' * 5000 + b"1", SCHEMA_ID + b"\x02a1"]
)
def test_a_value_that_is_no_json_has_no_field(value):
    assert not is_found(value, json="a:1")


@pytest.mark.parametrize(
    "expression",
    [
        "", "status", "status FAILED", ":FAILED", "status~FAIL", "status=~FAIL", "total=>200", "total>", "total>abc",
        "total>1,000", "100<total<300", "at>2026-01-01", "status:FAILED AND total>200", "status:FAILED and id:1",
        "status:FAILED OR NEW", "a==1 && b==2", "status:FAILED total>200", "status:FAILED id:1",
        "a: 1, b: 2", "a=1 b=2",
        'a:"x" and b:"y"', 'status:"FAILED', "status:FAIL*", "status:*", "total:1..9", "total:[1 TO 9]", "$..sku:A1",
        "items[?(@.n>1)]", "items[0:sku", "items[0:1].sku:A1", "items[sku]:A1", "len(items)>1", '{"status":"FAILED"}',
        "!status:NEW", "not status:NEW", r'a:"C:\dir"', "a." * 40 + "a:1", "a" * 600 + ":1",
    ],
)  # fmt: skip
def test_an_expression_that_is_not_understood_is_refused(expression):
    with pytest.raises(ApiError, match=r"json is not understood: .* as in customer\.name:Ann") as refused:
        filter_of(SearchQuery(json=expression))
    assert refused.value.status == 400


def escaped(text: str, chance: random.Random) -> str:
    """A JSON string, each character in one of the ways that JSON has for it."""

    def ways(character: str) -> list[str]:
        units = character.encode("utf-16-be").hex(" ", 2).split()
        found = [json.dumps(character, ensure_ascii=False)[1:-1], *(["\\/"] if character == "/" else [])]
        return [*found, "".join(f"\\u{unit}" for unit in units), "".join(f"\\u{unit.upper()}" for unit in units)]

    return '"' + "".join(chance.choice(ways(character)) for character in text) + '"'


@pytest.mark.sampled(1)
@pytest.mark.parametrize("levels", [1, 2, 3])
def test_a_text_is_found_however_json_has_escaped_it(levels):
    chance = random.Random(levels)
    for _ in range(150):
        whole = "".join(chance.choices('abnu0/"\\\n\t<üÜЖ김🙂', k=8))
        stored = whole
        for _ in range(levels):
            stored = escaped(stored, chance)
        text = whole[chance.randrange(4) : chance.randrange(4, 9) + 1]
        assert is_found(stored.encode(), contains=text.encode()), (text, stored)
        assert is_found(stored_key=stored.encode(), contains=text.swapcase().encode(), ignore_case=True), (text, stored)
        assert not is_found(stored.encode(), contains=f"{text}z".encode())


@pytest.mark.parametrize(
    ("stored", "text", "is_same"),
    [("FAILED", "failed", True), ("ZÜRICH", "Zürich", True), ("ΟΔΟΣ", "οδος", True), ("Zurich", "Zürich", False)],
)
def test_case_is_ignored_on_request(stored, text, is_same):
    document = json.dumps({"Name": stored}).encode()
    record = {"value": document, "stored_key": stored.encode(), "headers": [("Name", stored.encode())]}
    for query in (
        {"contains": text.encode()},
        {"key": text.encode()},
        {"json": f"name:{text}"},
        {"header": f"name:{text}"},
    ):
        assert (is_found(**record, **query), is_found(**record, **query, ignore_case=True)) == (False, is_same), query


@pytest.mark.parametrize(
    "key", ["Zürich".encode(), '"Zürich"'.encode(), rb'"Z\u00fcrich"', SCHEMA_ID + rb'"Z\u00fcrich"']
)
def test_a_key_is_found_whole(key):
    assert is_found(stored_key=key, key="Zürich".encode())
    assert is_found(stored_key=key, key=key)
    assert not is_found(stored_key=key, key=b"rich")


def test_bytes_that_are_no_text_are_found_as_they_are():
    assert is_found(b"a\xff\xc3b", contains=b"\xff\xc3", ignore_case=True)
    assert not is_found(b"a\xfe\xc3b", contains=b"\xff\xc3", ignore_case=True)


@pytest.mark.parametrize(
    ("query", "found"),
    [
        ({"header": "trace"}, True), ({"header": "trace:abc123"}, True), ({"header": "trace = 'def'"}, True),
        ({"header": "a.b:c>3"}, True), ({"header": "none"}, True), ({"header": "none:null"}, True),
        ({"header": "type:text/plain; charset=utf-8"}, True),
        ({"contains": b"bc12"}, True), ({"contains": b"race"}, True),
        ({"header": "trace:abc"}, False), ({"header": "abc123"}, False), ({"header": "trace!=def"}, False),
        ({"header": "trace", "contains": b"other"}, False), ({"json": "trace:abc123"}, False),
    ],
)  # fmt: skip
def test_headers_are_searched(query, found):
    headers = [("trace", b"abc123"), ("trace", b"def"), ("a.b:c", b"4"), ("none", None), ("raw", b"\xff")]
    assert is_found(headers=[*headers, ("type", b"text/plain; charset=utf-8")], **query) == found


def test_no_path_makes_a_search_visit_a_part_of_a_document_twice(monkeypatch):
    """Names with dots and lists in lists give a path many ways to go."""
    document, parts = 1, 1
    for _ in range(6):
        document, parts = {"a": [document], "a.a": [[document]], "a.a.a": document}, 3 * parts + 4
    visits = []
    for name in ("_elements", "_members"):
        visit = getattr(conditions.Condition, name)
        monkeypatch.setattr(conditions.Condition, name, lambda *given, visit=visit: visits.append(0) or visit(*given))
    assert not is_found(json.dumps(document).encode(), json="a." * 15 + "a>1")
    assert parts / 4 < len(visits) <= parts


def test_records_of_internal_topics_are_searched_as_they_are_shown():
    wanted = filter_of(SearchQuery(json="group:g"), lambda record: record._replace(value=b'{"group":"g"}'))
    batch = bytes(build_batch([(None, b"\0\1", (), 1)]))
    assert wanted.may_match(batch)
    assert wanted.matches(next(iterate_batches(batch)).records()[0])


async def test_searches_rest_only_while_other_clients_send_requests(monkeypatch):
    rests, counts = [], BrokerCounts()
    searches = search.Searches(WorkQueue(), counts)
    monkeypatch.setattr(
        search, "asyncio", SimpleNamespace(get_running_loop=lambda: clock, sleep=AsyncMock(side_effect=rests.append))
    )
    clock = SimpleNamespace(time=lambda: 5.0)
    await searches.pause()
    counts.http_requests += 1
    await searches.pause()
    await searches.pause()
    clock.time = lambda: 5.0 + search.QUIET_S
    await searches.pause()
    assert pytest.approx(rests) == [search.REST_S, 2 * search.REST_S]
