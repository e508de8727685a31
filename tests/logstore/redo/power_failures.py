"""Logs whose latest records are only in the redo log, and what a power failure and other harms leave of them."""

from random import Random

from logstore.redo.frames import BLOCK_BYTES, FRAME_HEAD_BYTES, RING_START
from tests.logstore.harness.owner import TOPIC_ID, append, read_all
from tests.logstore.harness.simulated_storage import SimulatedStorage
from tests.logstore.redo.rings import RING, flip_bit, needed_frames, owner_with_ring, tick


def using_the_ring(count=3, storage=None, **options):
    """An owner whose logs have one synced record each, and whose ring is in use."""
    storage = storage or SimulatedStorage()
    owner = owner_with_ring(storage, **options).open()
    logs = [owner.log(partition) for partition in range(count)]
    write_round(owner, logs, b"first")
    tick(owner)
    assert owner.directory.redo.usage[1]
    return storage, owner, logs


def write_round(owner, logs, value=b"value"):
    for log in logs:
        append(log, [value])
    owner.settle()
    assert all(log.durable_end_offset == log.log_end_offset for log in logs)


def lose_all_unsynced(storage):
    for path in storage.paths(".log"):
        storage.file(path).pending.clear()
    storage.crash(Random(0))


def after_a_power_failure(count=3):
    """A disk whose logs have three records each, of which the last two are only in the ring."""
    storage, owner, logs = using_the_ring(count)
    write_round(owner, logs, b"second")
    write_round(owner, logs, b"third")
    lose_all_unsynced(storage)
    return storage


def values(owner, partition=0):
    return [value for _, value in read_all(owner.directory.logs[TOPIC_ID, partition])]


def damaged(owner):
    return sorted(log.partition for log in owner.directory.logs.values() if log.damaged_from is not None)


def shorten_ring(storage):
    del storage.file(RING).live[RING_START + 3 * BLOCK_BYTES :]
    storage.file(RING).sync()


def zero_frames(storage):
    file = storage.file(RING)
    file.live[RING_START:] = bytes(len(file.live) - RING_START)
    file.sync()


HARMS = {
    "missing": lambda storage: storage.unlink(RING),
    "both headers": lambda storage: [flip_bit(storage, position) for position in (9, BLOCK_BYTES + 9)],
    "a frame": lambda storage: flip_bit(storage, needed_frames(storage)[-2].position + FRAME_HEAD_BYTES),
    "cut short": shorten_ring,
    "all frames": zero_frames,
}
