"""Checks that all replicas give the same records (S6, S25), and has a compacted topic whose keys are written seldom.

The applications write all their keys again and again, which would hide a replica that has lost a key.
"""

import json
from typing import Final

from logstore import inspection
from logstore.storage import read_whole_file
from metadata.requests import ConfigChange, CreateTopicRequest
from tests.broker.replication.model_checkers import ViolationError
from tests.faults.harness.checkers.replica_agreement import differences
from tests.faults.harness.checkers.replica_logs import Segment
from tests.simulation.everything.advice import Advice
from tests.simulation.everything.cluster import WholeCluster
from tests.simulation.operator.listings import reader_of

PRICES: Final = "prices"
SETTINGS: Final = {"cleanup.policy": "compact", "min.cleanable.dirty.ratio": "0.01", "min.insync.replicas": "1"}
PADDING: Final = "." * 600
"""With it, each record fills a segment."""
AGREE_WITHIN_S: Final = 5.0
TRIES_MAX: Final = 10


class Replicas:
    def __init__(self, cluster: WholeCluster, advice: Advice) -> None:
        self._cluster = cluster
        self._advice = advice

    # ---- the check

    async def check(self) -> None:
        """The files of all in-sync replicas agree, in the internal topics too."""
        cluster = self._cluster
        deadline_s = cluster.loop.time() + AGREE_WITHIN_S
        while found := self._differences():
            if cluster.loop.time() > deadline_s:
                raise ViolationError("S25", found[0])
            await cluster.run_for(1.0)
        cluster.ledger.counts["comparisons of all replicas"] += 1

    async def check_command(self) -> None:
        """Call it after `check`: the product's own comparison must not report a difference that is none."""
        finished = await self._cluster.kraft("log", "verify", "--replicas", "--format", "json")
        if not finished.stdout or any(row["verdict"] == "different" for row in json.loads(finished.stdout)):
            raise ViolationError("H3", f"`kraft log verify --replicas` says: {finished.stderr}")

    def _differences(self) -> list[str]:
        found = []
        for topic in self._cluster.watch.image.topics.values():
            is_compacted = "compact" in topic.configs.get("cleanup.policy", "")
            for index, state in enumerate(topic.partitions):
                replicas = {
                    node_id: self._segments(node_id, replica.log.folder)
                    for node_id, node in self._cluster.nodes().items()
                    if node_id in state.in_sync_replicas
                    and (replica := node._reconciler.replicas.get((topic.topic_id, index))) is not None
                }
                found += [f"{topic.name}-{index}: {text}" for text in differences(replicas, is_compacted=is_compacted)]
        return found

    def _segments(self, node_id: int, folder: str) -> list[Segment]:
        storage = reader_of(self._cluster.machines[node_id].disk)
        return [
            Segment(path, inspection.segment_base_offset(path), read_whole_file(storage, path))
            for path in inspection.segment_paths(storage, folder)
        ]

    # ---- the topic

    async def write_old_prices(self, node_ids: list[int]) -> None:
        """Give three keys a value on these nodes."""
        cluster = self._cluster
        configs = tuple(ConfigChange(name=name, value=value) for name, value in SETTINGS.items())
        request = CreateTopicRequest(name=PRICES, replicas_assignments=(tuple(node_ids),), configs=configs)
        await self._advice.until(cluster.is_well, "well before the prices are written")
        for _ in range(TRIES_MAX):
            if cluster.watch.image.topic(PRICES) is None:
                cluster.ask_any(request)
                await cluster.run_for(1.0)
        for key in "abc":
            await self._write(key, "old")
        await self._advice.until(cluster.is_well, "all replicas have the prices")

    async def replace_a_price(self, node_id: int) -> None:
        """Give one key a new value, and wait until this node has removed the old one."""
        for key in "axx":
            await self._write(key, "new")

        def is_compacted() -> bool:
            node, topic = self._cluster.nodes().get(node_id), self._cluster.watch.image.topic(PRICES)
            replica = None if node is None or topic is None else node._reconciler.replicas.get((topic.topic_id, 0))
            segments = [] if replica is None else self._segments(node_id, replica.log.folder)
            return bool(segments) and not any(b"old a" in segment.content for segment in segments)

        await self._advice.until(is_compacted, "the old price compacted")

    async def _write(self, key: str, value: str) -> None:
        for _ in range(TRIES_MAX):
            if not (await self._cluster.kraft("produce", PRICES, "-k", key, f"{value} {key}{PADDING}")).exit_code:
                return
        raise ViolationError("L1", f"{PRICES} takes no write")
