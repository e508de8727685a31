"""A seeded history of a compacted topic and of schedules, which fills the smallest of unequal disks."""

from random import Random

from tests.full_disks.harness.small_disks import MIB
from tests.schedules.sites import HOUR_S
from wire.errors import RefusedError

RESERVED_BYTES = 19 * MIB
"""Followers then stop at 18 MiB and compaction at 17 MiB, so that a few MiB of live keys are too large to copy."""
ROOM_BYTES = 9 * MIB
VALUE_BYTES = 250_000


class Table:
    """What one seed writes to the topic `t`, and the values that a reader of committed records must find."""

    def __init__(self, seed):
        self.random = Random(seed)
        self.nodes_count = 1 if seed % 3 == 0 else 3
        self.has_schedules = seed % 3 == 2
        self.values = {}
        self._count = 0
        self._schedule_ids = []

    async def write(self, disks, key, size_bytes):
        """Write a value, or a tombstone for the size 0. It may be in a transaction, which may abort."""
        self._count += 1
        value = (b"%d " % self._count).ljust(size_bytes) if size_bytes else None
        outcome = self.random.choice([None, "commit", "abort"])
        await disks.write([(key, value, (), 0)], producer_id=self._count if outcome else None)
        if outcome:
            await disks.end(self._count, commits=outcome == "commit")
        if outcome == "abort":
            if value is None:  # the keys must go, or the disk would stay full by right
                await self.write(disks, key, size_bytes)
        elif value is None:
            self.values.pop(key, None)
        else:
            self.values[key] = value

    async def bury_garbage(self, disks):
        """Write a segment of live keys that is too large to copy, and overwrite one key until the disk is full."""
        for number in range(20):
            await self.write(disks, b"live %d" % number, 10)
        while sum(map(len, self.values.values())) < 3 * MIB:
            await self.write(disks, b"large %d" % self._count, VALUE_BYTES)
        disks.log("t").roll()
        await self.write(disks, b"live 1", 0)
        await self.write(disks, b"live 2", 10)
        for _ in range(2 * ROOM_BYTES // VALUE_BYTES):
            try:
                await disks.write([(b"live 0", bytes(VALUE_BYTES), (), 0)])
            except RefusedError:
                return
            self.values[b"live 0"] = bytes(VALUE_BYTES)
        raise AssertionError("never refused")

    async def outgrow_and_shrink(self, disks):
        """Store more than the smallest disk takes, and then delete or cancel nearly all of it."""
        keys = [b"key %d" % number for number in range(ROOM_BYTES // VALUE_BYTES + 10)]
        for key in keys:
            if self.has_schedules and self.random.random() < 0.7:
                schedule = await disks.schedule("x" * VALUE_BYTES, key={"type": "STRING", "data": "k"}, delay_s=HOUR_S)
                self._schedule_ids.append(schedule["id"])
            else:
                await self.write(disks, key, VALUE_BYTES)
        for key in keys[2:]:
            await self.write(disks, key, 0)
        for schedule_id in self._schedule_ids:
            assert await disks.cancel(schedule_id)
