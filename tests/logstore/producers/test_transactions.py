"""Transactions in one log: what it refuses (T4), and what readers get after damage, truncation and compaction (T1)."""

import contextlib
import errno
from dataclasses import replace
from random import Random

import pytest

from logstore.compaction.cleaner import find_cleanable
from logstore.log_answers import OpenTransaction
from logstore.log_config import LogConfig
from logstore.producers import producer_table
from logstore.producers.producer_state import ProducerState
from tests.logstore.harness.cleaning_harness import COMPACT, append_keyed, clean, commit, read_batches, read_keyed
from tests.logstore.harness.damaged_logs import flip, truncate_file
from tests.logstore.harness.owner import Owner, expire
from tests.logstore.harness.simulated_storage import SimulatedStorage
from tests.logstore.harness.transaction_harness import committed_values, copy, end, send
from tests.logstore.harness.verification import verify_directory
from wire.errors import ErrorCode, RefusedError


class Partition:
    def __init__(self, config=None):
        self.storage, self.config = SimulatedStorage(), config or LogConfig()
        self.restart()

    def restart(self, *, without=()):
        self.storage.kill()
        for suffix in without:
            for path in self.storage.paths(suffix):
                self.storage.unlink(path)
        self.owner = Owner(self.storage).open(self.config)
        self.log = self.owner.log(config=self.config)
        return self.log

    def commit(self):
        commit(self.owner, self.log)

    def transaction(self, *records, commits):
        send(self.log, 1, *records)
        end(self.log, 1, commits=commits)

    def roll(self):
        """End the segment with a plain record, and begin the next one with another."""
        append_keyed(self.log, [(b"filler", b"-")])
        self.log.roll()
        append_keyed(self.log, [(b"filler", b"-")])
        self.commit()

    def markers(self):
        return [batch.base_offset for batch in read_batches(self.log) if batch.is_control]


@contextlib.contextmanager
def refused(log, code):
    end_offset = log.log_end_offset
    with pytest.raises(RefusedError) as found:
        yield
    assert (found.value.code, log.log_end_offset) == (code, end_offset)


def aborted_then_committed():
    partition = Partition()
    partition.transaction(b"aborted", commits=False)
    partition.transaction(b"committed", commits=True)
    partition.commit()
    return partition


# ---- producers


def test_sequences_go_on_after_a_marker_and_begin_again_with_a_higher_epoch():
    log = Partition().log
    send(log, 1, b"a", sequence=0)
    end(log, 1, commits=True)
    assert send(log, 1, b"a", sequence=0).is_duplicate
    assert log.open_transactions() == []
    send(log, 1, b"b", sequence=1)
    end(log, 1, commits=True, epoch=1)
    with refused(log, ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER):
        send(log, 1, b"c", sequence=2, epoch=1)
    assert send(log, 1, b"c", sequence=0, epoch=1).base_offset == 4


@pytest.mark.parametrize("lost", [(), (".snapshot",), ("-checkpoint",)])
def test_t4_a_marker_of_an_unknown_producer_fences_across_a_restart(lost):
    partition = Partition()
    end(partition.log, 1, commits=False, epoch=3, coordinator_epoch=5)
    partition.roll()
    log = partition.restart(without=lost)
    assert (log.coordinator_epoch_of(1), log.coordinator_epoch_of(2)) == (5, -1)
    for sequence in (0, -1):
        with refused(log, ErrorCode.INVALID_PRODUCER_EPOCH):
            send(log, 1, b"a", epoch=2, sequence=sequence)
    with refused(log, ErrorCode.INVALID_PRODUCER_EPOCH):
        end(log, 1, commits=True, epoch=2, coordinator_epoch=5)
    send(log, 1, b"a", epoch=4, sequence=0)
    for coordinator_epoch in (4, -1):
        with refused(log, ErrorCode.TRANSACTION_COORDINATOR_FENCED):
            end(log, 1, commits=True, epoch=4, coordinator_epoch=coordinator_epoch)
    with refused(log, ErrorCode.INVALID_RECORD):
        end(log, -1, commits=True)


@pytest.mark.parametrize(
    "other", [{"sequence": 1, "is_transactional": False}, {"sequence": 0, "epoch": 1}, {"epoch": 1}]
)
def test_only_transactional_batches_of_its_epoch_join_a_transaction(other):
    log = Partition().log
    send(log, 1, b"a", sequence=0)
    with refused(log, ErrorCode.INVALID_TXN_STATE):
        send(log, 1, b"b", **other)
    assert log.has_open_transaction(1, 0)
    assert not log.has_open_transaction(1, 1)


def test_a_late_copy_of_a_marker_does_not_end_the_next_transaction():
    log = Partition().log
    send(log, 1, b"a")
    for _ in range(2):
        end(log, 1, commits=True, epoch=1, bumps_epoch=True)
    send(log, 1, b"b", epoch=1)
    with refused(log, ErrorCode.INVALID_PRODUCER_EPOCH):
        end(log, 1, commits=True, epoch=1, bumps_epoch=True)


def test_an_open_transaction_outlives_the_limits_of_age_and_number(monkeypatch):
    monkeypatch.setattr(producer_table, "PRODUCERS_MAX", 10)
    partition = Partition()
    send(partition.log, 1, b"a", sequence=0)
    for producer_id in range(2, 40):
        end(partition.log, producer_id, commits=True)
    assert len(partition.restart().known_producers().entries) == 11
    partition.owner.directory.tick(0)
    partition.owner.directory.tick(10**9)
    assert len(partition.log.producers) == 1
    assert partition.log.open_transactions() == [OpenTransaction(1, 0, 0, -1, 1000, 10**9)]


def test_a_log_without_transactions_keeps_its_files_and_is_read_without_its_producers():
    partition = Partition()
    send(partition.log, 1, b"a", sequence=0, is_transactional=False)
    partition.roll()
    log = partition.restart()
    assert (committed_values(log), log.open_transactions(), len(log.producers)) == ([b"a", b"-", b"-"], [], 0)
    assert partition.storage.paths(".txnindex") == []
    assert int.from_bytes(log.known_producers().render()[:2]) == 1001
    send(log, 1, b"b", sequence=1)
    snapshot = log.known_producers().render()
    assert (int.from_bytes(snapshot[:2]), ProducerState.parse(snapshot, now_ms=0).render()) == (1002, snapshot)


def test_t3_neither_a_setting_nor_the_reserve_refuses_a_marker_and_retention_goes_on():
    config = LogConfig(max_message_bytes=20, retention_bytes=0)
    leader, follower = Partition(config), Partition(config)
    send(leader.log, 1, b"a")
    send(leader.log, 2, b"b")
    copy(leader.log, follower.log)
    for one in (leader, follower):
        one.storage.capacity_bytes = 10_000
        one.log.disk.note_out_of_space()
    with refused(leader.log, ErrorCode.KAFKA_STORAGE_ERROR):
        send(leader.log, 1, b"c")
    end(leader.log, 1, commits=True)
    leader.commit()
    copy(leader.log, follower.log)
    assert committed_values(follower.log) == [b"a"]
    assert expire(leader.log, 0) > 0
    assert (leader.restart().last_stable_offset, leader.log.has_open_transaction(2, 0)) == (3, True)


# ---- restarts and truncations


def test_a_marker_above_the_high_watermark_decides_nothing_after_a_restart():
    partition = Partition()
    partition.transaction(b"a", commits=False)
    partition.log.roll()
    partition.owner.settle()
    partition.log.advance_high_watermark(1)
    partition.owner.close()
    log = partition.restart()
    assert (log.high_watermark, log.last_stable_offset) == (1, 0)
    log.truncate_to(1)
    end(log, 1, commits=True)
    partition.commit()
    assert committed_values(partition.restart()) == [b"a"]


def test_a_tail_lost_in_a_power_failure_leaves_the_transaction_open():
    partition = Partition(LogConfig(flush_messages=2))
    send(partition.log, 1, b"a", b"b")
    partition.commit()
    send(partition.log, 1, b"c")
    partition.commit()
    partition.storage.file(partition.log.segments[0].file.path).pending.clear()
    partition.storage.crash(Random(0))
    assert (partition.restart().log_end_offset, partition.log.has_open_transaction(1, 0)) == (2, True)


# ---- the index


@pytest.mark.sampled(1)
@pytest.mark.parametrize("restarts", [False, True])
def test_t1_no_flipped_bit_or_truncation_of_the_index_shows_an_aborted_record(restarts):
    partition = aborted_then_committed()
    partition.roll()
    path = partition.log.segments[0].aborts.path
    intact = bytes(partition.storage.file(path).live)
    for position in range(len(intact)):
        for spoil in (flip, truncate_file):
            spoil(partition.storage, path, position)
            assert committed_values(partition.restart() if restarts else partition.log) == [b"committed", b"-", b"-"]
        assert partition.storage.file(path).live == intact


def test_an_unreadable_index_refuses_the_read_and_an_unwritable_one_stays_in_memory():
    partition = aborted_then_committed()
    partition.storage.fail("open", errno.EMFILE, path=".txnindex")
    with refused(partition.log, ErrorCode.KAFKA_STORAGE_ERROR):
        committed_values(partition.log)
    partition.storage.fail("pwrite", errno.ENOSPC, path=".txnindex", times=99)
    partition.transaction(b"aborted", commits=False)
    partition.roll()
    assert committed_values(partition.log) == committed_values(partition.restart()) == [b"committed", b"-", b"-"]


@pytest.mark.sampled(1)
@pytest.mark.parametrize("others_commit", [False, True])
def test_a_lookup_does_not_grow_with_the_backlog(others_commit):
    def calls(segments):
        partition = aborted_then_committed()
        for _ in range(segments):
            partition.log.roll()
            partition.transaction(b"a", commits=others_commit)
        partition.transaction(b"a", commits=False)
        partition.commit()
        log = partition.restart()
        partition.storage.calls.clear()
        assert log.aborted_transactions(0, 4) == ((1, 0),)
        return partition.storage.calls

    assert calls(30) == calls(2)
    assert len({path for _, path in calls(2)}) == 1


@pytest.mark.ci
def test_a_long_transaction_is_found_behind_pages_of_other_aborts():
    partition = Partition()
    send(partition.log, 2, b"long")
    for _ in range(300):
        partition.transaction(b"short", commits=False)
    end(partition.log, 2, commits=False)
    partition.commit()
    assert partition.restart().aborted_transactions(101, 103) == ((1, 101), (2, 0))


def test_verify_names_a_broken_index_and_open_transactions():
    partition = aborted_then_committed()
    send(partition.log, 2, b"open")
    (found,) = verify_directory(partition.storage, "data")
    assert (found.findings, found.open_transactions) == ([], {2: 4})
    index = partition.log.segments[0].aborts
    flip(partition.storage, index.path, 50)
    assert "CRC of row 1" in next(verify_directory(partition.storage, "data")).findings[0].message
    index.clear()
    index.complete()
    index.flush(4)
    assert "lacks an abort of producer 1" in next(verify_directory(partition.storage, "data")).findings[0].message


def test_the_index_of_a_lost_segment_is_deleted():
    partition = aborted_then_committed()
    partition.restart(without=[".log"])
    assert partition.storage.paths(".txnindex") == []


# ---- damage


@pytest.mark.sampled(8)
@pytest.mark.parametrize("lost", [(), (".txnindex",), (".txnindex", ".snapshot"), ("-checkpoint", ".snapshot")])
@pytest.mark.parametrize(("at", "bit"), [(7, 2), (11, 0), (16, 0), (22, 4), (22, 5), (43, 7), (50, 1), (69, 0)])
def test_t1_the_next_commit_does_not_count_for_a_damaged_abort_marker(lost, at, bit):
    partition = aborted_then_committed()
    partition.roll()
    segment = partition.log.segments[0]
    flip(partition.storage, segment.file.path, segment.locate(1).position + at, bit)
    log = partition.restart(without=lost)
    log.advance_high_watermark(log.log_end_offset)
    assert committed_values(log) == [b"committed", b"-", b"-"]
    assert log.damaged_from == 1
    log.truncate_to(1)
    assert (log.last_stable_offset, log.has_open_transaction(1, 0)) == (0, True)


def test_a_flipped_bit_opens_no_transaction():
    partition = aborted_then_committed()
    send(partition.log, 2, b"idempotent", sequence=0, is_transactional=False)
    partition.commit()
    segment = partition.log.segments[0]
    flip(partition.storage, segment.file.path, segment.locate(4).position + 22, 4)
    assert (partition.restart().open_transactions(), partition.log.damaged_from) == ([], 4)


# ---- compaction


def test_a_marker_outlives_its_data_by_the_retention_of_deletions():
    partition = Partition(replace(COMPACT, delete_retention_ms=100))
    log = partition.log
    partition.transaction((b"k", b"committed"), commits=True)
    partition.transaction((b"k", b"aborted"), commits=False)
    partition.transaction((b"k", None), commits=False)
    partition.roll()
    clean(log, now_ms=0)
    assert [value for _, key, value in read_keyed(log) if key == b"k"] == [b"committed"]
    clean(log, now_ms=99)
    clean(log, now_ms=100, drops_tombstones=False)
    assert partition.markers() == [1, 3, 5]
    assert find_cleanable(log, 100, drops_tombstones=True).is_due
    clean(log, now_ms=100)
    assert partition.markers() == [1, 5], "one has data, the other is the producer's last"
    assert not find_cleanable(log, 10**6, drops_tombstones=True).is_due
    log.known_producers().expire(1)
    clean(log, now_ms=100)
    assert partition.markers() == [1]


@pytest.mark.parametrize("lost", [(), ("recovery-point-offset-checkpoint",)])
def test_an_old_snapshot_does_not_reopen_a_transaction_whose_marker_was_removed(lost):
    partition = Partition(replace(COMPACT, delete_retention_ms=0))
    send(partition.log, 1, b"aborted")
    partition.roll()
    end(partition.log, 1, commits=False)
    partition.roll()
    partition.log.known_producers().expire(1)
    for _ in range(2):
        clean(partition.log)
    assert partition.markers() == []
    _, newest = partition.storage.paths(".snapshot")
    log = partition.restart(without=[newest.rpartition("/")[2], *lost])
    partition.commit()
    assert log.last_stable_offset == log.log_end_offset
