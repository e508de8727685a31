"""Every in-sync replica durably has all records below the high watermark (S2)."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from broker.replication.leader import JOINER_AWAITED_MS, Acknowledged, FollowerFetch, PartitionLeader
from metadata.image import Partition


class ListLog:
    """The offsets of a log."""

    def __init__(self, log_end_offset: int = 0) -> None:
        self.log_start_offset = 0
        self.log_end_offset = log_end_offset
        self.durable_end_offset = log_end_offset
        self.high_watermark = 0


def leader(
    *replicas: int, in_sync: tuple[int, ...] | None = None, high_watermark: int = 0, durable_end_offset: int = 0
) -> PartitionLeader:
    return PartitionLeader(
        broker_id=replicas[0],
        state=Partition(replicas=replicas, in_sync_replicas=in_sync or replicas, leader=replicas[0], leader_epoch=1),
        min_in_sync_replicas=1,
        high_watermark=high_watermark,
        log_end_offset=durable_end_offset,
        durable_end_offset=durable_end_offset,
        lag_time_max_ms=30_000,
        now_ms=0,
        epoch_in_service=lambda _: 1,
    )


def fetch(core: PartitionLeader, broker_id: int, offset: int, *, end: int = 100, now_ms: float = 0) -> bool:
    request = FollowerFetch(
        broker_id=broker_id, broker_epoch=1, leader_epoch=1, fetch_offset=offset, last_fetched_epoch=-1
    )
    verdict = core.on_fetch(request, ListLog(end), now_ms=now_ms)
    assert isinstance(verdict, Acknowledged)
    return verdict.high_watermark_moved


def test_without_followers_the_high_watermark_is_the_leaders_durable_end() -> None:
    alone = leader(1, high_watermark=3, durable_end_offset=7)
    assert alone.high_watermark == 7
    assert alone.on_synced(9, now_ms=0)
    assert alone.high_watermark == 9
    assert not alone.on_synced(9, now_ms=0)


def test_the_high_watermark_is_that_of_the_slowest_in_sync_replica() -> None:
    three = leader(1, 2, 3, durable_end_offset=10)
    assert three.high_watermark == 0
    assert not fetch(three, 2, 8)
    assert fetch(three, 3, 5)
    assert three.high_watermark == 5


def test_end_once_durable_is_limited_by_followers_that_lack_records() -> None:
    alone, three = leader(1, durable_end_offset=10), leader(1, 2, 3, durable_end_offset=10)
    assert alone.end_once_durable(12) == 12
    fetch(three, 2, 12)
    assert three.end_once_durable(12) == 0
    fetch(three, 3, 11)
    assert three.end_once_durable(12) == 11
    assert three.high_watermark == 10, "S2: the leader's own sync counts too"


def test_the_high_watermark_waits_for_a_follower_that_is_about_to_join() -> None:
    two = leader(1, 2, in_sync=(1,), durable_end_offset=10)
    fetch(two, 2, 10, end=10, now_ms=0)
    assert not two.on_synced(11, now_ms=1)
    assert fetch(two, 2, 11, end=11, now_ms=2)
    assert two.high_watermark == 11


def test_writers_do_not_wait_for_a_follower_that_returns_with_many_records_missing() -> None:
    two = leader(1, 2, in_sync=(1,), durable_end_offset=10)
    fetch(two, 2, 10, end=10, now_ms=0)
    away_ms = 5_000
    two.on_synced(1_000, now_ms=away_ms)
    fetch(two, 2, 11, end=1_000, now_ms=away_ms)
    assert two.on_synced(1_001, now_ms=away_ms + 1)
    assert two.high_watermark == 1_001


def test_writers_do_not_wait_long_for_a_follower_that_died_before_it_joined() -> None:
    two = leader(1, 2, in_sync=(1,), durable_end_offset=10)
    fetch(two, 2, 10, end=10, now_ms=0)
    assert not two.on_synced(11, now_ms=JOINER_AWAITED_MS - 1)
    assert two.on_synced(12, now_ms=JOINER_AWAITED_MS)
    assert two.high_watermark == 12


@pytest.mark.parametrize(("round_ms", "wait_ms"), [(100, 500), (700, 1_400), (1_500, 2_000)])
def test_the_wait_for_a_joiner_is_two_of_its_rounds_within_limits(round_ms: int, wait_ms: int) -> None:
    two = leader(1, 2, in_sync=(1,), durable_end_offset=20)
    fetch(two, 2, 5, end=10, now_ms=0)
    fetch(two, 2, 10, end=20, now_ms=round_ms)
    assert not two.on_synced(21, now_ms=round_ms + wait_ms - 1)
    assert two.on_synced(22, now_ms=round_ms + wait_ms)


def test_a_long_poll_does_not_lengthen_the_wait_for_a_joiner() -> None:
    two = leader(1, 2, in_sync=(1,), durable_end_offset=10)
    fetch(two, 2, 10, end=10, now_ms=0)
    fetch(two, 2, 10, end=10, now_ms=5_000)
    assert two.on_synced(11, now_ms=5_000 + JOINER_AWAITED_MS)


@pytest.mark.ci
@given(st.lists(st.tuples(st.integers(1, 3), st.integers(0, 50)), max_size=40))
def test_s2_the_high_watermark_is_the_minimum_and_never_falls(reports: list[tuple[int, int]]) -> None:
    three = leader(1, 2, 3)
    held = {1: 0, 2: 0, 3: 0}
    for broker_id, end_offset in reports:
        before = three.high_watermark
        moved = three.on_synced(end_offset, now_ms=0) if broker_id == 1 else fetch(three, broker_id, end_offset)
        held[broker_id] = max(held[broker_id], end_offset) if broker_id == 1 else end_offset
        assert three.high_watermark == max(before, min(held.values()))
        assert (three.high_watermark > before) == moved
