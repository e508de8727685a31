"""Only fetches of this leader epoch, by a registered replica whose log is a prefix of the leader's, count."""

import pytest

from broker.replication.divergence import EpochEnd
from broker.replication.leader import Acknowledged, Diverging, OutOfRange
from tests.broker.replication.led_partition import LEADER_EPOCH, LedPartition
from wire.errors import ErrorCode, RefusedError


@pytest.mark.parametrize(
    ("leader_epoch", "code"),
    [
        (LEADER_EPOCH - 1, ErrorCode.FENCED_LEADER_EPOCH),
        (LEADER_EPOCH + 1, ErrorCode.UNKNOWN_LEADER_EPOCH),
        (-1, ErrorCode.FENCED_LEADER_EPOCH),
    ],
)
def test_s7_a_fetch_of_another_leader_epoch_is_refused(leader_epoch: int, code: ErrorCode) -> None:
    led = LedPartition(1, 2)
    with pytest.raises(RefusedError) as refused:
        led.fetch(2, 10, leader_epoch=leader_epoch)
    assert refused.value.code == code
    assert led.high_watermark == 0
    assert led.core.follower_states()[0].log_end_offset == -1


def test_a_fetch_of_a_broker_without_a_replica_is_refused() -> None:
    led = LedPartition(1, 2)
    with pytest.raises(RefusedError) as refused:
        led.fetch(4, 10)
    assert refused.value.code == ErrorCode.NOT_LEADER_OR_FOLLOWER


def test_a_removed_replica_no_longer_holds_back_the_high_watermark() -> None:
    led = LedPartition(1, 2, 3)
    led.fetch(2, 10)
    assert led.high_watermark == 0
    led.commit(1, 2, replicas=(1, 2))
    assert led.high_watermark == 10
    with pytest.raises(RefusedError):
        led.fetch(3, 10)


def test_s9_a_fetch_of_an_earlier_broker_epoch_is_refused() -> None:
    led = LedPartition(1, 2)
    led.in_service[2] = 20
    with pytest.raises(RefusedError) as refused:
        led.fetch(2, 10, broker_epoch=12)
    assert refused.value.code == ErrorCode.STALE_BROKER_EPOCH
    led.fetch(2, 10, broker_epoch=20)
    del led.in_service[2]
    with pytest.raises(RefusedError):
        led.fetch(2, 10, broker_epoch=12)
    with pytest.raises(RefusedError):
        led.fetch(2, 10, broker_epoch=-1)


def test_s2_a_fetch_acknowledges_only_the_records_below_its_offset() -> None:
    led = LedPartition(1, 2, log_end_offset=10)
    assert led.fetch(2, 7) == Acknowledged(high_watermark_moved=True, wants_change=False)
    assert led.high_watermark == 7


def test_s7_a_diverging_fetch_is_answered_with_the_epochs_end_and_acknowledges_nothing() -> None:
    led = LedPartition(1, 2, log_end_offset=10)
    led.write(5)
    assert led.fetch(2, 12, epoch=LEADER_EPOCH - 1) == Diverging(EpochEnd(LEADER_EPOCH - 1, 10))
    assert led.fetch(2, 16, epoch=LEADER_EPOCH) == Diverging(EpochEnd(LEADER_EPOCH, 15))
    assert led.core.follower_states()[0].log_end_offset == -1


def test_an_epoch_unknown_to_the_leader_diverges_even_if_the_leader_has_written_nothing() -> None:
    """The leader's epoch starts at its log end, even without a record."""
    led = LedPartition(1, 2, log_end_offset=10)
    led.log.leader_epochs.truncate_from_end(0)
    led.log.leader_epochs.assign(2, 0)
    assert led.fetch(2, 10, epoch=3) == Diverging(EpochEnd(2, 10))
    assert led.fetch(2, 10, epoch=2) == Acknowledged(high_watermark_moved=True, wants_change=False)


@pytest.mark.parametrize("offset", [2, 11])
def test_a_fetch_outside_the_log_is_answered_with_both_ends(offset: int) -> None:
    led = LedPartition(1, 2, log_end_offset=10, high_watermark=10)
    led.log.high_watermark = 10
    led.log.delete_records_before(3)
    assert led.fetch(2, offset, epoch=-1) == OutOfRange(3, 10)


def test_s5_a_follower_at_the_log_start_must_have_the_epoch_of_the_deleted_record() -> None:
    """With an older epoch its last record may differ from the deleted one."""
    led = LedPartition(1, 2, log_end_offset=10, high_watermark=10)
    led.log.high_watermark = 10
    led.log.delete_records_before(3)
    assert led.fetch(2, 3, epoch=LEADER_EPOCH - 2) == OutOfRange(3, 10)
    assert isinstance(led.fetch(2, 3, epoch=LEADER_EPOCH - 1), Acknowledged)
    assert isinstance(led.fetch(2, 3, epoch=-1), Acknowledged)


def test_the_end_of_an_unknown_epoch_is_that_of_the_next_smaller_one() -> None:
    led = LedPartition(1, log_end_offset=10)
    led.write(2)
    assert led.core.end_of_epoch(led.log, LEADER_EPOCH) == EpochEnd(LEADER_EPOCH, 12)
    assert led.core.end_of_epoch(led.log, LEADER_EPOCH - 1) == EpochEnd(LEADER_EPOCH - 1, 10)
    assert led.core.end_of_epoch(led.log, 1) == EpochEnd(1, 0)
    assert led.core.end_of_epoch(led.log, LEADER_EPOCH + 1) == EpochEnd(-1, -1)
    assert led.core.end_of_epoch(led.log, -1) == EpochEnd(-1, -1)
