"""Keeps the records of one delivery in memory only while the node's budget for due schedules counts them.

A delivery that has to wait drops its records, so that an unavailable topic can't use up that budget. It reads them
again when it continues. They are unchanged then, because the delivery holds its schedules.
"""

import asyncio
from contextlib import suppress
from typing import Final, NamedTuple
from uuid import UUID

from archive.schedules import Schedule
from broker.coordination.copy_budget import Claim, CopyBudget
from broker.schedules.log_reading import RecordReader
from broker.schedules.record_checks import batch_bytes_of
from broker.schedules.shard import ScheduleShard
from broker.schedules.timing import Occurrence
from broker.steps import Pace
from wire.errors import RefusedError

REPAIR_POLL_S: Final = 0.5
SCHEDULE_BYTES: Final = 500
"""About what a schedule takes in memory besides its record."""


class Due(NamedTuple):
    """What a delivery knows of a schedule without its record."""

    digest: bytes
    when: Occurrence
    may_move: bool = False
    """Whether the record may go to any partition."""


class DueRecords:
    """The schedules of one delivery. Its owner calls `drop` at the end."""

    def __init__(self, shard: ScheduleShard, budget: CopyBudget, topic_id: UUID) -> None:
        self.due: list[Due] = []
        self.schedules: dict[bytes, Schedule] = {}
        """The schedules by their digests. It is empty from `drop` until `load`."""
        self._shard = shard
        self._budget = budget
        self._topic_id = topic_id
        self._claim: Claim | None = None

    def claim(self) -> None:
        """Count `schedules`, which the running task has read within `CopyBudget.reading`."""
        size_bytes = sum(map(batch_bytes_of, self.schedules.values())) + SCHEDULE_BYTES * len(self.schedules)
        self._claim = self._budget.claim(self._topic_id, size_bytes)

    def drop(self, _: object = None) -> None:
        if self._claim is not None:
            self._claim.release()
        self._claim = None
        self.schedules = {}

    async def load(self) -> None:
        """Read the schedules unless they are in memory. A damaged one is left out, and the next round reports it."""
        if self._claim is not None:
            return
        async with self._budget.reading(self._topic_id):
            reader = RecordReader(self._shard.replica)
            pace = Pace()
            for due in self.due:
                entry = self._shard.core.entry(self._topic_id, due.digest)
                assert entry is not None, "the schedule is held"
                with suppress(RefusedError):
                    self.schedules[due.digest] = reader.read(entry.offset, Schedule)
                await pace.pause_if_due()
            self.claim()

    async def load_repaired(self) -> None:
        """Do `load`, but wait for damaged schedules that another replica may still repair (S18)."""
        await self.load()
        while any(self._awaits_repair(due.digest) for due in self.due if due.digest not in self.schedules):
            self.drop()
            await asyncio.sleep(REPAIR_POLL_S)
            await self.load()

    def _awaits_repair(self, digest: bytes) -> bool:
        entry = self._shard.core.entry(self._topic_id, digest)
        return entry is not None and self._shard.replica.log.awaits_repair(entry.offset)
