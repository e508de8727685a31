"""A follower acknowledges only durable records by its fetches, and uses only the answer to its latest fetch."""

import pytest

from broker.replication.divergence import EpochEnd
from broker.replication.follower import (
    Append,
    BackOff,
    Fenced,
    FetchAnswer,
    FetchPosition,
    PartitionFollower,
    Stale,
    StartAt,
    TruncateTo,
)
from tests.broker.replication.model_log import ListLog
from wire.errors import ErrorCode


class Following:
    """A follower's core in leader epoch 7, and its log with runs of records (epoch, count)."""

    def __init__(self, *runs: tuple[int, int], log_start_offset: int = 0) -> None:
        self.core = PartitionFollower(leader_id=1, leader_epoch=7)
        self.log = ListLog()
        self.log.start_at(log_start_offset)
        for epoch, count in runs:
            self.log.append([(epoch, 0)] * count)
        self.log.on_synced(self.log.log_end_offset, self.log.generation)

    def ask(self) -> FetchPosition:
        asked = self.core.fetch_position(self.log)
        assert asked is not None
        return asked

    def answer(self, asked: FetchPosition | None = None, **answer: object) -> object:
        return self.core.on_answer(asked or self.ask(), FetchAnswer(**answer), self.log)


def position(asked: FetchPosition) -> tuple[int, int, int]:
    return asked.leader_epoch, asked.fetch_offset, asked.last_fetched_epoch


def test_a_follower_fetches_from_its_log_end_with_the_epoch_of_its_last_record() -> None:
    assert position(Following((3, 2), (4, 3)).ask()) == (7, 5, 4)
    assert position(Following().ask()) == (7, 0, -1)
    assert position(Following(log_start_offset=20).ask()) == (7, 20, -1)


def test_s2_a_follower_does_not_fetch_while_its_log_end_is_not_durable() -> None:
    following = Following((3, 2))
    following.log.append([(3, 0)])
    assert following.core.fetch_position(following.log) is None
    following.log.on_synced(3, following.log.generation)
    assert following.ask().fetch_offset == 3


def test_a_fetch_does_not_name_an_epoch_without_records() -> None:
    """The leader does not know that epoch and would answer with a divergence for ever, with nothing to truncate."""
    following = Following((3, 2))
    following.log.leader_epochs.assign(6, 2)
    assert position(following.ask()) == (7, 2, 3)


# ---- answers


def test_fetched_records_are_appended() -> None:
    following = Following((3, 2))
    step = following.answer(high_watermark=2, log_start_offset=1, records=b"records")
    assert step == Append(b"records", 1)


def test_s11_only_the_answer_to_the_latest_fetch_is_used_and_only_once() -> None:
    following = Following((3, 5))
    first = following.ask()
    second = following.ask()
    diverging = EpochEnd(3, 2)
    assert following.answer(first, diverging=diverging) == Stale()
    assert following.answer(second, diverging=diverging) == TruncateTo(2, 0)
    assert following.answer(second, diverging=diverging) == Stale()


def test_s11_an_answer_of_an_earlier_leader_epoch_is_stale() -> None:
    following = Following((3, 5))
    asked = following.ask()
    following.core = PartitionFollower(leader_id=2, leader_epoch=8)
    following.ask()
    assert following.answer(asked, diverging=EpochEnd(3, 2)) == Stale()
    assert following.core.on_failure(asked) == Stale()


def test_s7_a_fenced_follower_stops_fetching() -> None:
    following = Following((3, 5))
    assert following.answer(error_code=ErrorCode.FENCED_LEADER_EPOCH) == Fenced()
    assert following.core.fetch_position(following.log) is None


def test_other_errors_are_retried_with_growing_delays() -> None:
    following = Following((3, 5))
    refused = {"error_code": ErrorCode.UNKNOWN_LEADER_EPOCH}
    delays = [following.answer(**refused).delay_ms for _ in range(7)]
    assert delays == [50, 100, 200, 400, 800, 1_000, 1_000]
    following.answer()
    assert following.answer(**refused) == BackOff(50, ErrorCode.UNKNOWN_LEADER_EPOCH)
    assert following.core.on_failure(following.ask()) == BackOff(100, ErrorCode.NONE)


def test_s19_records_that_cannot_be_appended_are_fetched_again_with_growing_delays() -> None:
    """Otherwise a follower with a full disk would load its leader all the time."""
    following = Following((3, 5))
    delays = []
    for _ in range(6):
        asked = following.ask()
        assert isinstance(following.answer(asked, records=b"records"), Append)
        delays.append(following.core.on_failure(asked).delay_ms)
    assert delays == [50, 100, 200, 400, 800, 1_000]
    assert isinstance(following.answer(records=b"records"), Append)  # there is space again
    following.log.append([(3, 0)])
    following.log.on_synced(6, following.log.generation)
    assert isinstance(following.answer(records=b"records"), Append)
    assert following.core.on_failure(following.ask()) == BackOff(50, ErrorCode.NONE)


# ---- truncation


def test_s5_the_log_is_truncated_to_the_end_of_the_leaders_epoch() -> None:
    following = Following((3, 4), (4, 4))
    assert following.answer(diverging=EpochEnd(4, 6)) == TruncateTo(6, 0)


def test_s5_the_log_is_truncated_to_the_end_of_its_own_epoch_if_that_is_lower() -> None:
    following = Following((3, 4), (5, 4))
    assert following.answer(diverging=EpochEnd(3, 6)) == TruncateTo(4, 0)


def test_s5_a_log_without_the_leaders_epoch_is_truncated_to_a_smaller_epoch_and_compared_again() -> None:
    """KIP-279: after two fast leader changes one comparison is not enough."""
    following = Following((2, 4), (5, 4))
    assert following.answer(diverging=EpochEnd(4, 7)) == TruncateTo(4, 0)
    following.log.truncate_to(4)
    assert position(following.ask()) == (7, 4, 2)


def test_s5_a_truncation_counts_the_committed_records_that_it_removes() -> None:
    following = Following((3, 8))
    following.log.high_watermark = 6
    assert following.answer(diverging=EpochEnd(3, 5)) == TruncateTo(5, 1)


@pytest.mark.parametrize("end", [EpochEnd(3, 8), EpochEnd(3, 9), EpochEnd(3, -1), EpochEnd(-1, -1)])
def test_a_divergence_that_would_truncate_nothing_is_retried_later(end: EpochEnd) -> None:
    assert Following((3, 8)).answer(diverging=end) == BackOff(50, ErrorCode.NONE)


# ---- out of range


@pytest.mark.parametrize("leader_start", [8, 9, 100])
def test_a_log_that_ends_below_the_leaders_log_start_restarts_there(leader_start: int) -> None:
    out_of_range = {"error_code": ErrorCode.OFFSET_OUT_OF_RANGE, "log_start_offset": leader_start}
    assert Following((3, 8)).answer(**out_of_range) == StartAt(leader_start)


def test_s5_a_log_beyond_the_leaders_end_is_not_truncated_without_a_divergence() -> None:
    out_of_range = {"error_code": ErrorCode.OFFSET_OUT_OF_RANGE, "log_start_offset": 2}
    assert Following((3, 8)).answer(**out_of_range) == BackOff(50, ErrorCode.OFFSET_OUT_OF_RANGE)


def test_an_empty_log_restarts_at_the_leaders_log_start() -> None:
    out_of_range = {"error_code": ErrorCode.OFFSET_OUT_OF_RANGE, "log_start_offset": 2}
    assert Following(log_start_offset=8).answer(**out_of_range) == StartAt(2)


def test_without_the_leaders_log_start_nothing_is_deleted() -> None:
    out_of_range = {"error_code": ErrorCode.OFFSET_OUT_OF_RANGE}
    assert Following(log_start_offset=8).answer(**out_of_range) == BackOff(50, ErrorCode.OFFSET_OUT_OF_RANGE)


# ---- watermarks


def test_s2_a_followers_high_watermark_covers_durable_records_only_and_never_falls() -> None:
    following = Following((3, 5))
    following.answer(high_watermark=9)
    assert following.core.high_watermark(following.log) == 5
    following.log.append([(3, 0)] * 3)
    assert following.core.high_watermark(following.log) == 5
    following.log.on_synced(8, following.log.generation)
    assert following.core.high_watermark(following.log) == 8
    following.log.high_watermark = 8
    following.answer(high_watermark=2)
    assert following.core.high_watermark(following.log) == 8


def test_a_followers_log_start_follows_the_leaders_up_to_its_own_high_watermark() -> None:
    following = Following((3, 5))
    step = following.answer(high_watermark=5, log_start_offset=4)
    assert isinstance(step, Append)
    following.log.high_watermark = 3
    assert following.core.log_start_offset(step, following.log) == 3
    following.log.high_watermark = 5
    assert following.core.log_start_offset(step, following.log) == 4
