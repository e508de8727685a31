"""Coroutines wait for offsets, and one timer on the loop ends those past their deadline."""

import asyncio

import pytest

from broker.async_purgatory import AsyncPurgatory


async def test_progress_wakes_the_waiting_coroutine() -> None:
    purgatory = AsyncPurgatory(asyncio.get_running_loop())
    waiting = asyncio.create_task(purgatory.wait_for("pay-0", 5, timeout_ms=10_000))
    await asyncio.sleep(0)
    purgatory.advance("pay-0", 5)
    assert await waiting
    purgatory.close()


async def test_a_timeout_is_false_and_a_shorter_one_is_not_delayed_by_a_longer() -> None:
    purgatory = AsyncPurgatory(asyncio.get_running_loop())
    long = asyncio.create_task(purgatory.wait_for("pay-0", 5, timeout_ms=60_000))
    await asyncio.sleep(0)
    assert not await purgatory.wait_for("pay-0", 5, timeout_ms=5)
    assert not await purgatory.wait_for("pay-0", 5, timeout_ms=0)
    assert not long.done()
    purgatory.advance("pay-0", 9)
    assert await long
    purgatory.close()


async def test_a_failure_is_raised_in_the_waiting_coroutine() -> None:
    purgatory = AsyncPurgatory(asyncio.get_running_loop())
    waiting = asyncio.create_task(purgatory.wait_for("pay-0", 5, timeout_ms=10_000))
    await asyncio.sleep(0)
    purgatory.fail("pay-0", RuntimeError("leadership lost"))
    with pytest.raises(RuntimeError, match="leadership lost"):
        await waiting
    purgatory.close()


async def test_a_callback_that_raises_delays_no_other_deadline(monkeypatch) -> None:
    monkeypatch.setattr("runtime.background.timer.RETRY_S", 600)
    loop, reported = asyncio.get_running_loop(), []
    monkeypatch.setattr(loop, "call_exception_handler", lambda context: reported.append(type(context["exception"])))
    purgatory, now_s = AsyncPurgatory(loop), loop.time()
    at_once, later = loop.create_future(), loop.create_future()

    def fail(_) -> None:
        purgatory._purgatory.wait_until(1000 * loop.time() + 1, later.set_result)  # like one that is not due yet
        raise ValueError

    purgatory.wait_until(now_s, fail)
    purgatory.wait_until(now_s, at_once.set_result)
    await asyncio.wait_for(asyncio.gather(at_once, later), 10)
    assert reported == [ValueError]
