"""ACLs and the state of access control over HTTP, as Confluent's REST API has them."""

from base64 import b64encode
from contextlib import asynccontextmanager

import aiohttp
import pytest
from structlog.testing import capture_logs

from api.http.settings import HttpSettings
from broker.access.identity import Identity
from metadata.access.access_state import AccessControl
from metadata.access.acls import Operation, ResourceType
from metadata.access.scram import credentials_of
from metadata.requests import AlterUserRequest
from tests.clusters import RealCluster
from tests.waiting import until

C = "/v3/clusters/-"
ALICE = Identity("User:alice", "10.0.0.1")
ACL = {
    "resource_type": "TOPIC",
    "resource_name": "orders",
    "pattern_type": "LITERAL",
    "principal": "User:alice",
    "host": "*",
    "operation": "WRITE",
    "permission": "ALLOW",
}
EVERY = "resource_type=ANY&pattern_type=ANY&operation=ANY&permission=ANY"


class Client:
    """Requests to one node; returns status and body."""

    def __init__(self, session, one):
        self.session = session
        self.node = one.node
        self.url = f"http://127.0.0.1:{one.http.port}"

    async def __call__(self, method, path, body=None):
        async with self.session.request(method, self.url + path, json=body) as response:
            self.headers = response.headers
            return response.status, await response.json() if response.content_type == "application/json" else None

    async def acls(self, query=""):
        status, body = await self("GET", f"{C}/acls?{query}")
        assert status == 200
        return [(one["resource_name"], one["principal"]) for one in body["data"]]


@asynccontextmanager
async def clients(folder, size, *settings):
    async with (
        RealCluster(folder, size, settings, http=HttpSettings()) as cluster,
        aiohttp.ClientSession() as session,
    ):
        yield [Client(session, one) for one in cluster.nodes]


@pytest.fixture
async def client(tmp_path):
    async with clients(tmp_path, 1) as (one,):
        yield one


async def test_acls_are_created_found_and_deleted(client):
    await client("PUT", f"{C}/access-control", {"control": "report"})
    assert await client("POST", f"{C}/acls", ACL) == (201, None)
    link = client.headers["Location"]
    others = [
        ACL | {"principal": "User:bob", "permission": "deny"},
        ACL | {"resource_name": "or", "pattern_type": "PREFIXED"},
    ]
    assert await client("POST", f"{C}/acls:batch", {"data": others}) == (201, None)
    assert sorted(await client.acls()) == [("or", "User:alice"), ("orders", "User:alice"), ("orders", "User:bob")]
    assert await client.acls("resource_name=orders&principal=User:alice") == [("orders", "User:alice")]
    assert len(await client.acls("resource_type=topic&pattern_type=match&resource_name=orders")) == 3
    status, found = await client("GET", link.removeprefix(client.url))
    assert (status, len(found["data"])) == (200, 1)
    assert ACL.items() <= found["data"][0].items()
    assert (found["data"][0]["metadata"]["self"], found["data"][0]["kind"]) == (link, "KafkaAcl")
    status, removed = await client("DELETE", f"{C}/acls?{EVERY}&principal=User:alice")
    assert (status, sorted(one["resource_name"] for one in removed["data"])) == (200, ["or", "orders"])
    assert await client.acls() == [("orders", "User:bob")]


@pytest.mark.sampled(2)
@pytest.mark.parametrize(
    ("changed", "named"),
    [
        ({"resource_type": "ANY"}, "resource_type"),
        ({"pattern_type": "MATCH"}, "pattern_type"),
        ({"operation": "FLY"}, "operation"),
        ({"principal": "alice"}, "User:alice"),
        ({"resource_name": ""}, "resource name"),
        ({"host": ""}, "host"),
        ({"resource_type": "CLUSTER"}, "kafka-cluster"),
        ({"extra": "1"}, "extra"),
    ],
)
async def test_an_invalid_acl_is_refused_with_its_reason(client, changed, named):
    status, error = await client("POST", f"{C}/acls:batch", {"data": [ACL, ACL | changed]})
    assert (status, error["error_code"]) == (400, 40002)
    assert named in error["message"]
    assert await client.acls() == []


async def test_a_filter_that_could_delete_too_much_must_be_complete(client):
    await client("PUT", f"{C}/access-control", {"control": "report"})
    await client("POST", f"{C}/acls", ACL)
    status, error = await client("DELETE", f"{C}/acls?principal=User:bob")
    assert status == 400
    assert "resource_type" in error["message"]
    for empty in ("principal=", "resource_name=", "host=", "host"):
        status, error = await client("DELETE", f"{C}/acls?{EVERY}&{empty}")
        assert (status, "is empty" in error["message"]) == (400, True)
    assert (await client("DELETE", f"{C}/acls?{EVERY.replace('operation=ANY', 'operation=')}"))[0] == 400
    assert (await client("GET", f"{C}/acls?operation=FLY"))[0] == 400
    assert (await client("GET", f"{C}/acls?user=alice"))[0] == 400
    assert await client.acls() == [("orders", "User:alice")]


async def test_a_check_names_the_acl(client):
    asked = f"{C}/acls:check?principal=User:alice&operation=describe&resource_name=orders"
    status, answer = await client("GET", asked)
    assert (status, answer["is_allowed"], answer["is_allowed_by_acls"], answer["acl"]) == (200, True, False, None)
    await client("PUT", f"{C}/access-control", {"control": "report"})
    await client("POST", f"{C}/acls", ACL)
    _, answer = await client("GET", asked)
    assert (answer["is_allowed_by_acls"], answer["acl"]["operation"], answer["access_control"]) == (
        True,
        "WRITE",
        "report",
    )
    assert (await client("GET", f"{C}/acls:check?principal=User:alice"))[0] == 400


async def test_a_user_who_switches_access_control_on_can_switch_it_off_again(client):
    path = f"{C}/access-control"
    assert (await client("GET", path))[1]["control"] == "off"
    assert (await client("PUT", path, {"control": "report"}))[1]["control"] == "report"
    status, error = await client("PUT", path, {"control": "on"})
    assert (await client("GET", path))[1]["refusals"] == [], "the report does not list the requests for it"
    assert (status, error["error_code"]) == (409, 40903)
    assert "kraft acl grant NAME admin" in error["message"]
    administrator = {"resource_type": "CLUSTER", "resource_name": "kafka-cluster", "operation": "ALTER"}
    await client("POST", f"{C}/acls", ACL | administrator | {"principal": "User:ANONYMOUS"})
    assert (await client("PUT", path, {"control": "on"}))[1]["control"] == "on"
    assert (await client("PUT", path, {"control": "off"}))[1]["control"] == "off"
    assert (await client("PUT", path, {"control": "perhaps"}))[0] == 400


async def test_super_users_are_shown_only_to_a_client_that_may_read_the_settings(tmp_path):
    path = f"{C}/access-control"
    async with clients(tmp_path, 1, "super.users=User:root;User:ops") as (client,):
        _, shown = await client("GET", path)
        assert (shown["super_users"], shown["login_methods"]) == (["User:ops", "User:root"], [])
        await client("POST", f"{C}/users", {"user_name": "root", "password": "a password"})
        await client("PUT", path, {"control": "report"})
        administrator = {"resource_type": "CLUSTER", "resource_name": "kafka-cluster", "operation": "ALTER"}
        await client("POST", f"{C}/acls", ACL | administrator | {"principal": "User:ANONYMOUS"})
        _, shown = await client("PUT", path, {"control": "on"})
        assert (shown["super_users"], shown["login_methods"]) == (None, ["password"])


@pytest.mark.ci
async def test_every_node_shows_the_refusals_of_all(tmp_path):
    async with clients(tmp_path, 3) as (first, second, third):
        await first("PUT", f"{C}/access-control", {"control": AccessControl.REPORT})
        await until(lambda: second.node.authorizer.control is AccessControl.REPORT)
        for client, name in ((first, "orders"), (second, "orders"), (second, "bills")):
            assert client.node.authorizer.may(ALICE, Operation.READ, ResourceType.TOPIC, name)
        _, shown = await third("GET", f"{C}/access-control")
        hers = [one for one in shown["refusals"] if one["principal"] == "User:alice"]
        counts = [(one["operation"], one["resource_type"], one["name"], one["count"]) for one in hers]
        assert counts == [("READ", "TOPIC", "orders", 2), ("READ", "TOPIC", "bills", 1)]
        await first("POST", f"{C}/acls", ACL | {"operation": "READ"})
        _, shown = await first("GET", f"{C}/access-control")
        assert [one["name"] for one in shown["refusals"] if one["principal"] == "User:alice"] == ["bills"], (
            "what is missing"
        )


async def test_a_wrong_password_is_logged_without_unknown_names(client):
    credentials = credentials_of("right", salt=b"0" * 16)
    await client.node.admin(AlterUserRequest(name="alice", credentials=credentials), timeout_s=5)
    with capture_logs() as events:
        for user in ("alice", "hunter2"):
            login = {"Authorization": "Basic " + b64encode(f"{user}:wrong".encode()).decode()}
            async with client.session.get(f"{client.url}{C}/topics", headers=login) as response:
                assert response.status == 401
    failed = [one for one in events if one["event"] == "login failed"]
    assert [one["user"] for one in failed] == ["alice", None]
    assert "hunter2" not in str(events)
