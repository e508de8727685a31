"""Records with wrong timestamps: which ones are refused, and how old their segments are for retention (S20, E2)."""

from dataclasses import replace

import pytest

from logstore.append_rules import check_append
from logstore.compaction.cleaner import find_cleanable
from logstore.log_config import FOREVER_MS, LogConfig, TimestampType
from tests.logstore.harness.cleaning_harness import clean, commit
from tests.logstore.harness.owner import Owner, append, expire
from tests.logstore.harness.simulated_storage import SimulatedStorage
from tests.wire.batch_view import with_max_timestamp
from wire.errors import ErrorCode, InvalidRecordsError, RefusedError
from wire.record_batch import Compression, build_batch

HOUR_MS = 3_600_000
DAY_MS = 24 * HOUR_MS
NOW_MS = 1_700_000_000_000
MICROSECONDS = NOW_MS * 1000
TAKES_ALL = {"message_timestamp_after_max_ms": FOREVER_MS}


@pytest.fixture
def storage():
    return SimulatedStorage()


@pytest.fixture
def owner(storage):
    return Owner(storage).open()


def send(log, timestamps, *, now_ms=NOW_MS, **options):
    buffer = build_batch([(b"k", b"v" * 100, (), time) for time in timestamps], **options)
    log.disk.storage.now_ms = now_ms
    checked = check_append(buffer, log.config, now_ms=now_ms)
    batches, fault = checked.batches, checked.fault
    if fault is not None:
        raise fault
    return log.append(buffer, batches, leader_epoch=1, now_ms=now_ms)


def refused(log, timestamps, **options):
    end_offset = log.log_end_offset
    with pytest.raises(RefusedError) as error:
        send(log, timestamps, **options)
    assert ErrorCode.INVALID_TIMESTAMP is error.value.code
    assert log.log_end_offset == end_offset
    assert isinstance(error.value, InvalidRecordsError)
    return error.value.message, [record.batch_index for record in error.value.records]


# ---- which are accepted


def test_an_hour_ahead_is_taken_and_no_more(owner):
    log = owner.log()
    send(log, [NOW_MS + HOUR_MS])
    message, indexes = refused(log, [NOW_MS, NOW_MS + HOUR_MS + 1, -1, MICROSECONDS])
    assert "message.timestamp.after.max.ms=3600000" in message
    assert "3600001 ms ahead" in message
    assert indexes == [1, 3]
    refused(log, [MICROSECONDS])


def test_the_topic_sets_how_far_ahead_a_record_may_be(owner):
    log = owner.log(config=LogConfig(message_timestamp_after_max_ms=0))
    send(log, [NOW_MS])
    refused(log, [NOW_MS + 1])
    log.config = LogConfig(**TAKES_ALL)
    send(log, [MICROSECONDS])


@pytest.mark.parametrize("codec", [Compression.NONE, Compression.ZSTD])
def test_old_records_are_taken_unless_the_topic_says_otherwise(owner, codec):
    log = owner.log()
    send(log, [0], compression=codec)
    log.config = LogConfig(message_timestamp_before_max_ms=DAY_MS)
    send(log, [NOW_MS - DAY_MS, -1, NOW_MS], compression=codec)  # -1: without a time
    message, indexes = refused(log, [NOW_MS, NOW_MS - DAY_MS - 1, NOW_MS], compression=codec)
    assert "message.timestamp.before.max.ms=86400000" in message
    assert "86400001 ms behind" in message
    assert indexes == [1]


def test_a_refusal_names_all_records_at_fault_as_kafkas_does():
    """Clients send the other records again, which a record missing in the first answer would get refused again."""
    config = LogConfig(cleanup_policy="compact")

    def fault_of(*records):
        buffer = build_batch([(key, b"v", (), time) for key, time in records])
        fault = check_append(buffer, config, now_ms=NOW_MS).fault
        assert isinstance(fault, InvalidRecordsError)
        return fault.code, [(one.batch_index, "no key" in one.message) for one in fault.records]

    late, good = (b"k", MICROSECONDS), (b"k", NOW_MS)
    assert fault_of(late, (None, NOW_MS), good, late) == (
        ErrorCode.INVALID_TIMESTAMP,
        [(0, False), (1, True), (3, False)],
    )
    assert fault_of(good, (None, MICROSECONDS)) == (ErrorCode.INVALID_RECORD, [(1, True)])


def test_with_the_brokers_own_time_every_record_is_taken(owner):
    settings = {"message_timestamp_after_max_ms": 0, "message_timestamp_before_max_ms": 0}
    log = owner.log(config=LogConfig(message_timestamp_type=TimestampType.LOG_APPEND_TIME, **settings))
    assert send(log, [MICROSECONDS, 0]).timestamp_ms == NOW_MS


@pytest.mark.parametrize(
    ("sent_max_ms", "settings", "reads_all"),
    [
        (-1, {}, False),
        (MICROSECONDS, {}, False),
        (NOW_MS - 8, {}, True),
        (NOW_MS + 8, {}, True),
        (NOW_MS - 8, {"cleanup_policy": "compact"}, False),
        (NOW_MS - 8, {"message_timestamp_before_max_ms": DAY_MS}, False),
    ],
)
def test_a_wrong_max_timestamp_is_set_from_the_records(sent_max_ms, settings, reads_all):
    times = [NOW_MS - 9, NOW_MS, NOW_MS - 8]
    right = with_max_timestamp(times, NOW_MS)
    buffer = right + with_max_timestamp(times, sent_max_ms)
    checked = check_append(buffer, LogConfig(**settings), now_ms=NOW_MS, reads_all=reads_all)
    assert checked.fault is None
    assert buffer == right + right
    assert [batch.max_timestamp for batch in checked.batches] == [NOW_MS, NOW_MS]


def test_a_missing_max_timestamp_hides_no_record_from_the_limits():
    fault = check_append(with_max_timestamp([NOW_MS, MICROSECONDS], -1), LogConfig(), now_ms=NOW_MS).fault
    assert fault.code is ErrorCode.INVALID_TIMESTAMP
    assert [record.batch_index for record in fault.records] == [1]


# ---- how old they are


def test_a_cleaned_segment_is_as_old_as_the_segments_it_replaces(owner, storage):
    config = LogConfig(cleanup_policy="compact,delete", segment_bytes=200, retention_ms=DAY_MS)
    log = owner.log(config=replace(config, **TAKES_ALL))
    for index in range(4):
        send(log, [MICROSECONDS], now_ms=NOW_MS + index)
    commit(owner, log)
    storage.now_ms = NOW_MS + DAY_MS
    assert clean(log).totals.removed_records == 2
    log.config = config
    expire(log, NOW_MS + DAY_MS + 3)
    assert log.log_start_offset == 3


def test_one_record_from_the_future_does_not_stop_compaction(owner):
    config = LogConfig(cleanup_policy="compact", segment_bytes=200, min_compaction_lag_ms=DAY_MS)
    log = owner.log(config=replace(config, **TAKES_ALL))
    for index in range(4):
        send(log, [NOW_MS + index if index else MICROSECONDS], now_ms=NOW_MS + index)
    commit(owner, log)
    log.config = config
    assert find_cleanable(log, NOW_MS + DAY_MS - 1, drops_tombstones=True) is None
    assert find_cleanable(log, NOW_MS + DAY_MS + 1, drops_tombstones=True).segments == 2


def with_one_from_the_future(owner, timestamp_ms=MICROSECONDS, **settings):
    """A log written before the limit existed, one segment per record; the first record is from the future."""
    log = owner.log(config=LogConfig(segment_bytes=200, **TAKES_ALL))
    for index in range(4):
        send(log, [NOW_MS + index if index else timestamp_ms], now_ms=NOW_MS + index)
    owner.settle()
    log.advance_high_watermark(log.log_end_offset)
    log.config = LogConfig(segment_bytes=200, retention_ms=DAY_MS, **settings)
    return log


def test_one_record_from_the_future_does_not_stop_retention(owner):
    log = with_one_from_the_future(owner)
    expire(log, NOW_MS + DAY_MS)
    assert log.log_start_offset == 0
    expire(log, NOW_MS + DAY_MS + 3)
    assert log.log_start_offset == 3


def test_a_topic_that_allows_the_future_keeps_it_until_then(owner):
    log = with_one_from_the_future(owner, NOW_MS + 10 * DAY_MS, **TAKES_ALL)
    expire(log, NOW_MS + 11 * DAY_MS)
    assert log.log_start_offset == 0
    expire(log, NOW_MS + 11 * DAY_MS + 1)
    assert log.log_start_offset == log.log_end_offset


def copied_while_the_clock_was_behind(owner):
    """As a follower: today's records in files that are ten days old."""
    log = owner.log(config=LogConfig(segment_bytes=200, retention_ms=DAY_MS))
    owner.directory.storage.now_ms = NOW_MS - 10 * DAY_MS
    for index in range(3):
        buffer = build_batch([(None, bytes(100), (), NOW_MS)], base_offset=index, leader_epoch=1)
        log.append_replicated(buffer, now_ms=NOW_MS - 10 * DAY_MS)
    owner.settle()
    log.advance_high_watermark(3)
    return log


def test_a_clock_that_jumps_back_makes_no_copied_replica_old(owner, storage):
    log = copied_while_the_clock_was_behind(owner)
    expire(log, NOW_MS)
    for back_ms in (2 * HOUR_MS, 2 * DAY_MS):
        expire(log, NOW_MS - back_ms)
        assert log.log_start_offset == 0


def test_clock_set_back_during_downtime_expires_no_records(owner, storage):
    copied_while_the_clock_was_behind(owner)
    storage.now_ms = NOW_MS
    owner.close()
    log = Owner(storage).open().log(config=LogConfig(segment_bytes=200, retention_ms=DAY_MS))
    log.advance_high_watermark(3)
    expire(log, NOW_MS - 2 * HOUR_MS)
    assert log.log_start_offset == 0


def test_a_first_record_from_the_future_does_not_keep_its_segment_open(owner, storage):
    """After a restart at least: then the file says when it was written."""
    log = owner.log(config=LogConfig(segment_ms=DAY_MS, **TAKES_ALL))
    send(log, [MICROSECONDS])
    owner.close()
    log = Owner(storage).open().log(config=LogConfig(segment_ms=DAY_MS))
    send(log, [NOW_MS + DAY_MS], now_ms=NOW_MS + DAY_MS)
    assert len(log.segments) == 1
    send(log, [NOW_MS + DAY_MS + 1], now_ms=NOW_MS + DAY_MS + 1)
    assert len(log.segments) == 2


def test_ages_survive_a_restart_with_damaged_indexes(owner, storage):
    with_one_from_the_future(owner)
    owner.close()
    for path in storage.paths(".timeindex"):
        storage.file(path).live.clear()
        storage.file(path).sync()
    log = Owner(storage).open().log(config=LogConfig(segment_bytes=200, retention_ms=DAY_MS))
    log.advance_high_watermark(4)
    expire(log, NOW_MS + DAY_MS + 3)
    assert log.log_start_offset == 3


def test_small_times_are_times_too(owner):
    log = owner.log()
    assert append(log, [b"a"], timestamp_ms=0).base_offset == 0
    assert send(log, [-1]).base_offset == 1
