"""Runs in which clients ask far more of some nodes than their cores can do (L9).

The flood must move no leadership and no in-sync replica, while the usual producers continue. Then a flooded node
freezes, and must be fenced in the usual time. The flood ends, and all the usual faults follow.
"""

import asyncio
import contextlib
from random import Random
from typing import Any, Final
from unittest.mock import patch

from api.kafka.connection import KafkaConnection
from tests.broker.replication.model_checkers import ViolationError
from tests.simulation.harness.clients.client_connection import connect
from tests.simulation.harness.clients.clients import Client
from tests.simulation.harness.course import HEALED_WITHIN_S, ReplicationCourse
from tests.simulation.harness.machines.process import SESSION_TIMEOUT_MS, port_of
from tests.simulation.harness.machines.virtual_loop import current_process
from wire.messages import ApiKey
from wire.messages.list_groups import ListGroupsRequest

CONNECTIONS: Final = 200
REQUEST_COST_S: Final = 0.01
"""One request of each connection takes two sessions of the broker."""
FLOOD_S: Final = 5.0
FENCED_WITHIN_S: Final = SESSION_TIMEOUT_MS / 1000 + 0.5


class FloodCourse(ReplicationCourse):
    async def _before_faults(self) -> None:
        cluster, rng = self._cluster, Random(f"{self._cluster.seed} floods")
        await cluster.until(cluster.is_fully_replicated, "all replicas in sync", HEALED_WITHIN_S)
        victim_id = rng.choice([one for one in cluster.node_ids if one != cluster.controller_id])
        flooded_ids, client = rng.choice([(victim_id,), cluster.node_ids]), Client(cluster, next(self._numbers))
        self._nemesis.note("flood", "flood", f"nodes {flooded_ids}")
        handle = KafkaConnection._handle

        def handle_at_a_cost(connection: KafkaConnection, frame: Any, out: Any) -> int:
            if frame.header.api_key == ApiKey.LIST_GROUPS:
                cluster.machines[current_process().address].core.charge(REQUEST_COST_S)
            return handle(connection, frame, out)

        with patch.object(KafkaConnection, "_handle", handle_at_a_cost):
            tasks = [client.run(_flood(node_id), "flood") for node_id in flooded_ids for _ in range(CONNECTIONS)]
            await self._check_that_nothing_moves(victim_id)
            await self._freeze(victim_id)
            for task in tasks:
                task.cancel()
        await cluster.until(cluster.is_fully_replicated, "all replicas in sync after a flood", HEALED_WITHIN_S)

    async def _check_that_nothing_moves(self, victim_id: int) -> None:
        cluster = self._cluster
        states, core = cluster.states(), cluster.machines[victim_id].core
        written = [producer.outcomes["ok"] for producer in self.producers]
        for _ in range(10):
            await cluster.run_for(FLOOD_S / 10)
            fenced = [broker.broker_id for broker in cluster.watch.image.brokers.values() if broker.fenced]
            if fenced or cluster.states() != states:
                raise ViolationError("L9", f"load alone has fenced {fenced}, and made {cluster.states()} of {states}")
        assert core.cpu_s > 0.7 * FLOOD_S, "the flood fills the core"
        if any(one.outcomes["ok"] == count for one, count in zip(self.producers, written, strict=True)):
            raise ViolationError("L9", f"a producer has written nothing in {FLOOD_S} s beside a flood")
        if not cluster.processes[victim_id].node.load.is_overloaded():
            raise ViolationError("L9", f"node {victim_id} does not report its overload")

    async def _freeze(self, node_id: int) -> None:
        cluster = self._cluster
        os_process = cluster.processes[node_id].os_process
        os_process.stop()
        what = f"node {node_id} fenced, which froze during a flood"
        await cluster.until(lambda: cluster.watch.image.brokers[node_id].fenced, what, FENCED_WITHIN_S, promise="L9")
        os_process.resume()


async def _flood(node_id: int) -> None:
    """Send one request after the other over one connection."""
    with contextlib.suppress(OSError), contextlib.closing(await connect(port_of(node_id))) as connection:
        while True:
            await asyncio.shield(connection.send(ApiKey.LIST_GROUPS, 0, ListGroupsRequest()))
