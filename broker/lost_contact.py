"""What a node does for its clients while it has no contact with the controller (L6).

The node may be isolated from the others, which have then replaced it. Or the others may be down, so that it is the only
node that has the records. It can't distinguish these cases, because a firewall looks like a dead machine. So it does
what is right in both:

- A leader that is *isolated* (`replication/write_admission.py`) still serves its committed records, but refuses
  everything else with errors that make clients look for another node. This part ends the requests that already wait.
- A follower sends its consumers to the leader (S31).
- Its image is getting old, so it can only guess who leads. A wrong guess must not last, because librdkafka keeps asking
  the node with which it has spoken last. So it names the possible leaders in rotation, and itself every second period,
  for the readers that have no other node.
- When the controller is *unreachable*, no request waits for a new leader, because the node would never learn of one.
"""

import asyncio
from collections.abc import Callable
from typing import Final

from broker.controller.controller_session import ControllerSession
from broker.node_context import NodeContext
from metadata.deciding.elections import next_leader
from metadata.image import Broker, Image, Topic
from wire.errors import RefusedError

POLL_INTERVAL_S: Final = 0.25
CONTROLLER_UNREACHABLE_MS: Final = 2_000
"""How long after the end of its session a node takes the controller for unreachable. An election takes less time."""
GUESS_PERIOD_MS: Final = 2_000
"""How long the node names the same leader. Kafka's clients ask about once a second while they don't reach a leader."""


class LostContact:
    """Redirects this node's clients. Use it on the node's loop."""

    def __init__(self, node: NodeContext, session: ControllerSession, redirect_waiting: Callable[[], None]) -> None:
        """`redirect_waiting` refuses the requests that wait at the coordinators and queues of isolated leaders."""
        self._node = node
        self._session = session
        self._redirect_waiting = redirect_waiting
        self._is_silent = asyncio.Event()

    def on_silence(self) -> None:
        """Note that the session with the controller has ended."""
        self._is_silent.set()

    async def run(self) -> None:
        """While the session is over, end the waits at each follower, and at each leader as soon as it is isolated."""
        while True:
            await self._is_silent.wait()
            for replica in self._node.replicas():
                replica.wake_follower_readers()
            known: set[object] = set()
            while self._overdue_ms() >= 0:
                isolated = [replica for replica in self._node.replicas() if replica.is_isolated]
                if news := [replica for replica in isolated if replica not in known]:
                    for replica in news:
                        replica.end_waits()
                    self._redirect_waiting()
                known = set(isolated)
                await asyncio.sleep(POLL_INTERVAL_S)
            self._is_silent.clear()

    def _overdue_ms(self) -> float:
        return self._session.overdue_ms(self._node.clock.monotonic_ms())

    @property
    def is_controller_unreachable(self) -> bool:
        """Whether the controller has been silent for so long that a request should not wait for news from it."""
        return self._overdue_ms() >= CONTROLLER_UNREACHABLE_MS

    def is_beyond_reach(self, broker_id: int) -> bool:
        """Whether the controller is unreachable and that other node has no link to this one, so asking it is futile."""
        node = self._node
        return (
            broker_id != node.broker_id
            and self.is_controller_unreachable
            and broker_id not in node.quorum.connected_ids
        )

    # ---- who leads

    def presumed_leader(self, image: Image, topic: Topic, partition: int) -> Broker | None:
        """Return the leader in the image, or its likely successor if that leader is this broker and is isolated."""
        leader = image.leader_of(topic, partition)
        if leader is None or not self._is_isolated(leader, topic, partition):
            return leader
        return next_leader(topic.partitions[partition], image.brokers)

    def leader_to_name(self, image: Image, topic: Topic, partition: int, *, serves_readers: bool) -> Broker | None:
        """Return the broker that Kafka clients should ask for this partition, or None.

        That is the leader in the image, unless this node can't know whether that broker still leads. Then the presumed
        leader and the other replicas rotate. With `serves_readers`, an isolated leader is named in every second period.
        """
        leader = image.leader_of(topic, partition)
        if (overdue_ms := self._overdue_ms()) < 0:
            return leader
        is_isolated = leader is not None and self._is_isolated(leader, topic, partition)
        if leader is not None and not is_isolated and not self.is_beyond_reach(leader.broker_id):
            return leader
        # The first period is longer, so that all clients that were waiting when the network failed get the best guess.
        period = int(max(0.0, overdue_ms - CONTROLLER_UNREACHABLE_MS) // GUESS_PERIOD_MS)
        if is_isolated and serves_readers:
            period, is_own_period = divmod(period, 2)
            # After a slow election this node still leads, and librdkafka can hang if a leader changes back at once.
            may_await_election = bool(self._node.quorum.connected_ids) and not self.is_controller_unreachable
            if is_own_period or may_await_election:
                return leader
        presumed = self.presumed_leader(image, topic, partition)
        replica_ids = topic.partitions[partition].replicas
        others = (image.brokers.get(broker_id) for broker_id in replica_ids if broker_id != self._node.broker_id)
        guesses = [presumed, *(other for other in others if other is not presumed)]
        return guesses[period % len(guesses)]

    def _is_isolated(self, leader: Broker, topic: Topic, partition: int) -> bool:
        if leader.broker_id != self._node.broker_id or self._overdue_ms() < 0:
            return False
        try:
            return self._node.replica(topic.topic_id, partition).is_isolated
        except RefusedError:
            return False
