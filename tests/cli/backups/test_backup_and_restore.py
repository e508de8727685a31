"""What a backup holds and a restore brings back, from a folder and from S3 (R5)."""

import asyncio
import base64
import json
import random

import pytest

from metadata.access.access_state import AccessControl
from metadata.access.acls import Operation, ResourceType
from metadata.access.client_quotas import QuotaEntity, QuotaKey
from metadata.requests import AlterClientQuotasRequest
from tests.api.kafka.harness.rights import allow, deny, set_acls
from tests.cli.backups.sites import records, running_site
from tests.waiting import until
from wire.record_batch import Compression

DAY_MS = 86_400_000


async def write_history(site, chance, open_producers, partition):
    """Plain batches and overlapping transactions, of which some stay open."""
    for _ in range(chance.randrange(20, 50)):
        producer_id = chance.choice([None, 7, 8, 9])
        if producer_id in open_producers and chance.random() < 0.4:
            open_producers.remove(producer_id)
            await site.end(producer_id, "t", partition, commits=chance.random() < 0.5)
            continue
        values = [chance.choice([None, chance.randbytes(20) * 4]) for _ in range(chance.randrange(1, 4))]
        fields = records(*values, key=chance.choice([None, b"k"]))
        await site.write(fields, "t", partition, producer_id=producer_id, compression=chance.choice([*Compression]))
        open_producers |= {producer_id} - {None}


async def has_open_records(site):
    ends = [(await site.read("t", partition))[1] for partition in range(2)]
    return ends != [site.replica("t", partition).high_watermark for partition in range(2)]


@pytest.mark.parametrize("seed", [0, *(pytest.param(seed, marks=pytest.mark.long) for seed in range(1, 6))])
async def test_r5_each_checkpoint_returns_what_a_reader_of_committed_records_had_read(
    kraft, source, target, store_url, small_objects, seed
):
    chance, open_producers, seen = random.Random(seed), [set(), set()], []
    codes = []
    await source.create("t", 3)
    for _ in range(3):
        for partition in range(2):
            await write_history(source, chance, open_producers[partition], partition)
        start, end, _ = await source.read("t", 1)
        await source.http(
            "POST", "/topics/t/partitions/1/records:trim", json={"before_offset": chance.randint(start, end)}
        )
        codes.append(int(await has_open_records(source)))
        await kraft(source, "backup", store_url, "--wait", 0, code=codes[-1])
        seen.append([await source.read("t", partition) for partition in range(3)])
    for number, expected in enumerate(seen, 1):
        await kraft(
            target, "restore", store_url, "--checkpoint", number, "--prefix", f"{number}-", code=codes[number - 1]
        )
        assert [await target.read(f"{number}-t", one, "read_uncommitted") for one in range(3)] == expected
    assert any(found for _, _, found in seen[-1])
    assert "is intact" in (await kraft(None, "restore", store_url, "--dry-run", code=codes[-1])).out


@pytest.mark.ci
async def test_r5_a_group_goes_on_at_its_next_record_and_is_never_ahead_of_the_records(
    kraft, source, target, store_url
):
    await source.create("t")
    await source.fill(5)
    await source.commit("careful", 3, metadata="mine", leader_epoch=4)
    await source.commit("hasty", 7)
    await kraft(source, "backup", store_url)
    assert "Restored 1 topic and 2 groups from checkpoint 1" in (await kraft(target, "restore", store_url)).out
    assert await target.offsets() == {("careful", "t", 0): (3, "mine", None), ("hasty", "t", 0): (5, "", None)}
    assert (await target.http("POST", "/topics/t/records", json={"value": {"type": "JSON", "data": 1}}))["offset"] == 5


@pytest.mark.sampled(1)
@pytest.mark.parametrize("start", [0, 20_000_000_000])
async def test_r5_a_start_that_has_no_record_outlives_a_restart(kraft, source, folder, start):
    """A group at that offset would be out of range, and reset."""
    await source.create("t", mirror_source="x")
    path = "/topics/t/partitions/0"
    await source.http("POST", f"{path}/batches?expected_offset=0&end_offset={start + 1}")
    await source.http("POST", f"{path}/records:trim", json={"before_offset": start})
    await source.http("DELETE", "/topics/t/configs/mirror.source")
    await source.fill(1)
    await kraft(source, "backup", folder)
    await kraft(source, "restore", folder, "--prefix", "x")
    await source.cluster.members[1].stop()
    await source.start_again()
    assert (await source.read("xt"))[:2] == (start, start + 2)


async def test_a_further_backup_copies_only_what_is_new(kraft, source, store_url):
    async def back_up():
        facts = json.loads((await kraft(source, "backup", store_url, "--format", "json")).out)
        return facts["checkpoint"], facts["new_bytes"], facts["size_bytes"]

    await source.create("t")
    await source.fill(10)
    size_bytes = source.replica().log.size_bytes
    assert await back_up() == (1, size_bytes, size_bytes)
    assert await back_up() == (2, 0, size_bytes)
    await source.fill(5)
    assert await back_up() == (3, size_bytes // 2, size_bytes * 3 // 2)


@pytest.mark.ci
async def test_a_deleted_topic_returns_from_an_earlier_backup_with_its_offsets(kraft, source, store_url):
    for name in ("orders", "orders-2"):
        await source.create(name, retention_ms="-1")
        await source.fill(4, name)
        await source.commit("g", 2, name)
    expected = await source.read("orders")
    await kraft(source, "backup", store_url)
    await source.http("DELETE", "/topics/orders")
    await source.commit("g", 4, "orders-2")
    await kraft(source, "backup", store_url)
    listed = await kraft(None, "restore", store_url, "--list", "--topics", "orders", "--format", "json")
    assert [row["checkpoint"] for row in json.loads(listed.out)] == [1]
    assert "Checkpoint 1 is the newest with" in (await kraft(source, "restore", store_url, "--topics", "orders")).err
    assert await source.read("orders") == expected
    assert [offset for _, (offset, _, _) in sorted((await source.offsets()).items())] == [2, 4]
    assert source.node.image.topic("orders").configs == {"retention.ms": "-1"}


@pytest.mark.ci
async def test_users_rights_quotas_and_settings_return_and_access_control_comes_before_any_record(
    kraft, source, target, folder, tmp_path
):
    for name in ("root", "alice"):
        await source.http("POST", "/users", json={"user_name": name, "password": f"{name}'s password"})
    await target.http("POST", "/users", json={"user_name": "alice", "password": "a newer password"})
    await source.create("t", segment_bytes="100000")
    await source.fill(3)
    await kraft(source, "acl", "enforce", "report")
    await kraft(source, "acl", "grant", "root", "admin")
    quotas = [{"entity": {"user": None, "client_id": "c"}, "limits": {"producer_byte_rate": 10**6}}]
    await source.http("POST", "/quotas:alter", json={"data": quotas})
    await source.http("PUT", "/broker-configs/log.retention.ms", json={"value": str(30 * DAY_MS)})
    await source.http("PUT", "/groups/g/configs/consumer.session.timeout.ms", json={"value": "50000"})
    await source.http("PUT", "/access-control", json={"control": "on", "force": True})
    (tmp_path / "password").write_text("root's password")
    as_root = "--user", "root", "--password-file", "password"

    assert "ALTER on the cluster" in (await kraft(source, "backup", folder, code=6)).err
    await kraft(source, "backup", folder, *as_root)
    stored = (folder / "checkpoints/0000000001").read_bytes()
    assert source.node.image.access.secret not in stored

    assert "again with --user" in (await kraft(target, "restore", folder, code=6)).err
    assert target.topic_names == []
    assert "keep their passwords: alice" in (await kraft(target, "restore", folder, *as_root)).err
    old, new = source.node.image, target.node.image
    assert AccessControl.ON is new.access.control
    assert new.access.users["root"] == old.access.users["root"]
    assert new.access.users["alice"] != old.access.users["alice"]
    assert (set(new.access.acls), new.access.quotas) == (set(old.access.acls), old.access.quotas)
    assert (new.broker_configs, new.group_configs) == (old.broker_configs, old.group_configs)
    assert new.topic("t").configs == {"segment.bytes": "100000"}
    await target.http("GET", "/topics/t/partitions/0/records", status=401)
    login = "Basic " + base64.b64encode(b"root:root's password").decode()
    page = await target.http("GET", "/topics/t/partitions/0/records", headers={"Authorization": login})
    assert len(page["records"]) == 3


@pytest.mark.ci
async def test_a_restore_sets_a_mode_and_skips_only_the_rules_that_never_apply(kraft, source, target, folder):
    never = [
        deny("bob", Operation.READ, ResourceType.TOPIC, "*-cards"),
        allow("bob", Operation.READ, ResourceType.CLUSTER),
    ]
    valid = {
        deny("bob", Operation.READ, ResourceType.GROUP, "a,b"),
        deny("bob", Operation.READ, ResourceType.TOPIC, "t"),
    }
    await set_acls(source.node, *never, *valid)
    quotas = tuple((QuotaEntity(user), {QuotaKey.PRODUCER_BYTE_RATE: 1e6}) for user in ("*", "a,b"))
    await source.node.admin(AlterClientQuotasRequest(quotas=quotas), timeout_s=5)
    await source.create("t")
    await kraft(source, "backup", folder)
    said = (await kraft(target, "restore", folder)).err
    assert (said.count("Skipped"), "TOPIC *-cards" in said) == (3, True)
    access = target.node.image.access
    assert (access.control, set(access.acls), list(access.quotas)) == (
        AccessControl.REPORT,
        valid,
        [QuotaEntity("a,b")],
    )


@pytest.mark.ci
async def test_any_other_refused_deny_stops_a_restore_before_its_first_record(kraft, source, target, folder):
    await set_acls(source.node, deny("ANONYMOUS", Operation.ALTER, ResourceType.CLUSTER))
    await source.create("t")
    await kraft(source, "backup", folder)
    await kraft(target, "acl", "enforce", "report")
    await kraft(target, "acl", "grant", "ANONYMOUS", "admin")
    await kraft(target, "acl", "enforce", "on")
    assert "an ACL that denies was refused" in (await kraft(target, "restore", folder, code=1)).err
    assert target.topic_names == []


@pytest.mark.ci
async def test_a_backup_of_some_topics_needs_only_rights_on_them_and_names_one_that_is_missing(
    kraft, source, folder, tmp_path
):
    async def grant(operation):
        acl = {"resource_type": "TOPIC", "resource_name": "mine", "pattern_type": "LITERAL", "principal": "User:bob"}
        await source.http("POST", "/acls", json=acl | {"host": "*", "operation": operation, "permission": "ALLOW"})

    for name in ("mine", "theirs"):
        await source.create(name)
        await source.commit("hidden", 0, name)
    await source.http("POST", "/users", json={"user_name": "bob", "password": "bob's password"})
    await kraft(source, "acl", "enforce", "report")
    await kraft(source, "acl", "grant", "ANONYMOUS", "admin")
    await source.http("PUT", "/access-control", json={"control": "on"})
    (tmp_path / "password").write_text("bob's password")
    command = "backup", folder, "--topics", ".*", "--user", "bob", "--password-file", "password", "--format", "json"
    await grant("READ")
    assert "mine needs DESCRIBE_CONFIGS" in (await kraft(source, *command, code=6)).err
    await grant("DESCRIBE_CONFIGS")
    facts = json.loads((await kraft(source, *command)).out)
    assert (facts["topics"], facts["groups_count"], facts["users_count"]) == (["mine"], 0, 0)


@pytest.mark.ci
async def test_a_restore_changes_no_existing_topic_and_no_default_of_other_topics(kraft, source, target, folder):
    await source.http("PUT", "/broker-configs/log.retention.ms", json={"value": str(DAY_MS)})
    await source.http("POST", "/users", json={"user_name": "alice", "password": "alice's password"})
    for site, name in [(source, "a"), (source, "t"), (target, "t")]:
        await site.create(name)
    await source.commit("g", 0, "a")
    await kraft(source, "backup", folder)
    before = target.node.image
    assert "topic t exists already" in (await kraft(target, "restore", folder, code=4)).err
    assert "set it with -r" in (await kraft(target, "restore", folder, "--prefix", "x", "-r", "3", code=1)).err
    mistyped = await kraft(target, "restore", folder, "--prefix", "x", "-c", "retension.ms=1", code=1)
    assert "did you mean" in mistyped.err
    assert (target.node.image.topics, target.node.image.access.users) == (before.topics, before.access.users)
    await kraft(target, "restore", folder, "--prefix", "old-", "-c", "retention.waits=false")
    assert target.node.image.topic("old-t").configs["retention.waits"] == "false"
    assert (await target.offsets(), target.node.image.access.users) == ({}, {})
    await target.http("DELETE", "/topics/t")
    assert "left out: log.retention.ms=86400000" in (await kraft(target, "restore", folder)).err
    assert target.node.image.broker_configs == {}
    assert target.node.image.topic("t").configs == {"retention.ms": str(DAY_MS), "retention.waits": "true"}


@pytest.mark.ci
async def test_records_that_retention_would_delete_need_a_decision(kraft, source, folder):
    await source.create("t", retention_ms=str(7 * DAY_MS))
    await source.write(records(b"old", age_ms=8 * DAY_MS))
    await source.fill(1)
    await kraft(source, "backup", folder)
    refusal = await kraft(source, "restore", folder, "--prefix", "a", code=4)
    assert "at: retention.ms=604800000, and it has records of" in refusal.err
    await kraft(source, "restore", folder, "--prefix", "b", "-c", "retention.ms=30d")
    await kraft(source, "restore", folder, "--prefix", "c", "--allow-expiry")
    assert source.topic_names == ["bt", "ct", "t"]
    assert source.node.image.topic("bt").configs == {"retention.ms": str(30 * DAY_MS)}


@pytest.mark.ci
async def test_a_group_with_members_is_named_before_any_change(kraft, source, folder):
    for name in ("t", "other"):
        await source.create(name)
    await source.commit("g", 0)
    await kraft(source, "backup", folder)
    await source.http("DELETE", "/topics/t")
    client, url = source.cluster.client, source.cluster.url("/consumers/g")
    for path, body in [("", {"name": "i"}), ("/instances/i/subscription", {"topics": ["other"]})]:
        async with client.post(url + path, json=body) as answer:
            assert answer.ok
    await until(lambda: source.node.groups.group("g") is not None and source.node.groups.group("g").members)
    assert "groups have members" in (await kraft(source, "restore", folder, "--topics", "t", code=1)).err
    assert source.topic_names == ["other"]
    assert (
        "not restored\nkraft: the offsets of group g: "
        in (await kraft(source, "restore", folder, "--topics", "t", "-y", code=1)).err
    )
    assert source.node.image.topic("t").configs == {}


@pytest.mark.long
async def test_r5_both_commands_outlive_a_leader_and_every_replica_gets_the_holes(
    kraft, tmp_path, store_url, small_objects
):
    settings = ("min.insync.replicas=2", "default.replication.factor=3")
    async with running_site(tmp_path / "source", 3, settings) as site:
        await site.create("t", 2, 3)
        for partition in range(2):
            await write_history(site, random.Random(partition), producers := set(), partition)
            for producer_id in producers:
                await site.end(producer_id, "t", partition, commits=False)
            await site.fill(600, "t", partition)
        expected = [await site.read("t", partition) for partition in range(2)]

        async def run_while_a_leader_restarts(name, has_begun, *arguments):
            running = asyncio.create_task(kraft(site, *arguments))
            await until(lambda: running.done() or has_begun())
            assert not running.done(), running.result()
            leader = site.cluster.leader(site.node.image.topic(name))
            await leader.stop()
            await running
            await site.cluster.start_node(leader.node.broker_id)
            await until(lambda: all(one.is_ready for one in site.cluster.nodes))

        def has_copied():
            topic = site.node.image.topic("new-t")
            replicas = [one for node in site.cluster.running_nodes for one in node.replicas() if one.name == "new-t-0"]
            return topic is not None and any(one.high_watermark > 100 for one in replicas)

        fetches = site.replica().counts.fetches
        await run_while_a_leader_restarts(
            "t", lambda: site.replica().counts.fetches > fetches + 40, "backup", store_url
        )
        await run_while_a_leader_restarts("new-t", has_copied, "restore", store_url, "--prefix", "new-")
        assert [await site.read("new-t", partition) for partition in range(2)] == expected
        topic_id = site.node.image.topic("new-t").topic_id
        await until(lambda: len(site.node.image.partition(topic_id, 0).in_sync_replicas) == 3)
        logs = [node.replica(topic_id, 0).log for node in site.cluster.running_nodes]
        assert len({bytes(log.read(0, max_bytes=10**7, upper_offset=10**7).data) for log in logs}) == 1
