"""What the parts of share groups need of their node."""

import asyncio
from collections.abc import Coroutine
from typing import Any

from broker.calls.broker_calls import BrokerCalls
from broker.calls.messages import Answer, BrokerCall
from broker.coordination.host import HostContext
from broker.groups.host import GroupHost
from wire.errors import ErrorCode, RefusedError


class ShareContext:
    """Used on the node's loop."""

    def __init__(self, host: HostContext, groups: GroupHost, calls: BrokerCalls) -> None:
        self.host = host
        self.groups = groups
        self.calls = calls
        self.image = host.image
        self.clock = host.shards.clock
        self.loop = host.shards.loop
        self.purgatory = host.shards.purgatory
        self._tasks: dict[asyncio.Task[None], None] = {}

    async def ask_coordinator(self, group_id: str, call: BrokerCall[Answer]) -> Answer:
        """Return the answer of the group's coordinator; raises RefusedError or OutcomeUnknownError."""
        return await self.calls.call(self.groups.coordinator_of(group_id).broker_id, call)

    async def ask_leader(self, broker_id: int, call: BrokerCall[Answer], timeout_s: float) -> Answer:
        """As `ask_coordinator`, over the record link to a broker."""
        if (broker := self.image().brokers.get(broker_id)) is None:
            raise RefusedError(ErrorCode.NOT_LEADER_OR_FOLLOWER, f"broker {broker_id} has been removed")
        return await self.calls.records.call(broker, call, timeout_s=timeout_s)

    def start_task(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        """Run work until it ends or the node stops; an exception is a bug, which stops the node."""
        task = self.loop.create_task(work)
        self._tasks[task] = None
        task.add_done_callback(self._on_task_done)
        return task

    def _on_task_done(self, task: asyncio.Task[None]) -> None:
        del self._tasks[task]
        if not task.cancelled() and (error := task.exception()) is not None:
            self.host.on_bug(error)

    async def close(self) -> None:
        while self._tasks:
            for task in self._tasks:
                task.cancel()
            await asyncio.gather(*self._tasks, return_exceptions=True)
