"""Each waiter completes once: when its offset is reached, when its partition fails, or at its deadline."""

import weakref
from collections.abc import Callable
from unittest.mock import Mock

import pytest
from hypothesis import given
from hypothesis import strategies as st

from broker.purgatory import SWEEP_WAITERS_MIN, Completion, Purgatory, WaitEnd, Waiter


class Asker:
    """A waiter that records its completions."""

    def __init__(self, purgatory: Purgatory, key: str, threshold: int, *, deadline_ms: float = 1000) -> None:
        self.answers: list[Completion] = []
        self.waiter = purgatory.wait(key, threshold, deadline_ms=deadline_ms, complete=self.answers.append)


def test_a_waiter_completes_when_its_offset_is_reached() -> None:
    purgatory = Purgatory()
    asker = Asker(purgatory, "pay-0", 10)
    purgatory.advance("pay-0", 9)
    purgatory.advance("pay-1", 99)
    assert asker.answers == []
    purgatory.advance("pay-0", 10)
    assert asker.answers == [WaitEnd.REACHED]


def test_waiters_of_a_partition_complete_in_the_order_of_their_offsets() -> None:
    purgatory = Purgatory()
    order: list[int] = []
    for threshold in (3, 1, 2):
        purgatory.wait("pay-0", threshold, deadline_ms=1, complete=lambda _, t=threshold: order.append(t))
    purgatory.advance("pay-0", 5)
    assert order == [1, 2, 3]


def test_a_lost_leadership_fails_the_waiters_of_that_partition_only() -> None:
    purgatory = Purgatory()
    mine, other = Asker(purgatory, "pay-0", 10), Asker(purgatory, "pay-1", 10)
    lost = RuntimeError("leadership lost")
    purgatory.fail("pay-0", lost)
    purgatory.advance("pay-0", 10)
    assert mine.answers == [lost]
    assert other.answers == []


def test_a_waiter_that_expired_does_not_complete_again() -> None:
    purgatory = Purgatory()
    asker = Asker(purgatory, "pay-0", 10, deadline_ms=50)
    assert purgatory.next_deadline_ms == 50
    purgatory.expire(49)
    assert asker.answers == []
    purgatory.expire(50)
    purgatory.advance("pay-0", 10)
    assert asker.answers == [WaitEnd.EXPIRED]
    assert purgatory.next_deadline_ms is None
    assert len(purgatory) == 0


def test_a_cancelled_waiter_does_not_complete() -> None:
    purgatory = Purgatory()
    asker = Asker(purgatory, "pay-0", 10)
    purgatory.cancel(asker.waiter)
    purgatory.advance("pay-0", 10)
    purgatory.expire(2000)
    assert asker.answers == []


def test_completed_waiters_with_a_late_deadline_are_swept() -> None:
    purgatory = Purgatory()
    for offset in range(10 * SWEEP_WAITERS_MIN):
        Asker(purgatory, "pay-0", offset, deadline_ms=1e9)
        purgatory.advance("pay-0", offset)
    assert len(purgatory._by_deadline) <= 2 * SWEEP_WAITERS_MIN


def test_cancelled_waiters_of_idle_partitions_are_swept() -> None:
    purgatory = Purgatory()
    for number in range(10 * SWEEP_WAITERS_MIN):
        purgatory.cancel(Asker(purgatory, f"idle-{number % 7}", 1, deadline_ms=1e9).waiter)
    assert sum(map(len, purgatory._by_key.values())) <= SWEEP_WAITERS_MIN
    assert len(purgatory._by_deadline) <= 2 * SWEEP_WAITERS_MIN


class Request:
    """A request that a callback keeps alive; it may have megabytes."""

    def answer(self, completion: Completion) -> None:
        pass


@pytest.mark.parametrize(
    "end",
    [
        lambda purgatory, _: purgatory.advance("pay-0", 1),
        lambda purgatory, _: purgatory.fail("pay-0", RuntimeError("leadership lost")),
        lambda purgatory, _: purgatory.expire(50),
        lambda purgatory, waiter: purgatory.cancel(waiter),
    ],
    ids=["reached", "failed", "expired", "cancelled"],
)
def test_a_completed_waiters_request_is_freed_while_others_wait(end: Callable[[Purgatory, Waiter], None]) -> None:
    purgatory = Purgatory()
    purgatory.wait("pay-1", 1, deadline_ms=60, complete=Request().answer)
    request = Request()
    freed = weakref.ref(request)
    waiter = purgatory.wait("pay-0", 1, deadline_ms=50, complete=request.answer)
    del request
    end(purgatory, waiter)
    assert freed() is None


STEPS = st.lists(
    st.one_of(
        st.tuples(st.just("wait"), st.integers(0, 3), st.integers(0, 20), st.integers(0, 50)),
        st.tuples(st.just("advanced"), st.integers(0, 3), st.integers(0, 20)),
        st.tuples(st.just("failed"), st.integers(0, 3)),
        st.tuples(st.just("expire"), st.integers(0, 50)),
    ),
    max_size=60,
)


@pytest.mark.ci
@given(STEPS)
def test_each_waiter_completes_once_in_any_history(steps: list[tuple[object, ...]]) -> None:
    purgatory = Purgatory()
    askers: list[Asker] = []
    for step in steps:
        match step:
            case ("wait", key, threshold, deadline):
                askers.append(Asker(purgatory, str(key), int(threshold), deadline_ms=float(deadline)))
            case ("advanced", key, value):
                purgatory.advance(str(key), int(value))
            case ("failed", key):
                purgatory.fail(str(key), RuntimeError("lost"))
            case ("expire", now):
                purgatory.expire(float(now))
        assert all(len(asker.answers) <= 1 for asker in askers)
    purgatory.expire(1e9)
    assert all(len(asker.answers) == 1 for asker in askers)
    assert len(purgatory) == 0


def test_a_watcher_is_called_for_each_step_and_failure_until_it_is_removed() -> None:
    purgatory = Purgatory()
    calls: list[str] = []

    def changed() -> None:
        calls.append("step")

    purgatory.watch("pay-0", changed)
    purgatory.watch("pay-0", changed)
    purgatory.advance("pay-0", 1)
    purgatory.advance("pay-1", 1)
    purgatory.fail("pay-0", RuntimeError("leadership lost"))
    assert calls == ["step", "step"]
    purgatory.unwatch("pay-0", changed)
    purgatory.unwatch("pay-0", changed)
    purgatory.advance("pay-0", 2)
    assert calls == ["step", "step"]


def test_a_waiter_counts_until_it_is_done():
    purgatory = Purgatory()
    waiters = [purgatory.wait("p", offset, deadline_ms=10, complete=lambda _: None) for offset in (1, 2, 3)]
    purgatory.cancel(waiters[1])
    assert (purgatory.count("p"), purgatory.count("q")) == (2, 0)
    purgatory.advance("p", 1)
    assert purgatory.count("p") == 1
    purgatory.expire(10)
    assert purgatory.count("p") == 0


@pytest.mark.parametrize(
    "end",
    [
        lambda purgatory: purgatory.advance("pay-0", 10),
        lambda purgatory: purgatory.fail("pay-0", RuntimeError()),
        lambda purgatory: purgatory.expire(1000),
    ],
)
def test_callbacks_that_raise_keep_no_other_waiter_from_completing(end: Callable[[Purgatory], None]) -> None:
    purgatory = Purgatory()
    for error in (ValueError(), AssertionError(), KeyError()):
        purgatory.wait("pay-0", 10, deadline_ms=1000, complete=Mock(side_effect=error))
    asker = Asker(purgatory, "pay-0", 10)
    with pytest.raises(ExceptionGroup) as raised:  # an error that stops a node must not hide behind another one
        end(purgatory)
    assert [type(error) for error in raised.value.exceptions] == [ValueError, AssertionError, KeyError]
    assert len(asker.answers) == 1
    assert not purgatory._by_key
