"""Which consumers make a partition stuck (G8), on a real node. The tests take the rounds, and move their clock."""

import asyncio
import re

import pytest

from api.http.consumers.instances import INSTANCES
from api.http.groups.lag_history import LAG_HISTORY
from broker.groups.lag import watch
from tests.broker.groups.lag.scene import V2, scene
from tests.cli.backups.conftest import kraft
from tests.cli.backups.sites import records
from tests.waiting import until

__all__ = ["kraft", "scene"]

pytestmark = pytest.mark.ci
EARLIEST, LATEST = -2, -1


async def test_a_repeated_commit_is_stuck_and_the_setting_and_a_commit_end_that(scene):
    async def commit_again(_):
        before_ms = scene.wall_ms()
        await until(lambda: scene.wall_ms() > before_ms)
        await scene.site.commit("g", 1)

    assert await scene.after(17, commit_again) == ""
    assert "group 'g' is stuck in t-0 at offset 1: records have waited 15 min" in await scene.after(1, commit_again)
    assert scene.site.node.health().healthy
    for value, is_stuck in [("-1", False), ("3600000", False), ("60000", True)]:
        await scene.set_timeout(value)
        assert bool(await scene.after(0)) == is_stuck
    await scene.set_timeout("0", status=400)
    await scene.site.commit("g", 2)
    assert await scene.after(0) == ""


async def test_a_slow_replay_of_old_records_is_not_stuck(scene):
    assert await scene.after(36, lambda minute: scene.site.commit("g", minute // 12)) == ""


async def test_a_group_without_consumers_stalls_but_is_not_stuck(scene):
    await scene.site.commit("g", 1)
    assert await scene.after(21) == ""
    summary = await scene.site.http("GET", "/consumer-groups/g/lag-summary")
    assert (summary["stalled_ms"] // 60_000, summary["stuck_count"]) == (20, 0)
    (of_topic,) = (await scene.site.http("GET", "/consumer-lags"))["data"]
    assert (of_topic["stalled_ms"] // 60_000, of_topic["oldest_age_ms"] // 3_600_000) == (20, 24)


async def test_a_member_that_no_round_ever_sees_is_stuck(scene):
    async def crash(minute):
        if minute % 5 == 0:
            await scene.beat(0)
            await scene.beat(-1)

    await scene.site.commit("g", 0)
    assert "stuck in t-0 at offset 0: records have waited 15 min" in await scene.after(16, crash)


async def test_a_member_that_hangs_without_a_commit_stays_stuck_after_its_group_has_expired(scene):
    await scene.join_before_a_record()
    await scene.after(6)
    await scene.beat(-1)
    (row,) = (await scene.site.http("GET", "/consumer-groups/g/lags"))["data"]
    assert (row["consumer_id"], row["stalled_ms"] // 60_000) == (None, 5)
    await scene.groups.expire_offsets()
    await until(lambda: scene.groups.group("g") is None)
    notice = await scene.after(10)
    assert "stuck in t-0 at or before offset 3: records have waited at least 15 min for its first commit" in notice
    assert await listed_groups(scene) == ["g"]


async def listed_groups(scene):
    return [row["consumer_group_id"] for row in (await scene.site.http("GET", "/consumer-groups"))["data"]]


async def hang_and_drop_out(scene):
    await scene.join_before_a_record()
    await scene.after(16)
    await scene.beat(-1)


async def serve_and_vanish(scene):
    await scene.beat(0)
    await scene.after(17)
    await scene.beat(-1)
    await scene.after(1)
    await scene.site.write(records(b"d"))
    await scene.groups.expire_offsets()
    await until(lambda: scene.groups.group("g") is None)
    await scene.after(16)


async def read_without_a_commit(scene):
    await scene.post("/consumers/g", {"name": "i", "auto.offset.reset": "earliest"})
    await scene.post("/consumers/g/instances/i/assignments", {"partitions": [{"topic": "t", "partition": 0}]})
    cluster = scene.site.cluster
    async with cluster.client.get(cluster.url("/consumers/g/instances/i/records?timeout=5000")) as response:
        assert await response.json(content_type=None)
    async with cluster.client.delete(cluster.url("/consumers/g/instances/i"), headers=V2) as response:
        assert response.status == 204
    await scene.after(1)


@pytest.mark.parametrize(
    ("trouble", "condition"),
    [
        (hang_and_drop_out, "group_stuck"),
        (serve_and_vanish, "group_gone"),
        (read_without_a_commit, "group_not_committed"),
    ],
)
async def test_a_group_without_a_commit_is_listed_and_can_be_deleted_while_a_notice_names_it(scene, trouble, condition):
    await trouble(scene)
    for _ in range(2):
        await scene.groups.expire_offsets()
        assert await listed_groups(scene) == ["g"]
        await scene.site.http("GET", "/consumer-groups/g/lags")
        await scene.after(1)
    assert [finding.condition.label for finding in scene.node.health().findings] == [condition]
    await scene.site.http("DELETE", "/consumer-groups/g")
    for _ in range(2):
        assert (await listed_groups(scene), scene.node.health().notices) == ([], [])
        await scene.after(1)


@pytest.mark.parametrize("trouble", [hang_and_drop_out, serve_and_vanish])
async def test_a_group_without_a_commit_expires_when_its_notice_has_ended(scene, trouble):
    await trouble(scene)
    assert [row["consumer_group_id"] for row in (await scene.site.http("GET", "/consumer-lags"))["data"]] == ["g"]
    await scene.set_timeout("-1")
    await scene.after(1)
    await scene.groups.expire_offsets()
    await until(lambda: "g" not in scene.groups.shard("g").groups)


async def test_a_member_can_join_a_group_that_only_its_notice_has_kept(scene):
    await serve_and_vanish(scene)
    await scene.beat(0)
    assert (await scene.site.http("GET", "/consumer-groups/g"))["members_count"] == 1
    await scene.after(1)
    assert scene.node.health().notices == []


async def test_the_notice_and_the_commands_name_partitions_without_a_commit_and_mark_minimums(scene, kraft):
    await scene.site.http("PATCH", "/topics/t", json={"partitions_count": 2})
    await scene.site.http(
        "POST", "/topics/t/records", json={"partition_id": 1, "value": {"type": "STRING", "data": "x"}}
    )
    await scene.site.commit("g", 3)
    await scene.join_before_a_record()
    notice = await scene.after(16)
    assert "stuck in t-0 at offset 3" in notice
    assert "has no commit in t-1, so the consumer may hang there instead" in notice
    described = await kraft(scene.site, "group", "describe", "g")
    assert "Group 'g' has no commit in t-1, so its consumer may hang there instead." in described.err

    await scene.site.http(
        "POST", "/topics/t/records", json={"partition_id": 1, "value": {"type": "STRING", "data": "y"}}
    )
    await scene.after(3)
    _, exact, minimum = (await kraft(scene.site, "group", "describe", "g")).out.splitlines()
    assert ">=" not in exact
    assert re.search(r">=1 +>=\d+ min +>=\d+ min", minimum)


async def test_the_history_shows_no_minimum_once_the_lag_is_exact(scene):
    await scene.join_before_a_record()
    assert await figures_of(scene) == (1, True, True)
    await scene.beat(-1)
    await scene.site.commit("g", 0)
    assert await figures_of(scene) == (4, False, True)
    (of_topic,) = (await scene.site.http("GET", "/consumer-lags?seconds=60"))["data"]
    assert [sample["lag"] for sample in of_topic["samples"]][-1:] == [4]
    assert {sample["lag"] for sample in of_topic["samples"]} == {None, 4}


async def test_deleting_a_group_ends_its_notice(scene):
    await scene.join_before_a_record()
    assert await scene.after(16)
    await scene.beat(-1)
    await scene.site.http("DELETE", "/consumer-groups/g")
    assert await scene.after(1) == ""


async def test_a_trim_is_no_progress_of_a_crashing_member_without_a_commit(scene):
    async def crash(minute):
        if minute == 8:
            await scene.site.http("POST", "/topics/t/partitions/0/records:trim", json={"before_offset": 4})
        await scene.beat(-1)
        await scene.beat(0)

    await scene.join_before_a_record()
    await scene.site.write(records(b"e"))
    assert "stuck in t-0 at or before offset 4" in await scene.after(16, crash)


async def test_a_member_that_begins_at_the_end_is_stuck_only_on_a_new_record(scene):
    await scene.beat(0)
    await scene.begin_at(LATEST)
    assert await scene.after(20) == ""
    await scene.site.write(records(b"d"))
    assert await scene.after(15) == ""
    assert "stuck in t-0 at or before offset 3" in await scene.after(1)


@pytest.mark.parametrize(("start", "is_stuck"), [("earliest", True), ("latest", False)])
async def test_an_http_consumer_without_a_commit_is_stuck_if_it_began_before_the_records(scene, start, is_stuck):
    await scene.post("/consumers/g", {"name": "i", "auto.offset.reset": start, "auto.commit.enable": False})
    await scene.post("/consumers/g/instances/i/subscription", {"topics": ["t"]})
    cluster = scene.site.cluster
    (instance,) = cluster.nodes[0].http._app[INSTANCES]._by_name.values()
    async with asyncio.timeout(60):
        while not instance.positions:  # a poll may end before the instance has its partition
            async with cluster.client.get(cluster.url("/consumers/g/instances/i/records?timeout=100")):
                pass
    assert ("stuck in t-0 at offset 0" in await scene.after(17)) == is_stuck
    summary = await scene.site.http("GET", "/consumer-groups/g/lag-summary")
    assert (summary["total_lag"], summary["is_lower_bound"]) == (3 * is_stuck, False)


async def test_an_http_consumer_that_assigns_its_partitions_is_stuck(scene):
    await scene.site.commit("g", 2)
    await scene.post("/consumers/g", {"name": "i"})
    await scene.post("/consumers/g/instances/i/assignments", {"partitions": [{"topic": "t", "partition": 0}]})
    assert "stuck in t-0 at offset 2" in await scene.after(16)


async def figures_of(scene):
    """Return the group's lag, as its row, its summary, the list of all lags, the history and the metrics have it."""
    await scene.watch.take_round()
    await scene.site.cluster.nodes[0].http._app[LAG_HISTORY].take_samples(scene.wall_ms())
    (row,) = (await scene.site.http("GET", "/consumer-groups/g/lags"))["data"]
    summary = await scene.site.http("GET", "/consumer-groups/g/lag-summary")
    (of_topic,) = (await scene.site.http("GET", "/consumer-lags?seconds=60"))["data"]
    async with scene.site.cluster.client.get(scene.site.cluster.url("/metrics")) as response:
        series = re.search(r"^kafka_consumergroup_lag{.*} (\d+)$", await response.text(), re.MULTILINE)
    lags = {
        row["lag"],
        summary["total_lag"],
        of_topic["lag"],
        of_topic["samples"][-1]["lag"],
        series and int(series[1]),
    }
    bounds = {found.get("is_lower_bound", False) for found in (row, summary, of_topic)}
    waits = {None if (age := found.get("oldest_age_ms")) is None else age > 0 for found in (row, summary, of_topic)}
    return *lags, *bounds, *waits


@pytest.mark.parametrize("asked", [[EARLIEST], [LATEST], [EARLIEST, LATEST]])
async def test_lag_without_a_commit_is_a_minimum_whatever_offsets_a_client_asks_for(scene, asked):
    await scene.beat(0)
    for where in asked:
        await scene.begin_at(where)
    assert await figures_of(scene) == (None, True, None)
    after = (2, True, True)
    await scene.site.write(records(b"d", b"e", age_ms=1_000))
    assert await figures_of(scene) == after
    await scene.beat(-1)
    assert await figures_of(scene) == after
    reset = await scene.site.http("POST", "/consumer-groups/g/offsets:reset", json={"to": "latest", "dry_run": True})
    assert [row["skipped_count"] for row in reset["data"]] == [5]
    deletion = {"method": "DELETE", "path": "/v3/clusters/-/consumer-groups/g"}
    (loss,) = (await scene.site.http("POST", "/changes:preview", json={"changes": [deletion]}))["consequences"]
    assert "0 partitions, and at least 2 unread records" in loss["sentence"]


async def test_total_lag_over_no_partition_is_unknown(scene):
    await scene.beat(0)
    await scene.beat(-1)
    scene.watch._shards.clear()  # as after a restart
    summary = await scene.site.http("GET", "/consumer-groups/g/lag-summary")
    assert (summary["partitions_count"], summary["total_lag"], summary["is_lower_bound"]) == (0, None, True)


async def test_service_that_is_gone_is_marked_until_its_topic_is_removed(scene):
    await scene.site.commit("g", 3)
    await scene.beat(0)
    await scene.after(17)
    await scene.beat(-1)
    await scene.site.write(records(b"d"))
    await scene.after(16)
    assert [finding.condition.label for finding in scene.node.health().findings] == ["group_gone"]
    (row,) = (await scene.site.http("GET", "/consumer-groups/g/lags"))["data"]
    (of_topic,) = (await scene.site.http("GET", "/consumer-lags"))["data"]
    summary = await scene.site.http("GET", "/consumer-groups/g/lag-summary")
    assert (row["is_unattended"], of_topic["is_unattended"], summary["unattended_count"]) == (True, True, 1)
    async with scene.site.cluster.client.get(scene.site.cluster.url("/metrics")) as response:
        assert 'kraft_consumer_group_unattended_partitions{consumergroup="g",topic="t"} 1' in await response.text()
    partitions = [{"topic_name": "t", "partition_id": 0}]
    await scene.site.http("POST", "/consumer-groups/g/offsets:delete", json={"partitions": partitions})
    await scene.after(1)
    assert (scene.node.health().notices, (await scene.site.http("GET", "/consumer-lags"))["data"]) == ([], [])


async def test_groups_beyond_the_limit_are_counted(scene, monkeypatch):
    monkeypatch.setattr(watch, "PARTITIONS_MAX", 2)
    for group in "abc":
        await scene.site.commit(group, 0)
    await scene.after(1)
    assert (len(scene.watch.observed_groups()), scene.watch.omitted_count) == (2, 1)
