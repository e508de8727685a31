"""A restored share group has the jobs that were unfinished, without their locks, and none beyond the copy."""

import asyncio
import shlex

import pytest
from msgspec.structs import replace

from archive.checkpoints import PartitionCopy
from cli.backups import state_restore
from cli.backups.group_requests import config_command
from cli.client.http_client import HttpClient
from kraft_log.core.queues.ref_texts import written_ref
from tests.cli.backups.queues import Q, acknowledge, acquire
from tests.cli.backups.sites import records


@pytest.mark.ci
async def test_a_queue_goes_on_with_its_unfinished_jobs(source, target, kraft, folder):
    await source.create("t")
    await source.write(records(*[b"job"] * 6))
    accepted, delayed, renewed, rejected = (await acquire(source)).values()
    await acknowledge(
        source, accept=[accepted], release=[delayed], renew=[renewed], reject=[rejected], delay_ms=600_000
    )
    async with asyncio.timeout(60):
        while not (await source.http("GET", Q))["dead_count"]:
            await source.read("dlq.q")
    await acknowledge(source, renew=[renewed])  # answered when the state is stored
    await kraft(source, "backup", folder)
    await kraft(target, "restore", folder)
    before, after = await source.http("GET", Q), await target.http("GET", Q)
    assert tuple(after[name] for name in ("lag", "acquired_count", "delayed_count", "dead_count")) == (4, 0, 1, 1)
    assert before["presets"] == after["presets"] != {}
    assert list(await acquire(target)) == [(2, 1), (4, 1), (5, 1)]
    assert len((await target.read("dlq.q"))[2]) == 1


@pytest.mark.parametrize("delayed_count", [0, 100_000])
@pytest.mark.long
async def test_a_restored_queue_has_its_cancels_and_all_waiting_retries(source, target, kraft, folder, delayed_count):
    await source.create("t")
    for _ in range(delayed_count // 2_000):
        await source.write(records(*[b"job"] * 2_000))
        receipts = list((await acquire(source, max_records=2_000)).values())
        for half in 0, 1:  # so that each job is a range of its own
            await acknowledge(source, release=receipts[half::2], delay_ms=3_600_000 + half)
    await source.write(records(*[b"job"] * 7))
    await acknowledge(source, accept=list((await acquire(source)).values()))
    await source.http("POST", f"{Q}/jobs:cancel-ref", json={"ref": written_ref("t", 0, delayed_count + 5, b"job")})
    await kraft(source, "backup", folder)
    await kraft(target, "restore", folder)
    assert list(await acquire(target, timeout=30_000)) == [(delayed_count + 4, 1), (delayed_count + 6, 1)]
    restored = await target.http("GET", Q)
    assert (restored["delayed_count"], restored["cancelled_count"]) == (delayed_count, 1)


@pytest.mark.ci
async def test_a_restored_queue_is_still_paused_and_limited(source, target, kraft, folder):
    await source.create("t")
    await source.write(records(*[b"job"] * 6))
    await acknowledge(source, accept=list((await acquire(source)).values()))
    await kraft(source, "group", "config", "q", "-c", "share.rate.limit=1/h")
    await kraft(source, "group", "pause", "q")
    await kraft(source, "backup", folder)
    await kraft(target, "restore", folder)
    assert await acquire(target) == {}
    await kraft(target, "group", "resume", "q")
    assert list(await acquire(target, timeout=30_000)) == [(4, 1)]


@pytest.mark.ci
async def test_a_restore_of_some_topics_prints_the_settings_that_it_leaves_out(source, target, kraft, folder):
    await source.create("t")
    await source.write(records(*[b"job"] * 6))
    await acknowledge(source, accept=list((await acquire(source)).values()))
    await kraft(source, "group", "config", "q", "-c", "share.rate.limit=100/s")
    await kraft(source, "group", "config", "unrelated", "-c", "share.rate.limit=1/h")
    await kraft(source, "group", "pause", "q")
    await kraft(source, "backup", folder)
    _, command = (await kraft(target, "restore", folder, "--topics", "t", "--quiet")).err.splitlines()
    assert "100/s" not in (await kraft(target, "group", "config", "q")).out
    await kraft(target, *shlex.split(command)[1:])
    assert "100/s" in (await kraft(target, "group", "config", "q")).out
    assert await acquire(target) == {}
    assert "group config" not in (await kraft(target, "restore", folder, "--topics", "t", "--prefix", "old-")).err


@pytest.mark.ci
async def test_a_restore_says_that_a_backup_of_some_topics_has_no_settings_of_queues(source, target, kraft, folder):
    await source.create("t")
    await source.write(records(b"job"))
    await acknowledge(source, accept=list((await acquire(source)).values()))
    await kraft(source, "backup", folder, "--topics", "t")
    assert "check these with kraft group config: q" in (await kraft(target, "restore", folder)).err


@pytest.mark.ci
async def test_a_queue_is_never_ahead_of_the_copy_of_its_records(source, target, kraft, folder, monkeypatch):
    await source.create("t")
    await source.write(records(*[b"job"] * 4))
    first, *_, last = (await acquire(source)).values()
    await acknowledge(source, accept=[first, last])
    await kraft(source, "backup", folder, "--topics", "t")
    restore_groups = state_restore.restore_groups

    async def with_shorter_copy(client: HttpClient, checkpoint):
        topics = tuple(replace(one, partitions=(PartitionCopy(end_offset=2),)) for one in checkpoint.topics)
        return await restore_groups(client, replace(checkpoint, topics=topics))

    monkeypatch.setattr(state_restore, "restore_groups", with_shorter_copy)
    await kraft(target, "restore", folder)
    assert list(await acquire(target)) == [(1, 1), (2, 1), (3, 1)]


async def test_a_state_that_no_leader_could_have_is_refused(target):
    await target.create("t")
    for firsts in [4], [2, 0], [0, 1]:
        unfinished = [{"first_offset": first, "count": 2} for first in firsts]
        body = {"partitions": [{"topic_name": "t", "partition_id": 0, "next_offset": 5, "unfinished": unfinished}]}
        await target.http("POST", f"{Q}/offsets:restore", json=body, status=400)
    await target.http("GET", Q, status=404)


def test_the_command_for_a_setting_that_endangers_the_restored_jobs_needs_no_terminal():
    assert config_command("q", {"share.delivery.count.limit": "1"}).endswith("limit=1 -y")
    assert config_command("q", {"share.rate.limit": "1/h"}).endswith("limit=1/h")


async def finish_jobs_and_lose_topic(site, kraft, folder):
    """The queue has finished four jobs of `t`, and still has a worker on the topic `other` when `t` is deleted."""
    for name in ("t", "other"):
        await site.create(name)
    await site.write(records(*[b"job"] * 5))
    await acknowledge(site, accept=list((await acquire(site)).values()))
    await kraft(site, "backup", folder)
    await site.http("DELETE", "/topics/t")
    await acquire(site, topics=["other"])


@pytest.mark.ci
async def test_a_repeat_restores_the_queue_that_had_a_worker(source, kraft, folder, monkeypatch):
    await finish_jobs_and_lose_topic(source, kraft, folder)
    command = "restore", folder, "--topics", "t"
    assert "or workers, so their offsets can't be restored: q." in (await kraft(source, *command, code=1)).err
    assert "t" not in source.topic_names

    first = await kraft(source, *command, "-y", code=1)
    assert first.out.startswith("Restored 1 topic from")
    assert first.err.endswith("\n  kraft group seek q -t t:0 --to 4 --queue -y\n")
    assert (await kraft(source, *command, code=1)).out.startswith("Restored the offsets of 0 groups")

    await source.write(records(b"new job"))
    monkeypatch.setattr("broker.groups.share.group.HTTP_IDLE_MS", 0)
    assert (await kraft(source, *command)).out.startswith("Restored the offsets of 1 group")
    assert "exists already" in (await kraft(source, *command, code=4)).err
    assert list(await acquire(source)) == [(4, 1), (5, 1)]


@pytest.mark.ci
async def test_a_repeat_sets_no_offset_in_another_topic_of_the_same_name(source, kraft, folder, monkeypatch):
    await finish_jobs_and_lose_topic(source, kraft, folder)
    monkeypatch.setattr("broker.groups.share.group.HTTP_IDLE_MS", 0)
    await source.create("t")
    await source.write(records(*[b"another job"] * 5))
    assert "exists already" in (await kraft(source, "restore", folder, "--topics", "t", "-y", code=4)).err
    assert (0, 1) in await acquire(source)


@pytest.mark.ci
async def test_a_repeat_asks_before_it_moves_a_group_forward(source, target, kraft, folder):
    await source.create("t")
    await source.write(records(b"a", b"b", b"c"))
    await source.commit("g", 2)
    await kraft(source, "backup", folder)
    await kraft(target, "restore", folder)
    restored = await target.offsets()
    await target.commit("g", 1)
    assert "Move them forward?" in (await kraft(target, "restore", folder, code=1)).err
    await kraft(target, "restore", folder, "-y")
    assert await target.offsets() == restored
    await source.commit("g", 1)
    await kraft(source, "restore", folder, "-y", code=4)  # the original topic was never restored


@pytest.mark.ci
@pytest.mark.parametrize("command", ["restore", "mirror"])
async def test_a_copied_queue_still_follows_its_declarations(source, target, kraft, folder, command):
    async def declare(site, limit):
        configs = {"share.delivery.count.limit": limit, "share.partition.max.record.locks": limit}
        return await site.http("PUT", Q, json={"topics": ["t"], "configs": configs, "overwrite": "declared"})

    await source.create("t")
    await source.write(records(b"job"))
    await declare(source, "3")
    await kraft(source, "group", "config", "q", "-c", "share.delivery.count.limit=9")
    await acknowledge(source, snooze=list((await acquire(source)).values()), delay_ms=600_000)
    if command == "restore":
        await kraft(source, "backup", folder)
        await kraft(target, "restore", folder)
        (job,) = (await target.http("GET", f"{Q}/jobs"))["jobs"]
        assert (job["state"], job["delivery_count"]) == ("delayed", 0)
    else:
        await kraft(target, "mirror", "--from", source.cluster.bootstrap, "--once")
    assert (await declare(target, "4"))["kept_configs"] == {"share.delivery.count.limit": "9"}
