"""Retention and trims remove their files in steps, and no crash or change in between brings a record back (S28)."""

import errno
from dataclasses import replace
from itertools import count
from random import Random

import pytest

from broker.replication.incomplete_logs import lacks_records_after_truncation
from logstore import tiered_log
from logstore.compaction.cleaner import find_cleanable
from logstore.files import deletion
from logstore.log_config import LogConfig, Retention
from logstore.shortening import find_shortening_point, starts_within_segment
from tests.logstore.harness import idempotent_writes as idempotent
from tests.logstore.harness.cleaning_harness import commit
from tests.logstore.harness.fragile_storage import FragileStorage, PowerFailureError
from tests.logstore.harness.owner import TOPIC_ID, Owner, append, read_all
from tests.logstore.harness.transaction_harness import end, read_committed, send
from wire.errors import ErrorCode

CONFIG = LogConfig(retention_ms=1000)
SEGMENTS, START = 10, 8
NOW_MS = 1000 * START + 1000
"""The time at which the segments below `START` have expired."""
DELETE = {
    "swap": lambda _, log: log.delete_records_before(START),
    "trim": lambda owner, log: (log.begin_trim(START, bool), owner.store_starts()),
    "retention": lambda owner, _: owner.expire(NOW_MS),
}


@pytest.fixture(autouse=True)
def small_steps(monkeypatch):
    monkeypatch.setattr(deletion, "STEP_FILES", 8)


def history(*, partitions=1, config=CONFIG):
    """A directory that was just opened, whose logs have a segment for each record."""
    storage = FragileStorage()
    owner = Owner(storage).open(config)
    for partition in range(partitions):
        log = owner.log(partition, config)
        for offset in range(SEGMENTS):
            log.roll()
            append(log, [b"old"], timestamp_ms=1000 * offset)
        commit(owner, log)
    owner.close()
    owner = Owner(storage).open(config)
    return storage, owner, owner.log(0, config)


def bases(storage):
    return [int(path[-24:-4]) for path in storage.paths(".log")]


def offsets(log):
    return [offset for offset, _ in read_all(log)]


@pytest.mark.parametrize("how", DELETE)
def test_the_start_moves_first_and_the_files_go_in_steps_oldest_first(how):
    storage, owner, log = history()
    DELETE[how](owner, log)
    assert offsets(log) == [8, 9]
    for first in 2, 4, 6, 8:
        assert bases(storage) == list(range(first, SEGMENTS))
        assert len(owner.jobs) == 1, "the other threads stay free for syncs"
        owner.jobs.popleft().result()
        while owner.posted:
            owner.posted.popleft()()
    assert (storage.paths(".deleted"), log.is_deleting) == ([], False)


def test_all_logs_of_a_directory_share_the_steps():
    storage, owner, _ = history(partitions=5)
    owner.expire(1001)
    assert bases(storage).count(0) == 4
    owner.settle()
    assert bases(storage).count(0) == 0


def test_s28_logs_that_are_trimmed_together_share_a_checkpoint_and_its_failure():
    storage, owner, _ = history(partitions=3)
    logs = [owner.log(partition, CONFIG) for partition in range(3)]

    def trim_all():
        ended = []
        for log, offset in zip(logs, [START, 1, 3], strict=True):
            log.begin_trim(offset, ended.append)
        owner.settle()
        return [error and error.code for error in ended]

    storage.fail("pwrite", errno.ENOSPC, path="log-start")
    assert trim_all() == [ErrorCode.KAFKA_STORAGE_ERROR] * 3
    assert ([log.next_start_offset for log in logs], bases(storage).count(0)) == ([0, 0, 0], 3)
    storage.calls.clear()
    assert trim_all() == [None] * 3
    assert sum(name == "pwrite" and "log-start" in path for name, path in storage.calls) == 1
    storage.crash(Random(1))
    owner = Owner(storage).open(CONFIG)
    assert [offsets(owner.log(partition, CONFIG))[0] for partition in range(3)] == [START, 1, 3]


def run_loop(owner):
    """Run what waits for the loop, while the threads hang."""
    while owner.posted:
        owner.posted.popleft()()


@pytest.mark.parametrize("how", ["trim", "retention"])
@pytest.mark.parametrize("is_checkpointing", [False, True])
def test_s28_a_start_moves_only_once_a_thread_has_stored_it(how, is_checkpointing):
    storage, owner, log = history()
    if is_checkpointing:
        owner.directory.checkpoint()
    seen = []
    storage.calls.clear()
    if how == "trim":
        log.begin_trim(START, lambda _: seen.append(log.log_start_offset))
    else:
        owner.directory.run_retention(NOW_MS, lambda: seen.append(log.log_start_offset))
    for _ in range(1 + is_checkpointing):
        run_loop(owner)
        assert [call for call in storage.calls if "sync" in call[0]] == []
        assert (seen, offsets(log), len(owner.jobs)) == ([], list(range(SEGMENTS)), 1)
        owner.jobs.popleft().result()
        storage.calls.clear()
    run_loop(owner)
    assert (seen, [call for call in storage.calls if "sync" in call[0]]) == ([START], [])


def test_s28_a_repeated_trim_waits_and_stores_the_start_that_the_first_one_could_not():
    storage, owner, log = history()
    ended = []
    for _ in range(2):
        log.begin_trim(START, ended.append)
        run_loop(owner)
    assert ended == []
    storage.fail("pwrite", errno.ENOSPC, path="log-start")
    owner.store_starts()
    run_loop(owner)
    assert [error and error.code for error in ended] == [ErrorCode.KAFKA_STORAGE_ERROR, None]
    storage.crash(Random(1))
    assert offsets(Owner(storage).open(CONFIG).log(0, CONFIG)) == [8, 9]


@pytest.mark.parametrize("is_running", [False, True])
@pytest.mark.parametrize("change", ["truncate_to", "truncate_fully_and_start_at"])
def test_s28_a_waiting_start_deletes_no_record_that_is_written_after_a_truncation(change, is_running):
    storage, owner, log = history()
    log.begin_trim(START, bool)
    if is_running:
        run_loop(owner)
    getattr(log, change)(5)
    append(log, [b"new"])
    owner.settle()
    storage.crash(Random(1))
    assert read_all(Owner(storage).open(CONFIG).log(0, CONFIG)) == [(5, b"new")]


@pytest.mark.parametrize("event", ["deleted", "offline", "failed write"])
def test_a_waiting_trim_ends_with_an_error_if_its_log_or_disk_is_gone(event):
    storage, owner, log = history()
    ended = []
    log.begin_trim(START, ended.append)
    if event == "deleted":
        owner.directory.delete_log(*log.key)
    elif event == "offline":
        log.disk.fail(OSError(errno.EIO, "broken"))
    else:
        storage.fail("pwrite", errno.EIO, path="log-start")
    owner.settle()
    assert ([error is not None for error in ended], log.log_start_offset) == ([True], 0)
    assert owner.directory.is_offline == (event != "deleted")


def test_s19_a_tiered_log_is_freed_without_space_for_its_checkpoint():
    storage, owner, log = history(config=replace(CONFIG, remote_storage_enable=True))
    storage.fail("pwrite", errno.ENOSPC, path="log-start")
    log.begin_trim(START, bool)
    assert (offsets(log), len(bases(storage))) == ([8, 9], SEGMENTS)
    owner.settle()
    assert bases(storage) == [8, 9]


def test_a_trim_writes_no_snapshot_of_another_busy_log():
    storage, owner, log = history(partitions=2)
    busy = owner.log(1, CONFIG)
    send(busy, 1, b"one of many")
    busy.producers._unsaved_batches = 10**6
    log.begin_trim(START, bool)
    owner.settle()
    assert storage.paths(".snapshot") == []
    owner.directory.checkpoint()
    owner.settle()
    assert len(storage.paths(".snapshot")) == 1


@pytest.mark.parametrize("how", DELETE)
@pytest.mark.parametrize("has_tail", [False, True], ids=["loaded on first use", "loaded by recovery"])
def test_a_new_start_rewrites_no_leader_epochs_and_they_are_the_same_after_a_crash(how, has_tail):
    storage, owner, log = history()
    storage.calls.clear()
    DELETE[how](owner, log)
    commit(owner, log)
    assert [path for name, path in storage.calls if name == "pwrite" and "leader-epoch" in path] == []
    if has_tail:
        append(log, [b"new"])
        owner.settle()
    assert [entry.start_offset for entry in log.leader_epochs._entries] == [START]
    storage.crash(Random(1))
    entries_before = log.leader_epochs._entries
    assert Owner(storage).open(CONFIG).log(0, CONFIG).leader_epochs._entries == entries_before


def test_retention_reads_one_segment_in_a_step_and_none_at_its_end():
    storage, owner, log = history()
    storage.calls.clear()
    for _ in owner.directory.prepare_retention(10**6):
        assert len({path.rpartition(".")[0] for name, path in storage.calls if name == "pread"}) <= 1
        storage.calls.clear()
    assert (log.log_start_offset, len(log.segments)) == (0, SEGMENTS + 1)
    owner.expire(10**6)
    assert log.log_start_offset == SEGMENTS
    assert [path for name, path in storage.calls if name == "pread"] == []


def test_retention_leaves_a_log_alone_that_is_deleted_between_its_steps():
    storage, owner, _ = history()
    steps = owner.directory.prepare_retention(10**6)
    next(steps)
    owner.directory.delete_log(TOPIC_ID, 0)
    storage.calls.clear()
    list(steps)
    assert storage.calls == []


def test_a_tiered_log_reads_the_ages_of_few_segments_in_one_check(monkeypatch):
    monkeypatch.setattr(tiered_log, "LOADS_MAX", 3)
    _, _, log = history()
    found = [
        tiered_log.retained_offset(log, Retention(1000, -1), NOW_MS, upper_offset=99, is_full=False) for _ in "123"
    ]
    assert found == [3, 6, START]


def crashes(prepare, change):
    """Yield the reopened log after a kill and a power failure at each step of `change`, and whether it returned."""
    for left in count():
        for is_power_failure in False, True:
            storage, owner, log = prepare()
            storage.changes_left, has_returned, is_over = left, False, False
            try:
                change(owner, log)
                has_returned = True
                owner.settle()
                is_over = True
            except PowerFailureError:
                pass
            storage.changes_left = -1
            storage.crash(Random(left)) if is_power_failure else storage.kill()
            yield storage, Owner(storage).open(CONFIG).log(0, CONFIG), has_returned
        if is_over:
            assert left > 30
            return


@pytest.mark.sampled(1)
@pytest.mark.parametrize("how", DELETE)
def test_s28_a_crash_at_any_step_brings_no_deleted_record_back(how):
    for storage, log, has_returned in crashes(history, DELETE[how]):
        assert log.log_start_offset in ({START} if has_returned else {0, START})
        assert offsets(log) == bases(storage) == list(range(log.log_start_offset, SEGMENTS))
        assert (log.damaged_from, storage.paths(".deleted")) == (None, [])


@pytest.mark.ci
def test_s28_a_crash_at_any_step_brings_no_aborted_record_back():
    def transactions():
        storage = FragileStorage()
        owner = Owner(storage).open(CONFIG)
        log = owner.log(0, CONFIG)
        for _ in range(4):
            send(log, 1, b"aborted")
            log.roll()
            send(log, 2, b"committed")
            end(log, 2, commits=True)
            log.roll()
        end(log, 1, commits=False)
        commit(owner, log)
        return storage, owner, log

    for _, log, has_returned in crashes(transactions, lambda _, log: log.delete_records_before(9)):
        assert log.log_start_offset == 9 or not has_returned
        expected = [(offset, b"committed") for offset in (1, 4, 7, 10) if offset >= log.log_start_offset]
        assert [(offset, value) for offset, _, value in read_committed(log)] == expected


@pytest.mark.ci
def test_a_crash_leaves_no_gap_if_a_full_disk_has_refused_the_new_start():
    def expire(owner, _):
        owner.directory.storage.fail("pwrite", errno.ENOSPC, path="log-start")
        owner.expire(NOW_MS)

    starts = set()
    for _, log, _ in crashes(history, expire):
        assert (log.damaged_from, offsets(log)) == (None, list(range(log.log_start_offset, SEGMENTS)))
        starts.add(log.log_start_offset)
    assert starts == set(range(START + 1))


@pytest.mark.ci
def test_s28_a_crash_at_any_step_of_the_recovery_is_harmless_too():
    def interrupted():
        storage, _, log = history()
        log.delete_records_before(START)
        storage.kill()
        return storage, Owner(storage), None

    for storage, log, _ in crashes(interrupted, lambda owner, _: owner.open(CONFIG)):
        assert offsets(log) == bases(storage) == [8, 9]


@pytest.mark.parametrize("offset", [0, 5, 20])
def test_s28_a_log_that_starts_again_keeps_its_new_files_and_gets_no_old_record(offset):
    storage, owner, log = history()
    log.delete_records_before(START)
    log.truncate_fully_and_start_at(offset)
    append(log, [b"new"])
    owner.settle()
    storage.crash(Random(offset))
    assert read_all(Owner(storage).open(CONFIG).log(0, CONFIG)) == [(offset, b"new")]


def test_s28_a_new_log_in_the_folder_of_a_deleted_log_keeps_its_files():
    storage, owner, log = history()
    log.delete_records_before(START)
    owner.directory.delete_log(TOPIC_ID, 0)
    log = owner.log(0, CONFIG)
    for _ in range(SEGMENTS):
        log.roll()
        append(log, [b"new"])
    owner.settle()
    assert bases(storage) == list(range(SEGMENTS))


@pytest.mark.parametrize(
    "change",
    [
        lambda owner, _: owner.directory.set_log_aside(TOPIC_ID, 0, "set-aside/unknown"),
        lambda owner, _: owner.directory.close(),
        lambda _, log: log.truncate_to(9),
    ],
    ids=["set aside", "closed", "truncated"],
)
def test_s28_the_deletion_is_finished_first(change):
    storage, owner, log = history()
    log.delete_records_before(START)
    change(owner, log)
    assert bases(storage) == [8, 9]


def test_s28_a_log_is_neither_compacted_nor_shortened_during_its_deletion():
    config = replace(CONFIG, cleanup_policy="compact,delete")
    _, owner, log = history(config=config)
    append(log, [b"second"])
    log.roll()
    append(log, [b"active"])
    commit(owner, log)
    log.delete_records_before(SEGMENTS)
    assert (find_cleanable(log, 0, drops_tombstones=True), find_shortening_point(log, 0)) == (None, None)
    owner.settle()
    assert None not in (find_cleanable(log, 0, drops_tombstones=True), find_shortening_point(log, 0))


def test_s19_a_failed_step_takes_the_directory_offline_and_the_next_start_finishes():
    storage, owner, log = history()
    log.delete_records_before(START)
    storage.fail("rename", errno.EIO, path="4.log")
    owner.settle()
    assert owner.directory.is_offline
    owner.close()
    assert bases(storage) == list(range(4, SEGMENTS))
    assert offsets(Owner(storage).open(CONFIG).log(0, CONFIG)) == bases(storage) == [8, 9]


def test_s25_a_waiting_start_counts_when_a_follower_decides_to_copy_its_leader():
    _, _, log = history()
    assert not lacks_records_after_truncation(log, START + 1, leader_start_offset=0)
    log.begin_trim(START, bool)
    assert lacks_records_after_truncation(log, START + 1, leader_start_offset=0)


def test_e1_erasure_does_not_judge_a_tiered_log_by_a_segment_that_is_about_to_go():
    _, _, log = history(config=replace(CONFIG, remote_storage_enable=True))
    log.begin_trim(START, bool)
    assert (log.log_start_offset, starts_within_segment(log)) == (START, False)


def test_s13_a_first_producer_during_a_trim_does_not_open_the_log_to_any_sequence():
    storage, owner, log = history()
    log.begin_trim(START, bool)
    idempotent.send(log, idempotent.idempotent(0))
    owner.settle()
    storage.crash(Random(1))
    log = Owner(storage).open(CONFIG).log(0, CONFIG)
    assert ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER is idempotent.code_of(log, idempotent.idempotent(5, producer_id=8))
