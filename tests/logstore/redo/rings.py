"""A log directory whose redo log is in use, and what tests do to the file."""

from collections import Counter
from functools import partial
from random import Random

from logstore.redo.ring_reader import read_ring
from logstore.redo_keeper import FILE_NAME, IDENTITY_FILE, RedoSettings
from logstore.storage import replace_file
from tests.logstore.harness.owner import Owner

RING = f"data/{FILE_NAME}"
IDENTITY = b"# Identity\nversion=1\nnode.id=1\n"
SMALL_RING_BYTES = 64 << 10


def owner_with_ring(storage, path="data", *, size_bytes=SMALL_RING_BYTES, write_queue=None, random=None, **options):
    """An owner of a formatted directory, which takes the ring into use at the first tick after an append."""
    if storage.status(f"{path}/{IDENTITY_FILE}") is None:
        if storage.status(path) is None:
            storage.make_directory(path)
            storage.fsync_directory(path.rpartition("/")[0] or ".")
        replace_file(storage, f"{path}/{IDENTITY_FILE}", IDENTITY)
    salts = random or Random()
    settings = RedoSettings(size_bytes, lambda: salts.randbytes(8), write_queue)
    return options.pop("owner_class", Owner)(storage, path, redo=settings, **options)


def give_rings(monkeypatch, module_name):
    """Give each `Owner` of a module a ring that is in use from the start. Return counts of what the rings do.

    The recovery points then lag behind the acknowledged records and the high watermarks.
    """
    seen = Counter()

    class RingOwner(Owner):
        settles = 0

        def open(self, config=None):
            self.directory._disk.small_appends = 1
            super().open(config)
            seen["replayed"] += self.directory.redo.replayed.size_bytes > 0
            self.directory.redo.tick()
            self.settle()
            return self

        def close(self):
            # A node ends its ticks before it closes a directory. A later tick would take the ring into use again.
            self.directory.redo.tick = lambda: None
            super().close()

        def settle(self):
            self.settles += 1
            if self.settles % 2 == 0:
                self.directory.redo.tick()
            super().settle()
            seen["lagging"] += any(log.synced_end_offset < log.high_watermark for log in self.directory.logs.values())

    monkeypatch.setattr(f"{module_name}.Owner", partial(owner_with_ring, owner_class=RingOwner, random=Random(0)))
    return seen


def tick(owner, times=1):
    for _ in range(times):
        owner.directory.tick(0)
        owner.settle()


def needed_frames(storage):
    """The intact frames that a replay reads, oldest first."""
    return read_ring(storage, RING).frames[::-1]


def flip_bit(storage, position, path=RING):
    file = storage.file(path)
    file.live[position] ^= 1
    file.sync()
