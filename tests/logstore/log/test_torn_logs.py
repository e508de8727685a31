"""Which zeros in a log can be sectors that a power failure has left unwritten, and which are damage (S18)."""

import pytest

from logstore.inspection import Severity, list_all_logs, verify_log
from logstore.log_config import LogConfig
from logstore.set_aside import count_records, permanent_folder
from tests.logstore.harness.damaged_logs import BATCH_BYTES, a_log, flip
from tests.logstore.harness.owner import TOPIC_ID, Owner, append
from tests.logstore.harness.simulated_storage import SimulatedStorage
from tests.logstore.redo.power_failures import using_the_ring, write_round
from tests.logstore.redo.rings import RING, owner_with_ring

KEY = TOPIC_ID, 0


def zero(storage, path, start, end):
    storage.file(path).live[start:end] = bytes(end - start)
    storage.file(path).sync()


def verdict(storage, new_owner=Owner):
    """Return where the log is damaged and where it may be truncated. A second start must find the same."""
    found = set()
    for _ in range(2):
        storage.kill()
        directory = new_owner(storage).directory
        directory.open()
        found.add((directory.logs[KEY].damaged_from, directory.torn_logs.get(KEY)))
    (only,) = found
    return only


@pytest.mark.parametrize(
    ("start", "end", "is_hole"),
    [(512, 1024, True), (3 * BATCH_BYTES, 512, True), (0, 512, True), (512, 1000, False), (530, 1024, False)],
)
def test_a_hole_reaches_from_the_start_of_a_sector_or_batch_to_the_end_of_the_sector(start, end, is_hole):
    storage, path = a_log(30)
    zero(storage, path, start, end)
    offset = start // BATCH_BYTES
    assert verdict(storage) == (offset, offset if is_hole else None)


@pytest.mark.parametrize("left_bytes", range(1, 14))
def test_the_leading_zeros_of_a_base_offset_at_the_end_of_a_sector_are_no_hole(left_bytes):
    storage = SimulatedStorage()
    log = Owner(storage).open().log()
    append(log, [b"x" * (442 - left_bytes)])
    assert log.size_bytes == 512 - left_bytes
    append(log, [b"broken"])
    append(log, [b"intact"])
    zero(storage, log.segments[0].file.path, 512 - left_bytes, 512)
    flip(storage, log.segments[0].file.path, 550)
    assert verdict(storage) == (1, 1 if left_bytes >= 8 else None)


@pytest.mark.parametrize("flipped", [2, 5, 20])
def test_a_flipped_bit_beside_a_hole_is_damage(flipped):
    storage, path = a_log(30)
    zero(storage, path, 512, 1024)
    flip(storage, path, flipped * BATCH_BYTES + 70)
    assert verdict(storage) == (min(flipped, 6), None)


def test_a_hole_below_the_recovery_point_is_damage():
    storage, path = a_log(30, checkpointed=30)
    zero(storage, path, 512, 1024)
    del storage.file(path).live[-BATCH_BYTES:]  # makes recovery read the whole log
    storage.file(path).sync()
    assert verdict(storage) == (6, None)


def test_a_hole_is_damage_if_the_recovery_points_are_lost():
    storage, path = a_log(30)
    zero(storage, path, 512, 1024)
    storage.unlink("data/recovery-point-offset-checkpoint")
    assert verdict(storage) == (6, None)


def test_a_hole_before_a_later_segment_is_damage():
    storage, _ = a_log(40, config=LogConfig(segment_bytes=20 * BATCH_BYTES))
    for path in storage.paths(".log"):
        zero(storage, path, 512, 1024)
    assert verdict(storage) == (6, None)


@pytest.mark.parametrize(("then", "torn_from"), [("large write", 2), ("small write", None), ("lost redo log", None)])
def test_a_hole_is_damage_before_an_entry_of_the_redo_log_or_if_that_is_lost(then, torn_from):
    storage, owner, logs = using_the_ring(1)
    for value in (b"small", b"x" * 140_000, b"small" if then == "small write" else b"x" * 140_000):
        write_round(owner, logs, value)
    zero(storage, logs[0].segments[0].file.path, 512, 1024)
    if then == "lost redo log":
        storage.unlink(RING)
    assert verdict(storage, owner_with_ring) == (2, torn_from)


def test_the_records_after_a_hole_are_counted_and_pass_verification_when_they_are_set_aside():
    storage, path = a_log(30)
    zero(storage, path, 3 * BATCH_BYTES, 512)
    directory = Owner(storage).directory
    directory.open()

    def severities():
        return {one.severity for log in list_all_logs(storage, "data") for one in verify_log(storage, log).findings}

    assert Severity.DAMAGE in severities()
    directory.logs[KEY].truncate_to(3, destination=permanent_folder("hole", 0))
    (file,) = directory.measure_set_aside()[1]
    assert (sum(count_records(storage, file)), severities()) == (23, {Severity.NOTE})
