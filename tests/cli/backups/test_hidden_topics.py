"""Commands and clients of a user with few rights: nothing hidden counts as absent, and a refusal names the right."""

import asyncio
import json

import pytest

from kraft_log import Client, Refused
from tests.cli.harness.real_cluster import KRAFT

PASSWORD = "the team's password"


@pytest.fixture
async def as_team(kraft, source, tmp_path):
    """Runs a command as the user `team`, who has no right yet. The topic `t` exists, and anonymous clients may all."""
    await source.http("POST", "/users", json={"user_name": "team", "password": PASSWORD})
    (tmp_path / "password").write_text(PASSWORD)
    await kraft(source, "acl", "enforce", "report")
    await kraft(source, "acl", "grant", "ANONYMOUS", "admin")
    await source.create("t")
    await source.http("PUT", "/access-control", json={"control": "on"})
    return lambda *arguments, code=0: kraft(
        source, *arguments, "--user", "team", "--password-file", "password", code=code
    )


@pytest.fixture
def team(source, as_team):
    with Client(source.servers, user="team", password=PASSWORD) as client:
        yield client


async def test_the_right_to_create_is_enough_to_make_sure_that_a_topic_exists(kraft, source, as_team, team):
    await kraft(source, "acl", "grant", "team", "create", "orders")
    with pytest.raises(Refused, match="replication factor"):
        await asyncio.to_thread(team.create_topic, "orders", replicas=3, exist_ok=True)
    for _ in range(2):
        await asyncio.to_thread(team.create_topic, "orders", exist_ok=True)
    for name in ("t", "missing"):
        with pytest.raises(Refused, match="needs CREATE"):
            await asyncio.to_thread(team.create_topic, name, exist_ok=True)
    created = await as_team("topic", "create", "orders", "--if-not-exists", "--format", "json")
    assert json.loads(created.out) == [{"topic_name": "orders", "existed": True}]
    await as_team("topic", "create", "orders", code=4)


@pytest.mark.ci
async def test_a_refused_write_names_the_right_to_write_and_the_topic(kraft, source, as_team, team):
    for name, right in [("missing", None), ("t", None), ("t", "read")]:
        if right:
            await kraft(source, "acl", "grant", "team", right, name)
        refusal = f"User:team needs WRITE on topic '{name}'"
        with pytest.raises(Refused, match=refusal):
            await asyncio.to_thread(team.send, name, "a")
        with pytest.raises(Refused, match=refusal):
            await asyncio.to_thread(team.send_many, name, ["a"])
        assert refusal in (await as_team("produce", name, "a", code=6)).err
    await kraft(source, "acl", "grant", "team", "write", "t")
    assert (await asyncio.to_thread(team.send, "t", "a")).offset == 0


@pytest.mark.ci
async def test_a_dry_run_does_not_deny_the_letters_that_it_may_not_see(kraft, source, as_team):
    await source.fill(1)
    rejecting = "work", "t", "-g", "senders", "--drain", "-b", source.servers, "--", "sh", "-c", "exit 65"
    assert await (await asyncio.create_subprocess_exec(*KRAFT, *rejecting)).wait() == 0
    await kraft(source, "acl", "grant", "team", "read", "-g", "senders")
    hidden = await as_team("group", "retry", "senders", "--dry-run", code=6)
    assert hidden.out == ""
    assert "topics that you may not describe are not shown" in hidden.err
    await kraft(source, "group", "retry", "senders", "--discard", "-y")
    assert await as_team("group", "retry", "senders", "--dry-run", code=6) == hidden  # it reveals nothing


@pytest.mark.ci
async def test_a_limited_user_is_told_so_whether_or_not_anything_is_hidden(kraft, source, as_team):
    await kraft(source, "group", "seek", "billing", "--to", "start", "-t", "t")
    for things in ("topic", "group", "partition", "schedule", "schema", "transaction"):
        assert "that team may see" in (await as_team(things, "list")).err, things
    await kraft(source, "acl", "grant", "team", "read", "t", "-g", "billing")
    await kraft(source, "acl", "grant", "team", "describe-configs", "t")
    lists = ["topic list", "topic describe", "group list", "group describe billing", "partition list"]
    for command in lists:
        assert "This shows only what team may see." in (await as_team(*command.split())).err, command
    await source.http("PUT", "/access-control", json={"control": "off"})
    for command in lists:
        assert "may see" not in (await as_team(*command.split())).err, command


@pytest.mark.ci
async def test_offsets_in_a_hidden_topic_do_not_count_as_deleted(kraft, source, as_team):
    await kraft(source, "group", "seek", "billing", "--to", "start", "-t", "t")
    await kraft(source, "acl", "grant", "team", "delete", "-g", "billing")
    deletion = "group", "delete", "billing", "-t", "t"
    assert "needs DESCRIBE on topic 't'" in (await as_team(*deletion, "--if-exists", code=6)).err
    await kraft(source, "acl", "grant", "team", "read", "t")
    assert "Deleted the offsets" in (await as_team(*deletion)).out


@pytest.mark.ci
async def test_a_broker_with_hidden_replicas_does_not_count_as_empty(source, as_team):
    acl = {"resource_type": "CLUSTER", "resource_name": "kafka-cluster", "pattern_type": "LITERAL", "host": "*"}
    await source.http(
        "POST", "/acls", json=acl | {"principal": "User:team", "operation": "ALTER", "permission": "ALLOW"}
    )
    assert "needs DESCRIBE on all topics" in (await as_team("broker", "drain", 1, code=6)).err
    assert source.node.image.brokers[1].mark != "drained"
    assert "holds 1 replica" in (await as_team("broker", "remove", 1, code=4)).err
    assert "omits 1 replica" in (await as_team("partition", "move", "--all", "--from", 1, "--dry-run")).err
    assert "omits 1 replica" in (await as_team("partition", "transfer-leader", "--unclean")).err
    assert "as far as team may see" in (await as_team("partition", "list", "--broker", 1)).err
