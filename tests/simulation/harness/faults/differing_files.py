"""Runs in which the operator edits the nodes' files one at a time, and restarts them, beside all other faults (S32).

The topic has no settings of its own. One node's file always has `min.insync.replicas=2` and forbids unclean elections,
so the usual promises hold whatever the other files say. The retention begins short in all files, and then goes up and
down. A restarted node begins with stale metadata (`quorum.py`), which often has a shorter retention than the cluster.
"""

from collections import Counter
from contextvars import Context
from random import Random
from typing import Any, Final

from broker.configuration.node_config import NodeConfig
from metadata.image import Image
from metadata.requests import ConfigChange
from tests.simulation.harness.checkers.retention_checker import Limits
from tests.simulation.harness.course import FAULTS_S, ReplicationCourse
from tests.simulation.harness.machines.cluster import SimulatedCluster
from tests.simulation.harness.machines.process import config_of
from tests.simulation.harness.machines.virtual_loop import VirtualLoop

RETENTIONS: Final = (
    (("log.retention.ms=1500",), ("log.retention.ms=5000",), ("log.retention.ms=-1",)),
    (("log.retention.bytes=4000",), ("log.retention.bytes=20000",), ("log.cleanup.policy=",)),
)
"""By the seed, the choice of lines for a file, from careless to cautious."""
CARELESS: Final = ("min.insync.replicas=1", "unclean.leader.election.enable=true", "log.flush.interval.messages=1000")
EDITS_COUNT: Final = 6
EXPIRIES: Final = "deletions by retention"


class ClusterWithFiles(SimulatedCluster):
    def __init__(self, loop: VirtualLoop, seed: int, **sizes: int) -> None:
        super().__init__(loop, seed, **sizes)
        self.settings += ("log.segment.bytes=4096",)
        self.retentions = RETENTIONS[seed % len(RETENTIONS)]
        self.files = dict.fromkeys(self.node_ids, self.retentions[0])
        self._cautious_id = Random(f"{seed} cautious").choice(self.node_ids)
        self._counted: list[tuple[int, dict[int, Limits]]] = [(0, {})]
        """From each index of the metadata log on, the limits with which each node counts at least."""
        self._registered: dict[object, Limits] = {}
        self.metadata.on_commit = self._on_commit
        self.retention.files_at = self._files_at

    @property
    def topic_configs(self) -> tuple[ConfigChange, ...]:
        return ()

    def config_of(self, node_id: int) -> NodeConfig:
        own = self.files[node_id] + (() if node_id == self._cautious_id else CARELESS)
        return config_of(node_id, self.voters, (self.redo_setting, *self.settings, *own))

    def _on_commit(self, index: int, command: bytes) -> None:
        """Note which files count: that of a node in service, and for a fenced one either that or its next file."""
        self.watch.committed(index, command)
        for process in self.processes.values():
            if (node := process.node) is not None:
                self._registered[node._directories.proofs.incarnation_id] = Limits.of(node.config.topic_defaults)
        counted = dict(self._counted[-1][1])
        for node_id, broker in self.watch.image.brokers.items():
            if (file := self._registered.get(broker.incarnation_id)) is None:
                continue
            if not broker.fenced:
                counted[node_id] = file
            elif (former := counted.get(node_id)) is not None:
                counted[node_id] = Limits(*map(min, former[:2], file[:2]), former.deletes or file.deletes)
        self._counted.append((index, counted))

    def _files_at(self, image: Image) -> list[Limits]:
        return next(list(files.values()) for index, files in reversed(self._counted) if index <= image.applied_index)


class DifferingFilesCourse(ReplicationCourse):
    def outcomes(self) -> Counter[str]:
        return super().outcomes() + Counter({EXPIRIES: self._cluster.retention.expiries_count})

    async def _before_faults(self) -> None:
        rng = Random(f"{self._cluster.seed} files")
        await self._cluster.run_for(2.0)
        await self._restart_with_stale_metadata(rng)
        for _ in range(EDITS_COUNT):
            self._cluster.loop.call_later(rng.uniform(0, FAULTS_S), self._edit, rng, context=Context())

    async def _restart_with_stale_metadata(self, rng: Random) -> None:
        """Raise the retention in one file. Another voter then starts with metadata from before, and reaches no node."""
        cluster: Any = self._cluster
        raising_id, stale_id = rng.sample(cluster.voters, 2)
        stale_index, others = cluster.watch.image.applied_index, set(cluster.node_ids) - {stale_id}
        cluster.files[raising_id] = cluster.retentions[1]
        cluster.kill(raising_id)
        cluster.start(raising_id)
        await cluster.run_for(3.0)
        journal = cluster.metadata.nodes[stale_id].journal
        cluster.kill(stale_id)
        journal.applied = max(journal.snapshot_index, min(journal.applied, stale_index))
        for other in sorted(others):
            cluster.network.block(stale_id, other)
            cluster.network.block(other, stale_id)
        cluster.start(stale_id)
        await cluster.run_for(2.5)
        await self._heal_replicas()

    def _edit(self, rng: Random) -> None:
        cluster: Any = self._cluster
        node_id = rng.choice(cluster.node_ids)
        cluster.files[node_id] = rng.choice(cluster.retentions)
        self._nemesis.note(f"edit-{cluster.loop.time()}", "edited file", f"node {node_id}: {cluster.files[node_id]}")
        if node_id in cluster.processes:
            cluster.kill(node_id)
            cluster.start(node_id)
