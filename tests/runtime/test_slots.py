"""Slots bound the requests that run at a time, are fair between clients, and are never lost (L9)."""

import asyncio

from hypothesis import given, settings
from hypothesis import strategies as st

from runtime.background.slot_adaptation import adapt_slots
from runtime.background.slots import Claim, Slots
from runtime.background.work_queue import Admission, Flow, WorkQueue

FLOOD, SMALL = Flow("batch", "10.0.0.1"), Flow("batch", "10.0.0.2")


async def test_a_small_client_does_not_wait_behind_a_flood_and_health_sees_the_queue():
    slots, order = Slots(queue := WorkQueue(), 2, "batches"), []
    queue.is_core_busy = True

    async def request(flow):
        with Claim(slots, flow) as claim:
            await claim.take()
            order.append(flow)
            await asyncio.sleep(0)

    await asyncio.gather(*map(request, [FLOOD] * 50 + [SMALL]))
    assert order.index(SMALL) == 3
    usage = queue.take_usage()
    assert usage.awaited == "other batches"
    assert usage.cpu_s.keys() == {FLOOD, SMALL}


async def test_a_client_that_gives_up_shortens_the_wait_of_the_next(monkeypatch):
    monkeypatch.setattr("runtime.background.slots.LATE_S", 0)
    slots = Slots(queue := WorkQueue(), 1, "batches")
    await Claim(slots, FLOOD).take()
    assert Admission.GONE is await Claim(slots, FLOOD, is_gone=lambda: True).take(0.001)
    assert Admission.LATE is await Claim(slots, FLOOD).take(3600)
    assert queue.refusals_count == 1
    assert not slots.has_waiters


async def test_stuck_requests_on_an_idle_node_get_more_slots_up_to_a_bound_and_are_no_overload():
    slots = Slots(queue := WorkQueue(), 1, "batches")
    claims = [Claim(slots, FLOOD) for _ in range(9)]
    *first, last = [asyncio.create_task(claim.take()) for claim in claims]
    await asyncio.sleep(0)
    counts = []
    for has_spare_cpu in (False, True, True, True, True, False, False, False):
        adapt_slots(slots, has_spare_cpu=has_spare_cpu)
        counts.append(slots.count)
    assert counts == [1, 2, 4, 8, 8, 4, 2, 1]
    await asyncio.gather(*first)
    for claim in claims[:-1]:
        assert slots.has_waiters
        claim.free()
    await last
    assert queue.take_usage().wait_s_max == 0


async def test_a_stuck_request_makes_way_on_a_busy_node(monkeypatch):
    monkeypatch.setattr("runtime.background.slot_adaptation.STUCK_S", 0)
    slots = Slots(WorkQueue(), 1, "batches")
    async with slots.hold():
        waiting = asyncio.create_task(Claim(slots, SMALL).take(60))
        await asyncio.sleep(0)
        adapt_slots(slots, has_spare_cpu=False)
        assert Admission.BEGIN is await waiting
    assert Admission.LATE is await Claim(slots, FLOOD).take(0)


@settings(max_examples=40, deadline=None)
@given(st.lists(st.tuples(st.sampled_from([FLOOD, SMALL]), st.sampled_from([None, 0]), st.integers(0, 9)), max_size=20))
def test_no_timeout_or_cancellation_loses_or_adds_a_slot(requests):
    slots, running = Slots(WorkQueue(), 2, "batches"), set()

    async def request(flow, wait_s_max):
        with Claim(slots, flow) as claim:
            if await claim.take(wait_s_max) is Admission.BEGIN:
                running.add(claim)
                try:
                    assert len(running) <= 2
                    await asyncio.sleep(0)
                finally:
                    running.remove(claim)

    async def cancel(task, iterations):
        for _ in range(iterations):
            await asyncio.sleep(0)
        task.cancel()

    async def run():
        async with asyncio.TaskGroup() as tasks:
            for flow, wait_s_max, iterations in requests:
                tasks.create_task(cancel(tasks.create_task(request(flow, wait_s_max)), iterations))
        return [await Claim(slots, FLOOD).take(0) for _ in range(3)]

    assert asyncio.run(run()) == [Admission.BEGIN, Admission.BEGIN, Admission.LATE]
