"""Real nodes of which one has a laxer file: whom it lets in, and what the commands say about it (S35)."""

import asyncio
import json
import time
from contextlib import closing
from types import SimpleNamespace

import pytest

from api.http.settings import HttpSettings
from api.kafka.rights.rights import Rights as KafkaRights
from broker.access.identity import Identity
from broker.controller.registration import Registration
from cli.membership.join import prepare
from cli.terminal.invocation import Invocation
from metadata.access.acls import Operation, ResourceType
from metadata.access.file_access import access_files
from tests.api.http.harness.logins import basic
from tests.api.http.harness.queues import run_command
from tests.api.kafka.harness.raw_client import RawClient
from tests.broker.access.token_issuer import RSA, key_set, signed
from tests.broker.other_files import nodes_with
from tests.clusters import RealCluster
from tests.waiting import until
from wire.errors import ErrorCode
from wire.messages import ApiKey
from wire.messages.describe_acls import DescribeAclsRequest

ON = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer"
STRICT = (ON, "super.users=User:admin")
EVERYONE = "allow.everyone.if.no.acl.found=true"
ADMIN = basic("admin")
GRANT = {
    "resource_type": "TOPIC",
    "resource_name": "payroll",
    "pattern_type": "LITERAL",
    "principal": "User:guest",
    "host": "*",
    "operation": "READ",
    "permission": "ALLOW",
}


async def status(cluster, node_id, method, path, body=None, login=None):
    url = cluster.url(f"/v3/clusters/-{path}", node=node_id)
    async with cluster.client.request(method, url, json=body, headers=login) as response:
        return response.status


async def all_have_stated(cluster):
    nodes = cluster.running_nodes
    await until(lambda: all(len(access_files(node.image.file_defaults)) == len(nodes) for node in nodes))


async def create_admin(cluster, *, through):
    await until(lambda: all(node.image.access.secret for node in cluster.running_nodes))
    assert await status(cluster, through, "POST", "/users", {"user_name": "admin", "password": "admin"}) == 201
    await until(lambda: all(node.image.access.users for node in cluster.running_nodes))


@pytest.fixture
def kraft(capfd, monkeypatch, tmp_path):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("KRAFT_PASSWORD", "admin")
    return lambda cluster, *words: run_command(SimpleNamespace(cluster=cluster), capfd, "--user", "admin", *words)


async def test_a_node_without_the_authorizer_refuses_what_the_others_refuse(tmp_path):
    async with nodes_with(tmp_path, (), STRICT, STRICT) as cluster:
        await all_have_stated(cluster)
        with closing(await RawClient.connect(cluster.members[1].clients.port)) as earlier_connection:
            await create_admin(cluster, through=1)
            response = await earlier_connection.ask(ApiKey.DESCRIBE_ACLS, DescribeAclsRequest())
        assert response.error_code == ErrorCode.CLUSTER_AUTHORIZATION_FAILED
        assert await status(cluster, 1, "POST", "/acls", GRANT) == 401
        assert await status(cluster, 1, "POST", "/acls", GRANT, ADMIN) == 201
        locks_out = await status(cluster, 1, "PUT", "/access-control", {"control": "on"}, ADMIN)
        assert locks_out == 409, "a stored mode would end the use of the other nodes' super users"
        assert cluster.running_nodes[0].image.access.control is None

        for member in cluster.nodes:
            await member.stop()
        await cluster.start_node(1)  # it has no quorum, and only its stored metadata
        assert await status(cluster, 1, "GET", "/acls") == 401
        assert await status(cluster, 1, "GET", "/health", login=ADMIN) == 200


async def test_a_refused_cluster_operation_names_the_borrowed_file_only_to_a_user(tmp_path):
    async with nodes_with(tmp_path, (), (), (ON,)) as cluster:
        await all_have_stated(cluster)
        await create_admin(cluster, through=1)

        async def refusal(node_id, path, login):
            url = cluster.url(f"/v3/clusters/-{path}", node=node_id)
            async with cluster.client.get(url, headers=login) as response:
                assert response.status in (401, 403)
                return (await response.json())["message"]

        named = "the file of node 3 sets authorizer.class.name"
        assert named in await refusal(1, "/health", ADMIN)
        assert "authorizer" not in await refusal(1, "/health", None)
        assert "authorizer" not in await refusal(1, "/topics/payroll", ADMIN)
        assert "authorizer" not in await refusal(3, "/health", ADMIN)

        listener = SimpleNamespace(context=SimpleNamespace(node=cluster.members[1].node))
        for principal, is_told in (("User:admin", True), ("User:ANONYMOUS", False)):
            rights = KafkaRights(SimpleNamespace(listener=listener, identity=Identity(principal, "127.0.0.1")))
            assert (named in str(rights.refusal(Operation.DESCRIBE, ResourceType.CLUSTER))) == is_told


@pytest.mark.ci
async def test_one_node_neither_allows_everyone_nor_takes_any_issuer(tmp_path):
    (tmp_path / "keys").write_text(json.dumps(key_set(("a", RSA))))
    tokens = f"sasl.oauthbearer.jwks.endpoint.url=file:{tmp_path}/keys", "sasl.oauthbearer.expected.audience=kafka"
    strict = (*STRICT, *tokens, "sasl.oauthbearer.expected.issuer=https://idp")
    async with nodes_with(
        tmp_path, (*STRICT, *tokens, EVERYONE, "sasl.oauthbearer.expected.issuer=*"), strict, strict
    ) as cluster:
        await all_have_stated(cluster)
        assert await status(cluster, 1, "POST", "/acls", GRANT) in (401, 403)
        with closing(await RawClient.connect(cluster.members[1].clients.port)) as client:
            response = await client.ask(ApiKey.DESCRIBE_ACLS, DescribeAclsRequest())
        assert response.error_code == ErrorCode.CLUSTER_AUTHORIZATION_FAILED
        for issuer, expected in (("https://idp", 200), ("https://another", 401)):
            token = signed(sub="robot", iss=issuer, iat=time.time(), exp=time.time() + 600)
            assert await status(cluster, 1, "GET", "/brokers", login={"Authorization": f"Bearer {token}"}) == expected
        notices = " ".join(cluster.running_nodes[1].health().notices)
        assert "(true on node 1; false on nodes 2 and 3), and it is ignored" in notices
        assert "the others take the issuer from the file of nodes 2 and 3" in notices


@pytest.mark.ci
async def test_a_new_node_serves_nobody_from_the_beginning_of_the_clusters_history(tmp_path, monkeypatch):
    cluster = RealCluster(tmp_path, 3, http=HttpSettings())
    may_register = asyncio.Event()
    register = Registration.register

    async def register_later(*arguments, **options):
        await may_register.wait()
        return await register(*arguments, **options)

    try:
        await asyncio.gather(cluster.start_node(1), cluster.start_node(2))
        await until(lambda: all(member.is_ready for member in cluster.nodes))
        monkeypatch.setattr(Registration, "register", register_later)
        new = await cluster.start_node(3)
        await until(lambda: new.node.image.brokers)
        assert await status(cluster, 3, "GET", "/topics") == 503
        may_register.set()
        await until(lambda: new.is_ready)
        assert await status(cluster, 3, "GET", "/topics") == 200
    finally:
        await cluster.__aexit__()


@pytest.mark.ci
async def test_the_commands_name_the_only_file_with_the_authorizer_and_what_its_removal_opens(tmp_path, kraft):
    async with nodes_with(tmp_path, (), (), STRICT) as cluster:
        await all_have_stated(cluster)
        await create_admin(cluster, through=1)
        assert await status(cluster, 1, "POST", "/acls", GRANT, ADMIN) == 201
        followed = "the others enforce ACLs by the file of node 3"
        code, output = await kraft(cluster, "doctor")
        assert (code, output.count("differ in authorizer.class.name"), followed in output) == (5, 1, True), output
        assert (await kraft(cluster, "backup", tmp_path / "enforced"))[0] == 0

        assert (await kraft(cluster, "broker", "drain", 3))[0] == 0
        await cluster.members.pop(3).leave()
        await until(lambda: cluster.running_nodes[0].image.brokers[3].fenced)
        assert f"{followed} (down" in (await kraft(cluster, "acl", "enforce"))[1]

        file = tmp_path / "new" / "server.properties"
        file.parent.mkdir()
        file.write_text(f"node.id=4\nnode.directory=.\ncontroller.quorum.voters={cluster.directories.voters}\n")
        invocation = Invocation(bootstrap_servers=cluster.url(""), user="admin")
        messages = await asyncio.to_thread(
            prepare, file, invocation, ["delete.topic.enable=false", "peer.listeners=127.0.0.1:1"]
        )
        assert set(STRICT) <= set(file.read_text().splitlines())
        assert "delete.topic.enable (one value on nodes 1, 2 and 3; another value on node 4)" in str(messages)

        code, output = await kraft(cluster, "broker", "remove", 3, "--timeout", 20)
        assert (code, "Without node 3, no file has authorizer.class.name" in output) == (0, True), output
        code, output = await kraft(cluster, "doctor")
        assert (code, output.count("has ACLs, but no node enforces them")) == (5, 1), output
        assert "Problem" not in (await kraft(cluster, "acl", "enforce", "off"))[1]
        assert (await kraft(cluster, "backup", tmp_path / "open"))[0] == 0

    for backup, anonymous_status in (("enforced", 401), ("open", 200)):
        async with nodes_with(tmp_path / f"from-{backup}", ("super.users=User:admin",)) as cluster:
            await create_admin(cluster, through=1)
            code, output = await kraft(cluster, "restore", tmp_path / backup, "-y")
            assert (code, "but NOT enforced" in output) == (0, backup == "open"), output
            assert await status(cluster, 1, "GET", "/acls") == anonymous_status
