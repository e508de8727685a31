"""Finds out which records a checkpoint in the cluster's store needs to be complete, and which it lacks (R5).

After the groups' offsets are read, each leader notes its high watermarks and waits until the transactions below them
have ended. Only then do the leaders upload their newest records. The controller then compares the store's records with
the noted high watermarks.
"""

import asyncio
from collections.abc import Mapping
from contextlib import suppress
from typing import Final
from uuid import UUID

from msgspec import Struct

from archive.checkpoints import CheckpointGap, GapCause, PartitionCopy
from broker.backups.next_object import oldest_open_producer
from broker.calls.messages import BrokerCall
from broker.errors import OutcomeUnknownError
from broker.remote.context import Key, RemoteContext
from broker.remote.leaders import Leaders
from broker.steps import Pace
from wire.errors import RefusedError

WAIT_MIN_S: Final = 5.0
WAIT_MAX_S: Final = 20.0
"""The longest that a checkpoint waits for open transactions.

It waits for one interval between checkpoints, but at least `WAIT_MIN_S` and at most this time.
"""
POLL_S: Final = 0.05
CALL_GRACE_S: Final = 10.0


class PartitionEnd(Struct, frozen=True, array_like=True, gc=False):
    topic_id: UUID
    partition: int
    log_start_offset: int
    high_watermark: int
    open_producer_id: int | None
    """The producer of a transaction below the high watermark that was still open after the wait, or None.

    It is -1 if the transaction has its marker already, but the marker is not committed.
    """
    has_lost_records: bool
    """Whether the leader knows of a lost file that it can't replace. The sweep would miss a file that is truncated."""


class AwaitStableOffsets(BrokerCall[list[PartitionEnd]], frozen=True):
    """Ask a broker to run `await_stable_offsets` for up to `wait_s`."""

    wait_s: float


async def await_stable_offsets(
    context: RemoteContext, leaders: Leaders, call: AwaitStableOffsets
) -> list[PartitionEnd]:
    """Return the high watermarks of this broker's led partitions with remote storage, as they were at the call.

    First wait, for at most `call.wait_s`, until the transactions below these high watermarks have ended.
    """
    deadline_s = context.now_s + call.wait_s
    pace = Pace()
    await context.reconciler.wait_until_idle()
    waiting = [replica for replica in context.reconciler.replicas.values() if replica.log.config.remote_storage_enable]
    # Confirm each leadership first (S23). A replaced leader has an outdated high watermark, with which a checkpoint
    # that lacks records would pass for complete.
    confirmations = [replica.confirmation() for replica in waiting]
    waiting = [replica for replica, doubt in zip(waiting, confirmations, strict=True) if doubt is None or await doubt]
    ends: dict[Key, PartitionEnd] = {}
    while True:
        unstable = []
        for replica in waiting:
            await pace.pause_if_due()
            if not replica.is_leader or replica.is_isolated or replica.log.is_closed:
                continue
            try:
                noted = ends.get(replica.key)
                end_offset = replica.latest_offset(committed_only=False) if noted is None else noted.high_watermark
                is_open = replica.latest_offset(committed_only=True) < end_offset
                producer_id = oldest_open_producer(replica) if is_open else None
            except RefusedError:
                if not replica.knows_high_watermark:  # a new leader learns it from its followers' next fetches
                    unstable.append(replica)
                continue
            has_loss = (led := leaders.partitions.get(replica.key)) is not None and led.has_lost_records
            start_offset = replica.log.log_start_offset
            ends[replica.key] = PartitionEnd(*replica.key, start_offset, end_offset, producer_id, has_loss)
            if is_open and not replica.log.config.remote_log_copy_disable:
                unstable.append(replica)
        if not (waiting := unstable) or context.now_s >= deadline_s:
            return list(ends.values())
        await asyncio.sleep(POLL_S)


async def collect_ends(context: RemoteContext, wait_s: float) -> dict[Key, PartitionEnd]:
    """Collect the high watermarks of the partitions with remote storage from all brokers, by `AwaitStableOffsets`.

    The partitions of a broker that does not answer are left out.
    """

    async def ask(broker_id: int) -> list[PartitionEnd]:
        with suppress(RefusedError, OutcomeUnknownError):
            return await calls.call(broker_id, AwaitStableOffsets(wait_s), timeout_s=wait_s + CALL_GRACE_S)
        return []

    calls = context.coordinators.calls
    brokers = context.image.brokers.values()
    answers = await asyncio.gather(*(ask(broker.broker_id) for broker in brokers if not broker.fenced))
    return {(end.topic_id, end.partition): end for ends in answers for end in ends}


async def transactional_ids(context: RemoteContext, ends: Mapping[Key, PartitionEnd]) -> dict[int, str]:
    """Return the transactional id of each transaction that is still open in `ends`, by producer id.

    An id is missing if its coordinator does not answer.
    """
    producer_ids = {end.open_producer_id for end in ends.values() if end.open_producer_id is not None}
    if not producer_ids:
        return {}
    findings = await context.coordinators.transaction_search.unfinished_of(producer_ids)
    return {transaction.producer.producer_id: transaction.transactional_id for transaction, _ in findings.entries}


class Tails(Struct, frozen=True):
    """The leaders' answers for one checkpoint: how far each partition reaches, and whether its tail is uploaded."""

    stored: set[Key] = set()
    """The partitions whose stable records are all in the store, and the partitions whose copying is switched off."""
    ends: Mapping[Key, PartitionEnd] = {}
    """Each partition's noted high watermark."""
    transactional_ids: Mapping[int, str] = {}

    def gap_of(self, key: Key, copy: PartitionCopy, *, is_copied: bool) -> CheckpointGap | None:
        """Return the gap that says why the partition's copy is incomplete, or None if the copy is complete."""
        end = self.ends.get(key)
        if end is None:
            return CheckpointGap(partition=key[1], cause=GapCause.UNANSWERED if is_copied else GapCause.NOT_COPIED)
        if key in self.stored and max(copy.end_offset, end.log_start_offset) >= end.high_watermark:
            return CheckpointGap(partition=key[1], cause=GapCause.LOST) if end.has_lost_records else None
        if not is_copied or key not in self.stored or end.open_producer_id is None:
            cause = GapCause.UNANSWERED if is_copied else GapCause.NOT_COPIED
            return CheckpointGap(partition=key[1], cause=cause, end_offset=end.high_watermark)
        return CheckpointGap(
            partition=key[1],
            cause=GapCause.TRANSACTION,
            end_offset=end.high_watermark,
            producer_id=end.open_producer_id,
            transactional_id=self.transactional_ids.get(end.open_producer_id),
        )
