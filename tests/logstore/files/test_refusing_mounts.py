"""What a Windows drive refuses is no failure of the disk, and every other error still is (S19)."""

import errno
import os
from contextlib import nullcontext

import pytest

from logstore.storage import PosixStorage
from tests.logstore.harness.owner import TOPIC_ID, Owner, append, read_all
from tests.logstore.harness.simulated_storage import SimulatedStorage
from wire.errors import RefusedError


def written(storage):
    owner = Owner(storage).open()
    append(owner.log(), [b"old"])
    owner.settle()
    return owner, owner.log()


def test_s19_a_denied_rename_of_a_deleted_log_is_retried_before_its_partition_gets_a_new_log():
    storage = SimulatedStorage()
    owner, log = written(storage)
    storage.fail("rename", errno.EACCES, path=log.folder, times=2)
    owner.directory.delete_log(TOPIC_ID, 0)
    for second in range(2):
        with pytest.raises(RefusedError, match="can't be renamed yet"):
            owner.log()
        append(owner.log(1), [b"other"])
        owner.directory.tick(1000 * second)
        owner.settle()
    assert storage.status(log.folder) is None
    assert not any(name.endswith(".deleted") for name in storage.list_directory("data"))
    assert (read_all(owner.log()), owner.failures) == ([], [])


def test_s19_another_error_of_that_rename_takes_the_directory_offline():
    storage = SimulatedStorage()
    owner, _ = written(storage)
    storage.fail("rename", errno.EIO)
    owner.directory.delete_log(TOPIC_ID, 0)
    assert owner.directory.is_offline


def test_s19_a_denied_rename_of_an_open_log_takes_the_directory_offline():
    storage = SimulatedStorage()
    owner, _ = written(storage)
    storage.fail("rename", errno.EACCES)
    assert owner.directory.open_files == 1
    with pytest.raises(PermissionError):
        owner.directory.set_log_aside(TOPIC_ID, 0, "set-aside/unknown")
    assert owner.directory.is_offline
    assert owner.directory.open_files == 0, "the node's own files were not the cause"


@pytest.mark.parametrize(("number", "fails"), [(errno.EPERM, False), (errno.ENOTSUP, False), (errno.EIO, True)])
def test_s19_only_a_refusal_to_set_the_time_of_a_file_is_ignored(monkeypatch, number, fails):
    def refuse(*_, **__):
        raise OSError(number, "no time")

    monkeypatch.setattr(os, "utime", refuse)
    with pytest.raises(OSError, match="no time") if fails else nullcontext():
        PosixStorage().set_modified(0, 1000)
