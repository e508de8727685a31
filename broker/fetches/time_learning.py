"""Walks through the new records of large logs in the background, and stores their times in `time-stretches`.

The first read of a range of time then need not walk through all later records. Each replica has its own file, so a new
leader learns its log again. Records that are only in remote storage are not downloaded for this.
"""

import asyncio
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from broker.fetches.time_spans import Scan, TimeRange
from broker.node_context import NodeContext
from broker.replication.replica import Replica
from broker.steps import Pace
from logstore.time_stretches import STRETCH_BYTES
from wire.errors import RefusedError

if TYPE_CHECKING:
    from uuid import UUID

POLL_INTERVAL_S: Final = 10.0
GROWTH_BYTES: Final = 32 << 20
"""How much a log grows between two walks. A read walks through a smaller log itself."""
PAUSE_FACTOR: Final = 50
"""The pause after a step, as a multiple of the step's time. So the walks take at most 2 % of a core and a disk."""
NO_TIME: Final = TimeRange(0, 0)


class TimeLearning:
    def __init__(self, node: NodeContext) -> None:
        self._node = node
        self._walked: dict[tuple[UUID, int], tuple[int, int]] = {}
        """The result of `_growth_of` for each log at its last walk."""

    async def run(self) -> None:
        while True:
            await asyncio.sleep(POLL_INTERVAL_S)
            await self.learn()

    async def learn(self) -> None:
        walked = {}
        pace = Pace()
        for replica in self._node.replicas():
            await pace.pause_if_due()
            if replica.is_leader and replica.log.size_bytes >= GROWTH_BYTES:
                walked[replica.key] = _growth_of(replica)
                if walked[replica.key] != self._walked.get(replica.key):
                    with suppress(RefusedError):  # a read learns what is left
                        await self._walk(replica)
        self._walked = walked

    async def _walk(self, replica: Replica) -> None:
        now_s = self._node.loop.time
        offset = 0
        end_offset = replica.high_watermark
        while offset < end_offset:
            began_s = now_s()
            # Each step has its own scan, because reads may have stored what they have learned during the pause.
            scan = Scan(replica, max(offset, replica.log.log_start_offset), NO_TIME)
            while scan.offset < end_offset and scan.scanned_bytes < STRETCH_BYTES and scan.span is None:
                await scan.step()
            scan.known.store()
            offset = scan.offset
            await asyncio.sleep(PAUSE_FACTOR * (now_s() - began_s))


def _growth_of(replica: Replica) -> tuple[int, int]:
    """Return a value that changes whenever the log gets a new segment, or that segment has grown by `GROWTH_BYTES`."""
    active = replica.log.segments[-1]
    return active.base_offset, active.size_bytes // GROWTH_BYTES
