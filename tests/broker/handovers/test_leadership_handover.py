"""A node whose clients wait too long hands over its leaderships; no write is lost or in doubt."""

import asyncio
from pathlib import Path
from types import SimpleNamespace

import pytest

from metadata.answers import AdminAnswer, Done
from metadata.broker_reports import CLIENTS_WAIT_MS
from metadata.requests import AdminRequest
from tests.broker.nodes import LONG_TIMEOUTS, one, three_nodes, values
from tests.clusters import create
from tests.waiting import until
from wire.errors import ErrorCode, RefusedError


@pytest.mark.ci
async def test_a_node_whose_clients_wait_hands_over_partitions_that_others_can_lead(tmp_path: Path) -> None:
    async with three_nodes(tmp_path, *LONG_TIMEOUTS) as three:
        shared = await create(
            three.nodes[1], "shared", partitions_count=3, replication_factor=3, min_insync_replicas="2"
        )
        alone = await create(three.nodes[1], "alone", partitions_count=3)
        for partition in range(3):
            await three.send(shared, b"a", partition)
        waits = three.state(shared).leader
        led_alone = next(partition for partition in range(3) if three.state(alone, partition).leader == waits)
        replica = await three.replica(waits, shared)
        replica.append_now(one(b"b"), acks=1)
        three.nodes[waits].listeners.requests_wait_ms = lambda: CLIENTS_WAIT_MS
        await until(lambda: waits not in {three.state(shared, partition).leader for partition in range(3)})
        assert await three.send(shared, b"c") == 2
        assert await values(await three.leading(shared)) == [b"a", b"b", b"c"], "the record with acks=1 is kept"
        assert three.state(alone, led_alone).leader == waits
        await until(lambda: three.nodes[waits].replica(alone, led_alone).is_leader)
        assert await three.send(alone, b"a", led_alone) == 0
        for node in three.nodes.values():
            await until(lambda node=node: any(f"requests wait at node {waits}" in one for one in node.health().reasons))
        three.nodes[waits].listeners.requests_wait_ms = lambda: 0
        for node in three.nodes.values():
            await until(lambda node=node: node.health().healthy)


@pytest.mark.ci
async def test_a_node_accepts_writes_again_if_the_controller_refuses_the_handover(tmp_path: Path) -> None:
    async def refuse(_request: AdminRequest, *, timeout_s: float) -> AdminAnswer:
        raise RefusedError(ErrorCode.BROKER_NOT_AVAILABLE, f"no controller within {timeout_s} s")

    async with three_nodes(tmp_path, *LONG_TIMEOUTS) as three:
        topic_id = await create(three.nodes[1], "pay", replication_factor=3, min_insync_replicas="2")
        await three.send(topic_id, b"a")
        leader = three.state(topic_id).leader
        handover = three.nodes[leader].handover
        handover._node = SimpleNamespace(image=handover._node.image, admin=refuse)
        await handover.relieve()
        assert await three.send(topic_id, b"b") == 1
        assert three.state(topic_id).leader == leader


@pytest.mark.ci
async def test_no_write_is_accepted_between_an_election_and_the_old_leaders_resignation(tmp_path: Path) -> None:
    """A node that hands over thousands of partitions resigns in slices of a few milliseconds."""
    async with three_nodes(tmp_path, *LONG_TIMEOUTS) as three:
        topic_id = await create(three.nodes[1], "pay", replication_factor=3, min_insync_replicas="2")
        await three.send(topic_id, b"a")
        leader = three.state(topic_id).leader
        replica, resigning = await three.replica(leader, topic_id), asyncio.Event()
        handover = three.nodes[leader].handover
        handover._reconciler.wait_until_idle = resigning.wait

        async def elect(_request: AdminRequest, *, timeout_s: float) -> AdminAnswer:
            return Done(index=0)

        handover._node = SimpleNamespace(image=handover._node.image, admin=elect)
        relief = asyncio.create_task(handover.relieve())
        await until(lambda: replica._holders)
        for _ in range(10):
            await asyncio.sleep(0)
            with pytest.raises(RefusedError, match="hands pay-0 over"):
                replica.append_now(one(b"b"), acks=1)
        resigning.set()
        await relief
        assert await three.send(topic_id, b"b") == 1, "without a new leader the old one continues"


async def test_a_handover_that_ends_leaves_the_hold_of_another_in_place(tmp_path: Path) -> None:
    async def elect(request: AdminRequest, *, timeout_s: float) -> AdminAnswer:
        if request.leader is None:
            await elected.wait()
        return Done(index=0)

    async with three_nodes(tmp_path, *LONG_TIMEOUTS) as three:
        topic_id, elected = await create(three.nodes[1], "pay", replication_factor=3), asyncio.Event()
        replica, state = await three.leading(topic_id), three.state(topic_id)
        handover = three.nodes[state.leader].handover
        handover._node = SimpleNamespace(admin=elect)
        relief = asyncio.create_task(handover.relieve())
        await until(lambda: replica._holders)
        assert await handover.transfer({state.replicas[1]: [replica]}) == 0
        with pytest.raises(RefusedError, match="hands pay-0 over"):
            replica.append_now(one(b"a"), acks=1)
        elected.set()
        await relief
        assert await three.send(topic_id, b"a") == 0
