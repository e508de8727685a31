"""The real disk gets the syncs that the simulated disk takes for granted (S1, S21, S26).

Moves between folders are tested here too, because the simulated disk makes them durable at once.
"""

import errno
import os

import pytest

from logstore.files.partition_folder import PartitionName
from logstore.storage import PosixStorage, aligned_buffer, replace_file, write_durably
from logstore.unplaced import list_runs, set_run_aside, store_run
from tests.logstore.harness.owner import TOPIC_ID, Owner, append, batch
from tests.real_syncs import RealSyncs

DESTINATION = "set-aside/today"


@pytest.fixture
def syncs(tmp_path, monkeypatch):
    (tmp_path / "redo-log").touch()
    return RealSyncs(tmp_path, monkeypatch)


@pytest.fixture
def owner(tmp_path, syncs):
    opened = Owner(PosixStorage(), str(tmp_path / "data")).open()
    yield opened
    opened.close()


def durable_in(syncs, value):
    """Return the folders that have a partition folder with this value after a power failure."""
    return [path.rsplit("/", 2)[0] for path, content in syncs.durable().items() if content and value in content]


@pytest.mark.parametrize("direct_io", ["supported", "refused by the file system", "unknown to the system"])
def test_a_write_to_the_redo_log_is_durable_when_it_returns(tmp_path, monkeypatch, syncs, direct_io):
    storage, blocks, real_open, direct, flags_of = PosixStorage(), aligned_buffer(4096), os.open, os.O_DIRECT, {}

    def open_file(path, flags, *mode):
        """Decide about O_DIRECT here, so that each case runs on any file system."""
        if flags & direct and direct_io != "supported":
            raise OSError(errno.EINVAL, "Invalid argument")
        handle = real_open(path, flags & ~direct, *mode)
        flags_of[handle] = flags
        return handle

    with monkeypatch.context() as patch:
        patch.setattr(os, "open", open_file)
        if direct_io == "unknown to the system":
            patch.delattr(os, "O_DIRECT")
        file = storage.open_durable(str(tmp_path / "redo-log"))
    blocks[:5] = b"frame"
    write_durably(storage, file, blocks, 0)
    storage.close(file.handle)
    if direct_io == "supported":
        assert flags_of[file.handle] & os.O_DSYNC, "O_DIRECT alone leaves the write in the drive's cache"
    else:
        assert syncs.durable()["redo-log"].startswith(b"frame")


def test_a_replaced_file_is_synced_before_it_gets_its_name(tmp_path, syncs):
    replace_file(PosixStorage(), str(tmp_path / "file"), b"content")
    assert syncs.durable()["file"] == b"content"
    assert "file" not in syncs.paths


def test_a_record_that_counts_as_durable_is_on_the_disk_with_all_its_folders(owner, syncs):
    log = owner.log()
    for count, value in enumerate([b"in a new log", b"in the same segment", b"in a new segment"], 1):
        if count == 3:
            log.roll()
        append(log, [value])
        owner.settle()
        assert (log.durable_end_offset, durable_in(syncs, value)) == (count, ["data"])


def test_s21_a_log_is_set_aside_durably(owner, syncs):
    append(owner.log(), [b"precious"])
    owner.settle()
    owner.directory.set_log_aside(TOPIC_ID, 0, DESTINATION)
    assert durable_in(syncs, b"precious") == [f"data/{DESTINATION}"]


def test_s21_a_truncation_keeps_the_removed_records_durably(owner, syncs):
    log = owner.log()
    append(log, [b"stays"])
    append(log, [b"is copied"])
    log.roll()
    append(log, [b"is moved"])
    owner.settle()
    log.truncate_to(1, destination=DESTINATION)
    assert durable_in(syncs, b"stays") == ["data"]
    assert durable_in(syncs, b"is copied") == durable_in(syncs, b"is moved") == [f"data/{DESTINATION}"]


def test_s21_unplaced_records_are_set_aside_durably(tmp_path, syncs):
    storage, directory = PosixStorage(), str(tmp_path)
    store_run(storage, directory, PartitionName(TOPIC_ID, "access", 0), bytes(batch([b"precious"])))
    (run,) = list_runs(storage, directory)
    set_run_aside(storage, directory, run, destination=DESTINATION, topic_name="access")
    assert DESTINATION in durable_in(syncs, b"precious")
