"""Compares the memory that a node counts for its Kafka connections with the buffers of their transports."""

from contextvars import Context
from typing import TYPE_CHECKING, Final

from tests.broker.replication.model_checkers import ViolationError

if TYPE_CHECKING:
    from tests.simulation.harness.machines.cluster import SimulatedCluster

POLL_INTERVAL_S: Final = 0.1
NAME: Final = "memory"
"""The name of this promise, `queued.max.request.bytes`, which is no invariant of data."""


class MemoryChecker:
    def __init__(self, cluster: "SimulatedCluster") -> None:
        self._cluster = cluster

    def begin(self) -> None:
        self._poll()

    def _poll(self) -> None:
        self._cluster.watch.check(self._all_is_counted)
        self._cluster.loop.call_later(POLL_INTERVAL_S, self._poll, context=Context())

    def _all_is_counted(self) -> None:
        buffered = self._cluster.network.unsent_bytes()
        for node_id, process in self._cluster.processes.items():
            unsent_bytes = buffered.get(process.os_process, 0)
            if process.kafka is not None and unsent_bytes > (held := process.kafka.bytes_in_flight.held_bytes):
                raise ViolationError(NAME, f"node {node_id} counts {held} bytes, and {unsent_bytes} are not sent yet")

    def all_is_given_back(self) -> bool:
        """Whether no node counts any memory, which holds when all clients have read their answers."""
        return all(
            process.kafka is not None and process.kafka.bytes_in_flight.held_bytes == 0
            for process in self._cluster.processes.values()
        )
