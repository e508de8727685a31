"""A simulated cluster whose disks and journals may go back, with the checkers that allow for it."""

from typing import Final

from broker.node import Node
from metadata.requests import AdminRequest
from tests.simulation.harness.machines.cluster import SimulatedCluster
from tests.simulation.harness.machines.virtual_loop import VirtualLoop
from tests.simulation.operator.ledger import Ledger
from tests.simulation.operator.watch import HistoryWatch, partitions_of

SETTINGS: Final = ("log.segment.bytes=1024", "replica.fetch.wait.max.ms=500")
"""Few records fill several segments, and idle followers cost little."""
CHECKPOINT_INTERVALS_MS: Final = (1_000, 60_000)
STOPS_WITHIN_S: Final = 15.0


class OperatedCluster(SimulatedCluster):
    watch: HistoryWatch

    def __init__(self, loop: VirtualLoop, seed: int, **sizes: int) -> None:
        super().__init__(loop, seed, **sizes)
        self.ledger = Ledger(self.machines)
        self.watch = HistoryWatch(self)
        self.metadata.on_commit, self.metadata.on_fork = self.watch.committed, self.watch.forked
        interval_ms = self.rng.choice(CHECKPOINT_INTERVALS_MS)
        self.settings = (*self.settings, *SETTINGS, f"log.flush.offset.checkpoint.interval.ms={interval_ms}")

    async def stop(self, node_ids: list[int]) -> None:
        """Stop these nodes as SIGTERM does, and wait for their end."""
        for node_id in node_ids:
            if node_id in self.processes:
                self.processes[node_id].terminate()
        await self.until(lambda: self.processes.keys().isdisjoint(node_ids), "nodes stopped", STOPS_WITHIN_S)

    def nodes(self) -> dict[int, Node]:
        """The nodes that answer an operator."""
        return {
            node_id: process.node
            for node_id, process in sorted(self.processes.items())
            if process.node is not None and process.node.listeners_open and not process.os_process.is_stopped
        }

    def ask_any(self, request: AdminRequest) -> None:
        """Send an operator's request to a node that is ready, if there is one."""
        if ready := [node_id for node_id, process in sorted(self.processes.items()) if process.is_ready]:
            self.ask(self.rng.choice(ready), request)

    def is_whole(self) -> bool:
        """Whether all nodes are ready and healthy in the leader's history, with all replicas in sync."""
        image = self.watch.image
        return (
            all(
                {*state.in_sync_replicas} == {*state.replicas} and not state.is_reassigning
                for _, state in partitions_of(image)
            )
            and self._all_ready()
            and all(one.shares_history for one in self.metadata.nodes.values())
            and all(
                one.node is not None and one.node.image.topics == image.topics and one.node.health().healthy
                for one in self.processes.values()
            )
        )
