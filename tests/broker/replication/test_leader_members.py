"""In-sync replicas: a follower joins only with all records, and counts as soon as it may have joined."""

import pytest
from msgspec import structs

from broker.replication.leader import FOLLOWER_AWAY_MS, FOLLOWER_GONE_MS, FOLLOWER_SILENT_MS, Acknowledged
from broker.replication.undecided_changes import ChangeInSyncReplicas
from tests.broker.replication.led_partition import LAG_TIME_MAX_MS, LEADER_EPOCH, LedPartition
from wire.errors import ErrorCode

JOIN_WANTED = Acknowledged(high_watermark_moved=False, wants_change=True)


def change(*in_sync_replicas: tuple[int, int], partition_epoch: int = 100) -> ChangeInSyncReplicas:
    return ChangeInSyncReplicas(
        leader_epoch=LEADER_EPOCH, partition_epoch=partition_epoch, in_sync_replicas=in_sync_replicas
    )


# ---- joining


def test_s8_s9_a_follower_with_all_records_joins_with_the_broker_epoch_that_fetched() -> None:
    led = LedPartition(1, log_end_offset=10)
    assert led.fetch(2, 10) == JOIN_WANTED
    assert led.wanted() == change((1, 11), (2, 12))


def test_s8_a_joiner_needs_all_records_from_before_the_leader_epoch() -> None:
    """A new leader's high watermark comes from the old leader, which may have acknowledged records above it."""
    led = LedPartition(1, log_end_offset=10, high_watermark=3, min_in_sync_replicas=2)
    assert led.high_watermark == 3
    led.fetch(2, 9)
    assert led.wanted() is None
    assert led.fetch(2, 10) == JOIN_WANTED
    assert led.wanted() is not None


def test_s36_a_joiner_needs_the_start_of_a_trim_but_not_that_of_retention() -> None:
    led = LedPartition(1, log_end_offset=10)
    led.core.require_start(4)
    led.core.require_start(2)
    led.log.log_start_offset = 8
    led.fetch(2, 10, start=3)
    assert led.wanted() is None
    assert not led.core.is_joining(2), "writes do not wait for it"
    assert led.fetch(2, 10, start=4) == JOIN_WANTED
    assert led.wanted() == change((1, 11), (2, 12))


def test_s3_a_replica_that_left_rejoins_only_after_a_new_fetch() -> None:
    """Its disk may have failed in the same broker epoch, with the records that it acknowledged before."""
    led = LedPartition(1, 2, 3, log_end_offset=10)
    led.fetch(2, 10)
    led.fetch(3, 10)
    led.commit(1, 3)
    assert led.wanted() is None
    led.fetch(2, 10, is_read_again=True)  # this fetch waited at the leader while the disk failed
    assert led.wanted() is None
    assert led.fetch(2, 10) == JOIN_WANTED
    assert led.wanted() is not None


def test_s3_after_a_partition_change_a_joiner_must_fetch_again() -> None:
    """The change may record that it lost its replica, which changes only the partition epoch."""
    led = LedPartition(1, log_end_offset=10)
    assert led.fetch(2, 10) == JOIN_WANTED
    led.commit(1)
    assert led.wanted() is None
    assert led.fetch(2, 10) == JOIN_WANTED


def test_s8_a_joiner_needs_all_records_below_the_high_watermark() -> None:
    led = LedPartition(1, log_end_offset=10)
    led.write(5)
    led.now_ms = 10_000
    led.fetch(2, 14)
    assert led.wanted() is None
    led.fetch(2, 15)
    assert led.wanted() is not None


def test_s8_a_follower_joins_only_after_a_fetch_in_this_leader_epoch() -> None:
    led = LedPartition(1, log_end_offset=0)
    assert led.wanted() is None
    assert led.fetch(3, 0) == JOIN_WANTED
    assert led.wanted() == change((1, 11), (3, 13))


def test_s9_a_follower_that_restarted_since_its_fetch_does_not_join() -> None:
    led = LedPartition(1)
    led.fetch(2, 10)
    led.in_service[2] = 20
    assert led.wanted() is None
    led.fetch(2, 10)
    assert led.wanted() == change((1, 11), (2, 20))


def test_a_fenced_follower_does_not_join() -> None:
    led = LedPartition(1)
    del led.in_service[2]
    led.fetch(2, 10, broker_epoch=12)
    assert led.wanted() is None


def test_a_replica_that_is_being_added_joins_like_others() -> None:
    led = LedPartition(1, 2, 3)
    led.fetch(2, 10)
    led.fetch(3, 10)
    led.commit(1, 2, 3, replicas=(1, 2, 4, 3), adding_replicas=(4,), removing_replicas=(3,))
    assert led.fetch(4, 10) == JOIN_WANTED
    assert led.wanted().broker_ids == (1, 2, 4, 3)


# ---- leaving


def test_a_follower_that_is_silent_for_the_lag_time_leaves_and_the_high_watermark_advances() -> None:
    led = LedPartition(1, 2, 3)
    led.fetch(3, 10)
    led.fetch(2, 10)
    led.write(5)
    led.now_ms = LAG_TIME_MAX_MS
    led.fetch(2, 15)
    assert led.wanted() is None
    led.now_ms += 1
    assert led.wanted() == change((1, 11), (2, 12))
    assert led.high_watermark == 10, "only once the change is committed"
    led.commit(1, 2)
    assert led.high_watermark == 15


def test_a_follower_with_all_records_stays_without_new_writes() -> None:
    led = LedPartition(1, 2)
    led.fetch(2, 10)
    led.now_ms = 100 * LAG_TIME_MAX_MS
    assert led.wanted() is None


def test_a_follower_that_reaches_the_log_end_of_its_previous_fetch_stays() -> None:
    led = LedPartition(1, 2)
    for _ in range(5):
        led.fetch(2, led.log.log_end_offset)
        led.now_ms += LAG_TIME_MAX_MS - 1
        led.append(3)
    assert led.wanted() is None


def test_a_follower_that_fetches_but_never_catches_up_leaves() -> None:
    led = LedPartition(1, 2, log_end_offset=100)
    for offset in range(10, 60, 10):
        led.fetch(2, offset)
        led.now_ms += LAG_TIME_MAX_MS / 4
        led.append(20)
    led.now_ms += 1
    assert led.wanted() == change((1, 11))


def test_s2_below_min_insync_replicas_nothing_is_committed() -> None:
    led = LedPartition(1, 2, 3, min_in_sync_replicas=2)
    led.fetch(2, 10)
    led.fetch(3, 10)
    assert led.core.has_enough_in_sync
    led.commit(1)
    led.write(3)
    assert not led.core.has_enough_in_sync
    assert led.high_watermark == 10
    led.fetch(2, 13)
    led.commit(1, 2)
    assert led.core.has_enough_in_sync
    assert led.high_watermark == 13


def test_s2_a_joiner_counts_for_min_insync_replicas_only_once_its_join_is_committed() -> None:
    led = LedPartition(1, min_in_sync_replicas=2, log_end_offset=10)
    led.fetch(2, 10)
    assert led.wanted() is not None
    assert not led.core.has_enough_in_sync
    assert led.high_watermark == 0


def test_s2_min_insync_replicas_is_capped_at_the_number_of_replicas() -> None:
    led = LedPartition(1, replicas=(1,), min_in_sync_replicas=2)
    assert led.core.has_enough_in_sync
    assert led.high_watermark == 10


def test_a_changed_min_insync_replicas_takes_effect_at_once() -> None:
    led = LedPartition(1, log_end_offset=10)
    led.min_in_sync_replicas = 2
    led.apply_state(led.state)
    assert not led.core.has_enough_in_sync


# ---- changes with an unknown outcome


def test_s2_a_follower_that_may_have_joined_holds_back_the_high_watermark() -> None:
    led = LedPartition(1, log_end_offset=10)
    led.fetch(2, 10)
    led.wanted()
    led.now_ms = 10_000
    led.write(5)
    assert led.high_watermark == 10
    led.fetch(2, 15)
    assert led.high_watermark == 15


def test_s2_a_refused_joiner_no_longer_holds_back_the_high_watermark() -> None:
    led = LedPartition(1, log_end_offset=10)
    led.fetch(2, 10)
    led.wanted()
    led.now_ms = 10_000
    led.write(5)
    led.core.on_change_refused(ErrorCode.INELIGIBLE_REPLICA, partition_epoch=100)
    assert led.high_watermark == 15
    assert led.core.maximal_in_sync_replicas == {1}


@pytest.mark.parametrize("code", [ErrorCode.INVALID_UPDATE_VERSION, ErrorCode.FENCED_LEADER_EPOCH])
def test_s2_a_refusal_for_an_outdated_epoch_leaves_the_outcome_unknown(code: ErrorCode) -> None:
    """The first copy of the same request may have changed the epoch."""
    led = LedPartition(1, log_end_offset=10)
    led.fetch(2, 10)
    led.wanted()
    led.core.on_change_refused(code, partition_epoch=100)
    led.now_ms = 10_000
    led.write(5)
    assert led.high_watermark == 10
    led.commit(1)
    assert led.high_watermark == 15


def test_s2_without_an_answer_the_joiner_counts_until_the_next_image() -> None:
    led = LedPartition(1, log_end_offset=10)
    led.fetch(2, 10)
    led.wanted()
    led.core.on_change_unknown(partition_epoch=100)
    led.now_ms = 10_000
    led.write(5)
    assert led.high_watermark == 10
    led.commit(1)
    assert led.high_watermark == 15


def test_s2_a_request_with_an_unknown_outcome_counts_after_the_next_one_is_refused() -> None:
    """The first request may still arrive, and be accepted once the joiner is in service again. So the joiner counts,
    and the leader asks for changes, until the request's partition epoch is over.
    """
    led = LedPartition(1, log_end_offset=10)
    led.fetch(2, 10)
    led.wanted()
    led.core.on_change_unknown(partition_epoch=100)
    assert led.wanted() == change((1, 11), (2, 12))
    del led.in_service[2]
    led.core.on_change_refused(ErrorCode.INELIGIBLE_REPLICA, partition_epoch=100)
    led.now_ms = 10_000
    led.write(5)
    assert led.high_watermark == 10
    assert led.wanted() == change((1, 11)), "no change, only a new partition epoch that voids the first request"
    led.commit(1)
    assert led.high_watermark == 15
    assert led.wanted() is None


def test_a_late_answer_for_an_earlier_partition_epoch_changes_nothing() -> None:
    led = LedPartition(1, log_end_offset=10)
    led.fetch(2, 10)
    led.wanted()
    led.commit(1, 2)
    led.fetch(3, 10)
    assert led.wanted() == change((1, 11), (2, 12), (3, 13), partition_epoch=101)
    led.core.on_change_refused(ErrorCode.INELIGIBLE_REPLICA, partition_epoch=100)
    assert led.core.maximal_in_sync_replicas == {1, 2, 3}


def test_a_leader_asks_for_one_change_at_a_time() -> None:
    led = LedPartition(1)
    assert led.fetch(2, 10) == JOIN_WANTED
    assert led.wanted() is not None
    assert led.fetch(3, 10) == Acknowledged(high_watermark_moved=False, wants_change=False)
    assert led.wanted() is None


def test_a_stale_image_changes_nothing() -> None:
    led = LedPartition(1, log_end_offset=10)
    old = led.state
    led.fetch(2, 10)
    led.commit(1, 2)
    led.write(5)
    led.apply_state(old)
    led.apply_state(structs.replace(old, leader_epoch=LEADER_EPOCH - 1))
    assert led.core.in_sync_replicas == (1, 2)
    assert led.high_watermark == 10


def test_s4_a_leader_accepts_no_other_leader_epoch() -> None:
    led = LedPartition(1)
    later = structs.replace(led.state, leader_epoch=LEADER_EPOCH + 1, partition_epoch=101)
    with pytest.raises(AssertionError, match="S4"):
        led.apply_state(later)


# ---- full disks


def test_s19_a_follower_with_a_full_disk_that_lacks_records_leaves_at_once() -> None:
    led = LedPartition(1, 2, 3, log_end_offset=10, high_watermark=10, min_in_sync_replicas=2)
    led.write(5)
    led.fetch(3, 15)
    assert led.fetch(2, 10, takes_records=False) == Acknowledged(high_watermark_moved=False, wants_change=True)
    assert led.wanted() == change((1, 11), (3, 13))
    assert led.high_watermark == 10, "S2: it is in sync until its removal is committed"
    assert led.fetch(2, 10, takes_records=False) == Acknowledged(high_watermark_moved=False, wants_change=False)
    led.commit(1, 3)
    led.fetch(3, 15)
    assert led.high_watermark == 15


def test_s19_a_follower_with_a_full_disk_stays_if_it_has_all_records_but_does_not_join() -> None:
    led = LedPartition(1, 2, log_end_offset=10)
    led.fetch(2, 10, takes_records=False)
    led.fetch(3, 10, takes_records=False)
    assert led.wanted() is None
    assert led.fetch(3, 10) == JOIN_WANTED
    assert led.wanted() == change((1, 11), (2, 12), (3, 13))


def test_a_leader_whose_followers_fetch_elsewhere_is_deserted() -> None:
    """This distinguishes a deposed leader from one whose cluster has no controller for a while."""
    partition = LedPartition(1, 2)
    partition.fetch(2, 10)
    partition.now_ms = FOLLOWER_SILENT_MS - 1
    assert not partition.core.is_deserted(partition.now_ms), "a session leaves out a quiet partition for seconds"
    partition.core.on_follower_left(2, is_disconnected=False, now_ms=partition.now_ms)
    assert not partition.core.is_deserted(partition.now_ms), "the follower may return"
    partition.now_ms += FOLLOWER_AWAY_MS
    assert partition.core.is_deserted(partition.now_ms)
    partition.fetch(2, 10)
    assert not partition.core.is_deserted(partition.now_ms)
    partition.now_ms += FOLLOWER_SILENT_MS
    assert partition.core.is_deserted(partition.now_ms), "even if it did not disconnect"
    partition.commit(1, eligible_leader_replicas=(2,))
    assert partition.core.is_deserted(partition.now_ms), "the controller can elect an eligible replica"
    partition.commit(1, eligible_leader_replicas=())
    assert not partition.core.is_deserted(partition.now_ms), "no other broker could be elected"


def test_l1_a_disconnected_member_leaves_soon() -> None:
    """A slow member has `replica.lag.time.max.ms` to catch up."""
    partition = LedPartition(1, 2, 3, lag_time_max_ms=30_000)
    for broker_id in (2, 3):
        partition.fetch(broker_id, 10)
    partition.write(1)
    partition.core.on_follower_left(2, is_disconnected=True, now_ms=0)
    partition.core.on_follower_left(3, is_disconnected=False, now_ms=0)
    partition.now_ms = FOLLOWER_GONE_MS - 1
    assert partition.wanted() is None
    partition.core.on_follower_left(2, is_disconnected=True, now_ms=partition.now_ms)
    partition.now_ms += 1
    wanted = partition.wanted()
    assert wanted is not None
    assert wanted.broker_ids == (1, 3)
    partition.commit(1, 3)
    partition.fetch(3, 11)
    assert partition.high_watermark == 11


def test_a_disconnected_member_that_returns_soon_stays() -> None:
    partition = LedPartition(1, 2)
    partition.core.on_follower_left(2, is_disconnected=True, now_ms=0)
    partition.fetch(2, 10)
    partition.now_ms = FOLLOWER_GONE_MS
    assert partition.wanted() is None


def test_a_joiner_that_never_was_at_the_end_of_a_busy_log_gets_the_whole_lag_time() -> None:
    led = LedPartition(1, log_end_offset=10)
    led.append(5)
    assert led.fetch(2, 10) == JOIN_WANTED
    assert led.wanted() is not None
    led.commit(1, 2)
    assert led.wanted() is None
    led.now_ms += LAG_TIME_MAX_MS + 1
    assert led.wanted().in_sync_replicas == ((1, 11),)
