"""Where no rule helps, health says that a queue is stuck, and its step works and deletes no job (L12, H3)."""

import asyncio
import re

import pytest

from kraft_log import Client, Retry
from kraft_log.tasks import Queue
from tests.full_disks.harness.small_disks import MIB, RESERVED_MIB, small_disks, working
from tests.waiting import until

PADDING = "x" * 200_000


@pytest.fixture(autouse=True)
def short_waits(monkeypatch):
    monkeypatch.setattr("broker.shares.admin.stuck_queues.NO_SPACE_MS", 300)
    monkeypatch.setattr("broker.shares.admin.stuck_queues.NO_SLOTS_MS", 300)


def relay_queue(client, done):
    """Return a queue, and its task that sends a number of children."""
    queue = Queue("jobs", client=client, partitions=1, delete_finished=True)

    @queue.task
    def step(name: str, padding: str, children_count: int):
        for child in range(children_count):
            step.enqueue(f"{name}.{child}", PADDING, 0)
        done.add(name)

    return queue, step


async def measured(disks):
    """Return what the node knows of its topics' growth, once it has measured the last write."""
    await until(lambda: disks.node._directories.space._growths)
    (growth,) = disks.node._directories.space._growths.values()
    await until(lambda: abs(growth.room_bytes - (disks.free_mib() - RESERVED_MIB) * MIB) < 50_000)
    return growth


async def fill_share(disks, children_count):
    """Enqueue jobs until their topic is refused, and return their number. The node measures after each."""
    await disks.create("other")
    await disks.leave_free(RESERVED_MIB + 4)
    for count in range(100):
        if (await measured(disks)).outgrown:
            return count
        arguments = {"name": f"job{count}", "padding": PADDING, "children_count": children_count}
        body = {"value": {"type": "JSON", "data": {"task": "step", "kwargs": arguments}}}
        await disks.http("POST", "/topics/jobs/records", json=body)
    raise AssertionError("never refused")


async def test_l12_a_topic_that_refuses_its_workers_too_frees_a_part_of_its_segment(tmp_path, monkeypatch):
    async with small_disks(tmp_path, monkeypatch, settings=["log.dir.shared.percent=10"]) as disks:
        await disks.create("jobs")
        count = await fill_share(disks, 0)
        while not (growth := await measured(disks)).is_exhausted(*growth.outgrown):
            assert (await disks.send("jobs", 200_000, headers=[{"name": "__worker.send", "value": None}]))[0] == 200
            count += 1
        await until(lambda: "enlarge the disk or free other topics" in disks.health())
        assert "let its workers catch up" not in disks.health()
        topic_id = disks.log("jobs").topic_id
        await until(lambda: disks.node.short_disks.refusing_ids(topic_id, [1], 1, is_for_workers=True))
        refusal = await disks.schedule(name="jobs", delay_s=0, status=503)
        assert "topic jobs has used up its share" in refusal["message"]
        await disks.schedule(name="other", delay_s=3600)
        log = disks.log("jobs")
        assert not log.disk.is_full
        log.begin_trim(2, lambda _: None)
        await until(lambda: log.segments[0].base_offset == 2)
        assert log.log_end_offset == count


async def test_h3_jobs_that_send_more_than_they_finish_are_stuck_until_the_disk_is_larger(tmp_path, monkeypatch):
    done = set()
    async with small_disks(tmp_path, monkeypatch, settings=["log.dir.shared.percent=10"]) as disks:
        with Client(disks.servers) as client:
            queue, _ = relay_queue(client, done)
            await asyncio.to_thread(queue.declare)
            count = await fill_share(disks, 3)
            async with working(queue):
                await until(lambda: re.search(r"queue jobs is stuck.* nodes \[1\] .* enlarge", disks.health()))
                disks.resize(1, 100 * MIB)
                await until(lambda: len(done) == 4 * count)
                await until(lambda: "stuck" not in disks.health())


async def test_h3_a_full_disk_makes_a_queue_stuck_only_while_it_has_workers(tmp_path, monkeypatch):
    done = set()
    async with small_disks(tmp_path, monkeypatch) as disks:
        with Client(disks.servers) as client:
            queue, step = relay_queue(client, done)
            await step.aenqueue("parent", "", 1)
            await disks.leave_free(60)
            async with working(queue):
                await until(lambda: "disk_full: queue jobs is stuck" in disks.health())
            await until(lambda: "stuck" not in disks.health())


@pytest.mark.parametrize("delay_s", [0, 0.2])
async def test_h3_snoozed_jobs_that_hold_all_slots_are_stuck_until_the_limit_is_raised(tmp_path, monkeypatch, delay_s):
    done = set()
    async with small_disks(tmp_path, monkeypatch) as disks:
        with Client(disks.servers) as client:
            queue = Queue("jobs", client=client, partitions=1, configs={"share.partition.max.record.locks": 3})

            @queue.task
            def step(name: str):
                if name != "child" and "child" not in done:
                    raise Retry(delay_s=delay_s, uses_delivery=False)
                done.add(name)

            for name in ("a", "b", "c", "child"):
                await step.aenqueue(name)
            async with working(queue, concurrency=4):
                advice = (
                    r"jobs_blocked: queue jobs is stuck: .* all 3 slots .* `kraft group config jobs -c (\S+)=(\d+)`"
                )
                await until(lambda: re.search(advice, disks.health()))
                name, value = re.search(advice, disks.health()).groups()
                await disks.http("POST", "/groups/jobs/configs:alter", json={"data": [{"name": name, "value": value}]})
                await until(lambda: len(done) == 4)
                await until(lambda: "stuck" not in disks.health())
