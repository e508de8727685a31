"""Stored batches whose max timestamp is -1 do not expire with the old records beside them (E2)."""

from dataclasses import replace

import pytest

from logstore.compaction.cleaner import find_cleanable
from logstore.log import untimed_batches
from logstore.log_config import LogConfig
from logstore.shortening import find_shortening_point
from tests.logstore.harness.cleaning_harness import commit
from tests.logstore.harness.owner import Owner, expire
from tests.logstore.harness.simulated_storage import SimulatedStorage
from tests.wire.batch_view import with_max_timestamp
from wire.placeholders import build_placeholder

DAY_MS = 86_400_000
NOW_MS = 1_700_000_000_000
OLD_MS = NOW_MS - 2 * DAY_MS
CONFIG = LogConfig(retention_ms=DAY_MS)
TIMES = {"o": ([OLD_MS], OLD_MS), "n": ([NOW_MS], NOW_MS), "u": ([NOW_MS], -1)}
"""The records' times and the header's time of an old, a new and an untimed batch."""
LARGE_BYTES = 20_000


def write(log, layout, value_bytes=100):
    """Append a batch for each letter as a follower does, which keeps the headers. A bar begins a new segment."""
    for letter in layout:
        if letter == "|":
            log.roll()
            continue
        place = {"base_offset": log.log_end_offset, "leader_epoch": 1}
        log.append_replicated(with_max_timestamp(*TIMES[letter], value=bytes(value_bytes), **place), now_ms=NOW_MS)


def stored(layout, *, value_bytes=100, restarts=True, config=CONFIG):
    storage = SimulatedStorage()
    storage.now_ms = NOW_MS
    owner = Owner(storage).open()
    log = owner.log(config=config)
    write(log, layout, value_bytes)
    if restarts:
        owner.close()
        owner = Owner(storage).open()
        log = owner.log(config=config)
    commit(owner, log)
    return owner, log


def search(owner):
    """Do the searches of one second, and return the number of their steps."""
    return len(list(owner.directory.search_untimed_batches()))


@pytest.mark.parametrize("restarts", [False, True])
@pytest.mark.parametrize("value_bytes", [100, LARGE_BYTES])
@pytest.mark.parametrize("layout", ["uoo", "ouo", "oou", "uuu"])
def test_a_segment_with_an_untimed_batch_expires_by_its_files_time(layout, value_bytes, restarts):
    owner, log = stored("oo|" + layout, value_bytes=value_bytes, restarts=restarts)
    for _ in range(2):
        expire(log, NOW_MS + DAY_MS)
        search(owner)
    assert log.log_start_offset == 2
    expire(log, NOW_MS + DAY_MS + 1)
    assert log.log_start_offset == 5


def test_old_records_in_new_files_expire_after_a_search_at_a_limited_rate(monkeypatch):
    monkeypatch.setattr(untimed_batches, "STEP_BYTES", LARGE_BYTES)
    monkeypatch.setattr(untimed_batches, "STEPS_A_SECOND", 5)
    owner, log = stored("ooo|ooo|nnn", value_bytes=LARGE_BYTES)
    assert list(log.expired_ends(CONFIG.own_retention, NOW_MS)) == [3, 6]
    assert expire(log, NOW_MS) == 0
    assert [search(owner) for _ in range(3)] == [5, 3, 0]
    expire(log, NOW_MS)
    assert log.log_start_offset == 6


@pytest.mark.parametrize(
    ("layout", "restarts", "now_ms", "start_offset"),
    [("ooo", False, NOW_MS, 3), ("ooo", True, NOW_MS + DAY_MS + 1, 3), ("onu", True, NOW_MS, 0)],
)
def test_no_search_is_made_that_would_decide_nothing(layout, restarts, now_ms, start_offset):
    owner, log = stored(layout, value_bytes=LARGE_BYTES, restarts=restarts)
    expire(log, now_ms)
    assert log.log_start_offset == start_offset
    assert search(owner) == 0


@pytest.mark.parametrize(("truncated", "appended", "start_offset"), [("o", "u", 0), ("u", "o", 2)])
def test_a_truncation_forgets_what_was_known_of_its_batches(truncated, appended, start_offset):
    owner, log = stored("o", restarts=False)
    write(log, truncated)
    untimed_batches.may_hide_records_since(log, log.segments[0], NOW_MS)
    log.truncate_to(1)
    write(log, appended)
    commit(owner, log)
    expire(log, NOW_MS)
    assert log.log_start_offset == start_offset


def test_a_placeholder_keeps_no_segment():
    owner, log = stored("o")
    log.append_replicated(build_placeholder(1, 3, 1, None), now_ms=NOW_MS)
    commit(owner, log)
    expire(log, NOW_MS)
    assert log.log_start_offset == 3


@pytest.mark.parametrize("value_bytes", [100, LARGE_BYTES])
@pytest.mark.parametrize(("layout", "offset"), [("oooouon", 4), ("oooooon", 6)])
def test_a_full_disk_frees_old_batches_only_up_to_an_untimed_one(layout, offset, value_bytes):
    owner, log = stored(layout, value_bytes=value_bytes)
    find_shortening_point(log, NOW_MS)
    search(owner)
    assert find_shortening_point(log, NOW_MS).offset == offset


def test_timed_appends_do_not_renew_a_segment_that_begins_untimed():
    owner, log = stored("uu")
    later_ms = NOW_MS + DAY_MS + 1
    log.disk.storage.now_ms = later_ms
    write(log, "nnn")
    log.append_replicated(with_max_timestamp([later_ms], later_ms, base_offset=5, leader_epoch=1), now_ms=later_ms)
    commit(owner, log)
    expire(log, later_ms)
    assert log.log_start_offset == 2
    assert find_shortening_point(log, later_ms).offset == 5


def test_alternating_timed_and_untimed_batches_roll_the_log_once():
    _, log = stored("uunununun", restarts=False)
    assert [segment.base_offset for segment in log.segments] == [0, 2]


def test_the_compaction_lag_protects_an_untimed_batch():
    _, log = stored("oo|ou|n", config=replace(CONFIG, cleanup_policy="compact", min_compaction_lag_ms=DAY_MS))
    assert find_cleanable(log, NOW_MS + DAY_MS - 1, drops_tombstones=True).segments == 1
    assert find_cleanable(log, NOW_MS + DAY_MS, drops_tombstones=True).segments == 2
