"""Measures how many seconds each follower is behind this broker, and names a follower that writes wait for.

A follower's lag is the age of the oldest record that it lacks. Once a second, this part notes the log end of each
partition with a follower that is behind, so writes pay nothing, and a lag is up to a second too low. The time since a
follower has last caught up would not do: it is seconds for an idle follower, and grows for a follower that keeps up.
"""

import asyncio
from bisect import bisect_right
from collections import defaultdict
from math import inf
from typing import Final

from broker.health.conditions import Condition, Finding
from broker.health.spell import WINDOW_S, Spell
from broker.node_context import NodeContext
from broker.steps import Pace
from metadata.broker_reports import NO_TROUBLES, ClusterTroubles

SLOW_LAG_S: Final = 1.5
"""An in-sync follower is slow if it lacks a record that was noted this long ago, which is two samples."""
REPORTED_AFTER_S: Final = 5.0
"""How long a follower must stay slow. A dead or unreachable follower leaves the in-sync replicas sooner."""
LINK_BLAMED_AFTER_S: Final = 15.0
"""By this time the follower would have reported a slow disk (`broker/disks/sync_times.py`)."""
SAMPLED_AT_ONCE: Final = 100
ENDS_MAX: Final = 64
"""When a partition has more noted log ends, one is dropped. A lag of minutes is then up to a fifth too low."""


class FollowerLag:
    """The lag of the followers of all partitions that this broker leads."""

    def __init__(self, node: NodeContext) -> None:
        self.lags_s: dict[tuple[int, bool], float] = {}
        """The largest lag of a broker's replicas, by its id and by whether they are in sync. A missing lag is 0."""
        self._node = node
        self._troubles = NO_TROUBLES
        self._ends: dict[object, list[tuple[int, float]]] = {}
        """For each replica, the log ends that some follower has not reached, with the times when they were noted."""
        self._spells = defaultdict[int, Spell](Spell)
        self._slow_lags_s: dict[int, float] = {}

    def on_troubles(self, troubles: ClusterTroubles) -> None:
        self._troubles = troubles

    async def run(self) -> None:
        """Sample the lags until cancelled."""
        while True:
            await asyncio.sleep(WINDOW_S)
            await self._sample()
            for (broker_id, is_in_sync), lag_s in self.lags_s.items():
                if is_in_sync and lag_s >= SLOW_LAG_S:
                    self._spells[broker_id].on_seen(self._node.loop.time())
                    self._slow_lags_s[broker_id] = lag_s

    async def _sample(self) -> None:
        earlier, self._ends = self._ends, {}
        lags_s = dict[tuple[int, bool], float]()
        pace = Pace()
        for number, replica in enumerate(self._node.replicas()):
            if not number % SAMPLED_AT_ONCE:
                await pace.pause_if_due()
            if not (behind := replica.followers_behind()):
                continue
            now_s = self._node.loop.time()
            key = replica, replica.leader_epoch
            ends = self._ends[key] = earlier.get(key, [])
            if len(ends) == ENDS_MAX:
                _drop_closest(ends, now_s)
            if not ends or ends[-1][0] < replica.log.log_end_offset:
                ends.append((replica.log.log_end_offset, now_s))
            del ends[: bisect_right(ends, (min(behind.values()), inf))]
            for broker_id, end_offset in behind.items():
                _, noted_s = ends[bisect_right(ends, (end_offset, inf))]
                follower = broker_id, replica.waits_for(broker_id)
                lags_s[follower] = max(lags_s.get(follower, 0.0), now_s - noted_s)
        self.lags_s = lags_s

    def findings(self) -> list[Finding]:
        """Return a reason for each slow follower. Without a controller, a dead follower would look slow too."""
        node = self._node
        return [
            Finding(
                Condition.FOLLOWER_SLOW,
                f"writes with acks=all on node {node.broker_id} wait {self._slow_lags_s[broker_id]:.0f} s for node "
                f"{broker_id}{self._cause(broker_id)}",
            )
            for broker_id, spell in sorted(self._spells.items())
            if spell.has_lasted(REPORTED_AFTER_S, node.loop.time()) and not node.is_controller_unreachable
        ]

    def _cause(self, broker_id: int) -> str:
        node = self._node
        troubles = self._troubles
        if any(disk.is_slow and disk.broker_id == broker_id for disk in troubles.disk_speeds or ()):
            return ", whose disk is slow: take other load off that disk, or replace it"
        for busy_id in (broker_id, node.broker_id):
            if busy_id in (troubles.busy or ()):
                return f", and the core of node {busy_id} is full: give that node more CPU time, or fewer partitions"
        # A lag that is older than the spell is of a replica that gets nothing at all, which no slow link explains.
        lasted_s = max(LINK_BLAMED_AFTER_S, self._slow_lags_s[broker_id])
        is_known_well = broker_id not in (*troubles.hanging, *(troubles.unreported or ())) and self._spells[
            broker_id
        ].has_lasted(lasted_s, node.loop.time())
        if not is_known_well:
            return ": check its log, its disk, its CPU and its network"
        return (
            ", which reports no slow disk or full core, so probably the link between them is too slow: add bandwidth "
            "or write less, and on a long link add partitions or raise replica.fetch.max.bytes"
        )


def _drop_closest(ends: list[tuple[int, float]], now_s: float) -> None:
    """Drop the log end whose neighbours are closest to each other for its age, so that all ages keep some."""
    del ends[min(range(1, len(ends) - 1), key=lambda at: (ends[at + 1][1] - ends[at - 1][1]) / (now_s - ends[at][1]))]
