"""Running nodes find replicas that differ, and take neither writes nor compaction for a difference (S6, S25)."""

import asyncio
from pathlib import Path

import pytest

from broker.calls.polled_work import PolledWork
from broker.comparing.replica_comparison import Comparison
from logstore.log.compaction_state import NO_BASIS
from runtime.background.tasks import Tasks
from tests.broker.nodes import LONG_TIMEOUTS, three_nodes
from tests.broker.truncated_replicas import CLEANS_SOON, COMPACTED, elect_the_first, put
from tests.clusters import create
from tests.logstore.harness.cleaning_harness import read_keyed
from tests.waiting import until


async def compare(node, topic_id) -> Comparison:
    async with asyncio.timeout(60):
        while (found := await node.replica_comparison.compare(topic_id, 0)) is None:
            pass
    return found


@pytest.mark.ci
async def test_replicas_that_are_written_and_compacted_meanwhile_never_differ(tmp_path: Path) -> None:
    async with three_nodes(tmp_path, *CLEANS_SOON, *LONG_TIMEOUTS) as three:
        topic_id = await create(three.nodes[1], "t", replication_factor=3, **COMPACTED)
        leader = await three.leading(topic_id)

        async def write() -> None:
            for number in range(30):
                await put(leader, b"%d" % (number % 5), b"%d" % number)

        writing, verdicts = asyncio.create_task(write()), set()
        while not writing.done():
            verdicts.add((await compare(three.nodes[2], topic_id)).verdict)
        await writing
        assert verdicts - {"unknown"} == {"same"}
        found = await compare(three.nodes[3], topic_id)
        assert (found.verdict, [digest.keys_count for _, digest in found.digests]) == ("same", [5, 5, 5])
        await three.stop(next(node_id for node_id in (2, 3) if node_id != three.state(topic_id).leader))
        found = await compare(three.nodes[1], topic_id)
        assert found.verdict == "unknown"
        assert "is not reachable" in found.problem


@pytest.mark.long
async def test_s25_a_replica_that_was_truncated_below_its_compaction_differs(tmp_path: Path, monkeypatch) -> None:
    async with three_nodes(tmp_path, *CLEANS_SOON) as three:
        topic_id = await create(three.nodes[1], "t", replication_factor=3, **COMPACTED)
        for key in (b"a", b"b", b"c"):
            await put(await three.leading(topic_id), key, b"old")
        await three.stop(1)
        await until(lambda: three.state(topic_id).leader in (2, 3))
        for key in (b"a", b"x", b"x"):
            await put(await three.leading(topic_id), key, b"new")
        await until(lambda: (0, b"a", b"old") not in read_keyed(three.nodes[2].replica(topic_id, 0).log))
        await elect_the_first(three, topic_id)
        monkeypatch.setattr("logstore.partition_log.PartitionLog.basis", NO_BASIS)  # as releases before 0.4.0
        await three.start(2)
        await until(lambda: len(three.nodes[1].image.partition(topic_id, 0).in_sync_replicas) == 3)
        await until(lambda: all(node.replica(topic_id, 0).high_watermark == 3 for node in three.nodes.values()))
        found = await compare(three.nodes[1], topic_id)
        assert (found.verdict, [digest.keys_count for _, digest in found.digests]) == ("different", [3, 2, 3])


async def test_long_work_goes_on_between_polls_and_ends_when_it_is_abandoned(monkeypatch) -> None:
    monkeypatch.setattr("broker.calls.polled_work.WAIT_S", 0.001)
    tasks, may_end, runs = Tasks(pytest.fail), asyncio.Event(), []
    polled = PolledWork(tasks, "work")

    async def work() -> int:
        runs.append(asyncio.current_task())
        await may_end.wait()
        return len(runs)

    assert [await polled.poll("key", work) for _ in range(2)] == [None, None]
    may_end.set()
    await until(runs[0].done)
    assert await polled.poll("key", work) == 1
    may_end.clear()
    monkeypatch.setattr("broker.calls.polled_work.ABANDONED_S", 0.01)
    assert await polled.poll("key", work) is None
    await until(runs[1].cancelled)
    await tasks.close()
