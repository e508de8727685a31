"""Names the followers that have deleted records which this leader's retention keeps (S34).

Followers adopt their leader's start, so all replicas delete those records once such a follower leads. A follower that
has only been quicker to delete expired records is not named. That is usual on a nearly full disk.

The leader may instead have missed a trim (S36). Nothing stores why a start has moved, so only an operator can tell.
"""

import asyncio
from collections import defaultdict
from functools import partial
from typing import Final, NamedTuple

from broker.clock_check import NOTHING_IS_OLD_MS
from broker.health.conditions import Condition, Finding
from broker.node_context import NodeContext
from broker.replication.replica import Replica
from broker.steps import Pace
from logstore.shortening import is_retained
from wire.errors import RefusedError

SEARCH_INTERVAL_S: Final = 10.0


class _Lack(NamedTuple):
    """The offsets [offset, next_offset) of a partition, which its leader has and a follower lacks."""

    partition_name: str
    offset: int
    next_offset: int


class LaterStarts:
    """A source of findings for `Reporter`. Start `run` as a task."""

    def __init__(self, node: NodeContext) -> None:
        self._node = node
        self._found: list[Finding] = []

    def findings(self) -> list[Finding]:
        """Return one notice for each broker that the last search has found."""
        return self._found

    async def run(self) -> None:
        """Search the partitions that this broker leads, until cancelled."""
        while True:
            await asyncio.sleep(SEARCH_INTERVAL_S)
            lacks = await self._search()
            self._found = [_notice(broker_id, lacks[broker_id]) for broker_id in sorted(lacks)]

    async def _search(self) -> dict[int, list[_Lack]]:
        lacks = defaultdict[int, list[_Lack]](list)
        pace = Pace()
        for replica in self._node.replicas():
            log = replica.log
            if not replica.is_leader or log.config.is_tiered:  # the metadata has a tiered partition's start
                continue
            for follower in replica.follower_states():
                start_offset = follower.log_start_offset
                if start_offset > log.log_start_offset and await self._keeps(replica, start_offset - 1):
                    lacks[follower.broker_id].append(_Lack(log.name, log.log_start_offset, start_offset))
            await pace.pause_if_due()
        return lacks

    async def _keeps(self, replica: Replica, offset: int) -> bool:
        now_ms = self._node.clock_check.deletion_ms()
        if now_ms == NOTHING_IS_OLD_MS:
            return False  # this clock can't tell what has expired
        try:
            return await replica.read_when_cached(partial(is_retained, replica.log, offset, now_ms))
        except RefusedError:
            return False  # the next search tries again


def _notice(broker_id: int, lacks: list[_Lack]) -> Finding:
    first = min(lacks)
    others = f" (and records of {len(lacks) - 1} more)" if len(lacks) > 1 else ""
    return Finding(
        Condition.FOLLOWER_STARTS_LATER,
        f"node {broker_id} has deleted offsets {first.offset} to {first.next_offset - 1} of partition "
        f"{first.partition_name}{others}, which the leader keeps, and all replicas delete them when that node leads. "
        "If someone has ordered that trim, repeat it, and otherwise copy the records again: "
        "`kraft log verify --replicas` has the steps",
    )
