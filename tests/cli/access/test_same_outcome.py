"""The command, HTTP and Kafka's API refuse the same bad ACLs, bad quotas and lock-outs, since the node decides."""

import asyncio
from contextlib import closing
from typing import NamedTuple

import pytest
from structlog.testing import capture_logs

from api.http.settings import HttpSettings
from broker.access.listener_security import ListenerSecurity, SaslMechanism
from cli.main import run
from metadata.access.acl_filter import acl_of_codes
from metadata.access.acls import Operation, PatternType, Permission, ResourceType
from metadata.requests import AlterAclsRequest
from tests.api.http.harness.logins import basic
from tests.api.kafka.harness.raw_client import RawClient
from tests.api.kafka.login.logins import create_user, log_in
from tests.clusters import RealCluster
from wire.messages import ApiKey
from wire.messages import alter_client_quotas as quotas
from wire.messages import alter_user_scram_credentials as scram
from wire.messages.create_acls import AclCreation, CreateAclsRequest
from wire.messages.delete_acls import DeleteAclsFilter, DeleteAclsRequest

pytestmark = pytest.mark.ci
C = "/v3/clusters/-"


class Acl(NamedTuple):
    resource_name: str = "cards"
    principal: str = "User:alice"
    host: str = "*"
    resource_type: str = "TOPIC"
    operation: str = "READ"
    permission: str = "DENY"
    pattern_type: str = "LITERAL"

    @property
    def codes(self):
        kind, pattern = ResourceType[self.resource_type], PatternType[self.pattern_type]
        return kind, pattern, Operation[self.operation], Permission[self.permission]

    @property
    def words(self):
        name = self.resource_name + "*" * (self.pattern_type == "PREFIXED")
        resource = {"TOPIC": [name], "GROUP": ["-g", name], "CLUSTER": ["--cluster"]}[self.resource_type]
        options = ["--deny"] * (self.permission == "DENY") + ["--literal"] * self.resource_name.endswith("-*")
        return [self.principal, self.operation.lower(), *resource, "--host", self.host, *options]


class Interfaces:
    """Sends a change in three ways, as the administrator carol. Each method returns the three errors, or ""."""

    def __init__(self, cluster, kafka, capfd):
        self.node = cluster.nodes[0].node
        self.url = cluster.url("")
        self._cluster = cluster
        self._kafka = kafka
        self._capfd = capfd

    async def command(self, *words):
        code = await asyncio.to_thread(run, ["-b", self.url, "--user", "carol", *words])
        printed = self._capfd.readouterr().err
        return printed if code else ""

    async def http(self, method, path, body=None, **query):
        url = self._cluster.url(C + path)
        async with self._cluster.client.request(
            method, url, json=body, params=query, headers=basic("carol")
        ) as response:
            assert response.status < 500
            return (await response.json())["message"] if response.status >= 400 else ""

    async def add(self, acl):
        kind, pattern, operation, permission = acl.codes
        creation = AclCreation(kind, acl.resource_name, pattern, acl.principal, acl.host, operation, permission)
        return [
            await self.command("acl", "grant", *acl.words),
            await self.http("POST", "/acls", acl._asdict()),
            (await self._kafka.ask(ApiKey.CREATE_ACLS, CreateAclsRequest([creation]))).results[0].error_message or "",
        ]

    async def remove(self, acl):
        kind, pattern, operation, permission = acl.codes
        selected = DeleteAclsFilter(kind, acl.resource_name, pattern, acl.principal, acl.host, operation, permission)
        return [
            await self.command("acl", "revoke", *acl.words),
            await self.http("DELETE", "/acls", **acl._asdict()),
            (await self._kafka.ask(ApiKey.DELETE_ACLS, DeleteAclsRequest([selected]))).filter_results[0].error_message,
        ]

    async def limit(self, kind, name):
        key, option = (
            ("connection_creation_rate", "--connections") if kind == "ip" else ("producer_byte_rate", "--write")
        )
        whom = {"user": [], "client-id": ["--client"], "ip": ["--address"]}[kind]
        alteration = quotas.QuotaAlteration(
            [quotas.AlteredQuotaEntity(kind, name)], [quotas.QuotaOperation(key, 1000.0, remove=False)]
        )
        change = {"entity": {kind.replace("-", "_"): name}, "limits": {key: 1000}}
        errors = [
            await self.command("quota", "set", *whom, name, option, "1000"),
            await self.http("POST", "/quotas:alter", {"data": [change]}),
        ]
        answer = await self._kafka.ask(ApiKey.ALTER_CLIENT_QUOTAS, quotas.AlterClientQuotasRequest([alteration]))
        return [*errors, answer.entries[0].error_message or ""]

    async def delete(self, user):
        deletions = [scram.ScramCredentialDeletion(user, mechanism) for mechanism in (1, 2)]
        request = scram.AlterUserScramCredentialsRequest(deletions, [])
        return [
            await self.command("user", "delete", user, "--yes"),
            await self.http("DELETE", f"/users/{user}"),
            (await self._kafka.ask(ApiKey.ALTER_USER_SCRAM_CREDENTIALS, request)).results[0].error_message,
        ]


ADMINISTRATOR = Acl("kafka-cluster", "User:carol", resource_type="CLUSTER", operation="ALL", permission="ALLOW")


@pytest.fixture
async def ways(tmp_path, monkeypatch, capfd):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("KRAFT_PASSWORD", "carol")
    settings = ["authorizer.class.name=kafka.Authorizer", "super.users=User:root"]
    security = {"CLIENTS": ListenerSecurity(mechanisms=(SaslMechanism.PLAIN,))}
    with capture_logs():
        async with RealCluster(tmp_path, settings=settings, http=HttpSettings(), security=security) as cluster:
            node = cluster.nodes[0].node
            for name in ("carol", "alice"):
                await create_user(node, name, name)
            acl = acl_of_codes(*ADMINISTRATOR.codes, name="kafka-cluster", principal="User:carol", host="*")
            await node.admin(AlterAclsRequest(added=(acl,)), timeout_s=5)
            with closing(await RawClient.connect(cluster.nodes[0].clients.port)) as kafka:
                await log_in(kafka, "carol", "carol")
                yield Interfaces(cluster, kafka, capfd)


REFUSED = [
    ("add", [Acl(host="localhost")], "127.0.0.1"),
    ("add", [Acl(host="0.0.0.0")], "for any address, write *"),
    ("add", [Acl(host="0.0.0.0/0")], "for any address, write *"),
    ("add", [Acl(host="10.0.0.0/8")], "one rule for each address"),
    ("add", [Acl(host="10.0.0.*")], "one rule for each address"),
    ("add", [Acl(host="10.0.0.1,10.0.0.2")], "one rule for each address"),
    ("add", [Acl("*-cards")], "the only patterns are a prefix"),
    ("add", [Acl("pay-*")], "write 'pay-' with the pattern type PREFIXED"),
    ("add", [Acl("*", pattern_type="PREFIXED")], "write * with the pattern type LITERAL"),
    ("add", [Acl("cards,pay")], "such as 'cards'"),
    ("add", [Acl("cards ")], "characters of a-z"),
    ("add", [Acl(principal="user:alice")], "write User:alice"),
    ("add", [Acl(principal="Group:sales")], "name each user"),
    ("add", [Acl(principal="User:alice,User:bob")], "name each by itself"),
    ("add", [Acl(principal="User:root")], "super.users"),
    ("limit", ["user", "*"], "the default quota"),
    ("limit", ["user", "User:alice"], "write 'alice'"),
    ("limit", ["ip", "0.0.0.0"], "the default quota"),
    ("limit", ["ip", "::ffff:10.0.0.1"], "write 10.0.0.1"),
    ("limit", ["ip", "10.0.0.0/8"], "as in 10.0.0.7"),
    ("add", [ADMINISTRATOR._replace(principal="User:*", operation="ALTER", permission="DENY")], "locked out"),
    ("add", [ADMINISTRATOR._replace(host="127.0.0.1", permission="DENY")], "locked out"),
    ("remove", [ADMINISTRATOR], "locked out"),
    ("delete", ["carol"], "locked out"),
]
LEGAL_BUT_UNLIKELY = [
    ("add", [Acl("*-workers", resource_type="GROUP")], "no pattern"),
    ("add", [Acl("a,b", resource_type="GROUP")], "no list"),
    ("add", [Acl(principal="User:ali*")], "no pattern"),
    ("add", [Acl(principal="User:alice,bob")], "no list"),
    ("add", [Acl(principal="User:alice ")], "write 'alice'"),
    ("add", [Acl(principal="User:Alice")], "write 'alice'"),
    ("add", [Acl(principal="User:CN=alice, O=Shop")], "write 'CN=alice,O=Shop'"),
    ("limit", ["client-id", "*"], "the default quota"),
    ("limit", ["user", "shop-*"], "the default quota"),
]


async def test_every_interface_refuses_the_same_and_shows_what_works(ways):
    before = ways.node.image.access
    for method, arguments, advice in REFUSED:
        errors = await getattr(ways, method)(*arguments)
        assert [advice in (error or "") for error in errors] == [True] * 3, (arguments, errors)
        assert ways.node.image.access == before, arguments
    for acl in (
        Acl("g", resource_type="GROUP", operation="WRITE"),
        ADMINISTRATOR._replace(operation="READ", permission="DENY"),
    ):
        assert all(await ways.add(acl))
    assert await ways.add(Acl(principal="User:CN=alice,O=Shop", host="::1")) == [""] * 3
    assert await ways.limit("user", "alice") == [""] * 3


async def test_only_kafkas_api_takes_an_unlikely_name_without_a_mark(ways):
    for method, arguments, advice in LEGAL_BUT_UNLIKELY:
        command, http, kafka = await getattr(ways, method)(*arguments)
        assert (advice in command, advice in http, "literal" in http, kafka) == (True, True, True, ""), arguments
    assert await ways.command("acl", "grant", "a,b", "read", "-g", "pay-*", "--literal") == ""
    assert await ways.http("POST", "/acls", Acl(principal="User:ali*")._asdict(), literal="true") == ""
    assert await ways.command("quota", "set", "--client", "app-*", "--write", "1000", "--literal") == ""
    assert await ways.http("POST", "/acls", Acl(host="localhost")._asdict(), literal="true")


async def test_only_kafkas_api_stores_an_allowing_acl_that_never_applies(ways):
    assert list(map(bool, await ways.add(Acl(host="localhost", permission="ALLOW")))) == [True, True, False]


async def test_a_lockout_in_a_later_part_of_a_large_change_refuses_all_parts(ways):
    lockout = ADMINISTRATOR._replace(permission="DENY")
    acls = [*(Acl(f"topic-{number}")._asdict() for number in range(1000)), lockout._asdict()]
    assert "locked out" in await ways.http("POST", "/acls:batch", {"data": acls})
    assert len(ways.node.image.access.acls) == 1


@pytest.mark.parametrize(
    "words",
    [
        ("acl", "revoke", "carol", "admin"),
        ("acl", "grant", "*", "all", "--cluster", "--deny"),
        ("user", "delete", "carol", "alice"),
    ],
)
async def test_the_command_can_force_a_lockout(ways, words):
    assert await ways.command(*words, "--force", "--yes") == ""
    assert await ways.http("GET", "/acls")


async def test_kafka_configs_changes_both_mechanisms_of_the_user_who_runs_it(ways, tmp_path):
    login = "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.username=carol\nsasl.password=carol\n"
    (tmp_path / "carol.properties").write_text(login)
    before = ways.node.image.access.users["carol"]
    server = ("--bootstrap-server", ways.url, "--entity-type", "users", "--entity-name", "carol")
    server += ("--command-config", "carol.properties")
    both = "SCRAM-SHA-512=[password=new],SCRAM-SHA-256=[password=new]"
    assert await asyncio.to_thread(run, ["shims", "kafka-configs", *server, "--alter", "--add-config", both]) == 0
    after = ways.node.image.access.users["carol"]
    assert [after[mechanism] != credential for mechanism, credential in before.items()] == [True, True]
