"""The administrator keeps access while a container's variables turn ACLs on and off (S35)."""

import asyncio
import signal
import subprocess
from contextlib import closing
from pathlib import Path

import pytest

from tests.api.http.harness.logins import basic
from tests.api.kafka.harness.raw_client import RawClient
from tests.faults.conftest import Form
from tests.faults.harness.clients.client import Client
from tests.faults.harness.cluster import KRAFT, Node
from tests.faults.harness.rolling_restarts import ask
from tests.faults.harness.upgrades import RELEASE_OF_VERSION_14, unpack
from tests.waiting import wait_until
from wire.errors import ErrorCode
from wire.messages import ApiKey
from wire.messages.describe_acls import DescribeAclsRequest

STRICT = {
    "KAFKA_AUTHORIZER_CLASS_NAME": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "KAFKA_SUPER_USERS": "User:admin",
}
EVERYONE = {"KAFKA_ALLOW_EVERYONE_IF_NO_ACL_FOUND": "true"}


def may_list_acls(node: Node, user: str) -> bool:
    with Client(node.host, node.port, timeout_s=30, headers=basic(user)) as client:
        status = client.get("/v3/clusters/-/acls").status
    assert status in (200, 403)
    return status == 200


async def is_open_to_kafka_clients(node: Node) -> bool:
    with closing(await RawClient.connect(node.kafka_port)) as client:
        response = await client.ask(ApiKey.DESCRIBE_ACLS, DescribeAclsRequest())
    return response.error_code != ErrorCode.CLUSTER_AUTHORIZATION_FAILED


@pytest.mark.long
@pytest.mark.suite("upgrades")
def test_s35_acls_are_enforced_from_the_first_restart_to_the_last(form: Form, monkeypatch: pytest.MonkeyPatch):
    cluster = form(3)
    nodes = list(cluster.nodes.values())
    for user in ("admin", "guest"):
        ask(cluster[1], "POST", "/users", {"user_name": user, "password": user}, status=(201,))
    monkeypatch.setenv("KRAFT_PASSWORD", "admin")
    cluster.login = ("--user", "admin")

    def restart(node_id: int, environment: dict[str, str], *, open_ids: list[int]) -> None:
        restarted = cluster[node_id]
        restarted.signal(signal.SIGTERM)
        wait_until(lambda: not restarted.is_running(), f"node {node_id} has stopped")
        restarted.environment = environment
        restarted.start()
        cluster.wait_ready()

        def has_settled() -> bool:
            assert all(may_list_acls(node, "admin") for node in nodes)
            return [node.node_id for node in nodes if may_list_acls(node, "guest")] == open_ids

        wait_until(has_settled, f"only the nodes {open_ids} are open")
        assert [node.node_id for node in nodes if asyncio.run(is_open_to_kafka_clients(node))] == open_ids

    restart(1, STRICT, open_ids=[])
    assert "authorizer.class.name (set on node 1; not set on nodes 2 and 3)" in cluster.kraft("acl", "enforce")
    restart(3, STRICT, open_ids=[])
    restart(2, STRICT | EVERYONE, open_ids=[])
    restart(2, {}, open_ids=[])
    restart(1, {}, open_ids=[])
    restart(3, {}, open_ids=[1, 2, 3])


@pytest.mark.long
@pytest.mark.suite("upgrades")
def test_doctor_names_what_will_stop_working_before_a_node_is_restarted(
    form: Form, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
):
    settings = (
        "principal.builder.class=com.example.Principals",
        "sasl.oauthbearer.jwks.endpoint.url=file:/no/keys",
        "super.users=User:admin,User:ops",
        "listener.security.protocol.map=PLAINTEXT:SASL_PLAINTEXT",
    )
    with monkeypatch.context() as of_older:
        of_older.setenv("PYTHONPATH", unpack(RELEASE_OF_VERSION_14, tmp_path / "older"))
        cluster = form(1, *settings)
    ended = subprocess.run([KRAFT, "doctor", "-c", cluster[1].config_file], capture_output=True, text=True, check=False)
    said = " ".join(ended.stdout.split())
    assert (ended.returncode, said.count("does not start with this")) == (5, 3), said
    for text in (
        "principal.builder.class=com.example.Principals",
        "expected.issuer is not set",
        "super.users has a name that matches nobody",
    ):
        assert text in said
