"""Records leave the redo log's free space (E1), and no power failure during that wipe loses any (S26, S27)."""

import errno
from itertools import count
from random import Random

import pytest

from logstore.redo.frames import BLOCK_BYTES, FRAME_HEAD_BYTES, RING_START
from logstore.redo.redo_log import RedoLog
from logstore.redo.ring_reader import read_ring
from logstore.redo_keeper import FIRST_WIPE_MS, WIPE_INTERVAL_MS
from tests.logstore.harness.fragile_storage import FragileStorage, PowerFailureError
from tests.logstore.harness.owner import append
from tests.logstore.redo.histories import History
from tests.logstore.redo.power_failures import HARMS, damaged, using_the_ring, values, write_round
from tests.logstore.redo.rings import RING, flip_bit, needed_frames, owner_with_ring, tick
from tests.logstore.redo.rough_histories import RoughHistory

SECRET = b"secret" * 1000
TICKS = 25
"""Enough for the syncs, the empty frames and all steps of a small ring's wipe."""


def wipe(owner, now_ms=FIRST_WIPE_MS, each_tick=lambda: None):
    for _ in range(TICKS):
        each_tick()
        owner.directory.tick(now_ms)
        owner.settle()


def has_secret(storage):
    return b"secret" in storage.file(RING).live


def ring_with_secrets(state="in use", rounds=2):
    storage, owner, logs = using_the_ring(1, FragileStorage())
    for _ in range(rounds):
        tick(owner, 2)
        write_round(owner, logs, SECRET)
    if state == "unused":
        owner.close()
        owner = owner_with_ring(storage).open()
        tick(owner)
    assert has_secret(storage)
    return storage, owner, logs


@pytest.mark.parametrize("rounds", range(1, 9))
@pytest.mark.parametrize("state", ["in use", "unused"])
def test_a_quiet_node_wipes_its_ring_once_wherever_the_last_frame_lies(state, rounds):
    storage, owner, _ = ring_with_secrets(state, rounds)
    wipe(owner)
    assert not has_secret(storage)
    storage.calls.clear()
    wipe(owner, FIRST_WIPE_MS + WIPE_INTERVAL_MS)
    assert ("pwrite", RING) not in storage.calls


def test_new_entries_are_wiped_after_the_interval():
    storage, owner, logs = ring_with_secrets()
    wipe(owner)
    write_round(owner, logs, SECRET)
    wipe(owner, FIRST_WIPE_MS + WIPE_INTERVAL_MS - 1)
    assert has_secret(storage)
    wipe(owner, FIRST_WIPE_MS + WIPE_INTERVAL_MS)
    assert not has_secret(storage)


def test_a_wipe_proceeds_although_a_frame_is_being_written_at_each_tick():
    storage, owner, (log,) = using_the_ring(1, size_bytes=1 << 20)
    write_round(owner, [log], SECRET)
    wipe(owner, each_tick=lambda: append(log, [b"busy"]))
    assert not has_secret(storage)
    assert log.durable_end_offset == 2 + TICKS


@pytest.mark.sampled(2)
@pytest.mark.parametrize("seed", range(3))
@pytest.mark.parametrize("state", ["in use", "unused"])
def test_a_power_failure_at_any_step_of_a_wipe_loses_nothing(state, seed):
    for step in count():
        storage, owner, _ = ring_with_secrets(state)
        storage.changes_left, is_over = step, True
        try:
            wipe(owner)
        except PowerFailureError:
            is_over = False
        storage.changes_left = -1
        storage.crash(Random(1000 * seed + step))
        owner = owner_with_ring(storage).open()
        assert damaged(owner) == [], step
        assert values(owner) == [b"first", SECRET, SECRET], step
        if is_over:
            break
    assert step > 1
    assert not has_secret(storage)


def test_a_wipe_keeps_what_a_replay_needs_if_the_last_frame_is_damaged():
    storage, owner, _ = ring_with_secrets()

    def check():
        last = needed_frames(storage)[-1]
        flip_bit(storage, last.position + FRAME_HEAD_BYTES - 1)
        ring = read_ring(storage, RING)
        assert ring.damage is None
        assert ring.frames[0].sequence == last.sequence - 1
        flip_bit(storage, last.position + FRAME_HEAD_BYTES - 1)

    wipe(owner, each_tick=check)


def test_a_wiped_ring_without_headers_still_shows_its_entries():
    storage, owner, logs = using_the_ring(1, size_bytes=64 * BLOCK_BYTES)
    wipe(owner)
    write_round(owner, logs)
    HARMS["both headers"](storage)
    assert list(read_ring(storage, RING).uncertain) == [logs[0].key]


@pytest.mark.parametrize(("error", "fails"), [(errno.ENOSPC, False), (errno.EIO, True)])
def test_a_wipe_is_retried_on_a_full_disk_and_ends_on_a_failed_disk(error, fails):
    storage, owner, _ = ring_with_secrets()
    tick(owner, 10)
    storage.fail("pwrite", error, path=RING, times=2)
    wipe(owner)
    assert owner.directory.is_offline == fails
    assert has_secret(storage) == fails


@pytest.mark.parametrize("history", [History, RoughHistory])
@pytest.mark.parametrize("seeds", [range(3), pytest.param(range(3, 200), marks=pytest.mark.long)])
def test_no_history_with_constant_wipes_loses_a_record_or_brings_one_back(monkeypatch, history, seeds):
    steps, end_step = [], RedoLog._end_wipe_step
    monkeypatch.setattr(RedoLog, "_end_wipe_step", lambda *arguments: steps.append(end_step(*arguments)))
    monkeypatch.setattr("logstore.redo_keeper.FIRST_WIPE_MS", 0)
    monkeypatch.setattr("logstore.redo_keeper.WIPE_INTERVAL_MS", 0)
    monkeypatch.setattr("logstore.redo_keeper.RETRY_AFTER_TICKS", 0)
    for seed in seeds:
        history(seed).run()
    assert len(steps) > len(seeds)


def test_a_wiped_ring_that_loses_its_last_frames_is_damaged():
    storage, owner, _ = using_the_ring(1)
    wipe(owner)
    file = storage.file(RING)
    file.live[RING_START + BLOCK_BYTES :] = bytes(len(file.live) - RING_START - BLOCK_BYTES)
    file.sync()
    assert read_ring(storage, RING).damage is not None
