"""Runs that begin with two faults of all nodes at once, under load (S29, S30).

All nodes lose their power, and the newest frame in one node's redo log is damaged. Then all disks fail for a moment.
The cluster must heal by itself each time, and lose nothing. The usual faults follow.
"""

import errno
from contextvars import Context
from random import Random
from typing import Final

from logstore.redo.frames import FRAME_HEAD_BYTES
from tests.broker.replication.model_checkers import ViolationError
from tests.logstore.redo.rings import flip_bit, needed_frames
from tests.simulation.harness.course import ReplicationCourse
from tests.simulation.harness.machines.cluster import SimulatedCluster

WITHIN_S: Final = 20.0


def fail_power_and_damage(cluster: SimulatedCluster, victim: int, rng: Random) -> None:
    """Fail the power of all nodes. The victim loses all that is not synced, and a bit of its newest frame."""
    disk = cluster.machines[victim].disk
    for path in disk.paths(".log"):
        disk.file(path).pending.clear()
    for node_id in cluster.node_ids:
        cluster.fail_power(node_id)
    frame = needed_frames(disk)[-1]
    flip_bit(disk, frame.position + rng.randrange(FRAME_HEAD_BYTES + frame.body_bytes))
    for checkers in cluster.watch.partitions.values():
        checkers.lost_last_write(victim)


def fail_all_disks(cluster: SimulatedCluster) -> None:
    """Let the next sync of each node fail. A node that has nothing to sync meets the error a little later."""
    for node_id, process in cluster.processes.items():
        cluster.machines[node_id].disk.fail("fdatasync", errno.EIO)
        cluster.watch.failing_syncs.add(node_id)
        cluster.loop.call_later(0.1, process.node._directories._opened[0].probe, context=process.os_process.context)


def has_no_complete_replica(cluster: SimulatedCluster) -> bool:
    return not any(state.in_sync_replicas or state.eligible_leader_replicas for state in cluster.states())


def uses_redo_logs(cluster: SimulatedCluster) -> bool:
    return all(replica.log.disk.redo is not None for _, replica in cluster.replicas())


class OutageCourse(ReplicationCourse):
    async def run(self) -> None:
        self._cluster.redo_setting = "log.redo.bytes=1048576"
        await super().run()

    async def _before_faults(self) -> None:
        cluster, rng = self._cluster, Random(f"{self._cluster.seed} outages")
        await cluster.until(lambda: cluster.is_fully_replicated() and uses_redo_logs(cluster), "redo logs", WITHIN_S)
        await cluster.run_for(rng.uniform(0.2, 0.8))
        await self._lose_power(rng)
        await cluster.run_for(rng.uniform(0.2, 1.5))
        fail_all_disks(cluster)
        self._nemesis.note("storage", "disk error of all", "")
        await cluster.until(lambda: has_no_complete_replica(cluster), "all replicas offline", WITHIN_S)
        for node_id in cluster.node_ids:
            rng.choice([cluster.kill, cluster.fail_power])(node_id)
        await self._start_all(rng, "S30")

    async def _lose_power(self, rng: Random) -> None:
        cluster = self._cluster
        victim = rng.choice(cluster.states()).replicas[0]  # it wins among equal logs
        fail_power_and_damage(cluster, victim, rng)
        self._nemesis.note("power", "power cut of all with damage", f"node {victim}")
        await self._start_all(rng, "S29")
        if cluster.topic.doubtful_epochs:
            raise ViolationError("S29", "all nodes were back in time, and their logs were not compared")

    async def _start_all(self, rng: Random, promise: str) -> None:
        cluster = self._cluster
        for node_id in cluster.node_ids:
            cluster.loop.call_later(rng.uniform(0.05, 0.8), cluster.start, node_id, context=Context())
        await cluster.until(cluster.is_fully_replicated, "all replicas in sync", WITHIN_S, promise=promise)
