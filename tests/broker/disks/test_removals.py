"""A large file is freed in steps, but only when nobody can see it get shorter, and never at the cost of space."""

import errno
import os
import threading
from concurrent.futures import ThreadPoolExecutor
from queue import SimpleQueue
from types import SimpleNamespace

import pytest

from broker.disks import removals
from broker.disks.removals import STEP_BYTES, Removals
from broker.machine import Machine
from broker.node import Node
from logstore.flusher import Flusher
from logstore.log_config import LogConfig
from logstore.log_directory import LogDirectory
from logstore.storage import PosixStorage
from runtime.system import IS_LINUX
from tests import clusters
from tests.logstore.harness.owner import TOPIC_ID, append
from tests.waiting import until

pytestmark = pytest.mark.skipif(not IS_LINUX, reason="only Linux has leases")

SIZE_BYTES = 3 * STEP_BYTES + 1
TOTAL_BYTES = 1000 * STEP_BYTES


class Disk(PosixStorage):
    """Notes the calls of a removal. Each step gains `gain_bytes` of free space."""

    def __init__(self, *, free_bytes=TOTAL_BYTES // 2, gain_bytes=STEP_BYTES):
        self.calls, self._free_bytes, self._gain_bytes = [], free_bytes, gain_bytes

    def unlink(self, path):
        self.calls.append("unlink")
        super().unlink(path)

    def fsync_directory(self, path):
        self.calls.append("sync")

    def truncate(self, handle, size_bytes):
        self.calls.append(size_bytes // STEP_BYTES)
        self._free_bytes += self._gain_bytes
        super().truncate(handle, size_bytes)

    def free_bytes(self, path):
        return self._free_bytes

    def total_bytes(self, path):
        return TOTAL_BYTES


@pytest.fixture
def segment(tmp_path):
    path = tmp_path / "0.log"
    with path.open("wb") as file:
        file.truncate(SIZE_BYTES)
    return path


def remove(path, disk, *, on_pause=lambda _: None, reserved_bytes=0):
    """Remove a file without waiting in the pauses, and return the calls that the disk has seen."""
    remover = Removals(disk, reserved_bytes=reserved_bytes, frees_in_steps=True)

    class Pauses(threading.Event):
        def wait(self, timeout=None):
            if timeout:
                disk.calls.append("pause")
                on_pause(remover)
            return self.is_set()

    remover._is_stopping = Pauses()
    remover.unlink(str(path))
    assert not os.path.lexists(path)
    return disk.calls


def test_a_large_file_gets_shorter_only_when_its_name_is_durably_gone(segment):
    assert remove(segment, Disk()) == ["unlink", "sync", 2, "pause", 1, "pause", 0, "pause"]


@pytest.mark.parametrize("link", [os.link, os.symlink])
def test_a_file_with_another_name_stays_whole(segment, link):
    link(segment, other := segment.with_name("link"))
    assert remove(other, Disk()) == ["unlink"]
    assert segment.stat().st_size == SIZE_BYTES


def test_a_reader_keeps_the_whole_file_and_delays_no_removal(segment):
    with segment.open("rb") as reader:
        assert remove(segment, Disk()) == ["unlink"]
        assert len(reader.read()) == SIZE_BYTES


@pytest.mark.ci
def test_the_pauses_get_shorter_while_a_large_deletion_lasts(monkeypatch):
    now_s, remover, freed_bytes = 0.0, Removals(Disk()), 0
    monkeypatch.setattr(removals, "time", SimpleNamespace(monotonic=lambda: now_s))
    while freed_bytes < 1 << 40:
        now_s += remover._pause_s() + 0.001
        freed_bytes += STEP_BYTES
        assert freed_bytes > 2 << 30 or now_s >= freed_bytes / STEP_BYTES * removals.PAUSE_S
    assert now_s < 15 * 60
    now_s += removals.RESTED_S + 1
    assert remover._pause_s() == removals.PAUSE_S


def test_a_disk_that_is_nearly_full_gets_all_space_at_once(segment):
    assert remove(segment, Disk(free_bytes=TOTAL_BYTES // 4), reserved_bytes=TOTAL_BYTES // 5) == ["unlink"]


def test_removals_do_not_pause_while_writers_use_the_space_up(segment):
    assert remove(segment, Disk(gain_bytes=STEP_BYTES // 2)) == ["unlink", "sync", 2, 1, 0]


def test_a_stop_ends_the_steps(segment):
    assert remove(segment, Disk(), on_pause=Removals.hurry) == ["unlink", "sync", 2, "pause"]


async def test_s19_a_failed_fsync_of_the_folder_takes_the_disk_offline(segment, tmp_path, monkeypatch):
    """The kernel reports the error once, so the next fsync of that folder, for a new segment, would succeed."""

    class FailingDisk(Disk):
        def fsync_directory(self, path):
            if path == str(segment.parent):
                raise OSError(errno.EIO, "lost")

    disk = FailingDisk()
    machine = Machine(storage=lambda: disk, has_kernel_syncs=True)
    monkeypatch.setattr(clusters, "Node", lambda *parts: Node(*parts, machine))
    cluster = clusters.RealCluster(tmp_path / "cluster", 1)
    member = await cluster.start_node(1)
    try:
        directories = member.node._directories
        disk.calls.clear()
        directories._removals[0].unlink(str(segment))
        assert 2 not in disk.calls, "no step follows"
        await until(lambda: directories._directories[0].is_offline)
    finally:
        await member.stop()


def test_old_segments_and_deleted_folders_both_take_this_way(tmp_path):
    posted, unlinked = SimpleQueue(), []
    with ThreadPoolExecutor(1) as threads:
        flusher = Flusher(submit=threads.submit, post=posted.put, on_failure=pytest.fail)
        directory = LogDirectory(str(tmp_path), storage=PosixStorage(), flusher=flusher, unlink=unlinked.append)
        directory.open()
        log = directory.create_log(TOPIC_ID, "large", 0, LogConfig())
        for _ in range(2):
            log.roll()
            append(log, [b"record"])
        flusher.drain()
        log.advance_high_watermark(2)
        log.delete_records_before(1)
        threads.submit(int).result()
        assert f"{log.folder}/{0:020d}.log.deleted" in unlinked
        directory.delete_log(*log.key)
        directory.close()
    assert any(path.endswith(f".deleted/{1:020d}.log") for path in unlinked)
