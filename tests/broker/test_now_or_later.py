"""An answer is converted at once if it is there; otherwise its result, error or cancellation is passed on."""

import asyncio

import pytest

from broker.now_or_later import result_of, then


async def in_one_step(number):
    return str(number)


async def in_two_steps(number):
    await asyncio.sleep(0)
    return str(number)


@pytest.mark.parametrize("convert", [str, in_one_step])
async def test_an_answer_that_is_there_costs_no_future(convert):
    assert then(1, convert) == "1"


@pytest.mark.parametrize("convert", [str, in_one_step, in_two_steps])
async def test_the_result_is_the_same_now_and_later(convert):
    answer = asyncio.Future()
    later = then(answer, convert)
    answer.set_result(1)
    assert (await result_of(then(1, convert)), await result_of(later)) == ("1", "1")


async def test_errors_of_the_answer_and_of_the_conversion_reach_the_caller():
    failed, invalid = asyncio.Future(), asyncio.Future()
    failed.set_exception(KeyError())
    invalid.set_result("no number")
    errors = await asyncio.gather(then(failed, int), then(invalid, int), return_exceptions=True)
    assert list(map(type, errors)) == [KeyError, ValueError]


@pytest.mark.parametrize("cancelled", [0, 1])
async def test_cancelling_one_future_cancels_the_other(cancelled):
    answer = asyncio.Future()
    both = [answer, then(answer, str)]
    both[cancelled].cancel()
    await asyncio.wait(both)
    assert all(one.cancelled() for one in both)


async def test_cancelling_ends_a_conversion_in_steps():
    answer, has_begun, forever = asyncio.Future(), asyncio.Event(), asyncio.Future()

    async def convert(_):
        has_begun.set()
        await forever

    later = then(answer, convert)
    answer.set_result(1)
    await has_begun.wait()
    later.cancel()
    await asyncio.wait([forever])
    assert forever.cancelled()
