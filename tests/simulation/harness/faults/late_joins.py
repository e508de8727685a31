"""Runs in which a follower restarts while its leader's request to count it as in sync is on its way (S9, KIP-903).

The request then vouches for a process that no longer exists, and the new process may lack the records. Random faults
seldom meet that moment, because a request usually takes less time than a restart.
"""

from typing import Any, Final
from unittest.mock import patch

from metadata.requests import AlterPartitionRequest
from tests.simulation.harness.course import ReplicationCourse

WITHIN_S: Final = 20.0


class LateJoinCourse(ReplicationCourse):
    async def _before_faults(self) -> None:
        cluster = self._cluster
        await cluster.until(cluster.is_fully_replicated, "all replicas in sync", WITHIN_S)
        state = cluster.states()[0]
        follower = self._nemesis.rng.choice([one for one in state.replicas if one != state.leader])
        leader = cluster.processes[state.leader].node
        assert leader is not None
        send, held, released = leader.admin, cluster.loop.create_future(), cluster.loop.create_future()

        async def send_late(request: Any, **options: Any) -> Any:
            changes = request.changes if isinstance(request, AlterPartitionRequest) else ()
            if not held.done() and any(follower in dict(change.in_sync_replicas) for change in changes):
                held.set_result(None)
                await released
            return await send(request, **options)

        cluster.kill(follower)
        await cluster.until(lambda: cluster.watch.image.brokers[follower].fenced, "the follower fenced", WITHIN_S)
        with patch.object(leader, "admin", send_late):
            cluster.start(follower)
            await cluster.until(held.done, "a request to let the follower join", WITHIN_S)
        await self._restart(follower)
        released.set_result(None)
        self._nemesis.note("late-join", "late join", f"node {follower}")
        await cluster.until(cluster.is_fully_replicated, "the follower's new process in sync", WITHIN_S)

    async def _restart(self, node_id: int) -> None:
        cluster = self._cluster
        former_epoch = cluster.watch.image.brokers[node_id].epoch
        cluster.fail_power(node_id)
        cluster.start(node_id)

        def is_back() -> bool:
            broker = cluster.watch.image.brokers[node_id]
            return broker.epoch != former_epoch and broker.in_service

        await cluster.until(is_back, "the follower in service again", WITHIN_S)
