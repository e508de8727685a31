"""A worker with four processes and 16 slots leaves a burst to others, and still prefetches from a backlog."""

from unittest.mock import Mock

import pytest

from kraft_log.core.queues.prefetch import Prefetch


@pytest.mark.parametrize(("idle_count", "expected"), [(4, 4), (0, 1), (-3, 1)])
def test_waiting_request_asks_only_for_what_can_start(idle_count, expected):
    prefetch = Prefetch(lambda: idle_count)
    assert (prefetch.wanted_count(16, 0, 10), prefetch.may_wait) == (expected, True)


@pytest.mark.parametrize(("idle_count", "now_s"), [(0, 10.3), (1, 10.02)], ids=["long jobs", "short jobs"])
def test_full_worker_pauses_and_then_prefetches_until_the_queue_is_empty(idle_count, now_s):
    prefetch = Prefetch(idle := Mock(return_value=4))
    prefetch.on_answer(4, 4, 10)
    assert prefetch.wanted_count(12, 4, 10.01) == 0
    idle.return_value = idle_count
    assert (prefetch.wanted_count(12, 0, now_s), prefetch.may_wait) == (12, False)
    prefetch.on_answer(5, 12, 11)
    assert (prefetch.wanted_count(7, 0, 12), prefetch.may_wait) == (1, True)


def test_worker_that_became_idle_during_its_wait_fills_only_its_processes():
    prefetch = Prefetch(lambda: 4)
    prefetch.on_answer(1, 1, 10)
    assert prefetch.wanted_count(15, 1, 10) == 3
