"""Hands this broker's leaderships to other in-sync replicas: before it stops, when clients wait, or a disk is full.

First, partitions that another replica can lead refuse writes, and writes in progress are answered. Then the controller
elects the others. So the next leader has all acknowledged records, also with acks=1, and no outcome is unknown. The
wait is bounded, since an in-sync replica may be silent. Partitions without another possible leader stay.
"""

import asyncio
from collections.abc import Callable, Mapping, Sequence
from typing import Final

from broker.controller.heartbeats import Heartbeats
from broker.controller.producer_ids import Admin
from broker.errors import OutcomeUnknownError
from broker.event_log import logger
from broker.reconciler import Reconciler
from broker.replication.replica import Replica
from metadata.bounds import MAX_CHANGES_PER_COMMAND
from metadata.requests import ElectLeadersRequest, PartitionName
from wire.errors import RefusedError

SHUTDOWN_HANDOVER_S: Final = 5.0
HOLD_S: Final = 1.0
POLL_S: Final = 0.02
ELECTION_TIMEOUT_S: Final = 10.0


class LeadershipHandover:
    """The handover of one broker."""

    def __init__(self, reconciler: Reconciler, *, admin: Admin) -> None:
        self._reconciler = reconciler
        self._admin = admin
        self._is_for_good = False
        self._log = logger()

    async def before_stop(self, heartbeats: Heartbeats, *, controller_id: Callable[[], int | None]) -> None:
        """Refuse writes that another broker could take, and let the controller elect the others, for a while."""
        self._is_for_good = True
        await self._quiesce()
        heartbeats.request_shutdown()
        loop = asyncio.get_running_loop()
        until_s = loop.time() + SHUTDOWN_HANDOVER_S
        while not heartbeats.may_shut_down.is_set():
            if controller_id() is None or loop.time() > until_s:
                self._log.warning(
                    "stopping before the controller has moved all leaderships", controller=controller_id()
                )
                return
            await asyncio.sleep(POLL_S)

    async def _quiesce(self) -> None:
        """Refuse writes where others can lead; return when the in-sync replicas have all earlier writes."""
        await self._wait_until_replicated(self._reconciler.hold_writes())

    async def _wait_until_replicated(self, held: Sequence[Replica]) -> None:
        loop = asyncio.get_running_loop()
        until_s = loop.time() + HOLD_S
        while any(one.is_leader and one.high_watermark < one.log.log_end_offset for one in held):
            if loop.time() > until_s:
                self._log.warning("handing over leaderships with writes under way")
                break
            await asyncio.sleep(POLL_S)

    async def relieve(self) -> None:
        """Have others elected while clients wait here."""
        moved = await self.transfer({None: self._reconciler.hold_writes()})
        self._log.warning("requests wait: leaderships handed over", partitions=moved)

    async def transfer(self, by_successor: Mapping[int | None, Sequence[Replica]]) -> int:
        """Have these brokers elected, or any for None; returns how many partitions moved. The others stay here."""
        held = [replica for replicas in by_successor.values() for replica in replicas]
        for replica in held:
            replica.hold_writes()
        await self._wait_until_replicated(held)
        try:
            for successor, replicas in by_successor.items():
                for start in range(0, len(replicas), MAX_CHANGES_PER_COMMAND):
                    some = [replica.key for replica in replicas[start : start + MAX_CHANGES_PER_COMMAND]]
                    names = tuple(PartitionName(topic_id=topic_id, partition=partition) for topic_id, partition in some)
                    request = ElectLeadersRequest(partitions=names, election="DESIGNATED", leader=successor)
                    await self._admin(request, timeout_s=ELECTION_TIMEOUT_S)
        except (RefusedError, OutcomeUnknownError) as error:
            self._log.warning("leaderships not handed over", reason=error.message)
        await self._reconciler.wait_until_idle()  # else a replica about to resign would take writes again
        for replica in () if self._is_for_good else held:
            replica.resume_writes()
        return sum(not replica.is_leader for replica in held)
