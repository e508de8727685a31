"""`kraft acl` against a node: rights are granted, explained, taken back and applied in plain words."""

import asyncio
import sys
from typing import NamedTuple

import pytest
from structlog.testing import capture_logs

from api.http.settings import HttpSettings
from broker.access.identity import Identity
from cli.access.acl_words import Resource, new_acl
from cli.main import run
from kraft_log import Client
from metadata.access.access_state import AccessControl
from metadata.access.acls import Operation, ResourceType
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
async def kraft(tmp_path, monkeypatch, capfd):
    monkeypatch.chdir(tmp_path)
    with capture_logs():  # stdout has only what the command prints
        async with RealCluster(tmp_path, http=HttpSettings()) as cluster:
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
    ended = await kraft("acl", "revoke", "alice", "write", "orders")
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
async def test_from_open_to_closed(kraft):
    """Under `report` an operator sees what is missing, and cannot switch off their own access."""
    assert "Access control is off" in (await kraft.says("acl", "enforce"))[0]
    await kraft.says("acl", "enforce", "report")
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
    stored = [new_acl(ACCOUNT, "write", Resource("TOPIC", name), host="*", denies=False) for name in "ab"]
    with Client(kraft.address) as client:
        await asyncio.to_thread(client.api.batch_create_acls, {"data": stored})
    assert (await kraft("acl", "check", ACCOUNT, "write", "a")).code == 1
    listed = await kraft("acl", "list", ACCOUNT)
    assert listed.out.count(f"{ACCOUNT} (unmatched)") == 2
    assert f"ACLs for '{ACCOUNT}' match no client" in listed.err
    assert ACCOUNT in (await kraft("doctor")).out
    await kraft.says("acl", "revoke", ACCOUNT, "write", "b")
    await kraft.says("acl", "grant", ACCOUNT, "write", "a")
    removed = await kraft.says("acl", "revoke", ACCOUNT, "--unmatched", "--yes")
    assert removed == [f"Removed: {ACCOUNT} (unmatched) may write topic a."]
    await kraft.says("acl", "check", ACCOUNT, "write", "a")
    assert (await kraft("acl", "list")).err == ""
