"""Runs in which a single node loses its power during large writes, and often again while it starts (S18, G4).

The partition must accept writes each time, and keep all acknowledged records. A truncation at a hole needs a log loss.
"""

import itertools
from collections import Counter
from functools import partial
from random import Random
from typing import Final

from broker.replication.replica import ACKS_ALL, Replica
from logstore.set_aside import SET_ASIDE
from metadata.image import Topic
from metadata.requests import ConfigChange, CreateTopicRequest
from tests.broker.replication.model_checkers import ViolationError
from tests.logstore.harness.owner import append, batch, read_all
from tests.simulation.harness.course import Course
from tests.simulation.harness.faults.nemesis import Nemesis
from tests.simulation.harness.machines.cluster import SimulatedCluster
from tests.simulation.harness.machines.machine import Countdown

NODE: Final = 1
NAME: Final = "sole"
ROUNDS: Final = 12
WITHIN_S: Final = 20.0


class SoleReplicaCourse(Course):
    def __init__(self, cluster: SimulatedCluster, nemesis: Nemesis) -> None:
        super().__init__(cluster, nemesis)
        self._rng = Random(f"{cluster.seed} sole replica")
        self._disk = cluster.machines[NODE].disk
        self._values = (b"%0*d" % (self._rng.randint(1, 900), number) for number in itertools.count())
        self._acknowledged: set[tuple[int, bytes]] = set()

    def outcomes(self) -> Counter[str]:
        return Counter(ok=len(self._acknowledged))

    def check_set_aside(self) -> None:
        if unexpected := [path for path in self._set_aside() if "-hole" not in path]:
            raise ViolationError("S21", f"the node has set aside {unexpected}")

    async def run(self) -> None:
        cluster = self._cluster
        cluster.may_damage = lambda _: True
        cluster.start(NODE)
        await cluster.until(lambda: cluster.processes[NODE].is_ready, "the node ready", WITHIN_S)
        configs = (ConfigChange(name="retention.ms", value="-1"),)
        cluster.ask(NODE, CreateTopicRequest(name=NAME, partitions_count=1, replication_factor=1, configs=configs))
        await cluster.until(self._leader, "the topic created", WITHIN_S)
        checkers = cluster.checkers(self._topic.topic_id, 0)
        checkers.min_in_sync_replicas, checkers.sent = 1, set(range(20 * ROUNDS))
        for number in range(ROUNDS):
            await cluster.run_for(self._rng.uniform(0, 1.5))
            epoch, set_aside = self._topic.partitions[0].leader_epoch, self._set_aside()
            await cluster.loop.create_task(self._write(), context=cluster.processes[NODE].os_process.context)
            cluster.fail_power(NODE)
            await self._start()
            if set_aside != self._set_aside():
                self._nemesis.note(str(number), "hole", "")
                if max(self._topic.loss_epochs_of(0), default=-1) <= epoch:
                    raise ViolationError("G4", f"the log of leader epoch {epoch} was truncated without a log loss")
            if (log := self._leader().log).damaged_from is not None:
                raise ViolationError("S18", f"a power failure has left {log} damaged")
            if lost := self._acknowledged - set(read_all(log)):
                raise ViolationError("S1", f"{log} lacks the acknowledged offset {min(lost)[0]}")

    async def _write(self) -> None:
        """Write some records that are acknowledged, and then some whose sync has not begun."""
        replica = self._leader()
        for value in itertools.islice(self._values, self._rng.randint(1, 4)):
            offset = replica.log.log_end_offset
            await replica.append(batch([value]), acks=ACKS_ALL, timeout_ms=5_000)
            self._acknowledged.add((offset, value))
        now_ms = self._cluster.machines[NODE].clock.wall_ms()
        for value in itertools.islice(self._values, 12):
            append(replica.log, [value], epoch=replica.leader_epoch, now_ms=now_ms)

    async def _start(self) -> None:
        cluster, rng = self._cluster, self._rng
        self._disk.countdown = Countdown(rng.randint(1, 60), "", partial(cluster.fail_power, NODE), rng)
        cluster.start(NODE)
        await cluster.until(lambda: NODE not in cluster.processes or self._leader(), "a leader or a crash", WITHIN_S)
        cluster.heal()
        await cluster.until(self._leader, "a leader", WITHIN_S)

    @property
    def _topic(self) -> Topic:
        return self._cluster.watch.image.topic(NAME)

    def _leader(self) -> Replica | None:
        node = self._cluster.processes[NODE].node
        return node and next((one for one in node._reconciler.replicas.values() if one.is_leader), None)

    def _set_aside(self) -> list[str]:
        return [path for path in self._disk.paths(".log") if f"/{SET_ASIDE}/" in path]
