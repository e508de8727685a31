"""A move that takes the leader's replica away leaves no write with an unknown outcome (S15)."""

import asyncio
import contextlib

import pytest

from broker.handovers import leaving_leaders
from metadata.requests import AlterPartitionRequest, PartitionReassignment, ReassignPartitionsRequest
from tests.broker.nodes import LONG_TIMEOUTS, send, three_nodes
from tests.clusters import create
from tests.waiting import until
from wire.errors import ErrorCode, RefusedError


async def move_off_the_leader(three, topic_id) -> None:
    leader = three.state(topic_id).leader
    target = PartitionReassignment(topic_id=topic_id, partition=0, replicas=tuple({1, 2, 3} - {leader}))
    await three.nodes[1].admin(ReassignPartitionsRequest(assignments=(target,)), timeout_s=30)


@pytest.mark.ci
async def test_writes_are_answered_or_refused_while_the_leader_leaves(tmp_path):
    async def write() -> None:
        while True:
            with contextlib.suppress(RefusedError):
                offsets.append(await send(await three.leading(topic_id), b"a"))
            await asyncio.sleep(0.001)

    async with three_nodes(tmp_path, *LONG_TIMEOUTS) as three:
        topic_id, offsets = await create(three.nodes[1], "pay", replication_factor=2), []
        writers = [asyncio.create_task(write()) for _ in range(8)]
        for _ in range(4):
            await three.leading(topic_id)
            leader = three.state(topic_id).leader
            await move_off_the_leader(three, topic_id)
            await until(lambda gone=leader: gone not in three.state(topic_id).replicas)
            await until(lambda gone=leader: not three.nodes[gone].replicas())
        for writer in writers:
            writer.cancel()
        outcomes = await asyncio.gather(*writers, return_exceptions=True)
        assert [outcome for outcome in outcomes if not isinstance(outcome, asyncio.CancelledError)] == []
        assert offsets


async def test_a_leader_whose_move_does_not_end_takes_writes_again(tmp_path, monkeypatch):
    async def without_reports(request, **options):
        if isinstance(request, AlterPartitionRequest):
            reports.append(request)
            raise RefusedError(ErrorCode.NOT_CONTROLLER, "there is no controller")
        return await admin(request, **options)

    monkeypatch.setattr(leaving_leaders, "HELD_S", 0.0)
    async with three_nodes(tmp_path, *LONG_TIMEOUTS) as three:
        topic_id, reports = await create(three.nodes[1], "pay", replication_factor=2), []
        replica, node = await three.leading(topic_id), three.nodes[three.state(topic_id).leader]
        admin, holds = node.admin, []
        monkeypatch.setattr(node, "admin", without_reports)
        monkeypatch.setattr(leaving_leaders, "wait_until_replicated", lambda held: asyncio.sleep(0, holds.append(held)))
        await move_off_the_leader(three, topic_id)
        await until(lambda: len(reports) >= 3)
        assert (holds, await send(replica, b"a")) == ([[replica]], 0)
