"""JSON Schema: the rules of compatibility, references, and validation."""

import json
import re
import socket

import pytest

from schemas.errors import MismatchError, RegistryError
from tests.schemas.examples import closed, parse

TEXT, WHOLE, NUMBER = {"type": "string"}, {"type": "integer"}, {"type": "number"}


def schema(document, **references):
    return parse("JSON", document, **references)


def tree(leaf):
    return closed(leaf=leaf, children={"type": "array", "items": {"$ref": "#"}})


@pytest.mark.parametrize(
    ("wider", "narrower", "problem"),
    [
        (NUMBER, WHOLE, "#: the reader's integer does not accept the writer's number"),
        ({}, TEXT, "#: the reader's string does not accept"),
        ({"type": ["string", "null"]}, TEXT, "#: the reader's string does not accept the writer's anyOf"),
        ({"oneOf": [TEXT, WHOLE, closed()]}, {"oneOf": [WHOLE, TEXT]}, "#: the reader has fewer alternatives"),
        (TEXT | {"maxLength": 5}, TEXT | {"maxLength": 4}, "#/maxLength: the reader's 4 is stricter"),
        (TEXT, TEXT | {"pattern": "a"}, "#/pattern"),
        (NUMBER | {"multipleOf": 0.1}, NUMBER | {"multipleOf": 0.3}, "#/multipleOf"),
        (TEXT | {"enum": ["a", "b"]}, TEXT | {"enum": ["a"]}, '#/enum: the reader lacks ["b"]'),
        (closed(a=TEXT, b=TEXT), closed(a=TEXT), "#/properties/b: the reader's object is closed"),
        (closed(a=TEXT), closed(["a"], a=TEXT), "#/properties/a: only the reader requires it"),
        (
            {"type": "object"},
            {"type": "object", "properties": {"a": TEXT}},
            "#/properties/a: the writer's object is open",
        ),
        ({"type": "object"}, closed(), "#/additionalProperties: the reader forbids"),
        ({"items": [TEXT]}, {"items": [TEXT, TEXT]}, "#/items/1"),
        ({"not": WHOLE}, {"not": NUMBER}, "#/not"),
        (tree(NUMBER), tree(WHOLE), "#/properties/leaf"),
    ],
)
def test_a_wider_schema_reads_a_narrower_one_and_not_the_other_way(wider, narrower, problem):
    assert schema(wider).problems_reading(schema(narrower)) == []
    assert schema(narrower).problems_reading(schema(wider))[0].startswith(problem)


def test_the_refusal_for_an_open_object_says_what_helps():
    [problem] = schema({"properties": {"a": TEXT}}).problems_reading(schema({"properties": {}}))
    assert "level to FORWARD" in problem


def test_a_fault_in_a_circle_is_not_hidden_by_an_earlier_assumption():
    def document(leaf, alternatives):
        a, b = closed(b={"$ref": "#/definitions/b"}, leaf=leaf), closed(a={"$ref": "#/definitions/a"})
        first = {"anyOf": [{"$ref": "#/definitions/a"}, *alternatives]} if alternatives else {"$ref": "#/definitions/a"}
        return closed(first=first, second={"$ref": "#/definitions/b"}) | {"definitions": {"a": a, "b": b}}

    problems = schema(document(WHOLE, [{}])).problems_reading(schema(document(NUMBER, [])))
    assert [one.partition(":")[0] for one in problems] == ["#/properties/second/properties/a/properties/leaf"]


@pytest.mark.parametrize("base", [{}, {"$id": "https://example.com/schemas/order.json"}, {"$id": "urn:order"}])
@pytest.mark.parametrize("name", ["money.json", "../common/money.json", "https://example.com/money"])
def test_a_reference_is_used_for_compatibility_and_for_validation(base, name):
    if base.get("$id", "").startswith("urn:") and "://" not in name:
        return  # a relative address needs a base with a path
    root = closed(price={"$ref": f"{name}#/definitions/amount"}) | base
    whole, any_number = (schema(root, **{name: {"definitions": {"amount": one}}}) for one in (WHOLE, NUMBER))
    whole.check_new()
    assert (any_number.problems_reading(whole), len(whole.problems_reading(any_number))) == ([], 1)
    with pytest.raises(MismatchError, match=r"price: 1\.5 is not of type"):
        whole.validate(b'{"price":1.5}')


def test_a_reference_is_never_fetched(tmp_path):
    (tmp_path / "a.json").write_text("{}")
    with socket.create_server(("127.0.0.1", 0)) as server:
        server.setblocking(False)  # noqa: FBT003 - the standard library's
        address = f"http://127.0.0.1:{server.getsockname()[1]}/a.json"
        for reference in (address, (tmp_path / "a.json").as_uri()):
            with pytest.raises(RegistryError):
                schema(closed(a={"$ref": reference})).check_new()
        schema({"$schema": address}).check_new()
        with pytest.raises(BlockingIOError):
            server.accept()


@pytest.mark.parametrize(
    ("document", "reason"),
    [(closed(a={"type": "text"}), "#/properties/a/type"), ({"$ref": "#"}, "leads only to itself"), ([], "an object")],
)
def test_an_invalid_schema_is_refused_with_the_location(document, reason):
    with pytest.raises(RegistryError, match=reason):
        schema(document).check_new()


def takes(parsed, value):
    try:
        parsed.validate(json.dumps(value).encode())
    except MismatchError:
        return False
    return True


@pytest.mark.parametrize(
    ("pattern", "matches", "others"),
    [
        (r"^(?!^[-+.]*$)[+-]?0*\d*\.?\d*$", ["1.5"], ["+", "٣"]),  # Pydantic's decimal
        (r"^(?!\.)(?!.*\.\.)[\w'+\-\.]+@[a-z.]+$", ["a.b@c.d"], [".a@c", "a..b@c", "é@c"]),
        (r"(?<!a|bc)b", ["b"], ["ab"]),
        (r"^[\w-.]+$", ["a-b.c"], ["a/b", "é"]),
        (r"^(?=.)[^\W_]\S[\s\S]$", ["a-\n"], ["_-a", "a a"]),
        (r"^(?=.)[^[\]]+[a]$", ["xa"], ["[a", "]a"]),
        (r"^\pL\p{L}\p{XDigit}\P{Alnum}\p{InGreek}$", ["éñFéλ"], ["éñGéλ", "1ñFéλ", "éñFaλ"]),
        (r"^[a-z&&[^b]][0-4[x-z]][^a[b]]$", ["ayc", "c0-"], ["byc", "a5c", "ayb", "aya"]),
        (r"^\Qa.\E(x)(?<quote>['_])a\k<quote>1\Z", ["a.x'a'1"], ["abx'a'1", "a.x'a_1"]),
        (r"(?i)\Aa++(?>b|bc)}]\z", ["AaB}]"], ["abc}]"]),
        (r"^[\ud83d\ude00\@\<][^\ud800-\udfff]\0101\cA\e\R$", ["😀éA\x01\x1b\r\n"], ["aéA\x01\x1b\n"]),
    ],
)
def test_a_pattern_of_java_or_javascript_registers_and_means_the_same_here(pattern, matches, others):
    parsed = schema(TEXT | {"pattern": pattern})
    parsed.check_new()
    assert [text for text in matches + others if takes(parsed, text)] == matches


@pytest.mark.parametrize("draft", ["draft-04", "draft-07", "draft/2019-09", "draft/2020-12"])
@pytest.mark.parametrize("address", [None, "https://shop.example/order.json", "urn:shop:order"])
def test_a_translated_pattern_applies_wherever_it_stands(draft, address):
    word = {"pattern": r"^(?!x)[\w-.]+$"}
    document = {
        "$schema": f"http://json-schema.org/{draft}/schema#",
        "definitions": {"word": word},
        "properties": {
            "pattern": {"$ref": "#/definitions/word"},
            "next": {"$ref": "#"},
            "other": {"$ref": "https://shop.example/word.json"},
            "fixed": {"enum": [word]},
        },
        "patternProperties": {r"^(?=n)n\d$": {"type": "integer"}, "^(?=n)n[0-9]$": {"minimum": 1}},
        "additionalProperties": False,
    } | ({"id" if draft == "draft-04" else "$id": address} if address else {})
    parsed = parse("JSON", document, **{"https://shop.example/word.json": word})
    parsed.check_new()
    assert takes(parsed, {"pattern": "a-b", "next": {"n1": 1}, "other": "a", "fixed": word})
    assert not any(takes(parsed, value) for value in ({"n1": 0}, {"n1": "a"}, {"n٣": 1}, {"other": "x"}))
    with pytest.raises(MismatchError, match=re.escape(f'next.pattern: "x" does not match "{word["pattern"]}"')):
        parsed.validate(b'{"next":{"pattern":"x"}}')


@pytest.mark.parametrize("pattern", ["(", "[a", "a{2,1}", "[b-a]", r"\p{Nothing}", "a\\", r"(?U)[\w-.]"])
def test_a_pattern_that_cannot_be_matched_is_refused_by_name(pattern):
    with pytest.raises(RegistryError, match=re.escape(f"the pattern {json.dumps(pattern)}")):
        schema(closed(a={"pattern": pattern})).check_new()


def test_a_translated_pattern_does_not_hide_another_fault():
    with pytest.raises(RegistryError, match="#/properties/b/type"):
        schema(closed(a={"pattern": r"[\w-.]"}, b={"type": "text"})).check_new()
