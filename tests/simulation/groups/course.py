"""A run with one group, whose members come, go, die and change their protocol while the cluster fails (G1 to G3)."""

import itertools
import uuid
from collections import Counter
from random import Random
from typing import Final
from unittest.mock import patch

from broker.groups.host import OFFSETS_TOPIC
from metadata.requests import CreatePartitionsRequest, CreateTopicRequest
from tests.simulation.groups.members import (
    GROUP,
    INTERVAL_MS,
    SESSION_MS,
    Member,
    SimulatedClassicMember,
    SimulatedConsumerMember,
)
from tests.simulation.groups.owners import Owners
from tests.simulation.harness.clients.clients import Client
from tests.simulation.harness.course import HEALED_WITHIN_S, Course
from tests.simulation.harness.faults.nemesis import POINTS, Nemesis
from tests.simulation.harness.machines.cluster import SimulatedCluster
from tests.simulation.transactions.topics import LASTING_TOPIC, leader_of
from wire.messages import ApiKey
from wire.messages.find_coordinator import FindCoordinatorRequest

FAULTS_S: Final = 12.0
SLOTS: Final = 4
PARTITIONS: Final = 5
PARTITIONS_MAX: Final = 7
CLASSIC_SHARES: Final = ((0.0, 0.0, 0.0), (0.5, 0.5, 0.5), (1.0, 0.3, 1.0), (1.0, 0.7, 0.7))
"""Of the members that start in each third of a run."""
SETTINGS: Final = (
    "offsets.topic.num.partitions=1",
    "offsets.commit.timeout.ms=1000",
    "replica.fetch.wait.max.ms=500",
    f"group.min.session.timeout.ms={SESSION_MS}",
    f"group.consumer.session.timeout.ms={SESSION_MS}",
    f"group.consumer.heartbeat.interval.ms={INTERVAL_MS}",
)


class GroupNemesis(Nemesis):
    """All faults of `Nemesis`, and those aimed at the coordinator and at the moments when it writes."""

    def __init__(self, cluster: SimulatedCluster, *, without: frozenset[str] = frozenset()) -> None:
        super().__init__(cluster, without=without)
        self._shares = {**dict.fromkeys(POINTS, 0.05), "syncs": 0.002, "changes group": 0.3}
        self._faults |= {
            "kill coordinator": lambda: self._kill_one(self._coordinator(), self.rng.choice([0.01, 1.5])),
            "pause coordinator": lambda: self._pause_one(self._coordinator(), self.rng.choice([1.3, 2.0])),
            "move coordinator": lambda: self._move(OFFSETS_TOPIC),
            "delete topic": lambda: self._delete_topic(stays=0.3),
            "add partition": self._add_partition,
        }

    def _coordinator(self) -> int:
        return leader_of(self.cluster, OFFSETS_TOPIC, 0)

    def _add_partition(self) -> str | None:
        image, ready = self.cluster.watch.image, self._ready()
        count = len(image.topics[image.topic_ids[LASTING_TOPIC]].partitions) + 1
        if not ready or count > PARTITIONS_MAX:
            return None
        self.cluster.ask(self.rng.choice(ready), CreatePartitionsRequest(name=LASTING_TOPIC, partitions_count=count))
        return f"{count}"


class GroupCourse(Course):
    def __init__(self, cluster: SimulatedCluster, nemesis: Nemesis) -> None:
        super().__init__(cluster, nemesis)
        cluster.settings += SETTINGS
        self._rng = Random(f"{cluster.seed} members")
        self._outcomes = Counter[str]()
        self._owners = Owners(cluster, self._outcomes)
        self._numbers = itertools.count()
        self._members: dict[int, Member] = {}

    def outcomes(self) -> Counter[str]:
        return self._outcomes

    async def run(self) -> None:
        ids = Random(f"{self._cluster.seed} member ids")
        with self._owners.watching(), patch("uuid.uuid4", lambda: uuid.UUID(int=ids.getrandbits(128))):
            await self._begin()
            await self._work()
            await self._heal()

    async def _begin(self) -> None:
        cluster = self._cluster
        await cluster.begin()
        configs = cluster.topic_configs
        cluster.ask(
            1,
            CreateTopicRequest(name=LASTING_TOPIC, partitions_count=PARTITIONS, replication_factor=3, configs=configs),
        )
        client = Client(cluster, next(self._numbers))
        client.run(client.ask(1, ApiKey.FIND_COORDINATOR, 3, FindCoordinatorRequest(GROUP)), "first request")
        names = (LASTING_TOPIC, OFFSETS_TOPIC)
        await cluster.until(lambda: all(map(cluster.watch.image.topic, names)), "the topics created", 15)

    async def _work(self) -> None:
        shares = CLASSIC_SHARES[self._cluster.seed % len(CLASSIC_SHARES)]
        for slot in range(SLOTS - 1):
            self._start(slot, shares[0])
        self._nemesis.begin()
        for share in shares:
            until_s = self._cluster.loop.time() + FAULTS_S / len(shares)
            while self._cluster.loop.time() < until_s:
                await self._cluster.run_for(self._rng.uniform(0.05, 0.8))
                self._disturb(self._rng.randrange(SLOTS), share)
        self._nemesis.stop()

    def _disturb(self, slot: int, classic_share: float) -> None:
        member, chance = self._members.get(slot), self._rng.random()
        if member is None:
            self._start(slot, classic_share)
        elif chance < 0.15:
            member.stall_s = self._rng.uniform(0.5, 1.5) * SESSION_MS / 1000
        elif len(self._members) > 1:
            self._members.pop(slot).stop(leaves=chance > 0.35)
            if self._rng.random() < 0.5:
                self._start(slot, classic_share)

    def _start(self, slot: int, classic_share: float) -> None:
        parts = (self._cluster, next(self._numbers), self._owners)
        is_classic = self._rng.random() < classic_share
        member = (
            SimulatedClassicMember(*parts)
            if is_classic
            else SimulatedConsumerMember(*parts, None if slot else "static")
        )
        member.outcomes, self._members[slot] = self._outcomes, member
        member.start()

    async def _heal(self) -> None:
        """G3, then again for a partition that is added when all is calm."""
        cluster = self._cluster
        for member in self._members.values():
            member.is_calm = True
        await self._heal_replicas()
        await self._until_all_is_read()
        count = len(cluster.watch.image.topics[cluster.watch.image.topic_ids[LASTING_TOPIC]].partitions) + 1
        cluster.ask(1, CreatePartitionsRequest(name=LASTING_TOPIC, partitions_count=count))
        await cluster.run_for(SESSION_MS / 1000)
        await self._until_all_is_read()

    async def _until_all_is_read(self) -> None:
        def is_read() -> bool:
            members, image = self._members.values(), self._cluster.watch.image
            topics = filter(None, map(image.topic, {name for member in members for name in member.topics}))
            wanted = sorted((topic.topic_id, index) for topic in topics for index in range(len(topic.partitions)))
            return wanted == sorted(partition for member in members for partition in member.owned)

        await self._cluster.until(is_read, "each partition read by one member", HEALED_WITHIN_S, promise="G3")
