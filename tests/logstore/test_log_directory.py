"""One entry of log.dirs: its lock, folders and checkpoints, with up to thousands of partitions."""

import errno
import subprocess
import sys
import tracemalloc
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from queue import SimpleQueue
from random import Random
from uuid import UUID

import pytest

from logstore.files.partition_folder import folder_name, parse_folder_name
from logstore.flusher import Flusher
from logstore.log_config import LogConfig, TimestampType
from logstore.log_directory import LogDirectory
from logstore.storage import PosixStorage
from tests.logstore.harness.owner import TOPIC_ID, Owner, append, read_all
from tests.logstore.harness.simulated_storage import SimulatedStorage
from wire.errors import RefusedError


@pytest.mark.ci
def test_a_directory_that_another_process_holds_is_refused_with_its_name(tmp_path):
    owner = Owner(PosixStorage(), str(tmp_path)).open()
    script = (
        "from logstore.log_directory import LogDirectory; from logstore.flusher import Flusher\n"
        "from logstore.storage import PosixStorage; import sys\n"
        "flusher = Flusher(submit=None, post=None, on_failure=None)\n"
        "LogDirectory(sys.argv[1], storage=PosixStorage(), flusher=flusher).open()\n"
    )
    root = Path(__file__).resolve().parents[2]
    command = [sys.executable, "-c", script, str(tmp_path)]
    answer = subprocess.run(command, cwd=root, capture_output=True, text=True, check=False)
    assert answer.returncode != 0
    assert f"log directory {tmp_path} is in use by another process" in answer.stderr
    owner.close()


def test_a_directory_in_use_is_refused():
    storage = SimulatedStorage()
    Owner(storage).open()
    with pytest.raises(RefusedError, match="in use by another process"):
        Owner(storage).open()


def test_only_a_clean_stop_leaves_the_marker():
    storage = SimulatedStorage()
    owner = Owner(storage).open()
    assert not owner.directory.was_clean_shutdown
    owner.close()
    owner = Owner(storage).open()
    assert owner.directory.was_clean_shutdown
    storage.kill()
    assert not Owner(storage).open().directory.was_clean_shutdown


def test_creating_a_log_again_returns_the_same_one_with_the_new_settings():
    owner = Owner(SimulatedStorage()).open()
    log = owner.log()
    assert log is owner.log(config=LogConfig(segment_bytes=5))
    assert log.config.segment_bytes == 5


def test_a_deleted_log_disappears_at_once_and_its_files_in_the_background():
    storage = SimulatedStorage()
    owner = Owner(storage).open()
    log = owner.log()
    append(log, [b"x"])
    owner.settle()
    assert owner.directory.delete_log(TOPIC_ID, 0)
    assert not owner.directory.delete_log(TOPIC_ID, 0)
    assert [path for path in storage.paths() if "access" in path] == []
    fresh = owner.log()
    assert fresh.log_end_offset == 0
    owner.settle()
    assert [path for path in storage.paths() if ".deleted" in path] == []
    assert append(fresh, [b"y"]).base_offset == 0


@pytest.mark.parametrize("seed", range(20))
def test_s18_a_power_failure_in_a_deletion_brings_back_all_of_the_log_or_nothing(seed):
    storage, config = SimulatedStorage(), LogConfig(segment_bytes=200)
    owner = Owner(storage).open(config)
    log = owner.log(0, config)
    for _ in range(10):
        append(log, [b"x" * 100])
    owner.settle()
    owner.directory.delete_log(TOPIC_ID, 0)
    owner.settle()
    storage.crash(Random(seed))
    assert [len(read_all(log)) for log in Owner(storage).open(config).directory.logs.values()] in ([], [10])


def test_what_a_kill_left_of_a_deletion_is_removed_at_the_next_start():
    storage = SimulatedStorage()
    owner = Owner(storage).open()
    append(owner.log(), [b"x"])
    owner.directory.delete_log(TOPIC_ID, 0)
    storage.kill()
    owner = Owner(storage).open()
    assert owner.directory.logs == {}
    assert [path for path in storage.paths() if ".deleted" in path] == []


@pytest.mark.parametrize("name", ["a", "a-1", "a.b-2.c", "x" * 249, "-", "_.-"])
def test_a_folder_names_its_partition_however_long_the_topic_name(name):
    storage = SimulatedStorage()
    owner = Owner(storage).open()
    log = owner.directory.create_log(TOPIC_ID, name, 2_000_000_000)
    assert len(log.folder.rpartition("/")[2].encode()) <= 255
    append(log, [b"x"])
    owner.settle()
    owner.close()
    found = Owner(storage).open().directory.logs[TOPIC_ID, 2_000_000_000]
    assert found.topic_name == name
    assert found.log_end_offset == 1


@pytest.mark.parametrize(
    "name", ["", "meta.properties", ".lock", "a-1", "a-x.ASNFZ4mrze8BI0VniavN7w", "a-1.short", "lost+found"]
)
def test_other_names_in_the_directory_are_left_alone(name):
    assert parse_folder_name(name) is None


def test_the_folder_name_reads_back():
    assert parse_folder_name(folder_name(TOPIC_ID, "a-b.c", 7)) == (TOPIC_ID, "a-b.c", 7)


def test_offsets_survive_a_restart_as_checkpointed():
    storage = SimulatedStorage()
    owner = Owner(storage).open()
    log = owner.log()
    for _ in range(10):
        append(log, [b"x"])
    owner.settle()
    log.advance_high_watermark(7)
    log.delete_records_before(3)
    owner.directory.checkpoint()
    owner.settle()
    storage.kill()
    log = Owner(storage).open().directory.logs[TOPIC_ID, 0]
    assert (log.log_start_offset, log.high_watermark, log.log_end_offset) == (3, 7, 10)


@pytest.mark.parametrize("is_trim", [False, True])
def test_a_checkpoint_writes_indexes_in_steps_and_has_what_was_synced_meanwhile(monkeypatch, is_trim):
    monkeypatch.setattr("logstore.checkpoint_writer.FLUSHED_AT_ONCE", 2)
    storage = SimulatedStorage()
    owner = Owner(storage).open()
    logs = [owner.log(partition) for partition in range(7)]
    for log in logs * 3:
        append(log, [b"x" * 5000])
    owner.settle()
    logs[0].advance_high_watermark(1)
    logs[0].begin_trim(1, bool) if is_trim else owner.posted.append(owner.directory.checkpoint)
    written_counts = []
    while owner.posted:
        storage.calls.clear()
        owner.posted.popleft()()
        written_counts.append(sum(name == "pwrite" and path.endswith(".index") for name, path in storage.calls))
        if len(written_counts) == 1:
            next_step = owner.posted.pop()
            append(logs[0], [b"x" * 5000])
            owner.directory.delete_log(TOPIC_ID, 2)
            owner.settle()
            owner.posted.append(next_step)
    assert written_counts == [2, 1, 2, 2], "the last step has the last log, and the first one again"


def test_a_checkpoint_that_is_prepared_when_its_directory_closes_writes_nothing_later(monkeypatch):
    monkeypatch.setattr("logstore.checkpoint_writer.FLUSHED_AT_ONCE", 1)
    owner = Owner(storage := SimulatedStorage()).open()
    for partition in range(3):
        append(owner.log(partition), [b"x"])
    owner.settle()
    owner.directory.checkpoint()
    owner.directory.close()
    owner.directory.logs[TOPIC_ID, 0].advance_high_watermark(1)
    storage.calls.clear()
    owner.settle()
    assert storage.calls == []


def test_a_checkpoint_that_changes_nothing_writes_nothing():
    storage = SimulatedStorage()
    owner = Owner(storage).open()
    append(owner.log(), [b"x"])
    owner.settle()
    owner.directory.checkpoint()
    owner.settle()
    storage.calls.clear()
    owner.directory.checkpoint()
    owner.settle()
    assert storage.calls == []


def test_settings_are_read_from_topic_keys_and_shared():
    defaults = LogConfig(segment_bytes=77)
    keys = {"retention.ms": "-1", "message.timestamp.type": "LogAppendTime", "min.insync.replicas": "2"}
    config = LogConfig.from_topic_configs(keys, defaults)
    assert (config.segment_bytes, config.retention_ms) == (77, -1)
    assert config.message_timestamp_type is TimestampType.LOG_APPEND_TIME
    assert config is LogConfig.from_topic_configs(dict(keys), defaults)


@pytest.mark.ci
def test_many_logs_share_few_descriptors(tmp_path):
    owner = Owner(PosixStorage(), str(tmp_path), open_files_max=10).open()
    logs = [owner.log(partition) for partition in range(50)]
    for step in range(3):
        for log in logs:
            append(log, [b"turn %d" % step])
    assert owner.directory.open_files <= 10
    owner.settle()
    for log in logs:
        assert log.durable_end_offset == 3
        assert [value for _, value in read_all(log)] == [b"turn 0", b"turn 1", b"turn 2"]
    assert owner.directory.open_files <= 10
    owner.close()


def test_logs_work_with_fewer_descriptors_when_the_process_has_no_more():
    storage = SimulatedStorage()
    owner = Owner(storage, open_files_max=100).open()
    logs = [owner.log(partition) for partition in range(20)]
    for log in logs[:19]:
        append(log, [b"x"])
    owner.settle()
    storage.fail("open", errno.EMFILE, path=".log")
    append(logs[19], [b"x"])
    owner.settle()
    assert logs[19].durable_end_offset == 1
    assert owner.directory.open_files <= 10


class UnsyncedStorage(PosixStorage):
    """The real disk without its waits."""

    fdatasync = fsync = staticmethod(lambda handle: None)

    def fsync_directory(self, path):
        pass


@pytest.mark.ci
def test_a_thousand_partitions_take_little_memory_and_no_descriptors(tmp_path):
    """The limits are generous."""
    partitions = 1000
    storage = UnsyncedStorage()
    owner = Owner(storage, str(tmp_path)).open()
    for partition in range(partitions):
        append(owner.log(partition), [b"x"])
    owner.close()
    tracemalloc.start()
    try:
        before, _ = tracemalloc.get_traced_memory()
        owner = Owner(storage, str(tmp_path)).open()
        opened, _ = tracemalloc.get_traced_memory()
        assert len(owner.directory.logs) == partitions
        assert owner.directory.open_files == 0
        for log in owner.directory.logs.values():
            append(log, [b"y"])
            log.read(0, max_bytes=100, upper_offset=2)
        owner.settle()
        used, _ = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert (opened - before) / partitions < 4 * 1024
    assert (used - before) / partitions < 10 * 1024
    assert owner.directory.open_files <= 512
    owner.close()


@pytest.mark.ci
def test_with_real_threads_and_a_real_disk_what_is_durable_is_there_after_a_restart(tmp_path):
    posted = SimpleQueue()
    with ThreadPoolExecutor(4) as pool:
        flusher = Flusher(submit=pool.submit, post=posted.put, on_failure=pytest.fail)
        directory = LogDirectory(str(tmp_path), storage=PosixStorage(), flusher=flusher)
        directory.open()
        config = LogConfig(segment_bytes=20_000)
        logs = [directory.create_log(UUID(int=number), "topic", 0, config) for number in range(8)]
        for number in range(200):
            for log in logs:
                append(log, [b"%d" % number + bytes(300)])
            while not posted.empty():
                posted.get()()
        while any(log.durable_end_offset < 200 for log in logs):
            posted.get(timeout=30)()
        directory.close()
    owner = Owner(PosixStorage(), str(tmp_path)).open(config)
    assert owner.directory.was_clean_shutdown
    for log in owner.directory.logs.values():
        assert [value for _, value in read_all(log)] == [b"%d" % number + bytes(300) for number in range(200)]
    owner.close()


def test_s36_a_tiered_log_counts_a_start_as_stored_only_after_its_checkpoint():
    owner = Owner(SimulatedStorage()).open()
    log = owner.log(config=LogConfig(remote_storage_enable=True))
    for _ in range(3):
        append(log, [b"x"])
    owner.settle()
    log.advance_high_watermark(3)
    log.begin_trim(1, bool)
    log.begin_trim(2, bool)
    assert (log.log_start_offset, log.stored_start_offset) == (2, 0)
    owner.settle()
    assert log.stored_start_offset == 2
