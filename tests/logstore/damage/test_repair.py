"""Inner gaps: a log continues, is repaired in place, or gives the batches up (S3, S13, S18, T1)."""

import contextlib
import errno
import os
from random import Random

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from logstore.log_config import LogConfig
from logstore.repair import scrub
from logstore.repair.loss import Guess
from logstore.storage import PosixStorage
from tests.logstore.damage.repaired_logs import Damaged, twelve
from tests.logstore.damage.repairs import scrub_log
from tests.logstore.harness import idempotent_writes as idempotent
from tests.logstore.harness.cleaning_harness import append_keyed, clean, commit, read_keyed
from tests.logstore.harness.damaged_logs import BATCH_BYTES, flip, records_around_damage, truncate_file
from tests.logstore.harness.fragile_storage import PowerFailureError
from tests.logstore.harness.owner import Owner, append, copied
from tests.logstore.harness.transaction_harness import committed_values, end, send
from wire.errors import ErrorCode, RefusedError


def transactions(*, commits):
    """Return a function that writes two transactions of one producer. The first has its marker at offset 2."""

    def fill(log):
        send(log, 7, b"a")
        send(log, 7, b"b")
        end(log, 7, commits=commits)
        send(log, 7, b"c")
        end(log, 7, commits=not commits)

    return fill


@settings(max_examples=40)
@given(st.integers(0, 11), st.integers(0, BATCH_BYTES - 1).filter(lambda at: not 12 <= at < 16), st.integers(0, 7))
def test_any_flipped_bit_costs_one_batch_and_no_write_until_it_is_repaired(offset, at, bit):
    damaged = Damaged(twelve)
    damaged.flip(offset, at=at, bit=bit)
    append(damaged.log, [b"later"])
    damaged.owner.settle()
    assert damaged.log.durable_end_offset == 13
    damaged.restart()
    assert records_around_damage(damaged.log) == [one for one in range(13) if one != offset]
    assert damaged.repair()
    damaged.restart()
    assert (records_around_damage(damaged.log), damaged.log.damaged_from) == (list(range(13)), None)


@pytest.mark.sampled(1)
@pytest.mark.parametrize("at", [7, 9, 16, 26, 70])
def test_a_reader_finds_damage_without_reading_the_segment_from_its_start(at):
    damaged = Damaged(
        lambda log: log.append_replicated(copied(range(2_000)), now_ms=0), LogConfig(index_interval_bytes=0)
    )
    flip(damaged.storage, damaged.path, damaged.positions[1_000] + at)
    positions, pread = [], damaged.storage.pread
    damaged.storage.pread = lambda handle, size, position: (
        positions.append(range(position, position + size)),
        pread(handle, size, position),
    )[1]
    with pytest.raises(RefusedError, match="offsets 1000 to 1000"):
        damaged.log.read(1_000, max_bytes=1, upper_offset=2_000)
    assert damaged.log.read(1_001, max_bytes=1, upper_offset=2_000).base_offset == 1_001
    assert damaged.repair()
    assert not [read for read in positions if damaged.positions[500] in read]


@pytest.mark.parametrize("block_bytes", [50, 200, 1 << 18])
def test_the_scrub_finds_what_the_page_cache_hides_and_a_missing_end(monkeypatch, block_bytes):
    monkeypatch.setattr(scrub, "BLOCK_BYTES", block_bytes)
    damaged = Damaged(lambda log: (twelve(log), log.roll(), twelve(log)))
    truncate_file(damaged.storage, damaged.path, 10 * BATCH_BYTES)
    damaged.restart()
    damaged.storage.file(damaged.path).durable[5 * BATCH_BYTES + 63] ^= 1
    scrub_log(damaged.log, 4)
    assert [(gap.offset, gap.next_offset) for gap in damaged.log.gaps] == [(5, 6), (10, 12)]


@pytest.mark.parametrize("has_direct_io", [True, False])
def test_an_uncached_read_returns_any_range_of_a_real_file(tmp_path, monkeypatch, has_direct_io):
    def refuse(*_):
        raise OSError(errno.EINVAL, "no direct I/O")

    if not has_direct_io:
        monkeypatch.setattr(os, "preadv", refuse)
    (tmp_path / "file").write_bytes(data := Random(1).randbytes(200_001))
    for position, size in ((0, 1), (65_530, 70_000), (199_000, 5_000), (300_000, 10)):
        assert PosixStorage().read_uncached(str(tmp_path / "file"), size, position) == data[position : position + size]


def test_a_gap_does_not_end_at_a_damaged_base_offset():
    damaged = Damaged(twelve)
    flip(damaged.storage, damaged.path, damaged.positions[4] + 7, 1)
    damaged.flip(3)
    assert [(gap.offset, gap.next_offset) for gap in damaged.log.gaps] == [(3, 5)]


def test_s4_only_intact_batches_of_the_same_epoch_and_size_fit():
    damaged = Damaged(twelve)
    damaged.flip(3)
    right = copied(range(3, 4))
    longer = copied(range(100, 101))
    longer[:8] = right[:8]
    for wrong in (copied(range(3, 4), epoch=2), copied(range(4, 5)), copied(range(3, 5)), right[:-1] + b"x", longer):
        assert not damaged.repair(wrong)
    assert damaged.repair(right)


def test_a_gap_shrinks_to_the_batch_that_no_replica_has_and_the_file_keeps_its_age():
    damaged = Damaged(twelve)
    damaged.flip(3, 4, 5)
    modified_ms, damaged.storage.now_ms = damaged.log.segments[0].modified_ms, 10**9
    assert damaged.repair(copied(range(3, 4)))
    assert damaged.repair(copied(range(5, 6)))
    damaged.restart()
    assert records_around_damage(damaged.log) == [0, 1, 2, 3, *range(5, 12)]
    damaged.give_up()
    assert damaged.log.segments[0].modified_ms == modified_ms


def test_a_search_by_time_finds_a_repaired_batch_that_the_indexes_had_left_out():
    damaged = Damaged(lambda log: [append(log, [b"record-00"], timestamp_ms=ms) for ms in (1, 2, 9, 3, 4, 5, 6)])
    damaged.flip(2)
    damaged.log.segments[0].rebuild_indexes()
    assert damaged.repair()
    assert damaged.log.offset_for_timestamp(8, upper_offset=7).offset == 2


def test_another_version_of_a_compacted_batch_does_not_fit_and_compaction_resumes_after_the_repair():
    def compacted(replaced):
        def fill(log):
            append_keyed(log, [(b"a", b"old"), (b"b", b"old")])
            append_keyed(log, [(replaced, None)])
            log.roll()
            append_keyed(log, [(b"z", b"z")])

        damaged = Damaged(fill, LogConfig.from_topic_configs({"cleanup.policy": "compact"}))
        clean(damaged.log)
        return damaged, damaged.log.read(0, max_bytes=1, upper_offset=4).data

    (damaged, own), (_, other) = compacted(b"a"), compacted(b"b")
    damaged.flip(0)
    assert (len(other), damaged.repair(other), clean(damaged.log)) == (len(own), False, None)
    assert damaged.repair(own)
    assert clean(damaged.log) is not None


def test_s2_a_start_with_an_inner_gap_does_not_count_unsynced_records():
    damaged = Damaged(twelve)
    damaged.flip(3)
    append(damaged.log, [b"unsynced"])
    damaged.storage.kill()
    owner = Owner(damaged.storage)
    owner.directory.open()
    (log,) = owner.directory.logs.values()
    assert (log.log_end_offset, log.durable_end_offset) == (13, 12)
    owner.settle()
    assert log.durable_end_offset == 13


def test_a_hole_after_a_power_failure_is_truncated_although_the_log_has_an_inner_gap():
    damaged = Damaged(twelve)
    damaged.flip(3)
    damaged.storage.file(damaged.path).live += bytes(1024) + copied(range(30, 31))
    damaged.storage.file(damaged.path).sync()
    damaged.restart()
    assert (append(damaged.log, [b"later"]).base_offset, damaged.log.damaged_from) == (12, 3)


def hidden_batch():
    damaged = Damaged(lambda log: [idempotent.send(log, idempotent.idempotent(number)) for number in range(3)])
    damaged.flip(2)
    damaged.restart()
    assert ErrorCode.NOT_ENOUGH_REPLICAS is idempotent.code_of(damaged.log, idempotent.idempotent(2))
    return damaged


def test_s13_the_retry_of_a_hidden_batch_waits_for_the_repair_and_is_recognized():
    damaged = hidden_batch()
    append(damaged.log, [b"plain"])
    damaged.log.roll()
    commit(damaged.owner, damaged.log)
    assert idempotent.snapshots(damaged.storage) == []
    assert damaged.repair()
    assert idempotent.send(damaged.log, idempotent.idempotent(2)).is_duplicate


@pytest.mark.parametrize("is_trimmed", [False, True])
def test_s13_a_producer_continues_once_its_hidden_batch_is_lost_or_trimmed(is_trimmed):
    damaged = hidden_batch()
    if is_trimmed:
        damaged.log.delete_records_before(3)
    else:
        damaged.log.note_lost(damaged.log.gaps[0], is_lost=True)
    assert idempotent.send(damaged.log, idempotent.idempotent(3)).base_offset == 3


@pytest.mark.parametrize("offset", range(5))
@pytest.mark.parametrize(("commits", "expected"), [(True, [b"a", b"b"]), (False, [b"c"])])
def test_t1_a_repair_corrects_what_a_replay_has_guessed(offset, commits, expected):
    damaged = Damaged(transactions(commits=commits))
    damaged.flip(offset)
    for path in damaged.storage.paths(".txnindex"):
        truncate_file(damaged.storage, path, 0)
    damaged.restart()
    if offset in {2, 4}:
        assert damaged.log.may_have_guessed_abort(0, 5)
        with pytest.raises(RefusedError, match="may hide the end of a transaction"):
            append(damaged.log, [b"plain"])
    commit(damaged.owner, damaged.log)
    assert damaged.repair()
    assert committed_values(damaged.log) == expected
    damaged.restart()
    assert committed_values(damaged.log) == expected
    append(damaged.log, [b"plain"])


@pytest.mark.parametrize(
    ("offset", "commits", "has_forgotten", "expected", "guesses"),
    [
        (2, False, False, [b"c"], (Guess(7, 0, is_aborted=True),)),
        (2, False, True, [b"c"], (Guess(7, 0, is_aborted=True),)),
        (2, True, False, [b"a", b"b"], ()),
        (2, True, True, [], (Guess(7, 0, is_aborted=True),)),
        (1, True, True, [b"a"], ()),
    ],
)
def test_t1_a_lost_marker_never_joins_two_transactions(offset, commits, has_forgotten, expected, guesses):
    damaged = Damaged(transactions(commits=commits))
    damaged.flip(offset)
    if has_forgotten:
        for path in damaged.storage.paths(".txnindex"):
            truncate_file(damaged.storage, path, 0)
        damaged.restart()
    assert damaged.give_up().guesses == guesses
    assert committed_values(damaged.log) == expected
    fresh = damaged.owner.log(1)
    fresh.append_replicated(bytes(damaged.storage.file(damaged.path).live), now_ms=0)
    fresh.advance_high_watermark(5)
    assert committed_values(fresh) == expected
    append(damaged.log, [b"plain"])


def test_t1_an_aborted_transaction_that_begins_in_the_lost_offsets_stays_hidden():
    def fill(log):
        send(log, 7, b"committed")
        end(log, 7, commits=True)
        send(log, 7, b"lost")
        send(log, 7, b"aborted")
        log.roll()
        end(log, 7, commits=False)

    damaged = Damaged(fill)
    damaged.flip(1, 2)
    damaged.give_up()
    assert committed_values(damaged.log) == [b"committed"]


def test_t1_giving_one_gap_up_keeps_the_known_outcome_at_another():
    damaged = Damaged(lambda log: (transactions(commits=False)(log), transactions(commits=False)(log)))
    damaged.flip(0, 4)
    damaged.give_up()
    assert damaged.give_up().guesses == ()
    assert committed_values(damaged.log) == [b"c", b"c"]


def test_s13_a_producer_continues_after_its_last_batch_was_given_up_also_on_a_new_replica():
    damaged = hidden_batch()
    damaged.give_up()
    fresh = damaged.owner.log(1)
    fresh.append_replicated(bytes(damaged.storage.file(damaged.path).live), now_ms=0)
    assert [idempotent.send(log, idempotent.idempotent(3)).base_offset for log in (damaged.log, fresh)] == [3, 3]


@pytest.mark.parametrize("gives_up", [False, pytest.param(True, marks=pytest.mark.ci)])
def test_a_power_failure_at_any_step_loses_nothing_and_the_work_can_be_repeated(gives_up):
    for changes in range(1_000):
        damaged, is_done = Damaged(twelve), False
        damaged.flip(3, 8)
        damaged.storage.changes_left = changes
        with contextlib.suppress(PowerFailureError):
            is_done = damaged.give_up() if gives_up else damaged.repair()
        damaged.restart(changes)
        scrub_log(damaged.log)
        if damaged.log.damaged_from == 3:
            assert not is_done
            assert damaged.give_up() if gives_up else damaged.repair()
        assert damaged.repair(copied(range(8, 9)))
        assert [one[0] for one in read_keyed(damaged.log)] == [one for one in range(12) if not (gives_up and one == 3)]
        assert any("set-aside" in path for path in damaged.storage.paths(".log")) == gives_up
        assert not damaged.log.may_have_holes
        if is_done:
            break
    assert is_done
