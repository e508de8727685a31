"""Runs the transaction of one atomic batch: add the offsets and partitions, append, commit, wait for the markers.

An attempt that times out or is aborted is followed by another attempt, until the request's deadline. Invariants:
- T1: The commit is requested only when the in-sync replicas have all records and offsets.
- T3: A leader appends only when the coordinator has stored its partition, whoever has asked for that. Every end of a
  transaction raises the epoch, so a late request can't add a partition to the next transaction.
- S15: `outcome` is `not_written` until the commit is requested. It returns to `not_written` only if the coordinator
  says that it has aborted the transaction.
- T4: An attempt of a writer first fences the writer's earlier attempts, and then checks the stored receipt for a
  repeat. So only one of the attempts commits.
"""

import asyncio
from collections.abc import Coroutine, Iterator
from contextlib import contextmanager, suppress
from typing import Any, Final, TypeVar

import msgspec

from api.http.atomic.bodies import AtomicBatch
from api.http.atomic.calls import CommitConsumed
from api.http.atomic.offsets import send_offsets
from api.http.atomic.plan import Plan, find_topics, make_plan
from api.http.atomic.receipts import Receipt, find_repeat, identity_of
from api.http.atomic.transactional_ids import TransactionalId, TransactionalIds
from api.http.protocol.errors import RETRIABLE, ApiError, Outcome
from api.http.routing.context import Context
from api.http.routing.overload import take_slot
from api.http.routing.paths import check_partition
from broker.appends.in_transaction import append_all, check_writable, wait_until_stable, wait_until_writable
from broker.appends.retries import Retries
from broker.appends.transaction_calls import TRANSACTION_TIMEOUT_MS, Placement
from broker.errors import OutcomeUnknownError
from broker.producer import Producer
from broker.transactions.calls import AddPartitions, EndTransaction
from runtime.background.slots import Claim
from wire.errors import ErrorCode, RefusedError

T = TypeVar("T")

OVERLOADED_TIMEOUT_MS: Final = 5 * TRANSACTION_TIMEOUT_MS
"""The default timeout of an attempt while a node is overloaded.

Beside a flood, each step can take over a second, and another attempt would be as slow and add to the load (L9).
"""
_NEEDS_NEW_ATTEMPT: Final = frozenset(
    {
        ErrorCode.INVALID_PRODUCER_EPOCH,
        ErrorCode.INVALID_PRODUCER_ID_MAPPING,
        ErrorCode.INVALID_TXN_STATE,
        ErrorCode.PRODUCER_FENCED,
        ErrorCode.TRANSACTION_ABORTABLE,
        ErrorCode.DUPLICATE_SEQUENCE_NUMBER,  # this and the next: a new leader cannot say where all the batches are
        ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER,
    }
)
"""The errors after which the transaction can't go on, but a new transaction may succeed."""


class AtomicWrite:
    """The write of one atomic batch. Whenever `run` fails or is cancelled, `outcome` says whether it was written."""

    def __init__(
        self, context: Context, ids: TransactionalIds, batch: AtomicBatch, principal: str, retries: Retries
    ) -> None:
        self.outcome = Outcome.NOT_WRITTEN
        self.is_readable = False
        """Whether the leaders have said already that readers of committed records can see the batch."""
        self._context = context
        self._node = context.node
        self._ids = ids
        self._batch = batch
        self._principal = principal
        self._retries = retries
        self._identity = identity_of(batch)
        self._writer = None if batch.writer is None else ids.of_writer(batch.writer, principal)

    async def run(self, claim: Claim, *, body_bytes: int, transaction_timeout_ms: int | None) -> Receipt:
        """Write the batch, and return its receipt when the transaction's markers are committed.

        If the batch repeats a committed batch, return the stored receipt of that batch and leave `outcome` unchanged.
        `claim` must have its slot. Raise ApiError, RefusedError, OutcomeUnknownError or TimeoutError.
        """
        transactions = self._node.transactions
        if (receipt := await self._find_repeat()) is not None:
            return receipt
        plan = await make_plan(self._context, self._batch.entries, body_bytes=body_bytes)
        await self._check_consumed_partitions()
        if not transactions.has_topic:
            await self._retries.run(transactions.make_topic)
        while True:
            await self._wait_until_writable(claim, plan)
            timeout_ms = min(transaction_timeout_ms or self._default_timeout_ms(), transactions.settings.timeout_ms_max)
            async with self._ids.use(self._writer, self._retries) as own:
                if (receipt := await self._attempt(own, plan, timeout_ms)) is not None:
                    return receipt
            await self._retries.pause()

    def _default_timeout_ms(self) -> int:
        is_busy = self._node.work_queue.is_backlogged or self._node.reporter.is_any_node_overloaded()
        return OVERLOADED_TIMEOUT_MS if is_busy else TRANSACTION_TIMEOUT_MS

    async def _wait_until_writable(self, claim: Claim, plan: Plan) -> None:
        """Wait for offline partitions without a slot, so that they do not stop the batches for other partitions."""
        while True:
            with suppress(RefusedError):
                return check_writable(self._node, plan.batches)
            claim.free()
            async with asyncio.timeout(self._context.settings.leader_wait_s):
                await wait_until_writable(self._node, plan.batches, self._retries)
            await take_slot(claim, None)

    async def _find_repeat(self) -> Receipt | None:
        """Return the stored receipt if this batch repeats the writer's last batch, otherwise None.

        This look-up fences no producer, because a late repeat could otherwise abort the writer's next batch.
        """
        if self._writer is None or not self._node.transactions.has_topic:
            return None
        found = await self._writer.look_up(self._retries)
        return None if found is None else find_repeat(found.receipt, self._identity)

    async def _check_consumed_partitions(self) -> None:
        ranges = [] if self._batch.offsets is None else self._batch.offsets.partitions
        topics = await find_topics(self._context, (consumed.topic_name for consumed in ranges))
        for consumed in ranges:
            check_partition(topics[consumed.topic_name], consumed.partition_id)

    async def _attempt(self, own: TransactionalId, plan: Plan, timeout_ms: int) -> Receipt | None:
        """Run one transaction and return its receipt.

        Return None if it will never commit, so that another may begin.
        """
        earlier_reason = self._retries.reason
        try:
            async with asyncio.timeout(timeout_ms / 1000):
                if (receipt := await self._initialize(own, timeout_ms)) is not None:
                    return receipt
                producer = own.producer
                own.is_busy = True
                assert producer is not None
                receipt = await self._write(own, producer, plan)
        except TimeoutError:
            # Keep the reason if a step of this attempt has given one, because it says more than the timeout does.
            if self._retries.reason is earlier_reason:
                self._retries.reason = f"an attempt took longer than transaction_timeout={timeout_ms} ms"
            return None
        except RefusedError as refused:
            if refused.code not in _NEEDS_NEW_ATTEMPT:
                raise
            self._retries.reason = refused.message
            return None
        return receipt if await self._commit(own, producer, plan, receipt) else None

    async def _initialize(self, own: TransactionalId, timeout_ms: int) -> Receipt | None:
        """Make sure that the transactional id has a producer id and epoch for a new transaction.

        Return the stored receipt if another request of the writer has committed this batch meanwhile, otherwise None.
        """
        # Only this node uses an id of its pool, so the producer of the id's previous transaction is still valid.
        if own is not self._writer:
            if own.producer is None or own.timeout_ms != timeout_ms:
                await own.initialize(timeout_ms, self._retries)
            return None
        try:
            found = await own.initialize(timeout_ms, self._retries, expected=own.producer)
        except RefusedError as refused:
            if refused.code is not ErrorCode.PRODUCER_FENCED:
                raise
            raise _overtaken_error() from None
        return find_repeat(found.receipt, self._identity)

    async def _write(self, own: TransactionalId, producer: Producer, plan: Plan) -> Receipt:
        """Write the batch's offsets and records in the transaction, without committing it, and return the receipt."""
        # The offsets go first, so that if they are refused, the topics get neither records nor an abort marker.
        if (offsets := self._batch.offsets) is not None:
            await send_offsets(self._node, CommitConsumed(own.name, producer, self._principal, offsets), self._retries)
        if self._batch.is_empty:  # only a transaction that has begun can commit, and so store the receipt
            await own.ask(AddPartitions(own.name, producer, ()), self._retries)
        placements = await self._append(own, producer, plan) if plan.batches else []
        return Receipt(self._identity, plan.time_ms, plan.partitionings, placements)

    async def _append(self, own: TransactionalId, producer: Producer, plan: Plan) -> list[Placement]:
        """Add the partitions to the transaction, and append their records."""
        add = AddPartitions(own.name, producer, tuple(plan.batches))
        # The leaders add their partitions too, and report any refusal. This call only lets one write have them all.
        with _running(own.ask(add, self._retries)) as adding:
            return await append_all(self._node, own.name, producer, plan.batches, self._retries, adding=adding)

    async def _commit(self, own: TransactionalId, producer: Producer, plan: Plan, receipt: Receipt) -> bool:
        """Commit the transaction and wait for its markers. Return False if the coordinator has aborted it instead."""
        stored = None if self._identity is None else msgspec.msgpack.encode(receipt)
        call = EndTransaction(
            transactional_id=own.name, producer=producer, commits=True, raises_epoch=True, receipt=stored
        )
        # Set before the call, because the request may be cancelled after the coordinator has got the commit (S15).
        self.outcome = Outcome.UNKNOWN
        try:
            following = await own.ask(call, self._retries)
        except RefusedError as refused:
            if refused.code is not ErrorCode.INVALID_TXN_STATE:
                raise _overtaken_error() if self._writer else ApiError(503, RETRIABLE, refused.message) from None
            self.outcome = Outcome.NOT_WRITTEN
            self._retries.reason = "the coordinator has aborted the transaction"
            return False
        self.outcome = Outcome.WRITTEN
        await self._wait_for_markers(own, plan, receipt)
        own.producer = following
        own.is_busy = False
        return True

    async def _wait_for_markers(self, own: TransactionalId, plan: Plan, receipt: Receipt) -> None:
        """Wait until the leaders show all records, or until the coordinator reports that all markers are committed.

        The leaders are faster, unless an older transaction hides the records. A stable offset above the records proves
        that their marker is committed (T1), and the coordinator holds the id's next transaction until it knows that.
        """
        offsets = {partition: at.base_offset for partition, at in zip(plan.batches, receipt.placements, strict=True)}
        with (
            _running(own.look_up(self._retries)) as ending,
            _running(wait_until_stable(self._node, offsets, self._retries)) as showing,
        ):
            await asyncio.wait((ending, showing), return_when=asyncio.FIRST_COMPLETED)
            self.is_readable = showing.done() and showing.exception() is None and showing.result()
            if not (self.is_readable and self._has_only_records):
                await ending

    @property
    def _has_only_records(self) -> bool:
        """Whether the leaders of the records see all markers. Offsets get a marker in another partition (T5)."""
        return self._batch.offsets is None


@contextmanager
def _running(work: Coroutine[Any, Any, T]) -> Iterator[asyncio.Task[T]]:
    """Run `work` beside the block, and cancel it at the block's end. A bug in it is raised there at the latest."""
    task = asyncio.ensure_future(work)
    try:
        yield task
    finally:
        if not task.cancel() and not task.cancelled():
            with suppress(ApiError, RefusedError, OutcomeUnknownError, TimeoutError):
                task.result()


def _overtaken_error() -> ApiError:
    return ApiError(
        503, RETRIABLE, "another request of this writer has overtaken this one: send one at a time, and retry this one"
    )
