"""Requests changes of in-sync replicas from the controller, for the leaders on this broker (KIP-497).

This driver asks a leader which change it wants when a follower has caught up or has disconnected. It also asks every
half of `replica.lag.time.max.ms`, in order to notice silent followers. One request at a time is in flight, with all
changes that are due. If its outcome is unknown, each leader waits for every replica that may be in sync (the *maximal*
set, S2), until a new image or a refusal settles the doubt.

Invariant S9: a change is a compare-and-set on the epochs that the leader knows. The controller checks these epochs, and
every node checks them again when it applies the change.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Sequence
from typing import Final
from uuid import UUID

from msgspec import UNSET

from broker.errors import OutcomeUnknownError
from broker.event_log import logger
from broker.node_context import NodeContext
from broker.replication.leader import FOLLOWER_GONE_MS, LAST_FOLLOWER_GONE_MS
from broker.replication.replica_context import LeadingReplica
from metadata.answers import PartitionsChanged
from metadata.requests import AlterPartitionRequest, InSyncReplicasChange
from wire.errors import ErrorCode, RefusedError

CHANGES_PER_REQUEST: Final = 1_000
REQUEST_TIMEOUT_S: Final = 5.0
PAUSE_S: Final = 0.05
"""The pause before the next request after a refusal or an unknown outcome, whose cause needs a moment to pass."""

Key = tuple[UUID, int]


class InSyncReplicasChanges:
    """Sends the changes that leaders want to the controller, in batches."""

    def __init__(
        self,
        node: NodeContext,
        led: Callable[[], Iterable[LeadingReplica]],
        before_request: Callable[[Sequence[InSyncReplicasChange]], Awaitable[None]] | None = None,
    ) -> None:
        """`led` returns the replicas that this broker leads.

        `before_request` is awaited before each request, so that leaders can briefly prepare for what it will cause.
        """
        self._before_request = before_request
        self._node = node
        self._led = led
        self._check_interval_s = node.config.replica_lag_time_max_ms / 2000
        self._due: dict[Key, LeadingReplica] = {}
        self._soon = asyncio.Event()
        self._log = logger()

    def consider(self, replica: LeadingReplica) -> None:
        """Ask this leader soon whether it wants to change its in-sync replicas, and request that change."""
        self._due[replica.key] = replica
        self._soon.set()

    def consider_later(self, replica: LeadingReplica) -> None:
        """Call `consider` at the times at which a follower that has just disconnected may count as gone."""
        for gone_ms in (FOLLOWER_GONE_MS, LAST_FOLLOWER_GONE_MS):
            asyncio.get_running_loop().call_later(gone_ms / 1000, self.consider, replica)

    async def run(self) -> None:
        """Request due changes until cancelled."""
        loop = asyncio.get_running_loop()
        check_s = loop.time() + self._check_interval_s
        while True:
            try:
                async with asyncio.timeout_at(check_s):
                    await self._soon.wait()
            except TimeoutError:
                check_s = loop.time() + self._check_interval_s
                self._due.update((replica.key, replica) for replica in self._led())
            if await self._request_due():
                await asyncio.sleep(PAUSE_S)

    async def _request_due(self) -> bool:
        """Request the changes that are due. Return True if some were refused or have an unknown outcome.

        The leaders of those changes are due again, and the caller should pause before the next request.
        """
        due, self._due = self._due, {}
        self._soon.clear()
        broker_epoch = self._node.broker_epoch
        if broker_epoch is None:
            return False
        wanted: dict[Key, tuple[LeadingReplica, InSyncReplicasChange]] = {}
        for key, replica in due.items():
            if len(wanted) == CHANGES_PER_REQUEST:
                self._due[key] = replica
                self._soon.set()
            elif replica.is_leader and (change := replica.wanted_in_sync_change()) is not None:
                wanted[key] = replica, change
        return bool(wanted) and await self._request(wanted, broker_epoch)

    async def _request(self, wanted: dict[Key, tuple[LeadingReplica, InSyncReplicasChange]], broker_epoch: int) -> bool:
        request = AlterPartitionRequest(
            broker_id=self._node.broker_id,
            broker_epoch=broker_epoch,
            changes=tuple(change for _, change in wanted.values()),
            recalls=tuple(key for key, (replica, _) in wanted.items() if replica.must_recall_consumers) or UNSET,
        )
        if self._before_request is not None:
            await self._before_request(request.changes)
        try:
            answer = await self._node.admin(request, timeout_s=REQUEST_TIMEOUT_S)
        except RefusedError as refused:
            for replica, change in wanted.values():
                self._on_refusal(replica, change, refused.code, refused.message)
            return True
        except OutcomeUnknownError as unknown:
            self._log.info("outcome of in-sync replicas change unknown", partitions=len(wanted), reason=unknown.message)
            for replica, change in wanted.values():
                replica.on_in_sync_change_unknown(change)
                self.consider(replica)
            return True
        assert isinstance(answer, PartitionsChanged), answer
        refusals = {(refusal.topic_id, refusal.partition): refusal for refusal in answer.refusals}
        for key, (replica, change) in wanted.items():
            if (refusal := refusals.get(key)) is not None:
                self._on_refusal(replica, change, refusal.code, refusal.message)
            else:
                self._log.info("in-sync replicas changed", replica=replica.name, in_sync_replicas=_members(change))
        return bool(refusals)

    def _on_refusal(self, replica: LeadingReplica, change: InSyncReplicasChange, code: ErrorCode, reason: str) -> None:
        self._log.info(
            "in-sync replicas change refused", replica=replica.name, in_sync_replicas=_members(change), reason=reason
        )
        replica.on_in_sync_change_refused(change, code)
        self.consider(replica)


def _members(change: InSyncReplicasChange) -> list[int]:
    return [broker_id for broker_id, _ in change.in_sync_replicas]
