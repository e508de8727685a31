"""A producer that knows only one node: a leader whose link to the controller is blocked, and no other link.

Another broker becomes leader of its partitions. The old one must redirect its clients soon, before the link heals (L1).
"""

import asyncio
from collections.abc import Iterator
from typing import TYPE_CHECKING, Final

from broker.replication.leader import FOLLOWER_AWAY_MS
from tests.simulation.harness.checkers.watch import TOPIC
from tests.simulation.harness.clients.clients import PRODUCE_TIMEOUT_S, Producer
from tests.simulation.harness.machines.process import SESSION_TIMEOUT_MS
from wire.messages import ApiKey
from wire.messages.metadata import MetadataRequest, MetadataRequestTopic

if TYPE_CHECKING:
    from tests.simulation.harness.machines.cluster import SimulatedCluster

METADATA_VERSION: Final = 12
PAUSE_S: Final = 0.05
NEXT_LEADER_WITHIN_S: Final = (SESSION_TIMEOUT_MS + FOLLOWER_AWAY_MS) / 1000 + PRODUCE_TIMEOUT_S + 1.0
"""By then the node knows the new leaders, and has answered the requests it had accepted."""


class BoundProducer(Producer):
    """Writes to the leader that its node names; if a node refuses a batch, it asks that one for the leader."""

    def __init__(
        self, cluster: "SimulatedCluster", number: int, partition: int, values: Iterator[int], *, node_id: int
    ) -> None:
        super().__init__(cluster, number, partition, values, idempotent=False)
        self.has_found_next_leader = False
        self._node_id = node_id
        self._leader = node_id

    def leader_of(self, partition: int) -> int:
        """The leader according to the nodes."""
        del partition
        return self._leader

    async def send(self) -> None:
        """Send until another node has acknowledged a batch."""
        asked = self._node_id
        while not self.has_found_next_leader:
            leader = await self._named_by(asked)
            asked = self._node_id
            # A deletion that the nemesis has asked for may arrive late, after which the topic has another id.
            if leader != -1 and (topic := self.cluster.topic) is not None:
                self._leader = leader
                acknowledged = self.outcomes["ok"]
                await self._send([self._batch(topic.topic_id)])
                if self.outcomes["ok"] == acknowledged:
                    asked = leader
                else:
                    self.has_found_next_leader = leader != self._node_id
            await asyncio.sleep(PAUSE_S)  # sleeps: virtual time

    async def _named_by(self, node_id: int) -> int:
        """The partition's leader according to this node; -1 if there is none, or no answer."""
        request = MetadataRequest(topics=[MetadataRequestTopic(name=TOPIC)], allow_auto_topic_creation=False)
        try:
            answer = await self.ask(node_id, ApiKey.METADATA, METADATA_VERSION, request)
        except OSError:
            return -1
        (topic,) = answer.topics
        return next((int(one.leader_id) for one in topic.partitions if one.partition_index == self._partition), -1)
