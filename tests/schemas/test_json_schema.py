"""JSON Schema: the rules of compatibility, references, and validation."""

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
    assert [] == schema(wider).problems_reading(schema(narrower))
    assert schema(narrower).problems_reading(schema(wider))[0].startswith(problem)


def test_the_refusal_for_an_open_object_says_what_helps():
    [problem] = schema({"properties": {"a": TEXT}}).problems_reading(schema({"properties": {}}))
    assert '"additionalProperties": false' in problem


def test_a_fault_in_a_circle_is_not_hidden_by_an_earlier_assumption():
    def document(leaf, alternatives):
        a, b = closed(b={"$ref": "#/definitions/b"}, leaf=leaf), closed(a={"$ref": "#/definitions/a"})
        first = {"anyOf": [{"$ref": "#/definitions/a"}, *alternatives]} if alternatives else {"$ref": "#/definitions/a"}
        return closed(first=first, second={"$ref": "#/definitions/b"}) | {"definitions": {"a": a, "b": b}}

    problems = schema(document(WHOLE, [{}])).problems_reading(schema(document(NUMBER, [])))
    assert ["#/properties/second/properties/a/properties/leaf"] == [one.partition(":")[0] for one in problems]


@pytest.mark.parametrize("base", [{}, {"$id": "https://example.com/schemas/order.json"}, {"$id": "urn:order"}])
@pytest.mark.parametrize("name", ["money.json", "../common/money.json", "https://example.com/money"])
def test_a_reference_is_used_for_compatibility_and_for_validation(base, name):
    if base.get("$id", "").startswith("urn:") and "://" not in name:
        return  # a relative address needs a base with a path
    root = closed(price={"$ref": f"{name}#/definitions/amount"}) | base
    whole, any_number = (schema(root, **{name: {"definitions": {"amount": one}}}) for one in (WHOLE, NUMBER))
    whole.check_new()
    assert ([], 1) == (any_number.problems_reading(whole), len(whole.problems_reading(any_number)))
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
def test_an_invalid_schema_is_refused_with_the_place(document, reason):
    with pytest.raises(RegistryError, match=reason):
        schema(document).check_new()


def test_a_pattern_that_looks_ahead_can_be_registered_and_read_but_validates_nothing():
    parsed = schema(TEXT | {"pattern": "^(?!x)"})
    parsed.check_new()
    assert b' "a" ' == parsed.decode(b'\r"a"\n', is_v2=False)
    with pytest.raises(MismatchError, match="look ahead"):
        parsed.validate(b'"a"')
