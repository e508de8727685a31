"""`kraft acl` against a node: rights are granted, explained, taken back and applied in plain words."""

import asyncio
import sys
from typing import NamedTuple

import pytest
from structlog.testing import capture_logs

from api.http.settings import HttpSettings
from broker.access.identity import Identity
from cli.main import run
from metadata.access.access_state import AccessControl
from metadata.access.acls import Acl, AclEntry, Operation, PatternType, Permission, ResourcePattern, ResourceType
from metadata.access.client_quotas import QuotaEntity, QuotaKey
from metadata.requests import AlterAclsRequest, AlterClientQuotasRequest
from tests.api.kafka.harness.rights import allow, deny, set_acls
from tests.clusters import RealCluster

ACCOUNT = "system:serviceaccount:shop:app"
ANYBODY = Identity("User:zoe", "10.0.0.1")


class Ended(NamedTuple):
    code: int
    out: str
    err: str


class Cluster:
    """Runs `kraft` in a thread, while this loop runs the node."""

    def __init__(self, one, capfd):
        self.node = one.node
        self.address = f"127.0.0.1:{one.http.port}"
        self._capfd = capfd

    async def __call__(self, *arguments):
        server = [] if arguments[0] == "shims" else ["-b", self.address]
        code = await asyncio.to_thread(run, [*server, *arguments])
        sys.stdout.flush()
        captured = self._capfd.readouterr()
        return Ended(code, captured.out, captured.err)

    async def says(self, *arguments):
        """The lines of a command that succeeds."""
        ended = await self(*arguments)
        assert ended.code == 0, ended
        return ended.out.splitlines()


@pytest.fixture
def settings():
    """A cluster that enforces ACLs, which anonymous clients manage as super users."""
    return ["authorizer.class.name=kafka.Authorizer", "super.users=User:ANONYMOUS"]


@pytest.fixture
async def kraft(settings, tmp_path, monkeypatch, capfd):
    monkeypatch.chdir(tmp_path)
    with capture_logs():  # stdout has only what the command prints
        async with RealCluster(tmp_path, settings=settings, http=HttpSettings()) as cluster:
            yield Cluster(cluster.nodes[0], capfd)


@pytest.mark.ci
async def test_a_consumers_rights_from_grant_to_revoke(kraft):
    granted = ["bob may read topic orders.", "bob may read group billing."]
    assert await kraft.says("acl", "grant", "bob", "read", "orders", "-g", "billing") == granted
    assert await kraft.says("acl", "check", "bob", "read", "orders", "-g", "billing") == [
        "read topic orders: yes, since bob may read topic orders",
        "read group billing: yes, since bob may read group billing",
    ]
    refused = await kraft("acl", "check", "bob", "write", "orders")
    assert refused[:2] == (1, "write topic orders: no, since no ACL allows it\n")
    assert await kraft.says("acl", "revoke", "bob", "read", "orders") == ["Removed: bob may read topic orders."]
    assert (await kraft("acl", "revoke", "bob", "read", "orders")).code == 3
    assert len(await kraft.says("acl", "list")) == 2, "heading and group"


@pytest.mark.ci
async def test_what_denies_is_named(kraft):
    await kraft.says("acl", "grant", "*", "read,write", "orders-*")
    await kraft.says("acl", "grant", "dave", "write", "orders-eu", "--deny", "--host", "10.0.0.9")
    asked = ("acl", "check", "dave", "write", "orders-eu")
    assert await kraft.says(*asked) == ["write topic orders-eu: yes, since every user may write topic orders-*"]
    ended = await kraft(*asked, "--host", "10.0.0.9")
    assert (ended.code, ended.out.split(", ")[1]) == (1, "since dave may not write topic orders-eu from 10.0.0.9\n")


@pytest.mark.ci
async def test_revoke_says_what_remains(kraft):
    await kraft.says("acl", "grant", "alice", "write", "orders")
    await kraft.says("acl", "grant", "*", "write", "orders")
    ended = await kraft("acl", "revoke", "alice", "write", "orders", "-y")
    assert ended.err == "alice may still write topic orders, since every user may write topic orders.\n"


@pytest.mark.ci
async def test_all_rights_of_a_user_go_at_once_after_a_question(kraft):
    await kraft.says("acl", "grant", "alice", "write", "orders")
    await kraft.says("acl", "grant", "alice", "read", "news", "--host", "10.0.0.9")
    ended = await kraft("acl", "revoke", "alice")
    assert ended.code == 1
    assert "2 ACLs of alice" in ended.err
    assert len(await kraft.says("acl", "revoke", "alice", "-y")) == 2
    assert await kraft.says("acl", "list", "alice") == []


@pytest.mark.ci
async def test_revoking_all_on_a_topic_takes_every_operation(kraft):
    await kraft.says("acl", "grant", "alice", "write,read", "orders", "news")
    removed = await kraft.says("acl", "revoke", "alice", "all", "orders")
    assert removed == ["Removed: alice may read topic orders.", "Removed: alice may write topic orders."]


@pytest.mark.sampled(2)
@pytest.mark.parametrize(
    ("words", "reason"),
    [
        (("alice", "write"), "Name a resource"),
        (("alice", "fly", "orders"), "fly is not an operation"),
        (("alice", "write", "-g", "billing"), "no write for group billing, only read"),
        (("alice", "read,cluster-action", "orders"), "no cluster-action for topic orders"),
        (("alice", "admin", "orders"), "admin covers everything"),
    ],
)
async def test_words_without_a_meaning_are_refused(kraft, words, reason):
    ended = await kraft("acl", "grant", *words)
    assert ended.code == 2
    assert reason in ended.err
    assert await kraft.says("acl", "list") == []


@pytest.mark.ci
@pytest.mark.parametrize("settings", [[]])
async def test_from_open_to_closed(kraft):
    """Under `report` an operator sees what is missing, and cannot switch off their own access."""
    refused = await kraft("acl", "grant", "zoe", "write", "orders", "--deny")
    assert (refused.code, "kraft acl enforce report" in refused.err) == (4, True)
    assert (await kraft.says("acl", "check", "zoe", "write", "orders"))[0].startswith("write topic orders: yes, since")
    assert "Access control is off" in (await kraft.says("acl", "enforce"))[0]
    await kraft.says("acl", "enforce", "report")
    assert "it is denied, since no ACL allows it" in (await kraft.says("acl", "check", "zoe", "write", "orders"))[0]
    authorizer = kraft.node.authorizer
    assert authorizer.may(ANYBODY, Operation.WRITE, ResourceType.TOPIC, "orders")
    listed = [line.split() for line in await kraft.says("acl", "enforce")]
    assert ["zoe", "10.0.0.1", "write", "topic", "orders", "1"] in listed
    ended = await kraft("acl", "enforce", "on")
    assert ended.code == 4
    assert "could not switch access control off again" in ended.err
    await kraft.says("acl", "grant", "ANONYMOUS", "admin")
    await kraft.says("acl", "enforce", "on")
    assert AccessControl.ON is authorizer.control
    assert not authorizer.may(ANYBODY, Operation.WRITE, ResourceType.TOPIC, "orders")
    await kraft.says("acl", "enforce", "off")
    assert AccessControl.OFF is authorizer.control


@pytest.mark.ci
async def test_kafka_acls_prints_what_kafkas_tool_does(kraft):
    """The expected text is that of Kafka 4.3.1."""

    async def kafka_acls(*arguments):
        server = ("--bootstrap-server", f"http://{kraft.address}")
        return "\n".join(await kraft.says("shims", "kafka-acls", *server, *arguments))

    producer = ("--allow-principal", "User:zed", "--producer", "--topic", "t1")
    topic = "`ResourcePattern(resourceType=TOPIC, name=t1, patternType=LITERAL)`"
    assert await kafka_acls("--add", *producer) == (
        f"Adding ACLs for resource {topic}: \n"
        " \t(principal=User:zed, host=*, operation=WRITE, permissionType=ALLOW)\n"
        "\t(principal=User:zed, host=*, operation=DESCRIBE, permissionType=ALLOW)\n"
        "\t(principal=User:zed, host=*, operation=CREATE, permissionType=ALLOW)\n"
    )
    again = await kafka_acls("--add", "--allow-principal", "User:zed", "--operation", "Write", "--topic", "t1")
    pattern = topic.strip("`")
    entry = "(principal=User:zed, host=*, operation=WRITE, permissionType=ALLOW)"
    assert again == f"Acl (pattern={pattern}, entry={entry}) already exists."
    await kafka_acls("--remove", "--force", "--allow-principal", "User:zed", "--operation", "Create", "--topic", "t1")
    assert await kafka_acls("--list", "--topic", "t1x", "--resource-pattern-type", "match", "--topic", "t1") == (
        f"Current ACLs for resource {topic}:\n"
        "\t(principal=User:zed, host=*, operation=DESCRIBE, permissionType=ALLOW)\n"
        "\t(principal=User:zed, host=*, operation=WRITE, permissionType=ALLOW)\n"
    )
    await kafka_acls("--remove", "--force", *producer)
    assert await kafka_acls("--list") == ""
    await kafka_acls("--add", "--deny-principal", ACCOUNT, "--topic", "t1")
    assert f"principal=User:{ACCOUNT}," in await kafka_acls("--list", "--principal", ACCOUNT)
    await kafka_acls("--remove", "--force", "--deny-principal", ACCOUNT, "--topic", "t1")
    assert await kafka_acls("--list") == ""


@pytest.mark.sampled(2)
@pytest.mark.parametrize(
    ("options", "reason"),
    [
        ("--add --topic t", "--allow-principal"),
        ("--add --allow-principal zed --topic t", "principalType:principalName"),
        ("--add --allow-principal User:z", "at least one resource"),
        ("--add --allow-principal User:z --operation Read --cluster", "ResourceType CLUSTER only supports"),
        ("--add --allow-principal User:z --topic t --resource-pattern-type match", "not valid when adding"),
        ("--add --allow-principal User:z --producer --topic t --operation Read", "with --operation"),
        ("--topic t", "exactly one action"),
    ],
)
async def test_kafka_acls_refuses_what_kafkas_tool_refuses(kraft, options, reason):
    server = ("--bootstrap-server", f"http://{kraft.address}")
    ended = await kraft("shims", "kafka-acls", *server, *options.split())
    assert ended.code == 2, ended
    assert reason in ended.err, ended


async def test_kafka_acls_finds_its_cluster_in_the_environment(kraft, monkeypatch):
    monkeypatch.setenv("KRAFT_BOOTSTRAP_SERVER", kraft.address)
    await kraft.says("shims", "kafka-acls", "--add", "--allow-principal", "User:zed", "--topic", "t1")
    assert "zed" in (await kraft("acl", "list")).out


@pytest.mark.ci
async def test_a_name_with_colons_means_that_user(kraft):
    await kraft.says("acl", "grant", "*", "write", "orders")
    await kraft.says("acl", "grant", ACCOUNT, "write", "orders", "--deny")
    for name in (ACCOUNT, f"User:{ACCOUNT}"):
        assert (await kraft("acl", "check", name, "write", "orders")).code == 1
        assert (await kraft.says("acl", "list", name))[1].split()[0] == ACCOUNT
    await kraft.says("acl", "revoke", ACCOUNT, "write", "orders", "--deny")
    await kraft.says("acl", "check", f"User:{ACCOUNT}", "write", "orders")
    assert "counts as the name of one user" in (await kraft("acl", "grant", "user:bob", "write", "orders")).err


@pytest.mark.ci
async def test_a_stored_acl_without_a_type_gives_no_right_and_is_named_until_it_is_revoked(kraft):
    entry = AclEntry(ACCOUNT, "*", Operation.WRITE, Permission.ALLOW)
    stored = tuple(Acl(ResourcePattern(ResourceType.TOPIC, PatternType.LITERAL, name), entry) for name in "ab")
    await kraft.node.admin(AlterAclsRequest(added=stored), timeout_s=5)
    assert (await kraft("acl", "check", ACCOUNT, "write", "a")).code == 1
    listed = await kraft("acl", "list", ACCOUNT)
    assert listed.out.count("unmatched") == 2
    assert "2 ACLs can never apply" in listed.err
    assert ACCOUNT in (await kraft("doctor")).out
    await kraft.says("acl", "revoke", ACCOUNT, "write", "b")
    await kraft.says("acl", "grant", ACCOUNT, "write", "a")
    removed = await kraft.says("acl", "revoke", ACCOUNT, "--unmatched", "--yes")
    assert removed == [f"Removed: {ACCOUNT} (no user) may write topic a."]
    await kraft.says("acl", "check", ACCOUNT, "write", "a")
    assert (await kraft("acl", "list")).err == ""


@pytest.mark.ci
async def test_stored_rules_that_never_apply_are_marked_and_can_be_deleted(kraft):
    def deny(name, host):
        entry = AclEntry("User:alice", host, Operation.READ, Permission.DENY)
        return Acl(ResourcePattern(ResourceType.TOPIC, PatternType.LITERAL, name), entry)

    stored = (deny("pay-*", "*"), deny("cards", "localhost"), deny("cards", "*"))
    await kraft.node.admin(AlterAclsRequest(added=stored), timeout_s=5)
    quota = (QuotaEntity("User:alice"), {QuotaKey.PRODUCER_BYTE_RATE: 1000.0})
    await kraft.node.admin(AlterClientQuotasRequest(quotas=(quota,)), timeout_s=5)
    assert [line.endswith("unmatched") for line in await kraft.says("acl", "list")] == [False, False, True, True]
    assert (await kraft.says("quota", "list"))[1].endswith("unmatched")
    diagnosis = (await kraft("doctor")).out
    assert "2 ACLs can never apply" in diagnosis
    assert "1 quota can never apply" in diagnosis
    removed = await kraft.says("acl", "revoke", "alice", "read", "pay-*", "--deny", "--literal")
    assert removed == ["Removed: alice may not read topic pay-* (literal)."]
    await kraft.says("acl", "revoke", "alice", "--unmatched", "--yes")
    await kraft.says("quota", "delete", "User:alice")
    assert (set(kraft.node.image.access.acls), kraft.node.image.access.quotas) == ({stored[2]}, {})


@pytest.mark.ci
async def test_check_says_yes_if_the_user_has_any_way(kraft):
    await kraft.says("acl", "grant", "alice", "write", "orders", "--host", "10.0.0.9")
    await kraft.says("acl", "grant", "alice", "create", "--cluster")
    assert (await kraft.says("acl", "check", "alice", "write", "orders"))[0].endswith("from 10.0.0.9")
    assert (await kraft("acl", "check", "alice", "write", "orders", "--host", "10.0.0.8")).code == 1
    assert (await kraft.says("acl", "check", "alice", "create", "news"))[0].endswith("may create the cluster")
    await kraft.says("acl", "check", "alice", "idempotent-write", "--cluster")
    assert (await kraft("acl", "check", "bob", "idempotent-write", "--cluster")).code == 1


@pytest.mark.ci
async def test_a_deleted_user_leaves_only_its_denies_unless_its_rules_are_kept(kraft):
    for name in ("kim", "robot"):
        await kraft.says("user", "create", name, "--random")
        await kraft.says("acl", "grant", name, "admin")
        await kraft.says("acl", "grant", name, "read", "salaries", "--deny")
        await kraft.says("quota", "set", name, "--client", "app", "--write", "1kB/s")
    await kraft.says("user", "delete", "kim")
    await kraft.says("user", "delete", "robot", "--keep-rules")
    assert [line.split()[:2] for line in await kraft.says("acl", "list", "kim")][1:] == [["kim", "deny"]]
    assert len(await kraft.says("acl", "list", "robot")) == 1 + 5
    assert [entity.user for entity in kraft.node.image.access.quotas] == ["robot"]
    assert "ACLs allow something to 'robot'" in (await kraft("doctor")).out
    assert "Found 5 ACLs" in (await kraft("user", "create", "robot", "--random")).err


@pytest.mark.ci
async def test_kafka_configs_changes_one_mechanism_and_deletes_the_other(kraft):
    await kraft.says("user", "create", "bob", "--random")
    server = ("--bootstrap-server", f"http://{kraft.address}", "--entity-type", "users", "--entity-name", "bob")
    changes = ("--add-config", "SCRAM-SHA-512=[password=new]", "--delete-config", "SCRAM-SHA-256")
    await kraft.says("shims", "kafka-configs", *server, "--alter", *changes)
    assert list(kraft.node.image.access.users["bob"]) == ["SCRAM-SHA-512"]


@pytest.mark.ci
@pytest.mark.parametrize(
    "settings", [["authorizer.class.name=kafka.Authorizer", "allow.everyone.if.no.acl.found=true"]]
)
async def test_a_topic_whose_settings_are_hidden_is_not_described_as_having_none(kraft):
    await kraft.says("topic", "create", "open", "secret", "-c", "retention.ms=5")
    describing = allow("*", Operation.DESCRIBE, ResourceType.TOPIC, "secret")
    await set_acls(kraft.node, describing, deny("*", Operation.DESCRIBE_CONFIGS, ResourceType.TOPIC, "secret"))
    assert await kraft.says("topic", "list", "-q") == ["open", "secret"]
    refused = await kraft("topic", "describe")
    assert (refused.code != 0, "Topic: open" in refused.out, "secret" in refused.out) == (True, True, False)
    named = await kraft("topic", "describe", "open", "secret")
    assert (refused.code, refused.out) == (named.code, named.out)
    assert refused.err == f"This shows only what this user may see.\n{named.err}"
