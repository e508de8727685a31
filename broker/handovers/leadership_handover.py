"""Hands this broker's leaderships to other replicas: before it stops, when clients wait, or when it is unfit.

First, partitions that another replica can lead refuse writes, and writes in progress are answered. Then the controller
elects the others. So the next leader has all acknowledged records, also with acks=1, and no outcome is unknown. The
wait is bounded, since an in-sync replica may be silent. Partitions without another possible leader stay.

A broker that stops while Kafka clients are connected takes these steps (decision 0011):

1. Its clients pause, so that none is refused while a node still names this broker as leader or coordinator.
2. It hands over, and waits until every broker in service has applied the elections.
3. Its clients go on. They are refused now, and every node names the successors.
4. It stays listed in Metadata for `GRACE_S`: clients forget a coordinator only if it refuses them.
5. The controller fences it.
"""

import asyncio
from collections.abc import Mapping, Sequence
from typing import Final

from broker.controller.heartbeats import Heartbeats
from broker.errors import OutcomeUnknownError
from broker.event_log import logger
from broker.node_context import NodeContext
from broker.reconciler import Reconciler
from broker.replication.replica import Replica
from metadata.bounds import MAX_CHANGES_PER_COMMAND
from metadata.requests import ElectLeadersRequest, PartitionName
from runtime.background.backoff import poll_until
from wire.errors import RefusedError

SHUTDOWN_HANDOVER_S: Final = 6.0
"""The longest time that all steps of a handover before a stop may take together."""
HOLD_S: Final = 1.0
"""The longest wait for the in-sync replicas to get the writes that are under way."""
PAUSE_S: Final = 2.0
"""The longest pause of the clients during a stop. The controller or another broker may be slow or gone."""
GRACE_S: Final = 1.0
"""How long a stopping broker stays listed after its handover, so that it can refuse its former clients.

It is twice the 0.5 s after which librdkafka repeats a request to a group's coordinator.
"""
POLL_S: Final = 0.02
ELECTION_TIMEOUT_S: Final = 10.0


class LeadershipHandover:
    """Gives this broker's leaderships to other replicas, after it has answered the writes under way."""

    def __init__(self, node: NodeContext, reconciler: Reconciler) -> None:
        self._reconciler = reconciler
        self._node = node
        self._log = logger()

    async def before_stop(self, heartbeats: Heartbeats) -> None:
        """Hand all leaderships over before the broker stops, in the steps that the module's docstring lists.

        Give up after `SHUTDOWN_HANDOVER_S`, or when the quorum has no leader.
        """
        began_s = asyncio.get_running_loop().time()

        def is_over() -> bool:
            return heartbeats.may_shut_down.is_set() or self._controller_id is None

        clients = self._node.listeners.client_pause
        if clients is not None and clients.are_connected() and self._hold_for_stop():
            clients.pause()
            try:
                await self._move_leaderships(heartbeats, deadline_s=began_s + PAUSE_S)
            finally:
                clients.resume()
            grace_deadline_s = asyncio.get_running_loop().time() + GRACE_S
            await poll_until(lambda: is_over() or not clients.are_connected(), POLL_S, deadline_s=grace_deadline_s)
        else:
            await self._quiesce()
        heartbeats.request_shutdown(delays_fence=False)
        await poll_until(is_over, POLL_S, deadline_s=began_s + SHUTDOWN_HANDOVER_S)
        if not heartbeats.may_shut_down.is_set():
            self._log.warning(
                "stopping before the controller has moved all leaderships", controller=self._controller_id
            )

    @property
    def _controller_id(self) -> int | None:
        return self._node.quorum.leader_id

    async def _move_leaderships(self, heartbeats: Heartbeats, *, deadline_s: float) -> None:
        """Have the controller move the leaderships, and wait until all brokers in service know the new leaders."""
        await self._quiesce()
        heartbeats.request_shutdown(delays_fence=True)
        await poll_until(
            lambda: self._controller_id is None or not self._hold_for_stop(), POLL_S, deadline_s=deadline_s
        )
        index = self._node.image.applied_index

        def is_known_to_all() -> bool:
            return heartbeats.may_shut_down.is_set() or heartbeats.applied_by_all >= index

        await poll_until(lambda: self._controller_id is None or is_known_to_all(), POLL_S, deadline_s=deadline_s)

    def _hold_for_stop(self) -> list[Replica]:
        """Refuse writes to the partitions that others can lead, and return their replicas. This hold is never ended."""
        held = self._reconciler.replaceable_leaders()
        for replica in held:
            replica.hold_writes(self)
        return held

    async def _quiesce(self) -> None:
        """Refuse writes to the partitions that others can lead, and wait until their earlier writes are replicated."""
        await wait_until_replicated(self._hold_for_stop())

    async def relieve(self) -> None:
        """Have other brokers elected for this broker's partitions, because it is overloaded and its clients wait."""
        moved = await self.transfer({None: self._reconciler.replaceable_leaders()})
        self._log.warning("requests wait: leaderships handed over", partitions=moved)

    async def transfer(
        self, by_successor: Mapping[int | None, Sequence[Replica]], *, awaits_followers: bool = True
    ) -> int:
        """Hand these partitions to their successors, and return how many of them have moved.

        A key of None lets the controller choose the successor. The partitions refuse writes during the handover. A
        partition that has not moved accepts them again, unless another handover holds it too. Without
        `awaits_followers` the writes under way are not awaited, which is right if no follower can fetch them.
        """
        held = [replica for replicas in by_successor.values() for replica in replicas]
        holder = object()
        for replica in held:
            replica.hold_writes(holder)
        try:
            if awaits_followers:
                await wait_until_replicated(held)
            try:
                for successor, replicas in by_successor.items():
                    for start in range(0, len(replicas), MAX_CHANGES_PER_COMMAND):
                        some = [replica.key for replica in replicas[start : start + MAX_CHANGES_PER_COMMAND]]
                        names = tuple(
                            PartitionName(topic_id=topic_id, partition=partition) for topic_id, partition in some
                        )
                        request = ElectLeadersRequest(partitions=names, election="DESIGNATED", leader=successor)
                        await self._node.admin(request, timeout_s=ELECTION_TIMEOUT_S)
            except (RefusedError, OutcomeUnknownError) as error:
                self._log.warning("leaderships not handed over", reason=error.message)
            await self._reconciler.wait_until_idle()  # else a replica about to resign would take writes again
        finally:
            for replica in held:
                replica.resume_writes(holder)
        return sum(not replica.is_leader for replica in held)


async def wait_until_replicated(held: Sequence[Replica]) -> None:
    """Return when the in-sync replicas have all writes of these leaders, or after `HOLD_S`."""

    def is_replicated() -> bool:
        return not any(each.is_leader and each.high_watermark < each.log.log_end_offset for each in held)

    if not await poll_until(is_replicated, POLL_S, deadline_s=asyncio.get_running_loop().time() + HOLD_S):
        logger().warning("handing over leaderships with writes under way")
