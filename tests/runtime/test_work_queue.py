"""The queue of clients' work keeps iterations short, is fair, and refuses only what has not begun (L9)."""

import asyncio
from collections import Counter

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from runtime.background import client_tasks, work_queue
from runtime.background.client_tasks import ClientRequest, pause, working_for
from runtime.background.work_queue import URGENT_SHARES, Admission, Flow, WorkQueue

WRITES, READS = Flow("write", "10.0.0.1"), Flow("read", "10.0.0.2")


class Core:
    """A queue whose clocks advance only by work, and a record of what it has admitted."""

    def __init__(self):
        self.now_s = self.longest_iteration_s = 0.0
        self.queue = WorkQueue(now_s=lambda: self.now_s, cpu_s=lambda: self.now_s)
        self.done: list[tuple[object, Admission]] = []

    def add(self, flow, label=None, *, cost_s=0.001, **options):
        def work(admission):
            self.now_s += cost_s if admission is Admission.BEGIN else 0.0001
            self.done.append((flow if label is None else label, admission))

        self.queue.add(flow, lambda admission: asyncio.get_running_loop().call_soon(work, admission), **options)

    async def run(self, until=lambda: False):
        while self.queue.is_in_use and not until():
            began_s = self.now_s
            await asyncio.sleep(0)
            self.longest_iteration_s = max(self.longest_iteration_s, self.now_s - began_s)

    def labels(self, admission=Admission.BEGIN):
        return [label for label, got in self.done if got is admission]

    async def request(self, flow, steps, step_s=0.002, *, on_step=lambda: None):
        """A request that waits to begin, and then works in steps."""
        with working_for(ClientRequest(self.queue, lambda: flow)):
            await self.queue.wait(flow)
            for _ in range(steps):
                self.now_s += step_s
                on_step()
                await pause()


@pytest.fixture
def core():
    return Core()


async def test_work_waits_only_from_a_long_iteration_until_the_queue_is_empty(core):
    core.queue.iteration_deadline_s = 0.05
    assert not core.queue.must_wait()
    core.now_s = 0.05
    assert core.queue.must_wait()
    core.add(WRITES)
    core.queue.iteration_deadline_s = 10.0
    assert core.queue.must_wait()
    await core.run()
    assert not core.queue.must_wait()


@pytest.mark.ci
async def test_an_iteration_starts_only_a_few_milliseconds_of_work(core):
    for _ in range(1000):
        core.add(WRITES)
    await core.run()
    assert len(core.labels()) == 1000
    assert core.longest_iteration_s <= work_queue.ALLOWANCE_S_MAX + 0.002


async def test_the_allowance_shrinks_while_work_causes_long_iterations(core):
    for _ in range(1000):
        core.add(WRITES, cost_s=0.0001)
    for _ in range(20):
        before = len(core.done)
        core.now_s += 2 * work_queue.ITERATION_S
        await asyncio.sleep(0)
    assert 1 <= len(core.done) - before <= 4


@pytest.mark.ci
@pytest.mark.parametrize(("shares", "ratio"), [(1.0, 10), (URGENT_SHARES, 80)])
async def test_kinds_get_cpu_time_by_their_shares_and_not_by_their_requests(core, shares, ratio):
    cheap = WRITES._replace(shares=shares)
    for _ in range(4000):
        core.add(cheap, cost_s=0.0002)
        core.add(READS, cost_s=0.002)
    await core.run(until=lambda: len(core.done) > 3000)
    counts = Counter(core.labels())
    assert ratio == pytest.approx(counts[cheap] / counts[READS], rel=0.25)


async def test_a_small_client_does_not_wait_behind_a_flood_of_its_kind(core):
    for _ in range(1000):
        core.add(WRITES)
    await core.run(until=lambda: len(core.done) > 100)
    small, before = WRITES._replace(program="small"), len(core.done)
    core.add(small)
    await core.run()
    assert core.labels().index(small) - before <= 8


async def test_an_idle_kind_saves_no_credit(core):
    for _ in range(1000):
        core.add(WRITES)
    await core.run(until=lambda: len(core.done) > 500)
    before = len(core.done)
    for _ in range(1000):
        core.add(READS)
    await core.run()
    assert 40 <= core.labels()[before : before + 100].count(WRITES) <= 60


async def test_only_work_that_may_be_refused_is_refused_and_only_when_it_is_late(core):
    for number in range(400):
        core.add(WRITES, number, cost_s=0.01, may_refuse=number % 2 == 0)
    await core.run()
    refused = core.labels(Admission.LATE)
    assert 95 <= len(refused) == core.queue.refusals_count <= 105
    assert all(number % 2 == 0 and number >= 190 for number in refused)


async def test_clients_that_give_up_are_dropped_and_make_their_kind_refuse_sooner(core):
    core.add(WRITES, "gone", may_refuse=True, is_gone=lambda: True)
    core.add(WRITES, "waits", may_refuse=True, is_gone=lambda: False)
    core.add(READS, "other kind", may_refuse=True, is_gone=lambda: False)
    core.now_s += 0.3
    await core.run()
    assert dict(core.done) == {"gone": Admission.GONE, "waits": Admission.LATE, "other kind": Admission.BEGIN}
    core.now_s += work_queue.HURRIED_S
    core.add(WRITES, "later", may_refuse=True)
    core.now_s += 0.3
    await core.run()
    assert core.done[-1] == ("later", Admission.BEGIN)


async def test_a_client_that_closes_at_once_keeps_its_request(core):
    core.add(WRITES, may_refuse=True, is_gone=lambda: True)
    await core.run()
    assert core.labels() == [WRITES]


@pytest.mark.ci
async def test_few_requests_of_a_kind_are_half_done_at_a_time(core):
    steps, half_done = Counter(), []

    def on_step(number):
        steps[number] += 1
        half_done.append(sum(count < 20 for count in steps.values()))

    await asyncio.gather(*(core.request(READS, 20, on_step=lambda n=n: on_step(n)) for n in range(100)))
    assert max(half_done) <= 3 * work_queue.PAUSED_MAX


async def test_a_flood_of_new_requests_does_not_starve_a_paused_one(core):
    long = asyncio.create_task(core.request(READS, 10))
    await asyncio.sleep(0)
    for _ in range(2000):
        core.add(READS)
    await long
    assert len(core.done) < 500
    await core.run()


@pytest.mark.ci
async def test_endless_requests_make_way_for_new_ones(core):
    endless = [asyncio.create_task(core.request(READS, 10**9, 0.0001)) for _ in range(20)]
    core.queue.iteration_deadline_s = 0.0
    while core.now_s < 20 * client_tasks.FAVOURED_STEPS * 0.0001 * 1.5:  # noqa: ASYNC110 - work moves this clock
        await asyncio.sleep(0)
    began_s = core.now_s
    await core.request(READS._replace(program="new"), 0)
    assert core.now_s - began_s < 0.02
    for task in endless:
        task.cancel()
    await asyncio.wait(endless)
    assert client_tasks.CLIENT_TASKS.keys().isdisjoint(endless)


async def test_tasks_that_a_request_starts_do_not_wait(core):
    core.queue.iteration_deadline_s = 0.0
    with working_for(ClientRequest(core.queue, lambda: READS)):
        await asyncio.create_task(pause())
        assert not core.queue.is_in_use
        await pause()
        assert core.queue.is_in_use


async def test_a_bug_in_the_queue_is_reported_so_that_the_node_stops(core):
    bugs = []
    core.queue.on_bug = bugs.append
    core.queue.add(WRITES, lambda _: 1 / 0)
    await core.run()
    assert [type(bug) for bug in bugs] == [ZeroDivisionError]


@settings(max_examples=40, deadline=None)
@given(
    st.lists(
        st.tuples(
            st.sampled_from("abc"), st.sampled_from("xy"), st.sampled_from([0.0001, 0.01, 0.7]), *[st.booleans()] * 3
        ),
        max_size=40,
    )
)
def test_all_work_is_decided_once_and_each_flow_begins_in_order(pieces):
    async def run():
        for number, (kind, address, cost_s, may_refuse, is_gone, yields) in enumerate(pieces):
            flow = Flow(kind, address)
            core.add(flow, (flow, number), cost_s=cost_s, may_refuse=may_refuse, is_gone=lambda gone=is_gone: gone)
            if yields:
                await asyncio.sleep(0)
        await core.run()

    core = Core()
    asyncio.run(run())
    assert sorted(number for (_, number), _ in core.done) == list(range(len(pieces)))
    begun = core.labels()
    assert sorted(begun, key=lambda label: label[0]) == sorted(begun)
    assert all(pieces[number][3] for _, number in core.labels(Admission.LATE))
