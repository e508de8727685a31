"""Holds unclean elections for the topics that have `unclean.leader.election.enable=true` (L2).

The quorum's leader holds them, in the same way as an operator's (`unclean_elections.py`). Nodes that start together do
not come into service at the same moment, and the first of them may have the shortest log. So an election waits for a
replica whose node runs but has not said yet how long its log is, for `REPLICA_WAIT_MS` at most.
"""

import asyncio
from contextlib import suppress
from functools import partial
from typing import Final

from broker.controller.unclean_elections import Choice, choose_leaders, lacks_answers, send_elections
from broker.errors import OutcomeUnknownError
from broker.node_context import NodeContext
from broker.replication.log_comparison import Key
from broker.steps import runs
from metadata.bounds import MAX_CHANGES_PER_COMMAND
from metadata.delta import Delta
from metadata.image import Image
from metadata.requests import PartitionName
from metadata.topic_configs import allows_unclean_election
from runtime.background.backoff import wait_for_event
from wire.errors import RefusedError

REPLICA_WAIT_MS: Final = 10_000
RETRY_S: Final = 0.5
TIMEOUT_S: Final = 5.0


class AutomaticElections:
    """The task that gives a leader to each partition that has none and whose topic allows an unclean election."""

    def __init__(self, node: NodeContext) -> None:
        self._node = node
        self._leaderless = set[Key]()
        self._possible_since_ms: dict[PartitionName, float] = {}
        """Since when each waiting election has had a replica to elect."""
        self._has_changed = asyncio.Event()

    def on_image_change(self, image: Image, delta: Delta) -> None:
        for key in delta.partitions():
            state = image.partition(*key)
            if state is not None and state.leader == -1:
                self._leaderless.add(key)
            else:
                self._leaderless.discard(key)
        if delta.deleted_topics:
            self._leaderless = {key for key in self._leaderless if key[0] in image.topics}
        if self._leaderless:
            self._has_changed.set()

    async def run(self) -> None:
        """Hold elections until cancelled."""
        while True:
            if not (names := self._allowed_partitions()):
                self._possible_since_ms = {}
                await wait_for_event(self._has_changed, None)
                continue
            if self._node.quorum.is_leader:
                with suppress(RefusedError, OutcomeUnknownError):
                    await self._elect(names)
            else:
                self._possible_since_ms = {}
            await asyncio.sleep(RETRY_S)

    def _allowed_partitions(self) -> list[PartitionName]:
        topics = self._node.image.topics
        defaults = self._node.topic_defaults
        return [
            PartitionName(name=topic.name, topic_id=topic_id, partition=index)
            for topic_id, index in sorted(self._leaderless)
            if (topic := topics.get(topic_id)) is not None and allows_unclean_election(topic.configs, defaults)
        ]

    async def _elect(self, names: list[PartitionName]) -> None:
        node = self._node
        choices = await choose_leaders(node, names)
        now_ms = node.clock.monotonic_ms()
        since_ms = self._possible_since_ms = {name: self._possible_since_ms.get(name, now_ms) for name in choices}
        allowed = set(self._allowed_partitions())  # the setting may have changed while the replicas were asked
        due = [
            (name, choice.leader)
            for name, choice in choices.items()
            if name in allowed and (not self._awaits_replica(choice) or now_ms - since_ms[name] >= REPLICA_WAIT_MS)
        ]
        for leaders in runs(due, MAX_CHANGES_PER_COMMAND):
            await send_elections(node, partial(node.admin, timeout_s=TIMEOUT_S), dict(leaders), choices)

    def _awaits_replica(self, choice: Choice) -> bool:
        running = {self._node.broker_id, *self._node.quorum.connected_ids}
        return lacks_answers(choice) or not running.isdisjoint(choice.absent_ids)
