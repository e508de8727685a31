"""Real nodes in this process, whose log directories report the free space of small disks. That needs no mount."""

import asyncio
import contextlib
import os
import threading
from pathlib import Path

from logstore.storage import PosixStorage
from metadata.requests import ElectLeadersRequest, PartitionName
from tests.schedules.sites import SchedulingSite, eventually, scheduling_site, text
from tests.waiting import until

MIB = 1 << 20
RESERVED_MIB = 64
SETTINGS = ("log.redo.bytes=0", "log.cleaner.backoff.ms=100", "offsets.topic.num.partitions=2")
TICK_S = 0.05


def used_bytes(folder):
    """Return the size of all files below the folder, which may change meanwhile."""
    size_bytes = 0
    with contextlib.suppress(FileNotFoundError), os.scandir(folder) as entries:
        for entry in entries:
            with contextlib.suppress(FileNotFoundError):
                size_bytes += used_bytes(entry.path) if entry.is_dir() else entry.stat().st_size
    return size_bytes


class SmallDisks(SchedulingSite):
    """A cluster in which each node has one disk."""

    def __init__(self, cluster, sizes_mib):
        super().__init__(cluster)
        self.nodes = {node.broker_id: node for node in cluster.running_nodes}
        self.sizes = {node_id: int(mib * MIB) for node_id, mib in zip(self.nodes, sizes_mib, strict=True)}
        self.lowest_free_bytes = min(self.sizes.values())
        """The least free space that any node has seen."""
        self._folders = {node_id: Path(node.config.log_directories[0]) for node_id, node in self.nodes.items()}

    def node_at(self, path):
        return next(node_id for node_id, folder in self._folders.items() if f"{path}/".startswith(f"{folder}/"))

    def free_bytes(self, node_id=1):
        free_bytes = self.sizes[node_id] - used_bytes(self._folders[node_id])
        self.lowest_free_bytes = min(self.lowest_free_bytes, free_bytes)
        return free_bytes

    def free_mib(self, node_id=1):
        return self.free_bytes(node_id) / MIB

    def resize(self, node_id, added_bytes):
        self.sizes[node_id] += added_bytes
        for directory in self.nodes[node_id]._directories.opened:
            directory._disk._budget_bytes = -1

    async def leave_free(self, mib, *node_ids):
        """Resize these disks, or all of them, and wait until the nodes have noticed whether they are full."""
        node_ids = node_ids or self.nodes
        for node_id in node_ids:
            self.resize(node_id, int(mib * MIB) - self.free_bytes(node_id))
        is_full = mib < RESERVED_MIB
        await until(
            lambda: all(
                (node_id in node.short_disks.full_ids) == is_full
                for node in self.nodes.values()
                for node_id in node_ids
            )
        )

    async def send(self, name, size_bytes=1, *, key=None, **fields):
        """Write one record as a client, and return the response's status and message."""
        body = {"value": text("x" * size_bytes), **fields}
        if key is not None:
            body["key"] = text(key)
        url = self.cluster.url(f"/v3/clusters/-/topics/{name}/records", node=1)
        async with self.cluster.client.post(url, json=body) as response:
            return response.status, (await response.json()).get("message")

    def log(self, name, node_id=1):
        return self.nodes[node_id].replica(self.node.image.topic(name).topic_id, 0).log

    def is_in_sync(self, name, node_id):
        """Whether that node is in sync for all partitions of the topic."""
        return all(node_id in state.in_sync_replicas for state in self.node.image.topic(name).partitions)

    async def transfer_leadership(self, name, node_id):
        partitions = (PartitionName(topic_id=self.node.image.topic(name).topic_id, partition=0),)
        request = ElectLeadersRequest(partitions=partitions, election="DESIGNATED", leader=node_id)

        async def leads():  # the controller may still take that node for full
            await self.node.admin(request, timeout_s=30)
            return self.nodes[node_id].replica(partitions[0].topic_id, 0).knows_high_watermark

        await eventually(leads)

    def health(self):
        """Return the findings of all nodes, each in a line."""
        findings = (finding for node in self.nodes.values() for finding in node.health().findings)
        return "\n".join(dict.fromkeys(f"{finding.condition.key}: {finding.text}" for finding in findings))


@contextlib.asynccontextmanager
async def working(queue, concurrency=1):
    """Run a worker of the queue in a thread, and yield the event that stops it."""
    stop = threading.Event()
    worker = asyncio.create_task(asyncio.to_thread(queue.work, concurrency=concurrency, stop=stop))
    try:
        yield stop
    finally:
        stop.set()
        await worker


@contextlib.asynccontextmanager
async def small_disks(folder, monkeypatch, sizes_mib=(200,), settings=()):
    """Run a node for each size. The nodes look at their disks and queues far more often than once a second."""
    monkeypatch.setattr("broker.disks.log_directories.TICK_S", TICK_S)
    monkeypatch.setattr("broker.shares.retention.finished_jobs.POLL_INTERVAL_S", TICK_S)
    monkeypatch.setattr("broker.repair.full_followers.POLL_INTERVAL_S", TICK_S)
    monkeypatch.setattr("broker.repair.full_followers.OWN_CLEANING_MS", 500)
    monkeypatch.setattr("broker.shares.leader.SWEEP_S", TICK_S)
    monkeypatch.setattr("broker.shares.letter_writer.COPY_PAUSE_S", TICK_S)
    monkeypatch.setattr("broker.schedules.client.RETRY_S", 4 * TICK_S)
    monkeypatch.setattr("kraft_log.core.queues.handlers.FULL_DISK_SNOOZE_MS", 100)
    monkeypatch.setattr("kraft_log.core.tasks.task_declaration.RETRY_S", 0.1)
    async with scheduling_site(folder, len(sizes_mib), (*SETTINGS, *settings)) as site:
        disks = SmallDisks(site.cluster, sizes_mib)
        monkeypatch.setattr(PosixStorage, "free_bytes", lambda _, path: disks.free_bytes(disks.node_at(path)))
        monkeypatch.setattr(PosixStorage, "total_bytes", lambda _, path: disks.sizes[disks.node_at(path)])
        yield disks
