"""A large new topic is created and first written with pauses, but only beside other writers and never for long."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from broker.disks.burst_pace import GAP_S_MAX, GRACE_S, RESTED_S, BurstPace


@pytest.mark.ci
@given(st.lists(st.floats(0, 2), max_size=200), st.integers(0, 10_000))
def test_l1_steps_keep_their_order_and_none_waits_for_long(gaps_s, steps_count):
    pace, now_s, last_s = BurstPace(spread_s=1, has_writers=lambda _: True), 0.0, 0.0
    for gap_s in gaps_s:
        now_s += gap_s
        wait_s = pace.wait_s(now_s, "new", steps_count=steps_count)
        assert 0 <= wait_s <= 1 + GRACE_S + 1e-9
        assert now_s + wait_s >= last_s - 1e-9
        last_s = now_s + wait_s


@pytest.mark.parametrize(("steps_count", "last_wait_s"), [(10, 9 * GAP_S_MAX), (1000, 0.999)])
def test_a_burst_is_spread_evenly(steps_count, last_wait_s):
    pace = BurstPace(spread_s=1, has_writers=lambda _: True)
    waits_s = [pace.wait_s(0, "new", steps_count=steps_count) for _ in range(steps_count)]
    assert (waits_s[0], waits_s[-1]) == (0, pytest.approx(last_wait_s))


def test_l1_a_burst_that_never_ends_is_paced_only_at_its_start():
    pace = BurstPace(spread_s=1, has_writers=lambda _: True)
    waits_s = [pace.wait_s(step / 100, "new", steps_count=10) for step in range(1000)]
    assert any(waits_s[:150])
    assert not any(waits_s[150:])
    assert pytest.approx([pace.wait_s(10 + 2 * RESTED_S, "new", steps_count=10) for _ in range(2)]) == [0, GAP_S_MAX]
