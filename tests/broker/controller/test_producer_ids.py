"""A broker never gives out a producer id twice (S13)."""

import asyncio

import pytest

from broker.controller.producer_ids import PREFETCH_AT, ProducerIds
from broker.errors import OutcomeUnknownError
from broker.producer import EPOCH_MAX, Producer
from broker.replication.replica import ACKS_ALL
from metadata.answers import ProducerIdsAllocated
from tests.broker.nodes import leader_on, ready, values
from tests.broker.stand_in_node import stand_in_node
from tests.clusters import RealCluster, create
from wire.errors import ErrorCode, RefusedError
from wire.record_batch import build_batch


class Quorum:
    """Allocates blocks of `count` ids; raises the `failures` first, and answers only while `gate` is set."""

    def __init__(self, *, count=1000):
        self.count = count
        self.next_producer_id = 0
        self.asked = 0
        self.failures = []
        self.gate = asyncio.Event()
        self.gate.set()

    async def admin(self, request, *, timeout_s, fail_fast):
        self.asked += 1
        await self.gate.wait()
        if self.failures:
            raise self.failures.pop(0)
        assert (request.broker_id, request.broker_epoch) == (1, 77)
        first, self.next_producer_id = self.next_producer_id, self.next_producer_id + self.count
        return ProducerIdsAllocated(index=1, first_producer_id=first, count=self.count)

    def ids(self, broker_epoch=77):
        self.node = stand_in_node(admin=self.admin, broker_epoch=broker_epoch, image=self)
        return ProducerIds(self.node)


@pytest.mark.ci
async def test_concurrent_callers_share_one_request_and_get_an_id_each():
    quorum = Quorum()
    ids = quorum.ids()
    quorum.gate.clear()
    calls = [asyncio.create_task(ids.allocate()) for _ in range(1000 - PREFETCH_AT)]
    await asyncio.sleep(0)
    quorum.gate.set()
    producers = await asyncio.gather(*calls)
    assert set(producers) == {(producer_id, 0) for producer_id in range(len(calls))}
    assert quorum.asked == 1


async def test_more_callers_than_a_block_has_ids_get_an_id_each():
    quorum = Quorum(count=3)
    ids = quorum.ids()
    producers = await asyncio.gather(*(ids.allocate() for _ in range(20)))
    assert len({producer.producer_id for producer in producers}) == 20
    await ids._node.tasks.close()


async def test_the_next_block_is_requested_before_the_last_is_empty():
    quorum = Quorum()
    ids = quorum.ids()
    for _ in range(1000 - PREFETCH_AT + 1):
        await ids.allocate()
    quorum.gate.clear()
    assert [await ids.allocate() for _ in range(99)] == [Producer(901 + index, 0) for index in range(99)]
    quorum.gate.set()
    assert await ids.allocate() == Producer(1000, 0)
    await ids._node.tasks.close()


async def test_the_rest_of_a_block_is_not_used_after_a_restart():
    quorum = Quorum()
    assert await quorum.ids().allocate() == Producer(0, 0)
    assert await quorum.ids().allocate() == Producer(1000, 0)


@pytest.mark.parametrize(
    "failure",
    [
        OutcomeUnknownError(ErrorCode.REQUEST_TIMED_OUT, "no answer"),
        RefusedError(ErrorCode.BROKER_NOT_AVAILABLE, "no leader"),
        RefusedError(ErrorCode.STALE_BROKER_EPOCH, "registered again"),
    ],
)
async def test_all_waiting_callers_get_a_retriable_error_and_the_next_call_succeeds(failure):
    quorum = Quorum()
    ids = quorum.ids()
    quorum.failures.append(failure)
    quorum.gate.clear()
    calls = [asyncio.create_task(ids.allocate()) for _ in range(3)]
    await asyncio.sleep(0)
    quorum.gate.set()
    for outcome in await asyncio.gather(*calls, return_exceptions=True):
        assert outcome.code == ErrorCode.COORDINATOR_LOAD_IN_PROGRESS
        assert failure.message in outcome.message
    assert await ids.allocate() == Producer(0, 0)


async def test_a_failed_prefetch_fails_no_caller():
    quorum = Quorum(count=PREFETCH_AT)
    ids = quorum.ids()
    await ids.allocate()
    quorum.failures.append(RefusedError(ErrorCode.BROKER_NOT_AVAILABLE, "no leader"))
    assert await ids.allocate() == Producer(1, 0)
    await ids._node.tasks.close()


async def test_a_caller_that_times_out_or_is_cancelled_does_not_affect_others():
    quorum = Quorum()
    ids = quorum.ids()
    quorum.gate.clear()
    remaining = asyncio.create_task(ids.allocate())
    with pytest.raises(RefusedError, match=r"0\.01 s\): try again soon"):
        await ids.allocate(timeout_s=0.01)
    cancelled = asyncio.create_task(ids.allocate())
    await asyncio.sleep(0)
    cancelled.cancel()
    quorum.gate.set()
    assert await remaining == Producer(0, 0)
    assert quorum.asked == 1


async def test_a_node_without_a_broker_epoch_allocates_no_id():
    quorum = Quorum()
    with pytest.raises(RefusedError, match="node 1 is starting"):
        await quorum.ids(broker_epoch=None).allocate()
    assert quorum.asked == 0


async def test_a_node_that_stops_cancels_its_request():
    quorum = Quorum()
    ids = quorum.ids()
    quorum.gate.clear()
    call = asyncio.create_task(ids.allocate())
    await asyncio.sleep(0)
    await ids._node.tasks.close()
    with pytest.raises(asyncio.CancelledError):
        await call
    await ids._node.tasks.close()


async def test_a_known_producer_gets_its_next_epoch_without_a_request():
    quorum = Quorum()
    ids = quorum.ids()
    producer = await ids.allocate()
    for epoch in range(1, 4):
        producer = await ids.renew(*producer)
        assert producer == Producer(0, epoch)
    assert quorum.asked == 1


@pytest.mark.parametrize("producer", [(0, EPOCH_MAX - 1), (0, EPOCH_MAX), (-1, -1), (1000, 0), (2**62, 7)])
async def test_a_producer_without_a_next_epoch_gets_a_new_id(producer):
    """Its epochs are used up, it has none, or its id was never allocated."""
    ids = Quorum().ids()
    await ids.allocate()
    assert await ids.renew(*producer) == Producer(1, 0)


@pytest.mark.parametrize("producer", [(-1, 0), (0, -1), (-2, -2), (5, -2)])
async def test_an_id_without_an_epoch_is_refused(producer):
    with pytest.raises(RefusedError, match="belong together") as refusal:
        await Quorum().ids().renew(*producer)
    assert refusal.value.code == ErrorCode.INVALID_REQUEST


@pytest.mark.ci
async def test_a_real_node_gives_no_id_twice_and_knows_its_producers_after_a_restart(tmp_path):
    """A batch that is sent again after the restart is stored once."""
    alone = RealCluster(tmp_path)
    given = []
    for _ in range(2):
        async with alone.running() as node:
            await ready(node)
            topic_id = await create(node, "pay") if not given else next(iter(node.image.topics))
            given += [(await node.producer_ids.allocate()).producer_id for _ in range(3)]
            replica = await leader_on(node, topic_id)
            sent = build_batch([(None, b"a", (), 1)], producer_id=given[0], producer_epoch=0, base_sequence=0)
            assert (await replica.append(sent, acks=ACKS_ALL, timeout_ms=10_000)).base_offset == 0
            assert await values(replica) == [b"a"]
    assert len(set(given)) == 6
