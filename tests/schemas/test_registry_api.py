"""Confluent's API at three real nodes: versions, ids, references, levels, modes and deletion."""

import asyncio
import base64
import io
import json
from functools import partial

import pytest

from schemas import decisions
from schemas.model import Level
from tests.api.http.harness.real_groups import C
from tests.schemas.examples import ORDER, ORDER_WITH_NOTE, ORDERS, proto, record, text_of

pytestmark = pytest.mark.asyncio(loop_scope="module")


def unique(name, *fields):
    return record(*fields, name=name)


def reference(subject, version=1, name=None):
    return {"name": name or subject, "subject": subject, "version": version}


@pytest.mark.sampled(1)
@pytest.mark.parametrize("kind", ORDERS)
async def test_a_schema_has_one_id_in_all_subjects_and_on_all_nodes(api, name, kind):
    first = await api.register(name, ORDERS[kind], kind)
    assert [await api.register(one, ORDERS[kind], kind, node=2) for one in (name, f"{name}%2Fb")] == [first] * 2
    for node in (1, 2):
        found = await api.ok("GET", f"/schemas/ids/{first}", node=node)
        assert (found["schema"], found["schemaType"]) == (text_of(ORDERS[kind]), kind)
        assert await api.ok("GET", f"/schemas/guids/{found['guid']}", node=node) == found
    assert await api.ok("GET", f"/subjects/{name}/versions/-1/schema") == text_of(ORDERS[kind]).encode()
    assert await api.ok("GET", f"/subjects?subjectPrefix={name}&unknown=1") == [name, f"{name}/b"]
    assert await api.ok("GET", f"/subjects?subjectPrefix=:*:{name}&offset=1&limit=5&deleted=False") == [f"{name}/b"]
    assert {"subject": name, "version": 1} in await api.ok("GET", f"/schemas/ids/{first}/versions")


async def test_a_descriptor_finds_the_version_that_was_registered_as_text(api, name):
    schema_id = await api.register(name, ORDERS["PROTOBUF"], "PROTOBUF")
    descriptor = (await api.ok("GET", f"/schemas/ids/{schema_id}?format=serialized"))["schema"]
    assert b"Order" in base64.b64decode(descriptor)
    found = await api.ok(
        "POST", f"/subjects/{name}?normalize=False", json={"schema": descriptor, "schemaType": "PROTOBUF"}
    )
    assert (found["id"], found["schema"]) == (schema_id, ORDERS["PROTOBUF"])


async def test_metadata_is_part_of_a_schema(api, name):
    ids = [await api.register(name, ORDER, metadata=one) for one in ({"properties": {"team": "a"}}, {"tags": {}}, None)]
    assert ids[0] != ids[1] == ids[2]
    found = await api.ok("GET", f"/subjects/{name}/metadata?key=team&value=a")
    assert (found["version"], found["metadata"]) == (1, {"properties": {"team": "a"}})


@pytest.mark.sampled(2)
@pytest.mark.parametrize(
    ("level", "accepted"),
    [("NONE", "abcd"), ("BACKWARD", "ac"), ("FORWARD", "ab"), ("FULL", "a"), ("BACKWARD_TRANSITIVE", "c")],
)
async def test_the_level_decides_what_may_follow(api, name, level, accepted):
    await api.register(name, record(("n", "string")))
    await api.register(name, record())
    assert await api.ok("PUT", f"/config/{name}", json={"compatibility": level.lower()}) == {"compatibility": level}
    candidates = {"a": record(("n", "int", 0)), "b": record(("m", "int")), "c": record(("k", "int", 0)), "d": "int"}
    accepted += "c" if "a" in accepted else ""
    for key, schema in candidates.items():
        path = f"/compatibility/subjects/{name}/versions?verbose=true"
        found = await api.ok("POST", path, json={"schema": text_of(schema)})
        assert (found["is_compatible"], bool(found["messages"])) == (key in accepted, key not in accepted), key


async def test_an_incompatible_schema_is_refused_with_location_and_reason_but_a_known_one_is_answered(api, name):
    first = await api.register(name, record(("id", "int")))
    await api.register(name, record(("id", "long")))
    refused = await api.try_register(name, ORDER)
    assert (refused.status, refused.body["error_code"]) == (409, 409)
    assert "version 2, read by the new one: Order.item: the writer lacks this field" in refused.body["message"]
    assert (await api.try_register(name, ORDERS["JSON"], "JSON")).status == 409
    assert await api.register(name, record(("id", "int"))) == first
    assert await api.ok("GET", f"/subjects/{name}/versions") == [1, 2]


async def test_another_time_unit_is_refused_at_every_level_but_none_and_stays_usable_once_registered(api, name):
    old, new = (record(("at", {"type": "long", "logicalType": f"timestamp-{unit}"})) for unit in ("millis", "micros"))
    old_id = await api.register(name, old)
    check = partial(api.ok, "POST", f"/compatibility/subjects/{name}/versions", json={"schema": text_of(new)})
    for level in set(Level) - {Level.NONE}:
        await api.ok("PUT", f"/config/{name}", json={"compatibility": level})
        refused = await api.try_register(name, new)
        assert (refused.status, (await check())["is_compatible"]) == (409, False), level
        assert "add a new field instead, or set the level NONE" in refused.body["message"]
    await api.ok("PUT", f"/config/{name}", json={"compatibility": "NONE"})
    new_id = await api.register(name, new)
    await api.ok("PUT", f"/config/{name}", json={"compatibility": "FULL_TRANSITIVE"})
    assert [await api.register(name, schema) for schema in (old, new)] == [old_id, new_id]
    assert (await check())["is_compatible"]

    imported = f"{name}-imported"
    await api.ok("PUT", f"/mode/{imported}", json={"mode": "IMPORT"})
    for schema, schema_id in ((old, old_id), (new, new_id)):
        assert await api.register(imported, schema, id=schema_id) == schema_id


async def test_of_registrations_that_exclude_each_other_one_succeeds(api, name):
    """C2: each is compatible with the first version, and with none of the others."""
    await api.register(name, record())
    rivals = [
        record(("n", kind, default))
        for kind, default in (("int", 0), ("string", ""), ("boolean", True), ("null", None))
    ]
    answers = await asyncio.gather(*(api.try_register(name, one, node=1 + at % 2) for at, one in enumerate(rivals)))
    assert sorted(answer.status for answer in answers) == [200, 409, 409, 409]


@pytest.mark.ci
async def test_deletion_is_soft_first_and_never_frees_an_id(api, name):
    """C1."""
    schema_id, subject = await api.register(name, unique(name)), f"/subjects/{name}"
    assert [await api.code("DELETE", f"{path}?permanent=true") for path in (subject, f"{subject}/versions/1")] == [
        40405,
        40407,
    ]
    assert await api.ok("DELETE", f"{subject}/versions/latest") == 1
    assert [await api.code("DELETE", path) for path in (subject, f"{subject}/versions/1")] == [40404, 40406]
    assert await api.code("GET", f"{subject}/versions") == 40401
    assert (await api.ok("GET", f"{subject}/versions/1?deleted=true"))["deleted"]
    assert await api.ok("GET", f"/subjects?subjectPrefix={name}&deletedOnly=true") == [name]
    for node in (1, 2):
        await api.ok("GET", f"/schemas/ids/{schema_id}", node=node)
    assert await api.ok("DELETE", f"{subject}?permanent=true") == [1]
    assert [await api.code("GET", f"/schemas/ids/{schema_id}", node=node) for node in (1, 2)] == [40403] * 2
    assert schema_id < await api.register(name, unique(name, ("other", "int")))
    await api.ok("PUT", f"/mode/{name}?force=true", json={"mode": "IMPORT"})
    refused = await api.try_register(name, "int", id=schema_id)
    assert refused.body["error_code"] == 42205
    assert "named another schema" in refused.body["message"]


async def test_a_referenced_version_cannot_be_deleted(api, name):
    await api.register(name, proto("message Money { int32 cents = 1; }"), "PROTOBUF")
    user, text = f"{name}-value", proto("message Order { Money price = 1; }", "a/money.proto")
    assert (await api.try_register(user, text, "PROTOBUF")).body["error_code"] == 42201
    user_id = await api.register(user, text, "PROTOBUF", references=[reference(name, -1, "a/money.proto")])
    assert (await api.ok("GET", f"/schemas/ids/{user_id}"))["references"] == [reference(name, 1, "a/money.proto")]
    assert await api.ok("GET", f"/subjects/{name}/versions/1/referencedby") == [user_id]
    assert await api.code("DELETE", f"/subjects/{name}") == 42206
    await api.ok("DELETE", f"/subjects/{user}")
    await api.ok("DELETE", f"/subjects/{name}")
    assert await api.code("DELETE", f"/subjects/{name}?permanent=true") == 42206


@pytest.mark.ci
async def test_modes_allow_only_their_changes(api, name):
    first = await api.register(name, ORDER)
    assert [await api.code("GET", f"/{kind}/{name}") for kind in ("config", "mode")] == [40408, 40409]
    assert await api.ok("GET", f"/mode/{name}?defaultToGlobal=true") == {"mode": "READWRITE"}
    assert (await api.try_register(name, ORDER_WITH_NOTE, id=9000)).body["error_code"] == 42205
    await api.ok("PUT", f"/mode/{name}", json={"mode": "READONLY"})
    assert await api.register(name, ORDER) == first
    assert (await api.try_register(name, ORDER_WITH_NOTE)).body["error_code"] == 42205
    assert await api.code("DELETE", f"/subjects/{name}") == 42205
    assert await api.code("PUT", f"/mode/{name}", json={"mode": "IMPORT"}) == 42205
    await api.ok("PUT", f"/mode/{name}?force=True", json={"mode": "IMPORT"})
    assert (await api.try_register(name, "int")).body["error_code"] == 42205
    assert (await api.try_register(name, "int", id=9000, version=1)).body["error_code"] == 42207
    assert await api.register(name, ORDER, id=9000, version=7) == 9000
    assert await api.ok("DELETE", f"/mode/{name}") == {"mode": "IMPORT"}
    assert await api.register(name, ORDER) == first, "of two ids of one schema, the lowest"
    assert await api.register(name, record(("id", "long"), ("item", "string"), (name, "int", 0))) > 9000
    assert await api.ok("GET", f"/subjects/{name}/versions") == [1, 7, 8]


@pytest.mark.parametrize(
    ("method", "path", "body", "code"),
    [
        ("GET", "/schemas/ids/999999", None, 40403),
        ("GET", "/schemas/ids/99999999999999999999", None, 40403),
        ("GET", "/schemas/guids/x", None, 40403),
        ("GET", "/subjects/none/versions/1", None, 40401),
        ("GET", "/subjects/known/versions/9", None, 40402),
        ("GET", "/subjects/known/versions/0", None, 42202),
        ("GET", "/subjects/:.other:known/versions", None, 42208),
        ("GET", "/subjects/a%00b/versions", None, 42208),
        ("GET", "/subjects/%FF%ED%A0%80/versions", None, 40401),
        ("POST", "/subjects/known", {"schema": '"long"'}, 40403),
        ("POST", "/subjects/s/versions", {}, 42201),
        ("POST", "/subjects/s/versions", {"schema": "{"}, 42201),
        ("POST", "/subjects/s/versions", {"schema": '"\\ud800"'}, 42201),
        ("POST", "/subjects/s/versions", {"schema": "[" * 100_000}, 42201),
        ("POST", "/subjects/s/versions", {"schema": "abcd", "schemaType": "PROTOBUF"}, 42201),
        ("POST", "/subjects/s/versions", {"schema": "{}", "schemaType": "XML"}, 42201),
        (
            "POST",
            "/subjects/s/versions",
            {"schema": "{}", "schemaType": "JSON", "references": [reference("known")]},
            42201,
        ),
        ("POST", "/subjects/s/versions", {"schema": '"int"', "references": [reference("none")]}, 42201),
        ("POST", "/subjects/s/versions", {"schema": '"int"', "version": 5}, 42201),
        ("POST", "/subjects/s/versions", {"schema": '"int"' + " " * 2**20}, 42209),
        ("POST", "/subjects/s/versions", {"schema": '"int"', "ruleSet": {"domainRules": [{"name": "a"}]}}, 42205),
        ("PUT", "/config", {"compatibility": "SIDEWAYS"}, 42203),
        ("PUT", "/config/s", {"compatibility": "FULL", "compatibilityGroup": "a"}, 42205),
        ("PUT", "/mode", {"mode": "ASLEEP"}, 42204),
    ],
    ids=lambda value: str(value)[:30],
)
async def test_bad_input_gets_the_code_on_which_clients_branch(api, method, path, body, code):
    await api.register("known", "int")
    data, headers = io.BytesIO(json.dumps(body).encode()), {"Content-Type": "application/json"}
    assert (
        await api.code(
            method, path, data=None if body is None else data, headers=headers, node=api.coordinator_id % 3 + 1
        )
        == code
    )
    assert "s" not in await api.ok("GET", "/subjects")


async def test_a_full_registry_refuses_new_versions_and_answers_known_ones(api, name, monkeypatch):
    schema_id = await api.register(name, ORDER)
    monkeypatch.setattr(decisions, "VERSIONS_MAX", 1)
    assert (await api.try_register(name, ORDER_WITH_NOTE)).body["error_code"] == 42209
    assert await api.register(name, ORDER) == schema_id


async def test_the_answer_has_the_type_that_the_client_asks_for(api):
    kind = "application/vnd.schemaregistry.v1+json"
    headers = {"Accept": f"{kind}, application/json", "Content-Type": kind}
    answer = await api("POST", "/subjects/known/versions", data=json.dumps({"schema": '"int"'}), headers=headers)
    assert (answer.status, answer.headers["Content-Type"]) == (200, kind)


async def test_clients_cannot_change_the_log(api):
    await api.register("known", "int")
    assert (await api.ok("GET", f"{C}/topics/__schemas"))["is_internal"]
    atomic = {"atomic": True, "entries": [{"topic_name": "__schemas"}]}
    for method, path, body in (
        ("POST", "/topics/__schemas/records", {}),
        ("POST", "/records:batch", atomic),
        ("POST", "/topics/__schemas/partitions/0/records:trim", {"before_offset": None}),
        ("PATCH", "/topics/__schemas", {"partitions_count": 2}),
        ("DELETE", "/topics/__schemas", None),
    ):
        assert "internal topic" in (await api(method, C + path, json=body)).body["message"]


async def test_the_coordinator_has_the_metrics(api):
    await api.register("known", "int")
    assert b"\nkraft_schema_versions " in await api.ok("GET", "/metrics", node=api.coordinator_id)
