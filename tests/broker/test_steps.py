"""Long work yields to the event loop, also when it consists of many short pieces."""

import asyncio
import itertools

import pytest

from broker import steps
from broker.calls.handlers import CallHandlers
from broker.calls.messages import BrokerCall
from broker.errors import OutcomeUnknownError
from runtime.background import node_loop
from runtime.background.node_loop import NodeLoop
from wire.errors import ErrorCode, RefusedError

PIECE_S = steps.STEP_S / 25


class Work:
    """A clock that only work advances, with the longest iteration of the loop by that clock."""

    def __init__(self):
        self.now_s = self.longest_iteration_s = 0.0

    def do(self, seconds=PIECE_S):
        self.now_s += seconds

    def run(self, work):
        async def watch_iterations():
            task = asyncio.ensure_future(work)
            while not task.done():
                began_s = self.now_s
                await asyncio.sleep(0)
                self.longest_iteration_s = max(self.longest_iteration_s, self.now_s - began_s)
            return task.result()

        with asyncio.Runner(loop_factory=NodeLoop) as runner:
            return runner.run(watch_iterations())

    async def pauses(self, work):
        """Await the work, and return whether the loop ran meanwhile."""
        iterations = []
        asyncio.get_running_loop().call_soon(iterations.append, 1)
        await work
        return bool(iterations)


class Question(BrokerCall[int], frozen=True):
    number: int


@pytest.fixture
def work(monkeypatch):
    work = Work()
    monkeypatch.setattr(steps, "perf_counter", lambda: work.now_s)
    # No two iterations of a real loop begin at the same time.
    ticks = itertools.count()
    monkeypatch.setattr(node_loop, "perf_counter", lambda: work.now_s + 1e-12 * next(ticks))
    return work


def test_many_short_lists_pause_as_one_long_list_does(work):
    async def collect_many():
        for _ in range(500):
            await steps.collect(work.do() for _ in range(2))

    work.run(collect_many())
    assert steps.STEP_S <= work.longest_iteration_s <= steps.STEP_S + 2 * PIECE_S


@pytest.mark.parametrize("error", [None, RefusedError, OutcomeUnknownError])
def test_a_series_of_calls_to_the_own_broker_pauses(work, error):
    async def answer(call):
        work.do()
        if error is not None:
            raise error(ErrorCode.NETWORK_EXCEPTION, str(call.number))
        return call.number

    async def ask(number):
        try:
            return await handlers.handle(Question(number))
        except (RefusedError, OutcomeUnknownError) as failure:
            return int(failure.message)

    async def ask_many():
        return [await ask(number) for number in range(500)]

    handlers = CallHandlers()
    handlers.serve(Question, answer)
    assert work.run(ask_many()) == list(range(500))
    assert work.longest_iteration_s <= steps.STEP_S + 2 * PIECE_S


def test_a_call_to_the_own_broker_begins_before_any_pause(work):
    """T1: otherwise a later call of another task could overtake it."""
    events = []

    async def answer(_):
        events.append("handled")

    async def ask_late():
        steps.Pace()
        work.do(2 * steps.STEP_S)
        asyncio.get_running_loop().call_soon(events.append, "other work")
        await handlers.handle(Question(0))
        events.append("returned")

    handlers = CallHandlers()
    handlers.serve(Question, answer)
    work.run(ask_late())
    assert events == ["handled", "other work", "returned"]


def test_a_short_list_does_not_pause_for_the_work_of_other_tasks_or_earlier_iterations(work):
    async def busy():
        steps.Pace()
        work.do(100 * steps.STEP_S)

    async def short():
        return await work.pauses(steps.collect(work.do() for _ in range(1)))

    async def both():
        _, beside_busy_task = await asyncio.gather(busy(), short())
        await busy()
        await asyncio.sleep(0)
        return beside_busy_task, await short()

    assert work.run(both()) == (False, False)


def test_many_busy_tasks_share_an_iteration_and_all_make_progress(work):
    done = [0] * 100

    async def busy(index):
        pace = steps.Pace()
        while sum(done) < 5_000:
            work.do()
            done[index] += 1
            await pace.pause_if_due()

    work.run(steps.gather(map(busy, range(100))))
    assert work.longest_iteration_s < 0.1
    assert min(done) >= 10


@pytest.mark.parametrize("failing", [None, 0, 499])
async def test_gather_returns_all_results_or_the_error_of_a_task_that_ended_early_or_late(failing):
    async def square(number):
        if number == failing:
            raise ValueError(number)
        return number * number

    if failing is None:
        assert await steps.gather(map(square, range(500))) == [number * number for number in range(500)]
    else:
        with pytest.raises(ValueError, match=str(failing)):
            await steps.gather(map(square, range(500)))
