"""Without free file descriptors an operation is refused or repeated; the disk does not count as failed."""

import errno
from unittest.mock import patch

import pytest

from logstore.log_config import LogConfig
from tests.logstore.harness.owner import TOPIC_ID, Owner, append, read_all
from tests.logstore.harness.simulated_storage import SimulatedStorage
from wire.errors import ErrorCode, RefusedError

CONFIG = LogConfig(index_interval_bytes=100)
TEN = [b"record-%d" % index + bytes(60) for index in range(10)]
SHORTAGES = [errno.EMFILE, errno.ENFILE]


def values(log):
    return [value for _, value in read_all(log)]


def a_log_of_ten(config=CONFIG, **options):
    storage = SimulatedStorage()
    owner = Owner(storage, **options).open(config)
    log = owner.log(config=config)
    for value in TEN:
        append(log, [value])
    owner.settle()
    return storage, owner, log


def reopened(config=CONFIG):
    """The same log, with none of its files open."""
    storage, owner, _ = a_log_of_ten(config)
    owner.close()
    owner = Owner(storage).open(config)
    return storage, owner, owner.directory.logs[TOPIC_ID, 0]


@pytest.mark.parametrize("error_number", SHORTAGES)
@pytest.mark.parametrize("path", [".log", ".index", ".timeindex", "leader-epoch"])
def test_an_append_that_cannot_open_a_file_never_takes_the_directory_offline(error_number, path):
    storage, owner, log = reopened()
    storage.fail("open", error_number, path=path)
    try:
        append(log, [b"first"])
    except RefusedError as refused:
        assert ErrorCode.KAFKA_STORAGE_ERROR is refused.code  # noqa: PT017 - either may come
        assert "log.max.open.files" in refused.message  # noqa: PT017 - either may come
        assert values(log) == TEN
        append(log, [b"first"])
    owner.settle()
    append(log, [b"second"])
    owner.settle()
    assert values(log) == [*TEN, b"first", b"second"]
    assert log.durable_end_offset == 12
    assert not owner.directory.is_offline


def test_an_index_that_cannot_be_opened_or_read_after_the_data_was_written_fails_no_append():
    """Otherwise the log's end would not move past the written bytes, and the next append would get the same offset."""
    for operation, error_number in (("open", errno.EMFILE), ("pread", errno.EIO)):
        storage, owner, log = a_log_of_ten()
        owner.directory.checkpoint()
        owner.settle()  # no index entries in memory, so the next one reads the file
        storage.fail(operation, error_number, path=".timeindex", times=3)
        assert [append(log, [bytes(90)]).base_offset for _ in range(3)] == [10, 11, 12]
        append(log, [b"indexed again"])
        owner.settle()
        assert len(values(log)) == 14
        owner.close()
        again = Owner(storage).open(CONFIG).directory.logs[TOPIC_ID, 0]
        assert read_all(again, 13) == [(13, b"indexed again")]
        assert again.segments[0].locate(13).base_offset == 13


@pytest.mark.parametrize("path", [".log", ".index", ".timeindex"])
def test_a_roll_without_descriptors_is_refused_and_done_at_the_next_append(path):
    config = LogConfig(index_interval_bytes=100, segment_bytes=len(TEN) * 200)
    storage, owner, log = a_log_of_ten(config)
    log.config = LogConfig(index_interval_bytes=100, segment_bytes=100)
    log.disk.open_files.close_all()
    storage.fail("open", errno.EMFILE, path=path)
    try:
        append(log, [b"rolled"])
    except RefusedError:
        append(log, [b"rolled"])
    owner.settle()
    assert [segment.base_offset for segment in log.segments] == [0, 10]
    assert values(log) == [*TEN, b"rolled"]
    assert not owner.directory.is_offline


def test_a_read_without_descriptors_is_refused_and_works_later():
    storage, owner, log = reopened()
    storage.fail("open", errno.EMFILE, path=".log")
    with pytest.raises(RefusedError, match="ulimit -n") as refused:
        log.read(0, max_bytes=1000, upper_offset=10)
    assert ErrorCode.KAFKA_STORAGE_ERROR is refused.value.code
    log.disk.open_files.close_all()
    storage.fail("open", errno.EMFILE)
    with pytest.raises(RefusedError, match="ulimit -n"):
        log.offset_for_timestamp(1000, upper_offset=10)
    assert values(log) == TEN
    assert not owner.directory.is_offline


def test_the_least_used_files_are_closed_before_anything_is_refused():
    storage, owner, log = a_log_of_ten()
    others = [owner.log(number) for number in range(1, 5)]
    for other in others:
        append(other, [b"x"])
    owner.settle()
    log.disk.open_files.close(log.segments[0].file)
    open_before = owner.directory.open_files
    storage.fail("open", errno.EMFILE, path=".log")
    append(log, [b"a file was closed"])
    owner.settle()
    assert owner.directory.open_files < open_before
    assert values(log)[-1] == b"a file was closed"
    for other in others:
        append(other, [b"y"])
    owner.settle()
    assert owner.directory.open_files == open_before + 1  # the shortage has passed


def test_a_sync_without_descriptors_is_done_at_the_next_tick():
    """S19 forbids repeating a failed fsync; here no fsync ran."""
    storage = SimulatedStorage()
    owner = Owner(storage).open()
    log = owner.log()
    append(log, [b"a"])
    storage.fail("fsync_directory", errno.EMFILE)
    owner.settle()
    assert log.durable_end_offset == 0
    owner.directory.tick(1)
    owner.settle()
    assert log.durable_end_offset == 1
    assert storage.calls[-2] == ("fsync_directory", log.folder)
    append(log, [b"b"])
    log.disk.open_files.close_all()


def test_a_sync_whose_segment_cannot_be_opened_is_done_at_the_next_tick():
    storage, owner, log = a_log_of_ten()
    log.disk.open_files.close_all()
    log.sync_again()
    owner.settle()
    log.disk.open_files.close_all()
    storage.fail("open", errno.EMFILE, path=".log")
    log.sync_again()
    with patch.object(type(log), "finish_sync", autospec=True, side_effect=type(log).finish_sync) as finish_sync:
        owner.settle()
        owner.directory.tick(1)
        owner.settle()
    assert finish_sync.call_count == 1
    assert not owner.directory.is_offline


def test_a_checkpoint_or_a_new_partition_without_descriptors_waits():
    storage, owner, _ = a_log_of_ten()
    storage.fail("open", errno.EMFILE, path="checkpoint")
    owner.directory.checkpoint()
    owner.settle()
    storage.fail("open", errno.EMFILE, path="metadata")
    with pytest.raises(RefusedError, match="ulimit -n"):
        owner.log(7)
    append(owner.log(7), [b"there now"])
    owner.settle()
    assert not owner.directory.is_offline
    owner.close()
    assert values(Owner(storage).open(CONFIG).directory.logs[TOPIC_ID, 0]) == TEN
