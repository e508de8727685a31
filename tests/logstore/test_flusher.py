"""Group commit: one sync for many appends, nothing durable too early, offline when a sync fails (S19)."""

import errno

import pytest

from logstore.flusher import POST_EVERY_MS, Flusher
from logstore.log_config import LogConfig
from logstore.log_directory import LogDirectory
from logstore.storage import PosixStorage
from tests.logstore.harness.owner import TOPIC_ID, Owner, append
from tests.logstore.harness.simulated_storage import SimulatedStorage


def an_owner(**options):
    storage = SimulatedStorage()
    return storage, Owner(storage, **options).open()


def log_syncs(storage):
    return len([call for call in storage.calls if call[0] == "fdatasync" and call[1].endswith(".log")])


def test_everything_appended_while_a_sync_runs_is_made_durable_by_the_next_one():
    storage, owner = an_owner()
    log = owner.log()
    append(log, [b"0"])
    for _ in range(99):
        append(log, [b"x"])
    owner.jobs.popleft().result()
    owner.posted.popleft()()
    assert log.durable_end_offset == 1, "what came after the sync began is not counted"
    owner.settle()
    assert log.durable_end_offset == 100
    assert log_syncs(storage) == 2


def test_while_there_are_several_appends_for_each_sync_the_next_one_waits_for_those_at_hand():
    storage, owner = an_owner()
    log = owner.log()
    for synced in (2, 3, 4):  # the first time, the first append is alone
        for _ in range(16):
            append(log, [b"x"])
        owner.end_iteration()
        owner.settle()
        assert log_syncs(storage) == synced
    append(log, [b"x"])
    owner.settle()
    append(log, [b"x"])
    assert len(owner.jobs) == 1, "a lone append is synced at once again"


def test_a_drain_starts_syncs_that_wait_for_the_end_of_the_iteration():
    _, owner = an_owner()
    log = owner.log()
    for _ in range(2):
        append(log, [b"x"])
        append(log, [b"x"])
        owner.flusher.drain()
        assert log.durable_end_offset == log.log_end_offset


def test_results_that_are_there_together_wake_the_owner_once():
    _, owner = an_owner()
    logs = [owner.log(partition) for partition in range(20)]
    owner.settle()
    for log in logs:
        append(log, [b"x"])
    while owner.jobs:
        owner.jobs.popleft().result()
    assert len(owner.posted) == 1
    owner.posted.popleft()()
    assert 4 <= sum(log.durable_end_offset for log in logs) < 20, "those of the four jobs"
    owner.settle()
    assert sum(log.durable_end_offset for log in logs) == 20


def test_a_failure_in_one_result_does_not_hold_up_the_others():
    _, owner = an_owner()
    failing, other = owner.log(0), owner.log(1)
    owner.settle()

    def fail():
        raise ValueError("a bug in a listener")

    failing.on_durable = fail
    append(failing, [b"x"])
    append(other, [b"x"])
    while owner.jobs:
        owner.jobs.popleft().result()
    with pytest.raises(ValueError, match="a bug"):
        owner.posted.popleft()()
    assert other.durable_end_offset == 0
    owner.settle()
    assert other.durable_end_offset == 1


def test_on_durable_is_called_each_time_the_durable_end_moves():
    _, owner = an_owner()
    log = owner.log()
    seen = []
    log.on_durable = lambda: seen.append(log.durable_end_offset)
    append(log, [b"0"])
    append(log, [b"1", b"2"])
    assert seen == []
    owner.settle()
    assert seen == [1, 3]


def test_a_late_result_makes_only_the_synced_offsets_durable():
    _, owner = an_owner()
    log = owner.log()
    append(log, [b"0"])
    owner.jobs.popleft().result()
    append(log, [b"1"])
    owner.posted.popleft()()
    assert log.durable_end_offset == 1


def test_a_truncation_while_a_sync_runs_leaves_nothing_durable_that_was_written_after_it():
    """The sync covered other bytes at the same offsets."""
    _, owner = an_owner()
    log = owner.log()
    append(log, [b"0"])
    owner.settle()
    append(log, [b"1", b"2", b"3"])
    log.truncate_to(1)
    append(log, [b"other 1", b"other 2"], epoch=2)
    owner.jobs.popleft().result()
    owner.posted.popleft()()
    assert log.durable_end_offset == 1
    owner.settle()
    assert log.durable_end_offset == 3


def test_many_logs_share_few_jobs_and_each_becomes_durable_with_its_own_sync():
    _, owner = an_owner()
    logs = [owner.log(partition) for partition in range(100)]
    for log in logs:
        append(log, [b"x"])
    assert len(owner.jobs) == 4
    owner.settle()
    assert {log.durable_end_offset for log in logs} == {1}


def test_the_first_bytes_of_a_log_are_durable_only_with_their_names():
    storage, owner = an_owner()
    log = owner.log()
    append(log, [b"x"])
    owner.settle()
    synced = [path for operation, path in storage.calls if operation == "fsync_directory"]
    assert log.folder in synced
    assert "data" in synced[1:]


def test_relaxed_settings_count_at_once_and_sync_after_so_many_records():
    storage, owner = an_owner()
    log = owner.log(config=LogConfig(flush_messages=10))
    for number in range(9):
        append(log, [b"x"])
        assert log.durable_end_offset == number + 1
    assert not owner.jobs
    append(log, [b"x"])
    owner.settle()
    assert log_syncs(storage) == 1
    assert log.synced_end_offset == 10


def test_relaxed_settings_sync_after_so_much_time():
    """S20: on the monotonic clock."""
    _, owner = an_owner()
    log = owner.log(config=LogConfig(flush_messages=1000, flush_ms=500))
    append(log, [b"x"])
    for now_ms in (7000, 7499):
        owner.directory.tick(now_ms)
        assert not owner.jobs
    owner.directory.tick(7500)
    owner.settle()
    assert log.synced_end_offset == 1


def test_a_failed_sync_fails_every_log_of_the_directory_once():
    storage, owner = an_owner()
    logs = [owner.log(partition) for partition in range(20)]
    for log in logs:
        append(log, [b"x"])
    storage.fail("fdatasync", errno.EIO, path="access-3.")
    owner.settle()
    assert len(owner.failures) == 1
    assert logs[3].durable_end_offset == 0
    assert owner.directory.is_offline
    assert not owner.jobs


def test_a_log_can_be_deleted_while_its_sync_waits():
    _, owner = an_owner()
    log, other = owner.log(0), owner.log(1)
    append(log, [b"x"])
    append(other, [b"x"])
    assert owner.directory.delete_log(log.topic_id, 0)
    owner.settle()
    assert owner.failures == []
    assert other.durable_end_offset == 1


def test_closing_syncs_what_was_appended_and_waits_for_what_runs():
    storage, owner = an_owner()
    log = owner.log()
    append(log, [b"x"])
    append(log, [b"y"])
    owner.close()
    assert log.synced_end_offset == 2
    assert "data/.kraft_cleanshutdown" in storage.paths()
    assert storage.open_handles == 0


def test_a_checkpoint_is_written_after_checkpoint_bytes():
    storage, owner = an_owner(checkpoint_bytes=10_000)
    log = owner.log()
    for _ in range(25):
        append(log, [bytes(1000)])
        owner.settle()
    storage.kill()
    owner = Owner(storage).open()
    assert 0 < owner.directory.scanned_bytes < 11_000


def test_the_time_of_each_sync_is_reported_on_the_owner_s_thread():
    ticks, took = iter([100.0, 107.0, 107.5, 108.0]), []
    tasks, posted = [], []
    flusher = Flusher(
        submit=tasks.append, post=posted.append, on_failure=pytest.fail, now_ms=ticks.__next__, on_synced=took.append
    )
    directory = LogDirectory("data", storage=SimulatedStorage(), flusher=flusher)
    directory.open(None)
    for partition, values in ((0, [b"a"]), (1, [b"b"])):
        append(directory.create_log(TOPIC_ID, "access", partition, None), values)
    while tasks:
        tasks.pop(0)()
        assert len(took) < 2, "only the owner's thread counts"
        while posted:
            posted.pop(0)()
    assert took == [7.5, 1.0]


@pytest.mark.parametrize(("sync_ms", "durable"), [(0, [0, 0, 0]), (POST_EVERY_MS, [0, 1, 2])])
def test_a_job_gives_the_disk_all_logs_first_and_posts_early_only_after_slow_syncs(tmp_path, sync_ms, durable):
    tasks, posted, logs, steps = [], [], [], []

    class Disk(PosixStorage):
        def start_writeback(self, handle):
            super().start_writeback(handle)
            steps.append("writeback")

        def fdatasync(self, _handle):
            while posted:
                posted.pop(0)()
            steps.append(sum(log.durable_end_offset for log in logs[1:]))

    flusher = Flusher(
        submit=tasks.append,
        post=posted.append,
        on_failure=pytest.fail,
        parallel_syncs=1,
        now_ms=lambda: sync_ms * len(steps),
    )
    directory = LogDirectory(str(tmp_path), storage=Disk(), flusher=flusher)
    directory.open(None)
    logs += [directory.create_log(TOPIC_ID, "access", partition, None) for partition in range(4)]
    for log in logs:
        append(log, [b"x"])
    while tasks or posted:
        (posted or tasks).pop(0)()
    assert steps == [0, *["writeback"] * 3, *durable], "the first log is alone, the others share a job"
    assert [log.durable_end_offset for log in logs] == [1] * 4
    directory.close()


def test_a_probe_is_timed_like_a_sync_and_one_that_has_not_returned_shows_its_age():
    tasks, posted, took, now_ms = [], [], [], [0.0]
    flusher = Flusher(
        submit=tasks.append, post=posted.append, on_failure=pytest.fail, now_ms=lambda: now_ms[0], on_synced=took.append
    )
    directory = LogDirectory("data", storage=SimulatedStorage(), flusher=flusher)
    directory.open(None)
    directory.open_proof()
    directory.store_proof(b"proof", syncs=True)
    assert directory.unfinished_sync_ms() is None
    directory.probe()
    now_ms[0] = 700.0
    assert directory.unfinished_sync_ms() == 700.0
    tasks.pop()()
    now_ms[0] = 9000.0
    assert directory.unfinished_sync_ms() is None, "the disk is not to blame for an owner that is busy"
    posted.pop()()
    assert (took, directory.open_proof()) == ([700.0], b"proof")
