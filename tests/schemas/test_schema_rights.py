"""The rights on schemas follow their topics, through references and through decoded records too."""

import base64

import aiohttp
import pytest
import pytest_asyncio

from metadata.access.acls import Operation, ResourceType
from metadata.access.scram import credentials_of
from metadata.requests import AlterUserRequest
from schemas.framing import prefix_of
from schemas.subjects import topic_of
from tests.api.http.harness.real_groups import C
from tests.api.kafka.harness.rights import CLOSED, allow, set_acls
from tests.schemas.conftest import registry_cluster
from tests.schemas.examples import record

pytestmark = pytest.mark.asyncio(loop_scope="module")
ROOT, ALICE = ({"Authorization": aiohttp.encode_basic_auth(user, user)} for user in ("root", "alice"))
SHARED, OWN, SECRET = 1, 2, 3


def reference(subject):
    return [{"name": "it", "subject": subject, "version": 1}]


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def api(tmp_path_factory):
    """Alice may read and write the topic `own`, whose schema refers to the subject `shared`."""
    async with registry_cluster(tmp_path_factory.mktemp("rights"), 1, *CLOSED) as made:
        node = made.cluster.running_nodes[0]
        for user in ("root", "alice"):
            request = AlterUserRequest(name=user, credentials=credentials_of(user, salt=user.encode()))
            await node.admin(request, timeout_s=30)
        await made.cluster.create("own")
        await set_acls(
            node, *(allow("alice", one, ResourceType.TOPIC, "own") for one in (Operation.READ, Operation.WRITE))
        )
        await made.register("shared", record(name="Shared"), headers=ROOT)
        await made.register("own-value", record(("a", "Shared")), references=reference("shared"), headers=ROOT)
        await made.register("secret-value", record(("hidden", "null"), name="Secret"), headers=ROOT)
        yield made


async def test_a_subject_follows_the_topic_before_its_last_hyphen():
    subjects = ["a-key", "a-b-value", "a-com.shop.Order", "com.shop.Order", "a/b.proto", "a-1", "-value"]
    assert list(map(topic_of, subjects)) == ["a", "a-b", "a", *subjects[3:]]


async def test_a_user_who_may_read_a_version_may_read_what_it_refers_to_and_no_more(api):
    for path in (f"/schemas/ids/{SHARED}", "/subjects/shared/versions/1", f"{C}/topics/own/schemas/{OWN}"):
        await api.ok("GET", path, headers=ALICE)
    for path in (
        f"/schemas/ids/{SECRET}",
        f"{C}/topics/own/schemas/{SECRET}",
        f"{C}/topics/own/schemas/{SECRET}/types",
        "/subjects/shared/versions",
        "/subjects/shared/versions/2",
    ):
        refused = await api("GET", path, headers=ALICE)
        assert refused.status == 403, path
        assert "secret" not in refused.body["message"], path
    assert await api.ok("GET", f"/schemas/ids/{SHARED}/subjects", headers=ALICE) == []
    subjects = {one["subject"] for one in await api.ok("GET", "/schemas", headers=ALICE)}
    assert subjects & {"own-value", "shared", "secret-value"} == {"own-value"}


async def test_payloads_are_decoded_only_with_a_schema_that_the_user_may_read(api):
    path = f"{C}/topics/own/records:decode"
    decoded = await api.ok("POST", path, json={"schema_id": OWN, "payloads": ["", "AA=="]}, headers=ALICE)
    assert decoded["results"][0] == {"data": base64.b64encode(b'{"a":{}}').decode()}
    assert "left after the end" in decoded["results"][1]["error"]
    for schema_id in (SECRET, 99):
        refused = await api("POST", path, json={"schema_id": schema_id, "payloads": [""]}, headers=ALICE)
        assert refused.status == 404
    assert (await api("POST", path, json={"payloads": []}, headers=ALICE)).status == 400


async def test_naming_a_schema_does_not_reveal_it(api):
    body = {"schema": '"Secret"', "references": reference("secret-value")}
    for path in ("/subjects/own-key/versions", "/subjects/own-value", "/compatibility/subjects/own-value/versions"):
        assert await api.code("POST", path, json=body, headers=ALICE) == 40301
    for way in (
        {"schema_id": SECRET},
        {"subject": "secret-value"},
        {"subject": "new", "type": "AVRO", "schema": '"int"'},
    ):
        assert (await api.write("own", json={"value": {"data": {}, **way}}, headers=ALICE)).status == 403
    await api.write("own", data=prefix_of(SECRET), headers=ALICE | {"Content-Type": "application/octet-stream"})
    assert ["hidden" in str(await api.decoded("own", headers=user)) for user in (ROOT, ALICE)] == [True, False]


async def test_the_schemas_that_refer_to_a_version_are_listed_only_for_their_readers(api):
    await api.register("own-Part", record(name="Part"), headers=ROOT)
    await api.register("secret-key", record(("a", "Part")), references=reference("own-Part"), headers=ROOT)
    path = "/subjects/own-Part/versions/1/referencedby"
    assert [len(await api.ok("GET", path, headers=user)) for user in (ROOT, ALICE)] == [1, 0]


async def test_only_an_administrator_of_the_cluster_chooses_ids(api):
    await api.ok("PUT", "/mode/own-key", json={"mode": "IMPORT"}, headers=ROOT)
    assert (await api.try_register("own-key", "int", id=2**31 - 1, headers=ALICE)).status == 403


async def test_the_owner_of_a_topic_sets_any_mode_of_its_subjects_but_import(api):
    node = api.cluster.running_nodes[0]
    await set_acls(node, *node.image.access.acls, allow("alice", Operation.ALL, ResourceType.TOPIC, "managed"))
    for mode, status in ("READONLY", 200), ("IMPORT", 403):
        assert (await api("PUT", "/mode/managed-key", json={"mode": mode}, headers=ALICE)).status == status


async def test_a_change_is_logged_with_its_client_and_a_repetition_is_not(api, monkeypatch):
    logged = []
    monkeypatch.setattr(
        "broker.access.changes._log", type("Log", (), {"info": lambda _, **fields: logged.append(fields)})
    )
    for schema in ("int", "int", "string"):
        await api.try_register("own-Other", schema, headers=ALICE)
    assert [(one["principal"], one["subject"], one["outcome"]) for one in logged] == [
        ("User:alice", "own-Other", outcome) for outcome in ("done", "INCOMPATIBLE")
    ]


async def test_the_types_of_an_external_registry_are_only_for_readers_and_writers(api, monkeypatch):
    node = api.cluster.running_nodes[0]
    await api.ok("GET", f"{C}/topics/own/schemas/{OWN}/types", headers=ALICE)  # the node now keeps the schema
    monkeypatch.setattr(node.schemas, "is_foreign", True)
    for operation, status in ((Operation.DESCRIBE, 403), (Operation.READ, 200), (Operation.WRITE, 200)):
        topic = operation.name.lower()
        await api.cluster.create(topic)
        await set_acls(node, allow("alice", operation, ResourceType.TOPIC, topic))
        assert (await api("GET", f"{C}/topics/{topic}/schemas/{OWN}/types", headers=ALICE)).status == status
    await set_acls(node, *(allow("alice", one, ResourceType.TOPIC, "own") for one in (Operation.READ, Operation.WRITE)))
