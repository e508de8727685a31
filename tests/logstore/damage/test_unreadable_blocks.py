"""An unreadable block in any file of a log costs at most that replica, and a passing error costs nothing (S18, S30)."""

import errno
import os
from contextlib import suppress
from random import Random

import pytest

from logstore.inspection import Severity, list_logs, verify_log
from logstore.log_config import LogConfig
from logstore.redone_storage import RedoneStorage
from logstore.storage import PosixStorage
from tests.logstore.damage.four_segments import Four
from tests.logstore.harness.cleaning_harness import commit
from tests.logstore.harness.owner import Owner, append, read_all
from tests.logstore.harness.simulated_storage import BLOCK_BYTES, SimulatedStorage
from tests.logstore.harness.transaction_harness import committed_values, end, send
from tests.logstore.redo.rings import owner_with_ring, tick
from wire.errors import RefusedError

CONFIG = LogConfig(segment_bytes=16_000, index_interval_bytes=1000)
VALUES = [b"%02d" % number * 400 for number in range(46)]
COMMITTED = [value for number, value in enumerate(VALUES) if number % 4]
STOPS = ("none", "clean stop", "crash", "crash with a redo log")


class TwoLogs:
    """A log of several segments with transactions, whose last records follow the recovery point, and a small log."""

    def __init__(self, stop: str) -> None:
        self.storage = SimulatedStorage()
        self._has_ring = stop == "crash with a redo log"
        self.start()
        append(self.other, [b"elsewhere"])
        tick(self.owner, 2)
        for number, value in enumerate(VALUES):
            send(self.log, 7, (None, value), sequence=number)
            end(self.log, 7, commits=value in COMMITTED)
            self.owner.settle()
            if number == 36:
                commit(self.owner, self.log)
        if stop == "clean stop":
            self.owner.close()
        if stop != "none":
            self.storage.kill()

    def start(self) -> None:
        self.owner = (
            owner_with_ring(self.storage, size_bytes=1 << 20, random=Random(0))
            if self._has_ring
            else Owner(self.storage)
        )
        self.owner.open(CONFIG)
        self.log = self.owner.log(0, CONFIG)
        self.other = self.owner.log(1, CONFIG)

    def blocks(self, suffix: str) -> list[tuple[str, int]]:
        paths = [path for path in self.storage.paths(suffix) if path.startswith(self.log.folder)]
        assert paths
        return [(path, at) for path in paths for at in range(0, len(self.storage.file(path).live), BLOCK_BYTES)]

    def use(self) -> list[bytes]:
        """Do what a node does with a log, and return the values that a reader gets."""
        self.log.advance_high_watermark(self.log.log_end_offset)
        list(self.owner.directory.prepare_retention(2000))
        self.owner.expire(2000)
        self.log.offset_for_timestamp(1000, upper_offset=self.log.log_end_offset)
        values = committed_values(self.log)
        for offset in reversed(range(0, self.log.log_end_offset, 7)):
            self.log.read(offset, max_bytes=1, upper_offset=self.log.log_end_offset)
        return values

    def assert_other_log_works(self) -> None:
        append(self.other, [b"later"])
        commit(self.owner, self.other)
        assert read_all(self.other) == [(0, b"elsewhere"), (1, b"later")]
        assert self.owner.failures == []


def each_unreadable_block(stop: str, suffix: str):
    for path, position in TwoLogs(stop).blocks(suffix):
        logs = TwoLogs(stop)
        logs.storage.file(path).unreadable_position = position
        if stop != "none":
            logs.start()
        yield logs, path


@pytest.mark.sampled(1)
@pytest.mark.parametrize("stop", STOPS)
def test_s18_an_unreadable_block_of_a_segment_stops_only_its_log_which_can_be_copied_again(stop):
    for logs, path in each_unreadable_block(stop, ".log"):
        if not logs.storage.file(path).unreadable:
            assert stop == "crash with a redo log"  # the replay has written the whole block again
            assert logs.use() == COMMITTED
            continue
        with suppress(RefusedError):
            values = logs.use()
            assert values == COMMITTED[: len(values)], "the reader has skipped records"
        assert logs.log.stopped_from is not None
        assert logs.log.log_start_offset == 0
        logs.log.truncate_fully_and_start_at(0, destination="cut-tails/copy")
        assert append(logs.log, [b"copied"]).base_offset == 0
        logs.assert_other_log_works()


@pytest.mark.sampled(1)
@pytest.mark.parametrize("next_stop", ["clean stop", "crash"])
@pytest.mark.parametrize("stop", STOPS[:3])
def test_s30_a_log_is_whole_again_once_its_block_can_be_read(stop, next_stop):
    for logs, path in each_unreadable_block(stop, ".log"):
        with suppress(RefusedError):
            logs.use()
        assert logs.log.is_only_unreadable
        logs.assert_other_log_works()
        if next_stop == "clean stop":
            logs.owner.close()
        logs.storage.kill()
        logs.storage.file(path).unreadable_position = -1
        logs.start()
        assert logs.use() == COMMITTED
        assert logs.log.damaged_from is None
        assert send(logs.log, 7, b"next", sequence=len(VALUES)).base_offset == 2 * len(VALUES)


@pytest.mark.sampled(3)
@pytest.mark.parametrize("suffix", [".index", ".timeindex", ".txnindex", ".snapshot", "-checkpoint", ".metadata"])
@pytest.mark.parametrize("stop", STOPS)
def test_an_unreadable_block_of_any_other_file_of_a_log_costs_nothing(stop, suffix):
    for logs, _ in each_unreadable_block(stop, suffix):
        assert logs.use() == COMMITTED
        assert send(logs.log, 7, b"next", sequence=len(VALUES)).base_offset == 2 * len(VALUES)
        end(logs.log, 7, commits=False)
        append(logs.log, [bytes(2000)], timestamp_ms=1500)
        logs.log.roll()
        logs.assert_other_log_works()
        assert logs.log.damaged_from is None


def test_s30_the_deletion_of_one_unreadable_segment_stores_no_gap_of_another():
    four = Four()
    four.stop("crash")
    four.force_scan("no recovery points")
    for index in (0, 2):
        four.storage.file(four.paths[index]).unreadable_position = 0
    four.start()
    four.log.delete_records_before(5)
    assert four.lost_offsets() == list(range(10, 15))
    assert four.log.stopped_from is not None
    assert four.storage.paths("damaged-ranges") == []


def test_a_truncation_that_cannot_read_the_tail_leaves_the_directory_online():
    logs = TwoLogs("none")
    active = logs.log.segments.active
    logs.storage.file(active.file.path).unreadable_position = active.size_bytes - 1
    with pytest.raises(RefusedError, match="cannot read"):
        logs.log.truncate_to(active.base_offset + 1, destination="cut-tails/tail")
    logs.assert_other_log_works()


def test_verify_names_each_unreadable_file_and_changes_none():
    logs = TwoLogs("clean stop")
    first = logs.log.segments[0]
    logs.storage.file(first.file.path).unreadable_position = BLOCK_BYTES
    logs.storage.file(first.offset_index.path).unreadable_position = 0
    logs.storage.calls.clear()
    storage = RedoneStorage(logs.storage)
    verified = verify_log(storage, list_logs(storage, "data")[0])
    assert [found.path for found in verified.findings if found.severity is Severity.DAMAGE] == [first.file.path]
    assert storage.notes() == [
        f"The disk can't read {first.file.path} at byte 4,096.",
        f"The disk can't read {first.offset_index.path} at byte 0.",
    ]
    assert {call for call, _ in logs.storage.calls} == {"open", "pread"}


def test_a_real_read_that_ends_before_an_unreadable_block_fails(monkeypatch):
    def pread(_handle: int, size_bytes: int, position: int) -> bytes:
        if position >= BLOCK_BYTES:
            raise OSError(errno.EIO, os.strerror(errno.EIO))
        return bytes(min(size_bytes, BLOCK_BYTES - position))

    monkeypatch.setattr(os, "pread", pread)
    assert PosixStorage().pread(3, 96, 4000) == bytes(96)
    with pytest.raises(OSError, match="Input/output"):
        PosixStorage().pread(3, 97, 4000)
