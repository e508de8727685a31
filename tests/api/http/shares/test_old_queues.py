"""A queue with many delayed jobs or old dead letters stays whole, and keeps no other request waiting (Q5)."""

import asyncio
import json
from collections import Counter

import pytest

from api.http.metrics import share_series
from api.http.reads.group_records import decode_group_record
from broker import steps
from broker.groups import coordinator as records_loader
from broker.groups.all_offsets import ListAllOffsets, list_coordinated_offsets
from broker.groups.share import group as group_module
from broker.groups.share.group import ShareGroup
from broker.shares import dead_letters, state_writer
from broker.shares import queue as queue_module
from broker.shares.next_write import NextWrite
from cli.backups.state_restore import queue_restores
from tests.api.http.harness.queues import HttpQueue
from tests.api.http.harness.real_groups import group_cluster
from wire.record_batch import iterate_batches

HOUR_MS = 3_600_000


@pytest.fixture
async def api(tmp_path):
    async with group_cluster(tmp_path, size=1, replicas=1) as made:
        yield made


@pytest.fixture
async def watch_calls(monkeypatch):
    """A function that watches a method, and returns how often it has been called in each iteration of the loop."""
    turn = 0

    async def count_iterations():
        nonlocal turn
        while True:
            turn += 1
            await asyncio.sleep(0)

    def watch(owner, name):
        counts, method = Counter(), getattr(owner, name)

        def counted(*arguments):
            counts[turn] += 1
            return method(*arguments)

        monkeypatch.setattr(owner, name, counted)
        return counts

    counting = asyncio.create_task(count_iterations())
    yield watch
    counting.cancel()


def node_of(queue):
    return queue.api.cluster.running_nodes[0]


async def fail_every_other_job(queue, count):
    """Write `count` jobs to each partition. Accept those with even offsets, and delay the others for an hour."""
    for partition in range(len(queue.topic.partitions)):
        await queue.produce(*["job"] * count, partition=partition)
    jobs = []
    while len(jobs) < count * len(queue.topic.partitions):
        jobs += await queue.acquire(1_000, timeout=20_000)
    failed = [job for job in jobs if job["offset"] % 2]
    assert set(await queue.acknowledge("release", failed, delay_ms=HOUR_MS, reason="no answer")) == {200}
    assert set(await queue.acknowledge("accept", [job for job in jobs if job not in failed])) == {200}


async def restart(queue):
    await queue.api.cluster.nodes[0].stop()
    await queue.api.cluster.start_node(1)
    await queue.api.cluster.led(queue.name, len(queue.topic.partitions))


async def delayed_jobs(queue):
    jobs = (await queue.api("GET", f"{queue.path}/jobs?limit=1000")).body["jobs"]
    assert all(job["state"] == "delayed" for job in jobs)
    return sorted((job["offset"], job["reason"]) for job in jobs)


@pytest.mark.ci
async def test_delayed_jobs_survive_a_restart_and_a_checkpoint(api, monkeypatch):
    monkeypatch.setattr("broker.groups.share.group.HTTP_IDLE_MS", 0)
    queue = await HttpQueue(api).create()
    await fail_every_other_job(queue, 200)
    for _ in range(4):
        await fail_every_other_job(queue, 10)
    await restart(queue)
    await queue.described(lag=120, delayed_count=120)
    assert await delayed_jobs(queue) == [(offset, "no answer") for offset in range(1, 240, 2)]
    assert node_of(queue).shares.coordinator.group(queue.name)._chains
    (copy,) = (await list_coordinated_offsets(node_of(queue).groups, ListAllOffsets())).offsets[queue.name]
    assert (await api("DELETE", queue.path)).status == 204
    (call,) = queue_restores(queue.name, [(copy, 240)])
    assert (await api("POST", call.target, json=json.loads(call.body))).status == 204
    await restart(queue)
    await queue.described(lag=120, delayed_count=120)
    assert await delayed_jobs(queue) == [(offset, None) for offset in range(1, 240, 2)]


@pytest.mark.ci
async def test_a_leader_sends_its_whole_state_to_a_coordinator_that_has_lost_writes(api):
    queue = await HttpQueue(api).create()
    await fail_every_other_job(queue, 40)
    group = node_of(queue).shares.coordinator.group(queue.name)
    ((partition, earlier),) = group.partitions()
    await fail_every_other_job(queue, 10)
    node_of(queue).groups.shard(queue.name).execute(lambda *_: group.put_state(partition, earlier))
    await fail_every_other_job(queue, 10)
    assert [one.first_offset for one in group.state_of(partition).ranges] == list(range(1, 60, 2))


@pytest.mark.ci
async def test_large_states_are_written_and_loaded_in_iterations_of_their_own(api, watch_calls, monkeypatch):
    monkeypatch.setattr(state_writer, "SAVED_BYTES_AT_ONCE", 500)
    monkeypatch.setattr(queue_module, "RANGES_WITHOUT_PAUSE_MAX", 10)
    monkeypatch.setattr(NextWrite, "on_saved", lambda *_: None)  # so that each write has the whole state
    queue = await HttpQueue(api).create(partitions=4)
    await fail_every_other_job(queue, 40)
    written, saved = watch_calls(queue_module.Queue, "to_save"), watch_calls(ShareGroup, "put_state")
    await fail_every_other_job(queue, 2)
    assert (max(written.values()), max(saved.values())) == (1, 1)
    monkeypatch.setattr("broker.groups.shard.LOAD_RECORDS", 1)
    monkeypatch.setattr("broker.coordination.shard.LOAD_BYTES", 500)
    decoded, loaded = (watch_calls(records_loader, "read_kind_record"), watch_calls(group_module, "replayed"))
    opened = watch_calls(queue_module.Queue, "_load")
    await restart(queue)
    await queue.described(delayed_count=84)
    assert list(loaded.values()) == list(opened.values()) == [1] * 4
    assert len(decoded) >= 4


async def test_q1_no_accept_is_confirmed_that_came_after_its_queue_was_closed(api, monkeypatch):
    queue = await HttpQueue(api).create(*["job"] * 9)
    jobs = (await queue.acquire(9, timeout=20_000))[::2]
    changed = queue_module.Queue.changed

    def close_in_the_next_pause(opened):
        monkeypatch.setattr(queue_module.Queue, "changed", changed)
        asyncio.get_running_loop().call_soon(opened.close_as_follower)
        return changed(opened)

    monkeypatch.setattr(steps, "STEP_S", 0)
    monkeypatch.setattr(queue_module.Queue, "changed", close_in_the_next_pause)
    codes = await queue.acknowledge("accept", jobs)
    accepted = {job["offset"] for job, code in zip(jobs, codes, strict=True) if code == 200}
    assert 0 in accepted
    assert {job["offset"] for job in await queue.acquire(9, timeout=20_000)} == set(range(9)) - accepted


async def rejected_jobs(api, count):
    queue = await HttpQueue(api).create(*["job"] * count)
    await queue.acknowledge("reject", await queue.acquire(count, timeout=20_000))
    await queue.described(dead_count=count, lag=0)
    return queue


@pytest.mark.ci
async def test_old_dead_letters_are_read_in_steps(api, watch_calls, monkeypatch):
    queue = await rejected_jobs(api, 20)
    assert (await api("POST", f"{queue.path}/dead-letters:retry", json={"discard": True})).status == 200
    monkeypatch.setattr(dead_letters, "PAGE_OFFSETS", 1)
    monkeypatch.setattr(steps, "STEP_S", 0)
    pages = watch_calls(dead_letters, "visible_batches")
    assert (await api("GET", f"{queue.path}/dead-letters")).body["letters"] == []
    assert list(pages.values()) == [1] * 20


@pytest.mark.ci
async def test_at_the_limit_of_gaps_a_letter_waits_until_the_earlier_ones_are_cleared(api, monkeypatch):
    monkeypatch.setattr("broker.shares.admin.letter_review.RANGES_MAX", 2)
    queue = await rejected_jobs(api, 5)

    async def discard(*offsets):
        body = {"discard": True, "letters": [{"offset": offset} for offset in offsets]}
        answer = await api("POST", f"{queue.path}/dead-letters:retry", json=body)
        return [(letter["offset"], letter["problem"].partition(":")[0]) for letter in answer.body["kept"]]

    assert await discard(1, 3) == [(3, "too many earlier dead letters were left out")]
    assert await discard(2, 3) == []
    await queue.described(dead_count=2)


@pytest.mark.ci
async def test_the_metrics_count_the_queues_that_they_leave_out(api, monkeypatch):
    monkeypatch.setattr(share_series, "SERIES_MAX", 1)
    for _ in range(3):
        queue = await HttpQueue(api).create("job")
        await queue.acquire(timeout=20_000)
    await node_of(queue).shares.coordinator.watch()
    lines = (await api("GET", "/metrics")).body.decode().splitlines()
    assert sum(line.startswith("kraft_share_group_lag{") for line in lines) == 1
    assert "kraft_share_group_topics_omitted 2" in lines


@pytest.mark.ci
async def test_an_operator_can_read_the_updates_in_the_offsets_topic(api):
    queue = await HttpQueue(api).create()
    for count in 40, 2:
        await fail_every_other_job(queue, count)
    replica = node_of(queue).groups.shard(queue.name).replica
    last = (await replica.fetch(replica.high_watermark - 1, max_bytes=1)).slice.data
    record = decode_group_record(next(iterate_batches(last)).records()[-1])
    assert json.loads(record.key)["type"] == "ShareStateUpdate"
    assert json.loads(record.value)["change"]["next_offset"] == 42
