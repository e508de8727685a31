"""The OpenAPI document: valid, complete, precise enough for generated clients, and open to all of them."""

import json
import re

import msgspec
import pytest

from api.http.console.console_files import ASSETS
from api.http.openapi.document import Logins, make_document
from api.http.openapi.field_texts import texts_of_fields
from api.http.protocol.answers import Error
from api.http.routes import routes

RECORD_DATA = {
    "PolledProxyRecord.key",
    "PolledProxyRecord.value",
    "FetchedData.data", "ProduceRequestData.data",
    *(f"{kind}.{part}" for kind in ("JsonFetchedRecordV2", "JsonRecord", "PackedRecord") for part in ("key", "value")),
}  # fmt: skip
"""Where anything may stand: a record's own data. In NDJSON it is the whole line."""


@pytest.fixture(scope="module")
def document():
    return make_document(routes(), Logins())


@pytest.mark.ci
def test_the_document_is_valid(document):
    from openapi_spec_validator import validate  # noqa: PLC0415 - takes a second, which only this test should pay

    validate(json.loads(msgspec.json.encode(document)))


def lacking(route):
    if route.name is None:
        return None
    if not re.fullmatch(r"[A-Z].*\.", route.summary):
        return "a summary that is a sentence"
    if not route.answers:
        return "its answers"
    if route.method in ("POST", "PUT", "PATCH") and route.body is not None and route.example is None:
        return "an example of its body"
    return None


def test_every_route_is_declared_whole():
    incomplete = [f"{route.method} {route.path} lacks {what}" for route in routes() if (what := lacking(route))]
    assert incomplete == []


def test_an_operation_has_a_name_of_its_own():
    names = [route.name for route in routes() if route.name]
    assert sorted(names) == sorted(set(names))


def schemas_in(node, location=""):
    """Every JSON schema in the document, by its location."""
    if isinstance(node, list):
        for index, one in enumerate(node):
            yield from schemas_in(one, f"{location}/{index}")
    elif isinstance(node, dict):
        for key, value in node.items():
            if key == "schema":
                yield from parts_of(value, location)
            elif key == "schemas":
                for name, schema in value.items():
                    yield from parts_of(schema, name)
            elif key not in ("example", "examples"):
                yield from schemas_in(value, f"{location}/{key}")


def parts_of(schema, location):
    yield location, schema
    for name, one in schema.get("properties", {}).items():
        yield from parts_of(one, f"{location}.{name}")
    for key in ("items", "additionalProperties"):
        if isinstance(schema.get(key), dict):
            yield from parts_of(schema[key], f"{location}[]")
    for one in schema.get("anyOf", ()):
        yield from parts_of(one, location)


@pytest.mark.ci
def test_every_array_has_one_schema_for_its_items(document):
    """Generators of clients do not understand tuples."""
    arrays = {location: schema for location, schema in schemas_in(document) if schema.get("type") == "array"}
    assert arrays
    assert [at for at, array in arrays.items() if "prefixItems" in array or array.get("items") is False] == []


@pytest.mark.ci
def test_only_the_data_of_a_record_may_be_anything(document):
    says_something = {"type", "$ref", "anyOf", "const", "enum"}
    anything = {location for location, schema in schemas_in(document) if not says_something & set(schema)}
    assert {location for location in anything if not location.endswith("/application/x-ndjson")} == RECORD_DATA | {
        "ProposedChange.body"
    }


def reached_from(part, document):
    """The schemas that this part of the document refers to, at any depth, by name."""
    found, waiting = {}, [part]
    while waiting:
        for name in set(re.findall(r"#/components/schemas/(\w+)", repr(waiting.pop()))) - found.keys():
            found[name] = document["components"]["schemas"][name]
            waiting.append(found[name])
    return found


def operations_in(document):
    return [operation for path in document["paths"].values() for operation in path.values()]


def test_responses_allow_new_fields_and_values_but_requests_do_not(document):
    responses = reached_from([one["responses"] for one in operations_in(document)], document)
    requests = reached_from([one.get("requestBody") for one in operations_in(document)], document)
    for name, schema in (requests | responses).items():
        if "properties" in schema:
            assert schema["additionalProperties"] == (name in responses), name
            assert "required" in schema, name
    closed = [location for location, schema in schemas_in({"schemas": responses}) if {"enum", "const"} & schema.keys()]
    assert [location for location in closed if not location.endswith(".kind")] == []
    assert "`CREATE_TIME`" in responses["FetchedRecord"]["properties"]["timestamp_type"]["description"]
    assert "STRING" in requests["ProduceRequestData"]["properties"]["type"]["enum"]


def test_generated_clients_can_write_each_parameter_and_parse_each_response(document):
    for operation in operations_in(document):
        assert not [one for one in operation.get("parameters", ()) if "anyOf" in one.get("schema", ())]
        for response in operation["responses"].values():
            types = [name for name in response.get("content", ()) if name.endswith("json")]
            assert "application/json" not in types[1:], "Java asks for the first type, and TypeScript for this one"
    poll = document["paths"]["/consumers/{group}/instances/{instance}/records"]["get"]
    assert [one["name"] for one in poll["parameters"] if one.get("required")] == ["format"]


def test_the_text_under_a_field_describes_it(document):
    described = document["components"]["schemas"]["Error"]["properties"]["next_offset"]["description"]
    assert described == texts_of_fields(Error)["next_offset"] == "The offset at which a reader can continue."
    renamed = document["components"]["schemas"]["ConsumedRange"]["properties"]["to"]
    assert renamed["description"].startswith("The offset to commit")


def test_typed_clients_leave_out_what_has_a_default_and_find_what_is_always_there(document):
    schemas = document["components"]["schemas"]
    assert schemas["NewTopic"]["required"] == ["topic_name"]
    assert not [location for location, schema in schemas_in({"schemas": schemas}) if "default" in schema], (
        "TypeScript would demand these"
    )
    assert set(schemas["OffsetV2"]["required"]) == {"partition", "offset", "error_code", "error", "outcome"}
    assert "duplicate" not in schemas["OffsetsV2"]["required"]
    assert "key" not in schemas["FetchedRecord"]["required"], "clients in Java would refuse a null"


def test_answers_name_the_headers_that_programs_read(document):
    responses = document["paths"]["/topics/{topic}/partitions/{partition}/records"]["get"]["responses"]
    assert responses["200"]["headers"]["Stream-Next-Offset"]["description"] == "Where to continue."
    assert "Retry-After" in document["components"]["responses"]["Unavailable"]["headers"]


def test_integers_say_their_width(document):
    offset = document["components"]["schemas"]["Error"]["properties"]["next_offset"]
    assert (offset["type"], offset["format"]) == ("integer", "int64"), "a Java client would truncate offsets to 32 bits"


@pytest.mark.ci
async def test_a_client_gets_the_document_without_a_login(api):
    answer = await api("GET", "/openapi.json")
    assert (answer.status, answer.headers["Content-Type"]) == (200, "application/json")
    assert answer.body["openapi"] == "3.1.0"
    assert answer.body["components"]["securitySchemes"] == {}
    again = await api("GET", "/openapi.json", headers={"If-None-Match": answer.headers["ETag"]})
    assert (again.status, again.body) == (304, b"")


@pytest.mark.ci
def test_the_document_says_how_clients_log_in():
    document = make_document(routes(), Logins(password=True, certificate=True, are_optional=False))
    assert document["security"] == [{"password": []}, {"certificate": []}]
    assert document["components"]["securitySchemes"]["certificate"] == {"type": "mutualTLS"}
    assert {} in make_document(routes(), Logins(password=True))["security"], "clients may be anonymous"


async def test_the_console_finds_each_operation_that_it_calls(api):
    answer = await api("GET", "/console/operations.js")
    assert (answer.status, answer.headers["Content-Type"]) == (200, "text/javascript; charset=utf-8")
    table = json.loads(re.match(rb"export const OPERATIONS = (.*);\n", answer.body)[1])
    assert table["getKafkaTopic"] == ["GET", "topics/{topic}"]
    scripts = "".join(path.read_text() for path in ASSETS.glob("*.js"))
    called = set(re.findall(r'\b(?:call|stream|send|addressOf)\(\s*"(\w+)"', scripts))
    assert called - set(table) == set()
    assert called, "how do pages call operations now?"
