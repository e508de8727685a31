"""Confirms without a clock that this broker still leads a partition, before it gives an answer that is final (S23).

The controller fences a broker at once when its port refuses connections. A firewall or a proxy can cause that while the
broker lives, so a live session does not prove that no other broker leads. The old leader can't commit anything then.
But it could answer from its outdated log, and a client would take "offset out of range" or "producer fenced" as final.

There are two proofs, and both begin after the request has arrived:

- Every replica that could have been elected answers that it knows no later leader epoch. The first successor would be
  one of these replicas, and would know of its own election. This proof writes nothing, and needs no majority of the
  quorum.
- If a replica does not answer, an empty change passes through the quorum's log as a *barrier*. This broker has then
  applied every earlier election. A heartbeat would not prove that, because a deposed controller may still answer it.

All requests that wait together share one round, so that clients can't flood the other brokers or the quorum's log.
"""

import asyncio
from contextlib import suppress
from typing import Final
from uuid import UUID

from broker.calls.broker_calls import BrokerCalls
from broker.calls.messages import BrokerCall
from broker.controller.controller_link import ControllerLink
from broker.errors import OutcomeUnknownError
from broker.node_context import NodeContext
from broker.replication.replica_context import Leadership
from kraft.errors import OutcomeUnknown
from metadata.requests import BARRIER
from wire.errors import ErrorCode, RefusedError

REPLICAS_WAIT_S: Final = 0.25
"""When the barrier begins. The replicas' answers still count until it ends, because far replicas need longer."""
BARRIER_WAIT_S: Final = 1.0


class ListLeaderEpochs(BrokerCall[list[int]], frozen=True):
    """Asks a broker which leader epoch its image has for each of these partitions, or -1 for an unknown partition."""

    partitions: list[tuple[UUID, int]]


class LeaderConfirmations:
    """Confirms this broker's leaderships, and answers the questions of other leaders."""

    def __init__(self, node: NodeContext, link: ControllerLink, calls: BrokerCalls) -> None:
        self._node = node
        self._link = link
        self._calls = calls
        self._waiting: list[tuple[Leadership, asyncio.Future[bool]]] = []
        """The confirmations that wait for the next round.

        They can't join the round that is under way, because it began before them and so proves nothing for them.
        """
        self._is_working = False
        calls.incoming.serve(ListLeaderEpochs, self._list_epochs)

    def confirm(self, leadership: Leadership) -> asyncio.Future[bool]:
        """Return a future whose result is true if no other broker had become the leader before this call."""
        confirmation: asyncio.Future[bool] = self._node.loop.create_future()
        self._waiting.append((leadership, confirmation))
        if not self._is_working:
            self._node.tasks.start(self._work(), "confirmation of leaderships")
            self._is_working = True
        return confirmation

    async def _work(self) -> None:
        while self._waiting:
            waiting, self._waiting = self._waiting, []
            asking = self._node.tasks.start(self._ask_replicas(waiting), "questions about leader epochs")
            await asyncio.wait((asking,), timeout=REPLICAS_WAIT_S)
            if any(not confirmation.done() for _, confirmation in waiting):
                is_current = await self._pass_barrier()
                for leadership, confirmation in waiting:
                    if not confirmation.done():
                        confirmation.set_result(is_current and self._epoch_of(leadership.key) == leadership.epoch)
            asking.cancel()  # a timeout of its calls would end other calls too
        self._is_working = False

    async def _ask_replicas(self, waiting: list[tuple[Leadership, asyncio.Future[bool]]]) -> None:
        """Confirm each leadership as soon as all its possible successors have said that they know no later epoch."""
        missing_counts = {leadership: len(leadership.successors) for leadership, _ in waiting}

        async def ask(broker_id: int) -> None:
            if not (asked := [leadership for leadership in missing_counts if broker_id in leadership.successors]):
                return
            with suppress(RefusedError, OutcomeUnknownError, TimeoutError):
                epochs = await self._calls.call(broker_id, ListLeaderEpochs([wanted.key for wanted in asked]))
                for leadership, epoch in zip(asked, epochs, strict=True):
                    missing_counts[leadership] -= epoch <= leadership.epoch
            for leadership, confirmation in waiting:
                if not missing_counts[leadership] and not confirmation.done():
                    confirmation.set_result(True)

        # A fenced broker is probably down, so its partitions go on to the barrier without a wait for it.
        brokers = self._node.image.brokers.values()
        await asyncio.gather(*(ask(broker.broker_id) for broker in brokers if not broker.fenced))

    async def _pass_barrier(self) -> bool:
        """Pass a barrier through the quorum, and return whether this broker has applied it in time.

        If so, this broker's image has every change that was committed before this call.
        """
        deadline_s = self._node.loop.time() + BARRIER_WAIT_S
        try:
            answer = await self._link.ask(BARRIER, timeout_s=BARRIER_WAIT_S)
            await self._node.quorum.wait_applied(answer.index, timeout_s=max(0.1, deadline_s - self._node.loop.time()))
        except (RefusedError, OutcomeUnknownError, OutcomeUnknown, TimeoutError):
            return False
        return True

    def _epoch_of(self, key: tuple[UUID, int]) -> int:
        state = self._node.image.partition(*key)
        return -1 if state is None else state.leader_epoch

    async def _list_epochs(self, call: ListLeaderEpochs) -> list[int]:
        if self._node.broker_epoch is None:  # its image may still lack an election of its previous process
            raise RefusedError(ErrorCode.BROKER_NOT_AVAILABLE, f"broker {self._node.broker_id} is starting")
        return [self._epoch_of(key) for key in call.partitions]
