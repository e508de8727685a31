"""No CRC covers a batch's base offset and leader epoch: the next batches show a flipped bit (S5, S6, S12, S18)."""

import contextlib
import errno
from dataclasses import replace

import pytest

from broker.replication.divergence import EpochEnd, has_diverged
from logstore.log.leader_epochs import EpochStart, LeaderEpochs
from logstore.log_answers import DamagedRangeError
from logstore.log_config import LogConfig
from tests.logstore.harness.damaged_logs import BATCH_BYTES, CONFIG, a_log, flip, records_around_damage, reopen
from tests.logstore.harness.owner import Owner, append
from tests.logstore.harness.simulated_storage import SimulatedStorage
from wire.errors import RefusedError

COMPACTED = replace(CONFIG, cleanup_policy="compact")


def slices(log, start=0):
    """(base offset, value) of each slice that a consumer gets from `start` on, one batch at a time."""
    offset, found = start, []
    while offset < log.log_end_offset:
        try:
            got = log.read(offset, max_bytes=1, upper_offset=log.log_end_offset)
        except DamagedRangeError as damaged:
            offset = damaged.next_offset
            continue
        assert got.next_offset > offset, "a reader is stuck"
        found.append((got.base_offset, bytes(got.data)[-10:-1]))
        offset = got.next_offset
    return found


def expected(*numbers):
    return [(number, b"record-%02d" % number) for number in numbers]


# ---- base offsets


@pytest.mark.sampled(16)
@pytest.mark.parametrize("policy", ["delete", "compact"])
@pytest.mark.parametrize("bit", range(63))
def test_s12_no_record_is_served_at_a_flipped_base_offset(policy, bit):
    config = replace(CONFIG, cleanup_policy=policy)
    storage, path = a_log(16, checkpointed=16, config=config)
    flip(storage, path, 8 * BATCH_BYTES + 7 - bit // 8, bit=bit % 8)
    _, log = reopen(storage, config)
    assert slices(log) == expected(*range(8), *range(9, 16))
    assert log.damaged_from == 8


@pytest.mark.parametrize("start", [9, 10, 11])
def test_s12_a_reader_who_begins_behind_a_flipped_base_offset_skips_nothing(start):
    config = LogConfig(cleanup_policy="compact")
    storage, path = a_log(16, checkpointed=16, config=config)
    flip(storage, path, 8 * BATCH_BYTES + 7, bit=2)
    _, log = reopen(storage, config)
    assert slices(log, start) == expected(*range(start, 16))


def test_s6_no_follower_copies_a_flipped_base_offset():
    storage, path = a_log(16, checkpointed=16)
    flip(storage, path, 8 * BATCH_BYTES + 7, bit=2)
    _, leader = reopen(storage)
    follower = Owner(SimulatedStorage()).open(CONFIG).log(config=CONFIG)
    for _ in range(16):
        if leader.damaged_from is not None:
            break
        with contextlib.suppress(RefusedError):
            data = leader.read(follower.log_end_offset, max_bytes=BATCH_BYTES, upper_offset=16, check_crc=True).data
            follower.append_replicated(bytearray(data), now_ms=0)
    assert slices(follower) == expected(*range(8))
    assert leader.damaged_from == 8


@pytest.mark.sampled(16)
@pytest.mark.parametrize("bit", range(2, 62))
def test_s18_in_a_compacted_log_the_next_batch_shows_a_flipped_base_offset(bit):
    """Holes are allowed there, but what follows is neither damage nor a torn tail."""
    storage, path = a_log(6, checkpointed=2, config=COMPACTED)
    flip(storage, path, 3 * BATCH_BYTES + 7 - bit // 8, bit=bit % 8)
    owner, log = reopen(storage, COMPACTED)
    assert (log.damaged_from, log.log_end_offset) == (3, 6)
    assert records_around_damage(log) == [0, 1, 2, 4, 5]
    owner.close()
    _, log = reopen(storage, COMPACTED)
    assert records_around_damage(log) == [0, 1, 2, 4, 5]


@pytest.mark.parametrize("number", [1, 5])
@pytest.mark.parametrize("bit", [3, 40])
def test_s18_a_flipped_base_offset_in_a_compacted_log_is_damage_to_its_readers(number, bit):
    storage, path = a_log(6, checkpointed=6, config=COMPACTED)
    flip(storage, path, number * BATCH_BYTES + 7 - bit // 8, bit=bit % 8)
    _, log = reopen(storage, COMPACTED)
    with contextlib.suppress(DamagedRangeError):
        log.read(0, max_bytes=1 << 20, upper_offset=6, check_crc=True)
        log.read(number, max_bytes=1 << 20, upper_offset=6, check_crc=True)
    assert log.damaged_from == number
    assert records_around_damage(log) == [offset for offset in range(6) if offset != number]


@pytest.mark.parametrize("bit", range(31, 63))
def test_the_last_base_offset_of_a_compacted_log_is_not_raised_beyond_what_an_index_can_say(bit):
    """No batch follows to compare with, so a smaller rise goes unnoticed."""
    storage, path = a_log(6, checkpointed=2, config=COMPACTED)
    flip(storage, path, 5 * BATCH_BYTES + 7 - bit // 8, bit=bit % 8)
    owner, log = reopen(storage, COMPACTED)
    assert log.log_end_offset == 5
    owner.directory.checkpoint()
    owner.settle()
    owner.close()


# ---- leader epochs


@pytest.mark.parametrize("bit", range(31))
def test_the_next_batches_correct_a_flipped_leader_epoch(bit):
    storage, path = a_log(6, checkpointed=1)
    flip(storage, path, 2 * BATCH_BYTES + 15 - bit // 8, bit=bit % 8)
    _, log = reopen(storage)
    assert log.leader_epochs.latest == 2
    assert log.leader_epochs.epoch_for(5) == 2
    append(log, [b"next"], epoch=3)


def test_a_flipped_sign_of_a_leader_epoch_does_not_keep_a_node_from_starting():
    storage, path = a_log(6, checkpointed=1)
    flip(storage, path, 3 * BATCH_BYTES + 12, bit=7)
    _, log = reopen(storage)
    assert log.leader_epochs._entries == [(1, 0), (2, 4)], "the last one before, until another is borne out"


@pytest.mark.parametrize("has_file", [True, False])
def test_s5_a_leader_epoch_that_seems_to_fall_moves_no_epochs_start(has_file):
    """The follower has records 3 and 4 of epoch 1, the leader of epoch 3; its answer must show the divergence."""
    storage = SimulatedStorage()
    owner = Owner(storage).open(CONFIG)
    log = owner.log(config=CONFIG)
    for index in range(10):
        append(log, [b"record-%02d" % index], epoch=1 if index < 3 else 3)
    owner.settle()
    if not has_file:
        owner.close()
        storage.unlink(f"{log.folder}/leader-epoch-checkpoint")
    storage.kill()
    flip(storage, log.segments[0].file.path, 5 * BATCH_BYTES + 15, bit=1)
    _, log = reopen(storage)
    assert log.leader_epochs._entries == [(1, 0), (3, 3)]
    end = EpochEnd(*log.leader_epochs.end_offset_for(1, log.log_end_offset))
    assert has_diverged(end, fetch_offset=5, last_fetched_epoch=1)


def copy_of(leader, max_bytes):
    """The bytes of a follower that copies the whole log."""
    follower = Owner(SimulatedStorage()).open(leader.config).log(config=leader.config)
    while follower.log_end_offset < leader.log_end_offset:
        got = leader.read(follower.log_end_offset, max_bytes=max_bytes, upper_offset=leader.log_end_offset)
        assert follower.append_replicated(bytearray(got.data), now_ms=0)
    return stored(follower)


def stored(log):
    return b"".join(segment.read_at(segment.size_bytes, 0) for segment in log.segments)


@pytest.mark.sampled(6)
@pytest.mark.parametrize("max_bytes", [1, 2 * BATCH_BYTES, 1 << 20])
@pytest.mark.parametrize("number", range(9))
def test_s6_a_flipped_leader_epoch_is_repaired_before_a_follower_copies_it(number, max_bytes):
    for bit in (0, 1, 2, 17, 31):
        storage, path = a_log(9, checkpointed=9)
        intact = bytes(storage.file(path).live)
        flip(storage, path, number * BATCH_BYTES + 15 - bit // 8, bit=bit % 8)
        _, leader = reopen(storage)
        repaired = []
        leader.on_repaired = repaired.append
        assert copy_of(leader, max_bytes) == stored(leader) == intact, bit
        assert (repaired, leader.damaged_from) == ([number], None)


@pytest.mark.sampled(2)
@pytest.mark.parametrize("number", range(9))
def test_no_leader_epoch_that_flipped_beyond_the_recovery_point_stops_a_follower(number):
    for bit in (0, 1, 2, 17, 31):
        storage, path = a_log(9, checkpointed=1)
        flip(storage, path, number * BATCH_BYTES + 15 - bit // 8, bit=bit % 8)
        _, leader = reopen(storage)
        copy = copy_of(leader, 1)  # this read repairs the leader
        assert stored(leader) == copy, bit


def test_s5_an_epoch_that_falls_below_the_previous_one_is_the_flipped_one():
    storage, path = a_log(9, checkpointed=1)
    flip(storage, path, 4 * BATCH_BYTES + 15, bit=1)
    _, log = reopen(storage)
    assert log.leader_epochs._entries == [(1, 0), (2, 3), (3, 6)]


@pytest.mark.parametrize("position", [7, 11, 16, 26], ids=["base offset", "length", "magic", "last offset"])
def test_s5_a_lost_history_of_epochs_is_read_again_past_a_broken_header(position):
    storage, path = a_log(9, checkpointed=9)
    storage.unlink(storage.paths("leader-epoch-checkpoint")[0])
    flip(storage, path, BATCH_BYTES + position, bit=2)
    _, log = reopen(storage)
    assert log.leader_epochs._entries == [(1, 0), (2, 3), (3, 6)]


@pytest.mark.parametrize("code", [errno.ENOSPC, errno.EIO])
def test_s19_readers_get_the_right_epoch_if_the_disk_refuses_the_repair(code):
    storage, path = a_log(12, checkpointed=12)
    intact = bytes(storage.file(path).live)
    flip(storage, path, 7 * BATCH_BYTES + 13)
    _, leader = reopen(storage)
    storage.fail("pwrite", code)
    assert intact == bytes(leader.read(0, max_bytes=1 << 20, upper_offset=12).data) != stored(leader)
    assert (leader.disk.failure is not None) == (code == errno.EIO)


@pytest.mark.parametrize("max_bytes", [1, 1 << 20])
def test_s6_an_outdated_history_changes_no_batch(max_bytes):
    """As after the files of a backup were copied over newer ones."""
    storage, path = a_log(9, checkpointed=9)
    intact = bytes(storage.file(path).live)
    history = storage.file(storage.paths("leader-epoch-checkpoint")[0])
    history.live[:] = LeaderEpochs([EpochStart(1, 0)]).render()
    history.sync()
    _, leader = reopen(storage)
    assert copy_of(leader, max_bytes) == stored(leader) == intact


@pytest.mark.parametrize("checkpointed", [8, 9])
@pytest.mark.parametrize(("number", "bit"), [(2, 2), (1, 5)])
def test_s5_a_flipped_base_offset_in_a_compacted_log_moves_no_start_of_a_lost_history(checkpointed, number, bit):
    storage, path = a_log(9, checkpointed=checkpointed, config=COMPACTED)
    storage.unlink(storage.paths("leader-epoch-checkpoint")[0])
    flip(storage, path, number * BATCH_BYTES + 7, bit=bit)
    _, log = reopen(storage, COMPACTED)
    assert log.leader_epochs._entries == [(1, 0), (2, 3), (3, 6)]


def test_s5_of_two_possible_starts_of_an_epoch_the_earlier_one_counts():
    storage, path = a_log(9, checkpointed=1)
    intact = bytes(storage.file(path).live)
    flip(storage, path, 7 * BATCH_BYTES + 15, bit=0)  # 2, 3, 2, 3
    _, leader = reopen(storage)
    assert leader.leader_epochs._entries == [(1, 0), (2, 3), (3, 6)]
    assert copy_of(leader, 1) == intact


def test_records_stay_readable_while_the_history_is_not():
    storage, path = a_log(9, checkpointed=9)
    _, log = reopen(storage)
    storage.fail("pread", errno.EIO, path="leader-epoch-checkpoint", times=100)
    written = bytes(storage.file(path).live)
    assert bytes(log.read(0, max_bytes=1 << 20, upper_offset=9).data) == written
