"""The coordinator's bucket of permits, and the values of `share.rate.limit` (Q8)."""

import heapq
import random
from collections import Counter

import pytest

from broker.shares.calls import PERMIT_MS
from broker.shares.rate_limit import PORTION_MS, PermitBucket
from metadata.group_configs import SHARE_RATE_LIMIT, parse_rate, validate
from wire.errors import RefusedError


def grants_to_busy_leaders(rate_per_s, wanted_counts, duration_ms, rng):
    """Each leader asks again as soon as it may, over a link of its own. Return (time, leader, count) of each grant."""
    bucket, grants = PermitBucket(), []
    trips_ms = [rng.uniform(0.1, 3) for _ in wanted_counts]
    asks = [(0.0, leader) for leader in range(len(wanted_counts))]
    while asks[0][0] < duration_ms:
        now_ms, leader = asks[0]
        count, wait_ms = bucket.take(leader, wanted_counts[leader], rate_per_s=rate_per_s, now_ms=now_ms)
        assert count <= wanted_counts[leader]
        grants += [(now_ms, leader, count)] * bool(count)
        heapq.heapreplace(asks, (now_ms + wait_ms + trips_ms[leader], leader))
    return grants


@pytest.mark.parametrize("limit", ["6/h", "1/min", "1/s", "100/min", "20/s", "250/s", "5000/s"])
@pytest.mark.parametrize("wanted_counts", [[500], [1, 500], [500, 1, 30, 1, 500]], ids=str)
def test_q8_busy_leaders_share_the_whole_rate_and_get_no_more(limit, wanted_counts):
    rate_per_s = parse_rate(limit)
    duration_s = max(5, 15 / rate_per_s)
    grants = grants_to_busy_leaders(rate_per_s, wanted_counts, duration_s * 1000, random.Random(limit))

    excess, before_ms = 0, 0
    for now_ms, _, count in grants:
        excess, before_ms = max(0, excess - rate_per_s * (now_ms - before_ms) / 1000) + count, now_ms
        assert excess <= max(1, rate_per_s * (1 - PERMIT_MS / 1000)) + 1e-6
    assert sum(count for *_, count in grants) >= 0.97 * rate_per_s * duration_s
    grant_counts = Counter(leader for now_ms, leader, _ in grants if now_ms > 1000)
    rounds_count = (duration_s - 1) * min(rate_per_s, 1000 / PORTION_MS) / len(wanted_counts)
    assert min(grant_counts[leader] for leader in range(len(wanted_counts))) >= 0.8 * rounds_count - 1


def test_the_nearest_leader_does_not_always_win_when_a_slow_worker_returns():
    bucket, winners = PermitBucket(), []
    for start_ms in range(0, 6 * 600_000, 600_000):
        winners += [at for at in (1, 2, 3) if bucket.take(at, 1, rate_per_s=1 / 60, now_ms=start_ms + at).permit_count]
    assert winners == [1, 2, 3, 1, 2, 3]


def test_a_leader_that_asks_no_more_keeps_the_others_waiting_only_briefly():
    bucket, now_ms = PermitBucket(), 100_000
    assert [bucket.take(leader, 1, rate_per_s=1 / 60, now_ms=0).permit_count for leader in (1, 2, 3)] == [1, 0, 0]
    while not (grant := bucket.take(1, 1, rate_per_s=1 / 60, now_ms=now_ms)).permit_count:
        now_ms += grant.wait_ms
    assert now_ms <= 100_200


def test_a_lower_limit_does_not_inherit_the_burst_of_a_higher_one():
    bucket = PermitBucket()
    assert bucket.take(1, 1, rate_per_s=1000, now_ms=0).permit_count == 1
    assert bucket.take(1, 500, rate_per_s=1, now_ms=1).permit_count == 1


@pytest.mark.parametrize(
    ("text", "stored", "rate_per_s"),
    [
        ("20/s", "20/s", 20),
        (" 0120 / min", "120/min", 2),
        ("30/m", "30/min", 0.5),
        ("36/h", "36/h", 0.01),
        ("", "", None),
    ],
)
def test_a_limit_is_stored_in_one_spelling(text, stored, rate_per_s):
    assert (validate(SHARE_RATE_LIMIT, text), parse_rate(stored)) == (stored, rate_per_s)


@pytest.mark.parametrize("text", ["20", "0/s", "-1/s", "1.5/s", "/s", "20/", "20/ms", "1000001/s", "\u0663/s", "1/s/s"])
def test_a_wrong_limit_is_refused_with_an_example(text):
    with pytest.raises(RefusedError, match="such as 20/s"):
        validate(SHARE_RATE_LIMIT, text)
