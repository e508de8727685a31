"""A restored share group has the jobs that were unfinished, without their locks, and none beyond the copy."""

import asyncio

from msgspec.structs import replace

from archive.checkpoints import PartitionCopy
from cli.client.http_client import HttpClient
from cli.copying import state_restore
from tests.cli.copying.queues import Q, acknowledge, acquire
from tests.cli.copying.sites import records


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
    assert (4, 0, 1, 1) == tuple(after[name] for name in ("lag", "acquired_count", "delayed_count", "dead_count"))
    assert before["presets"] == after["presets"] != {}
    assert [(2, 1), (4, 1), (5, 1)] == list(await acquire(target))
    assert 1 == len((await target.read("dlq.q"))[2])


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
    assert [(1, 1), (2, 1), (3, 1)] == list(await acquire(target))


async def test_a_state_that_no_leader_could_have_is_refused(target):
    await target.create("t")
    for firsts in [4], [2, 0], [0, 1]:
        unfinished = [{"first_offset": first, "count": 2} for first in firsts]
        body = {"partitions": [{"topic_name": "t", "partition_id": 0, "next_offset": 5, "unfinished": unfinished}]}
        await target.http("POST", f"{Q}/offsets:restore", json=body, status=400)
    await target.http("GET", Q, status=404)
