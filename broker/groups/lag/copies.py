"""Keeps each coordinator's standstills and presences in the memory of all brokers, so that they outlast its failure.

A coordinator sends its standstills after each round, and its successor recalls the newest copy. They are not written to
the offsets topic, where a stored time would depend on the wall clocks of two nodes, and a stored duration would need
constant writes. So the times begin again if all brokers stop at once, when no consumer can commit anyway.
Only a service that is gone is stored too, because it gives no further sign.
"""

import asyncio
from contextlib import suppress
from typing import Final

from msgspec import Struct, structs

from broker.calls.broker_calls import BrokerCalls
from broker.calls.messages import BrokerCall
from broker.errors import OutcomeUnknownError
from broker.groups.lag.presence import PresenceCopy
from broker.groups.lag.standstill import ABSENCE_MS, StandstillCopy
from broker.node_context import NodeContext
from broker.steps import gather
from wire.errors import RefusedError

WAIT_S: Final = 2.0
"""How long a coordinator waits for the brokers, so that a silent one does not hold up its round."""


class ShardCopy(Struct, frozen=True):
    """The standstills of the groups in one partition of the offsets topic."""

    partition: int
    leader_epoch: int
    groups: dict[str, list[StandstillCopy]]
    age_ms: int = 0
    presences: dict[str, PresenceCopy] = {}


class KeepStandstills(BrokerCall[None], frozen=True):
    copies: list[ShardCopy]


class RecallStandstills(BrokerCall[list[ShardCopy]], frozen=True):
    partitions: list[int]


class StandstillCopies:
    """Sends and recalls copies, and keeps the last copy of each partition of the offsets topic."""

    def __init__(self, node: NodeContext, calls: BrokerCalls) -> None:
        self._node = node
        self._calls = calls
        self._kept: dict[int, tuple[ShardCopy, float]] = {}
        """Each copy with the time of its arrival, by partition."""
        calls.incoming.serve(KeepStandstills, self._keep)
        calls.incoming.serve(RecallStandstills, self._recall_own)

    async def send(self, copies: list[ShardCopy]) -> None:
        """Replace the copies on all brokers that respond."""

        async def send_to(broker_id: int) -> None:
            with suppress(RefusedError, OutcomeUnknownError, TimeoutError):
                async with asyncio.timeout(WAIT_S):
                    await self._calls.call(broker_id, KeepStandstills(copies))

        await gather(map(send_to, self._broker_ids()))

    async def recall(self, partitions: list[int]) -> dict[int, ShardCopy]:
        """Return the newest copy that any broker has of each of these partitions."""
        found = list[ShardCopy]()

        async def ask(broker_id: int) -> None:
            with suppress(RefusedError, OutcomeUnknownError, TimeoutError):
                async with asyncio.timeout(WAIT_S):
                    found.extend(await self._calls.call(broker_id, RecallStandstills(partitions)))

        await gather(map(ask, self._broker_ids()))
        found.sort(key=lambda copy: (copy.leader_epoch, -copy.age_ms))
        return {copy.partition: copy for copy in found}

    def _broker_ids(self) -> list[int]:
        return [broker.broker_id for broker in self._node.image.brokers.values() if broker.in_service]

    async def _keep(self, call: KeepStandstills) -> None:
        now_ms = self._node.clock.monotonic_ms()
        for copy in call.copies:
            kept, kept_ms = self._kept.get(copy.partition, (copy, now_ms))
            is_of_replaced_coordinator = copy.leader_epoch < kept.leader_epoch and now_ms - kept_ms <= ABSENCE_MS
            if not is_of_replaced_coordinator:
                self._kept[copy.partition] = (copy, now_ms)

    async def _recall_own(self, call: RecallStandstills) -> list[ShardCopy]:
        now_ms = self._node.clock.monotonic_ms()
        kept = (self._kept[partition] for partition in call.partitions if partition in self._kept)
        aged = (structs.replace(copy, age_ms=round(now_ms - kept_ms)) for copy, kept_ms in kept)
        return [copy for copy in aged if copy.age_ms <= ABSENCE_MS]
