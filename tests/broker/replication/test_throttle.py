"""The operator's rate limit for copying added replicas."""

from broker.replication.throttle import ReplicationThrottle


def test_without_a_limit_there_is_no_wait() -> None:
    throttle = ReplicationThrottle()
    throttle.spend(1 << 40)
    assert throttle.wait_s(0) == 0


def test_bytes_above_the_limit_are_followed_by_a_wait() -> None:
    throttle = ReplicationThrottle()
    throttle.limit(1000, now_s=100)
    assert throttle.wait_s(100) == 0
    throttle.spend(5000)
    assert throttle.wait_s(100) == 5
    assert throttle.wait_s(103) == 2
    assert throttle.wait_s(105) == 0


def test_over_a_long_time_the_rate_is_kept() -> None:
    throttle = ReplicationThrottle()
    throttle.limit(1000, now_s=0)
    now_s = fetched = 0.0
    while now_s < 1000:
        now_s += throttle.wait_s(now_s) or 0.01
        throttle.spend(700)
        fetched += 700
    assert 0.98 < fetched / 1_000_000 < 1.02


def test_a_pause_saves_at_most_one_seconds_bytes() -> None:
    throttle = ReplicationThrottle()
    throttle.limit(1000, now_s=0)
    assert throttle.wait_s(3600) == 0
    throttle.spend(3000)
    assert throttle.wait_s(3600) == 2


def test_a_new_limit_clears_the_wait_of_the_old_one() -> None:
    throttle = ReplicationThrottle()
    assert throttle.limit(1, now_s=0)
    throttle.spend(1_000_000)
    assert throttle.limit(None, now_s=1)
    assert throttle.wait_s(1) == 0
    assert not throttle.limit(None, now_s=2)


def test_the_partitions_of_a_fetch_share_one_seconds_bytes() -> None:
    throttle = ReplicationThrottle()
    assert throttle.partition_bytes_max(3) > 1 << 30
    throttle.limit(30_000, now_s=0)
    assert throttle.partition_bytes_max(1) == 30_000
    assert throttle.partition_bytes_max(3) == 10_000
    assert throttle.partition_bytes_max(100_000) == 1
