"""What every node does when another node dies, apart from the controller's fence and the quorum's election.

This part switches on the quorum's watch for the sign of death (`kraft/peers/deaths.py`), and wakes the requests that
wait for a new leader. It also says how long answers to Kafka clients should wait for a dead leader's successor.

Invariants: The watch begins only at a served metadata version, because before it a node may assume that no other node
leads while its session lasts (S24). A broker that returns from an early fence without a restart was alive all along.
Every node sees that in the image and then ignores that broker's signs of death for a while, so that the next controller
does not repeat the mistake (L3).
"""

import math
from typing import Final, NamedTuple

from broker.node_context import NodeContext
from metadata.delta import Delta
from metadata.image import Broker, Image

HOLD_S: Final = 0.7
"""How long after the loss of a link an answer may wait for the successor of that node."""
LISTED_S: Final = 3.0
"""How long a broker that was fenced early stays in the list of brokers that clients get.

If one answer both drops a broker and moves its partitions, librdkafka can pause for a second.
"""


class _EarlyFence(NamedTuple):
    broker_epoch: int
    seen_s: float


class Failover:
    """One node's view of the deaths of other nodes."""

    def __init__(self, node: NodeContext) -> None:
        self._node = node
        self._early_fences: dict[int, _EarlyFence] = {}
        self._leader_ids: tuple[int, set[int]] = (-1, set())
        """A cache for `_leads`: the index of an image, and the brokers that its partitions name as their leaders."""
        node.quorum.on_deaths_change(lambda _: node.leader_changes.ring())

    def on_image_change(self, image: Image, delta: Delta) -> None:
        node = self._node
        is_allowed = image.is_served and node.config.fast_failover_enable
        if is_allowed and (delta.metadata_version_changed or delta.changed_brokers):
            node.quorum.watch_for_deaths()
        for broker_id in delta.changed_brokers - {node.broker_id}:
            self._note_broker(broker_id, image.brokers.get(broker_id))
        if delta.changed_brokers or delta.changed_partitions:
            node.leader_changes.ring()

    def _note_broker(self, broker_id: int, broker: Broker | None) -> None:
        """Remember that a broker was fenced early, or notice that it has returned from that fence without a restart.

        Such a broker was alive, so the quorum then ignores its signs of death for a while (L3).
        """
        node = self._node
        fence = self._early_fences.pop(broker_id, None)
        if broker is None:
            return
        is_news = node.broker_epoch is not None  # a node that starts applies its log again, which may be weeks old
        if fence is not None and fence.broker_epoch != broker.epoch:
            fence = None
        if broker.is_fenced_early:
            seen_s = node.loop.time() if is_news else -math.inf
            self._early_fences[broker_id] = fence or _EarlyFence(broker.epoch, seen_s)
        elif fence is not None and is_news:
            node.quorum.doubt_death(broker_id)

    def lately_fenced_ids(self) -> list[int]:
        """Return the brokers that were fenced early within `LISTED_S`."""
        since_s = self._node.loop.time() - LISTED_S
        return [broker_id for broker_id, fence in self._early_fences.items() if fence.seen_s > since_s]

    def successor_wait_s(self) -> float:
        """Return how much longer an answer that names leaders should wait, because a leader may just have died."""
        since_s = self._node.loop.time() - HOLD_S
        unlinked = self._node.quorum.unlinked_since_s.items()
        waits_s = (at_s - since_s for broker_id, at_s in unlinked if at_s > since_s and self._leads(broker_id))
        return max(waits_s, default=0.0)

    async def wait_for_successors(self) -> None:
        """Wait until a leader whose link has closed is replaced or linked again, but for `HOLD_S` at most."""
        while (wait_s := self.successor_wait_s()) > 0:
            await self._node.leader_changes.sleep(max(wait_s, 0.001))

    def _leads(self, broker_id: int) -> bool:
        """Whether some partition still names the broker as its leader, even if the broker is fenced already."""
        image = self._node.image
        if self._leader_ids[0] != image.applied_index:
            leader_ids = {partition.leader for topic in image.topics.values() for partition in topic.partitions}
            self._leader_ids = image.applied_index, leader_ids
        return broker_id in self._leader_ids[1]
