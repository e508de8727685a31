"""Compaction lets no record stay beyond its time (E1), and that costs a quiet log nothing."""

from dataclasses import replace

import pytest

from logstore.compaction.cleaned_file import CleanedSegment
from logstore.compaction.cleaner import replace_segments
from logstore.log_config import DAY_MS
from tests.logstore.harness.cleaning_harness import (
    COMPACT,
    append_keyed,
    begin,
    clean,
    commit,
    read_batches,
    read_keyed,
)
from tests.logstore.harness.owner import Owner
from tests.logstore.harness.simulated_storage import SimulatedStorage

LAGGING = replace(COMPACT, max_compaction_lag_ms=5000)


def new_log(config):
    owner = Owner(SimulatedStorage()).open(config)
    return owner, owner.log(config=config)


def segments_after_check(owner, log, now_ms):
    list(owner.directory.prepare_retention(now_ms))
    commit(owner, log)
    return len(log.segments)


def test_the_active_segment_of_a_quiet_log_is_closed_at_its_age_and_only_once():
    owner, log = new_log(LAGGING)
    append_keyed(log, [(b"key", b"secret")])
    append_keyed(log, [(b"key", None)])
    assert [segments_after_check(owner, log, now_ms) for now_ms in (0, 6000, 6001, 10**9)] == [1, 1, 2, 2]
    clean(log)
    assert read_keyed(log) == [(1, b"key", None)]


def test_records_with_old_timestamps_do_not_get_a_segment_at_each_check():
    owner, log = new_log(LAGGING)
    counts = []
    for now_ms in (100_000, 101_000, 105_000, 105_001):
        append_keyed(log, [(b"key", b"value")])
        counts.append(segments_after_check(owner, log, now_ms))
    assert counts == [2, 2, 2, 3]


@pytest.mark.parametrize(
    ("policy", "retention_days", "first_offsets"),
    [("compact,delete", 1, [0, 1, 2, 3, 4, 5]), ("compact,delete", 365, [0, 3, 5]), ("compact", 1, [0, 5])],
)
def test_segments_that_retention_will_delete_are_merged_only_if_close_in_time(policy, retention_days, first_offsets):
    owner, log = new_log(replace(COMPACT, cleanup_policy=policy, segment_ms=1000, retention_ms=retention_days * DAY_MS))
    log.config = replace(log.config, message_timestamp_after_max_ms=10 * DAY_MS)
    for number in range(6):
        now_ms = 1000 + number * DAY_MS // 2
        append_keyed(log, [(b"%d" % number, b"value")], timestamp_ms=now_ms)
    commit(owner, log)
    clean(log, now_ms=now_ms)
    assert [segment.base_offset for segment in log.segments] == first_offsets


def test_a_cleaned_copy_whose_segments_were_trimmed_meanwhile_is_deleted():
    owner, log = new_log(COMPACT)
    for _ in range(30):
        append_keyed(log, [(b"key", b"secret")])
    commit(owner, log)
    cleaning = begin(log)
    cleaned = next(step for step in iter(cleaning.step, None) if isinstance(step, CleanedSegment))
    log.delete_records_before(30)
    assert not replace_segments(log, cleaning.plan, cleaned)
    cleaning.discard()
    assert owner.directory.storage.paths(".cleaned") == []


def test_the_last_batch_keeps_its_crc_and_its_tombstone_until_a_record_follows():
    owner, log = new_log(LAGGING)
    append_keyed(log, [(b"key", None)])
    (written,) = read_batches(log)
    for day in range(1, 5):
        if day == 3:
            assert [batch.crc for batch in read_batches(log)] == [written.crc]
            append_keyed(log, [(b"other", b"value")])
        segments_after_check(owner, log, day * DAY_MS)
        clean(log, now_ms=day * DAY_MS)
    assert read_keyed(log) == [(1, b"other", b"value")]
