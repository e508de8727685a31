"""No exception of a task is lost, no task outlives its owner, and pauses grow up to their limit."""

import asyncio

import pytest

from runtime.background.backoff import Alarm, Backoff, pause_after_s, poll_until, wait_for_event
from runtime.background.tasks import Tasks


async def fail(error):
    raise error


async def test_an_exception_is_reported_with_the_name_of_its_task_and_ended_tasks_are_forgotten():
    bugs, bug = [], KeyError("planted")
    tasks = Tasks(bugs.append)
    kept = [tasks.start(fail(bug), "duty"), tasks.start(asyncio.sleep(0), "short")]
    await asyncio.wait(kept)
    assert (bugs, bug.__notes__, tasks.count) == ([bug], ["in the task 'duty'"], 0)


async def test_an_expected_exception_goes_to_the_caller_and_any_other_is_a_bug():
    bugs = []
    tasks = Tasks(bugs.append).child()
    with pytest.raises(TimeoutError):
        await tasks.start(fail(TimeoutError()), "question", may_raise=(TimeoutError,))
    assert bugs == []
    with pytest.raises(KeyError):
        await tasks.start(fail(KeyError()), "question", may_raise=(TimeoutError,))
    assert list(map(type, bugs)) == [KeyError]


async def test_close_cancels_in_the_order_of_the_starts_and_lets_nothing_start_later():
    bugs, ended, begun_late = [], [], []
    tasks = Tasks(bugs.append)

    async def late():
        begun_late.append(True)

    async def duty(number):
        try:
            await asyncio.Event().wait()
        finally:
            ended.append(number)
            tasks.start(late(), "late")
            assert number != 7, "a bug while the task ends"

    for number in range(20):
        tasks.start(duty(number), "duty")
    await tasks.wait(0.001)
    await tasks.close()
    assert (ended, begun_late, tasks.count) == (list(range(20)), [], 0)
    assert list(map(type, bugs)) == [AssertionError]


def test_pauses_double_up_to_the_limit_and_begin_again_after_a_success():
    backoff, pauses_s = Backoff(1, 5), [1, 2, 4, 5, 5]
    assert [backoff.take_s() for _ in pauses_s] == [pause_after_s(count, 1, 5) for count in range(5)] == pauses_s
    backoff.reset()
    assert (backoff.next_s, pause_after_s(10**9, 1, 5)) == (1, 5)


async def test_an_event_ends_one_wait():
    event = asyncio.Event()
    event.set()
    assert await wait_for_event(event, None, clears=False)
    assert event.is_set()
    assert await wait_for_event(event, None)
    assert not event.is_set()
    assert not await wait_for_event(event, 0.001)


async def test_polling_ends_at_the_first_check_that_holds():
    results = iter([False, None, "found", "not checked"])
    assert await poll_until(lambda: next(results), 0.001) is True
    assert list(results) == ["not checked"]


@pytest.mark.parametrize("holds", [True, False])
async def test_polling_after_the_deadline_checks_once_and_does_not_sleep(holds):
    async with asyncio.timeout(0):
        assert await poll_until([holds].pop, 3600, deadline_s=asyncio.get_running_loop().time()) == holds


async def test_polling_gives_up_at_the_deadline():
    now_s = asyncio.get_running_loop().time
    deadline_s = now_s() + 0.005
    assert not await poll_until(lambda: False, 0.001, deadline_s=deadline_s)
    assert deadline_s <= now_s()


async def test_an_alarm_ends_all_pauses_and_the_next_one_is_short_again():
    alarm = Alarm()
    backoffs = [Backoff(0.001, 3600, alarm=alarm) for _ in range(2)]
    for backoff in backoffs:
        backoff.next_s = 3600
    pauses = asyncio.gather(*(backoff.pause() for backoff in backoffs))
    await asyncio.sleep(0)
    alarm.ring()
    async with asyncio.timeout(20):
        await pauses
        await backoffs[0].pause()
