"""`kraft mirror` and `kraft mirror promote` between two clusters: records (M1), groups (M3, M4), promotion (M2)."""

import asyncio
import json
import signal

import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer
from msgspec import structs

from cli.mirroring import fetcher, promotion, source_connection
from metadata.access.acls import Operation, PatternType, ResourceType
from tests.api.kafka.harness.rights import allow, deny, set_acls
from tests.cli.backups.sites import records, running_site
from tests.cli.mirroring.conftest import running_mirror
from tests.waiting import until
from wire.identifiers import uuid_to_text
from wire.messages import ApiKey
from wire.record_batch import Compression, iterate_batches

RECORD = {"value": {"type": "JSON", "data": 1}}
DAY_MS = 86_400_000


async def write_history(site, name="t"):
    """Overlapping transactions and codecs, in a log that begins within a batch and ends in markers at offset 13."""
    await site.write(records(b"gone", b"first"), name)
    await site.write(records(b"aborted", b"aborted"), name, producer_id=7)
    await site.write(records(b"a" * 200, b"b" * 200), name, producer_id=8, compression=Compression.ZSTD)
    await site.write(records(b"c" * 200), name, compression=Compression.LZ4)
    await site.end(7, name, commits=False)
    await site.write(records(b"again"), name, producer_id=7)
    await site.write(records(b"aborted"), name, producer_id=9)
    await site.end(8, name, commits=True)
    await site.end(7, name, commits=True)
    await site.end(9, name, commits=False)
    await site.http("POST", f"/topics/{name}/partitions/0/records:trim", json={"before_offset": 1})


def end_of(site, name="t", partition=0):
    topic = site.node.image.topic(name)
    is_led = topic is not None and site.node.image.partition(topic.topic_id, partition) is not None
    replicas = [one for one in site.node.replicas() if is_led and one.key == (topic.topic_id, partition)]
    return replicas[0].high_watermark if replicas else None


async def join(site, group):
    """Make the group's only member."""
    instance = site.cluster.url(f"/consumers/{group}")
    async with site.cluster.client.post(instance, json={"name": "one", "auto.commit.enable": "false"}) as answer:
        assert answer.status == 200
    async with site.cluster.client.post(f"{instance}/instances/one/subscription", json={"topics": ["t"]}) as answer:
        assert answer.status == 204
    await until(lambda: (found := site.node.groups.group(group)) is not None and found.members)


@pytest.mark.sampled(1)
@pytest.mark.parametrize("kafka", ["2.8", "4"])
async def test_m1_m3_committed_records_keep_their_offsets_and_lose_their_producers(
    mirror, promote, source, target, monkeypatch, kafka
):
    if kafka == "2.8":
        versions = {ApiKey.FETCH: 12, ApiKey.METADATA: 11, ApiKey.OFFSET_FETCH: 7, ApiKey.LIST_OFFSETS: 6}
        monkeypatch.setattr(source_connection, "_NEWEST_VERSIONS", versions)
    monkeypatch.setattr(fetcher, "FETCH_BYTES", 250)
    await source.create("t", 2)
    await write_history(source)
    await source.fill(30, partition=1)
    await source.commit("g", 13, metadata="mine", leader_epoch=0)
    await source.commit("h", 5, partition=1)

    facts = json.loads((await mirror("--format", "json")).out)
    assert (facts["groups_count"], facts["records_count"], facts["lag"], facts["troubles"]) == (2, 36, 0, {})
    assert await target.read() == (1, 9, (await source.read())[2])
    assert await target.read(partition=1) == await source.read(partition=1)
    assert await target.offsets() == {("g", "t", 0): (9, "mine", None), ("h", "t", 1): (5, "", None)}
    batches = list(iterate_batches(target.replica().fetch_now(1, max_bytes=1 << 20).slice.data))
    assert {(one.producer_id, one.is_transactional) for one in batches} == {(-1, False)}
    assert [one.compression for one in batches] == [0, 4, 3, 0]
    assert "0 new records" in (await mirror()).out

    assert (await promote("t")).out == "Promoted topic t.\n"
    assert await target.read() == await source.read()
    assert (await target.offsets())["g", "t", 0][0] == 13


@pytest.mark.ci
async def test_settings_in_force_are_followed_and_those_about_the_sources_disks_are_named(mirror, source, target):
    await source.http("PUT", "/broker-configs/log.retention.ms", json={"value": str(30 * DAY_MS)})
    await source.create("t", max_message_bytes="5000", segment_bytes="100000", flush_messages="9")
    await source.http("PUT", "/broker-configs/compression.type", json={"value": "zstd"})
    said = (await mirror()).err
    assert "The setting flush.messages is not copied: t." in said
    assert "set compression.type in those producers too: t." in said
    configs, there = target.node.image.topic("t").configs, source.node.image.topic("t")
    assert configs["mirror.source"] == f"{source.cluster.cluster_id}:{uuid_to_text(there.topic_id)}"
    expected = [str(30 * DAY_MS), "5000", "100000", None, str(7 * DAY_MS)]
    keys = "retention.ms", "max.message.bytes", "segment.bytes", "flush.messages", "segment.ms"
    assert [configs.get(key) for key in keys] == expected
    await source.http("PUT", "/topics/t/configs/retention.ms", json={"value": "-1"})
    await source.http("PATCH", "/topics/t", json={"partitions_count": 3})
    await source.cluster.led("t", 3)
    await source.fill(2, partition=2)
    await mirror()
    assert target.node.image.topic("t").configs["retention.ms"] == "-1"
    assert await target.read(partition=2) == await source.read(partition=2)


@pytest.mark.ci
async def test_patterns_match_whole_names_and_a_mirror_shows_as_one(mirror, kraft, source, target):
    for name in ("t", "t2"):
        await source.create(name)
        for group in ("g", "g2"):
            await source.commit(group, 0, name)
    assert "has no such topic" in (await mirror("--topics", "2", code=3)).err
    await mirror("--topics", "t|__.*", "--groups", "g")
    assert (target.topic_names, list(await target.offsets())) == (["t"], [("g", "t", 0)])
    described = await kraft(target, "topic", "describe", "t")
    assert f"MirrorOf: {source.cluster.cluster_id}" in described.out
    assert "read-only until `kraft mirror promote`" in described.err
    assert (
        "kraft mirror promote" in (await target.http("POST", "/topics/t/records", json=RECORD, status=409))["message"]
    )


@pytest.mark.ci
async def test_m4_offsets_move_only_forward_to_the_end_of_the_copy_and_not_under_members(mirror, source, target):
    await source.create("t")
    await source.fill(10)
    await source.write(records(b"open"), producer_id=7)
    await source.fill(4)
    for group, offset in {"ahead": 15, "rewound": 8, "moved": 3, "running": 3}.items():
        await source.commit(group, offset)
    assert "ahead of the copy, and would read records again: ahead" in (await mirror()).err
    await source.commit("rewound", 2)
    await target.commit("moved", 9)
    await source.commit("moved", 5)
    await join(target, "running")
    await source.commit("running", 5)
    assert "Group running has members here" in (await mirror()).err
    found = {key[0]: one[0] for key, one in (await target.offsets()).items()}
    assert found == {"ahead": 10, "rewound": 8, "moved": 9, "running": 3}


@pytest.mark.ci
async def test_m4_a_share_group_gets_its_start_offsets_and_never_goes_back(mirror, source, target):
    async def move(site, offset):
        await site.http("POST", "/share-groups/q/offsets:reset", json={"topics": ["t"], "offset": offset})

    async def start_here():
        (view,) = await target.node.shares.coordinator.inspect("q")
        return view.start_offset

    await source.create("t")
    await source.fill(10)
    await move(source, 4)
    await mirror()
    assert await start_here() == 4
    for there, expected in ((8, 8), (6, 8), (9, 9)):
        await move(source, there)
        await mirror()
        assert await start_here() == expected


async def test_m4_of_commits_that_go_only_forward_and_overlap_the_highest_stays(source):
    await source.create("t")
    await source.commit("g", 1)

    async def commit(offset):
        body = {"offsets": [{"topic_name": "t", "partition_id": 0, "offset": offset}], "only_forward": True}
        return [
            row["offset"] for row in (await source.http("POST", "/consumer-groups/g/offsets:commit", json=body))["data"]
        ]

    assert (await asyncio.gather(*map(commit, (9, 8, 7, 6))))[0] == [9]
    assert (await commit(9), (await source.offsets())["g", "t", 0][0]) == ([], 9)


@pytest.mark.ci
async def test_the_start_follows_and_a_loss_to_retention_is_named(mirror, source, target):
    async def trim(offset):
        await source.http("POST", "/topics/t/partitions/0/records:trim", json={"before_offset": offset})

    await source.create("t")
    await source.fill(5)
    await trim(2)
    assert "deleted" not in (await mirror()).err
    await source.fill(5)
    await trim(8)
    assert "t-0: the source has deleted offsets 5 to 7 before they were copied" in (await mirror("-q")).err
    assert await target.read() == await source.read()
    await source.fill(5)
    await trim(15)
    await source.commit("g", 15)
    await mirror()
    assert (await target.read(), (await target.offsets())["g", "t", 0][0]) == ((15, 15, []), 15)
    assert "deleted" not in (await mirror()).err


@pytest.mark.ci
async def test_records_of_a_remote_tier_come_although_the_source_cancels_a_read_after_the_fetchs_wait(
    mirror, source, target, monkeypatch
):
    ask, waits_ms = source_connection.SourceConnection.ask, []

    async def ask_kafka_3_7(connection, api_key, request, **options):
        answer = await ask(connection, api_key, request, **options)
        if api_key is ApiKey.FETCH:
            waits_ms.append(request.max_wait_ms)
            if request.max_wait_ms < 150:  # the time of a remote read
                await asyncio.sleep(request.max_wait_ms / 1000)  # sleeps: as the source does
                for topic in answer.responses:
                    topic.partitions[:] = [structs.replace(data, records=None) for data in topic.partitions]
        return answer

    monkeypatch.setattr(source_connection.SourceConnection, "ask", ask_kafka_3_7)
    monkeypatch.setattr(fetcher, "REMOTE_WAITS_MS", (100, 200, 400))
    monkeypatch.setattr(fetcher, "FETCH_BYTES", 250)
    await source.create("t")
    for _ in range(2):  # the second run begins with the copy's last batch
        await source.fill(3)
        waits_ms.clear()
        await mirror("--timeout", "10")
        assert await target.read() == await source.read()
        assert (waits_ms[:2], set(waits_ms[2:])) == ([50, 100], {200})


@pytest.mark.ci
async def test_acls_are_added_and_their_users_named(mirror, source, target):
    acls = {
        allow("alice", Operation.READ, ResourceType.TOPIC, "orders-", pattern_type=PatternType.PREFIXED),
        deny("bob", Operation.ALL, ResourceType.GROUP, "*"),
        allow("*", Operation.DESCRIBE, ResourceType.CLUSTER),
        deny("bob", Operation.READ, ResourceType.GROUP, "a,b"),
    }
    await set_acls(source.node, *acls, deny("bob", Operation.READ, ResourceType.TOPIC, "a,b"))
    await set_acls(target.node, own := allow("carol", Operation.ALL, ResourceType.CLUSTER))
    await target.http("POST", "/users", json={"user_name": "bob", "password": "bob's password"})
    assert "The source has no access control" in (await mirror("--acls")).err
    await source.http("PUT", "/access-control", json={"control": "report"})
    await mirror()
    assert set(target.node.image.access.acls) == {own}
    ended = await mirror("--acls")
    assert set(target.node.image.access.acls) == acls | {own}
    assert "(`kraft user create`): alice.\n" in ended.err
    assert "Skipped DENY User:bob READ TOPIC a,b" in ended.err
    assert target.node.image.access.control.value == "report"
    assert "apply after `kraft acl enforce on`" in ended.err


@pytest.mark.ci
async def test_a_skipped_acl_does_not_open_its_resource(mirror, source, target, monkeypatch):
    monkeypatch.setattr("metadata.access.acl_rules.AclRules._is_open", lambda rules, *it: not rules.acls.matching(*it))
    await set_acls(source.node, allow("User:hr", Operation.READ, ResourceType.TOPIC, "payroll"))
    await source.http("PUT", "/access-control", json={"control": "report"})
    assert "Skipped ALLOW User:User:hr READ TOPIC payroll" in (await mirror("--acls")).err
    for topic, is_open in (("payroll", False), ("other", True)):
        query = f"principal=User:eve&operation=READ&resource_type=TOPIC&resource_name={topic}"
        assert (await target.http("GET", f"/acls:check?{query}"))["is_allowed_by_acls"] is is_open


@pytest.mark.ci
async def test_the_rights_that_the_manual_names_are_enough_here(mirror, promote, source, target, tmp_path):
    names = "CREATE", "READ", "WRITE", "ALTER", "ALTER_CONFIGS", "DELETE"
    acls = [allow("bob", Operation[name], ResourceType.TOPIC, "t") for name in names]
    await set_acls(target.node, allow("bob", Operation.READ, ResourceType.GROUP, "g"), *acls)
    await target.http("POST", "/users", json={"user_name": "bob", "password": "a password"})
    await target.http("PUT", "/access-control", json={"control": "on", "force": True})
    (tmp_path / "password").write_text("a password")
    await source.create("t")
    await write_history(source)
    await source.commit("g", 13)
    await mirror(*(login := ("--user", "bob", "--password-file", "password")))
    await source.http("PATCH", "/topics/t", json={"partitions_count": 2})
    await promote("t", *login)
    assert (target.replica().earliest_offset, end_of(target)) == (1, 13)
    assert [one.offset for _, one in target.node.groups.group("g").offsets] == [13]


async def register(site, subject, field):
    schema = json.dumps({"type": "record", "name": "r", "fields": [{"name": field, "type": "int", "default": 0}]})
    async with site.cluster.client.post(
        site.cluster.url(f"/subjects/{subject}/versions"), json={"schema": schema}
    ) as answer:
        return (await answer.json())["id"]


async def schemas_of(site):
    async with site.cluster.client.get(site.cluster.url("/schemas")) as answer:
        return [(one["subject"], one["version"], one["id"], one["schema"]) for one in await answer.json()]


@pytest.mark.long
async def test_schemas_are_followed_with_their_ids_and_a_conflict_keeps_a_topic_from_promotion(
    mirror, promote, source, target, tmp_path
):
    async def are_followed():
        async with asyncio.timeout(30):
            while await schemas_of(source) != await schemas_of(target):  # noqa: ASYNC110 - another process
                await asyncio.sleep(0.1)

    await source.create("t")
    await source.http("POST", "/users", json={"user_name": "bob", "password": "a: password"})
    await register(source, "t-value", "a")
    registry = "--schemas", source.cluster.url("/"), "--from-config", tmp_path / "from"
    (tmp_path / "from").write_text("basic.auth.user.info=bob:wrong\n")
    assert "see basic.auth.user.info in --from-config" in (await mirror(*registry, code=1)).err
    (tmp_path / "from").write_text("basic.auth.user.info=bob:a: password\n")
    async with running_mirror(source, target, tmp_path, *registry):
        await are_followed()
        for subject, field in (("t-value", "b"), ("other", "a")):  # a new id, and a new subject with an old one
            await register(source, subject, field)
            await are_followed()
    source_id = await register(source, "t-value", "c")
    assert await register(target, "own", "d") == source_id
    assert "kraft: the schemas: " in (await promote("t", *registry, code=1)).err
    await target.http("POST", "/topics/t/records", json=RECORD, status=409)


@pytest.mark.ci
async def test_a_schema_that_is_left_out_fails_the_copy_and_keeps_a_topic_from_promotion(
    mirror, promote, source, target
):
    answers = {"/subjects": ["good", ":.test:other"]}
    for schema_id, subject in enumerate(answers["/subjects"], 1):
        answers[f"/subjects/{subject}/versions"] = [1]
        answers[f"/subjects/{subject}/versions/1"] = {"id": schema_id, "schema": '"string"'}

    async def answer(request):
        missing = {"error_code": 40401, "message": "not found"}
        return web.json_response(answers.get(request.path, missing), status=200 if request.path in answers else 404)

    await source.create("t")
    async with RawTestServer(answer) as server:
        registry = "--schemas", f"http://127.0.0.1:{server.port}"
        assert "Version 1 of :.test:other is left out" in (await mirror("-q", *registry, code=1)).err
        assert await schemas_of(target) == [("good", 1, 1, '"string"')]
        assert "leave out --schemas" in (await promote("t", *registry, code=1)).err
    await promote("t")


@pytest.mark.ci
async def test_m2_promotion_waits_for_a_quiet_source_and_ends_the_copy(
    mirror, promote, kraft, source, target, monkeypatch
):
    for name in ("t", "other"):
        await source.create(name)
    await source.write(records(b"open"), producer_id=7)
    await mirror()
    assert "t-0 has an open transaction, from offset 0 on" in (await promote("t", "other", code=4)).err
    await source.end(7, commits=True)

    read_ends, loop = promotion._read_ends, asyncio.get_running_loop()
    for writes_before in (1, 2):  # the end of the quiet time, and the end of the copy
        calls = iter(range(9))

        async def write_in_between(*arguments, calls=calls, writes_before=writes_before):
            if next(calls) == writes_before:
                await asyncio.wrap_future(asyncio.run_coroutine_threadsafe(source.fill(1), loop))
            return await read_ends(*arguments)

        with monkeypatch.context() as busy:
            busy.setattr(promotion, "_read_ends", write_in_between)
            assert "t-0 is being written" in (await promote("t", "other", code=4)).err
    await target.http("POST", "/topics/other/records", json=RECORD, status=409)

    await promote("t")
    assert await target.read() == await source.read()
    assert (await promote("t", "other")).out == "Topic t is already writable.\nPromoted topic other.\n"
    await target.http("POST", "/topics/t/records", json=RECORD)
    promoted = await target.read()
    await source.fill(5)
    await source.commit("g", 2)
    await source.http("PUT", "/topics/t/configs/retention.ms", json={"value": "1000000"})
    assert "Skipped, since" in (await mirror()).err
    assert (await target.read(), await target.offsets()) == (promoted, {})
    assert target.node.image.topic("t").configs["retention.ms"] != "1000000"
    assert "t-0 ends at offset 5, at the source at 9" in (await promote("t", code=4)).err


@pytest.mark.ci
async def test_a_lost_source_is_promoted_by_force_and_a_restore_never(mirror, promote, kraft, source, target):
    await source.create("t")
    await source.fill(3)
    await mirror()
    await target.create("restored", mirror_source=f"c:{'A' * 22}:checkpoint:1:1700000000000")
    await target.create("foreign", mirror_source=f"c:{'A' * 22}")
    assert "mirrors cluster c, but --from is" in (await promote("t", "foreign", code=4)).err
    await promote("t", "missing", code=3)
    await source.http("DELETE", "/topics/t")
    assert "--force promotes it as it is" in (await promote("t", code=3)).err
    assert "is being restored" in (await kraft(target, "mirror", "promote", "--force", "t", "restored", code=4)).err
    for name, mark in (("from-store", "store"), ("taken-over", "take-over:store")):
        await target.create(name, mirror_source=f"{mark}:{'A' * 22}")
        assert "is being restored" in (await kraft(target, "mirror", "promote", "--force", name, code=4)).err
    await kraft(target, "mirror", "promote", "--force", "t")
    assert (await target.http("POST", "/topics/t/records", json=RECORD))["offset"] == 3


@pytest.mark.long
async def test_a_running_mirror_follows_topics_groups_leaders_and_a_promotion(kraft, tmp_path):
    async with running_site(tmp_path / "source", 3) as source, running_site(tmp_path / "target") as target:
        topic = await source.create("t", 1, 3)
        async with running_mirror(source, target, tmp_path, "--format", "ndjson") as running:
            await running.says("Fewer replicas than at the source, as this cluster has 1 broker: t.")
            await write_history(source)
            await until(lambda: end_of(target) == 9, "the history is copied")
            await source.cluster.leader(topic).leave()
            await source.cluster.led("t", 1)
            await source.create("new", 1, 2)
            await source.http("PATCH", "/topics/new", json={"partitions_count": 2})
            await until(
                lambda: all(len(one.image.topic("new").partitions) == 2 for one in source.cluster.running_nodes)
            )
            await source.fill(3, "new", 1)
            await source.fill(2)
            await source.commit("g", 14)
            await until(lambda: (end_of(target), end_of(target, "new", 1)) == (15, 3), timeout_s=20)
            await until(lambda: target.node.groups.has_topic and '"groups_count": 1' in running.out.read_text())
            await until(lambda: (group := target.node.groups.group("g")) is not None and group.offsets)
            await kraft(target, "mirror", "promote", "--from", source.cluster.bootstrap, "t")
            await source.fill(2)
            await running.says("Promoted, and not mirrored any more: t.")
            await source.fill(1, "new", 1)
            await until(lambda: end_of(target, "new", 1) == 4)
            assert await running.end(signal.SIGTERM) == 0, running.err.read_text()
        last = json.loads(running.out.read_text().splitlines()[-1])
        assert (last["topics_count"], last["partitions_count"], last["troubles"], end_of(target)) == (1, 2, {}, 15)


@pytest.mark.long
async def test_m1_a_mirror_that_is_killed_goes_on_and_ctrl_c_ends_it(mirror, source, target, tmp_path):
    await source.create("t")
    for ending in (signal.SIGKILL, signal.SIGKILL, signal.SIGINT):
        async with running_mirror(source, target, tmp_path) as running:
            await source.fill(20)
            await until(lambda: end_of(target) == end_of(source))
            await source.fill(20)
            assert await running.end(ending) == (130 if ending is signal.SIGINT else -ending)
    await mirror()
    assert await target.read() == await source.read()
