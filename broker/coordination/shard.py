"""Drives the coordinator of one partition of an internal topic, which this broker leads.

It reads the log, appends records with acks=all, and keeps the timer and the futures of waiting requests. A shard exists
for one leader epoch. At its end, waiting clients get NOT_COORDINATOR; the next coordinator finds their writes in the
log or not (S15). Invariants:
- it answers only after it has read all records that were committed in earlier epochs: the high watermark has reached
  the log end at the start of this epoch (as in KIP-207);
- writes take effect in the order of the log, when they are below the high watermark, even after their timeout;
- S7: it answers only while this broker leads in its epoch.
"""

import asyncio
from abc import ABC, abstractmethod
from collections import deque
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any, ClassVar, Final, Generic, NamedTuple, Protocol, TypeVar

from broker.coordination.effects import Answer, Call, Effects, Now, Write
from broker.errors import OutcomeUnknownError
from broker.event_log import logger
from broker.node_context import NodeContext
from broker.now_or_later import NowOrLater
from broker.producer import Producer
from broker.purgatory import Completion, WaitEnd, Waiter
from broker.replication.replica import ACKS_ALL, Replica
from logstore.append_rules import CheckedBatches
from logstore.log_answers import DamagedRangeError
from wire.codec import DecodeError
from wire.errors import ErrorCode, RefusedError
from wire.record_batch import Record, RecordBatch, RecordFields, build_batch, check_batches, iterate_batches

READ_BYTES: Final = 16 * 1024
"""How much of the log is loaded before other tasks run: some milliseconds of work if the batches are small."""
LOAD_RECORDS: Final = 200
BATCH_BYTES: Final = 512 * 1024
WATERMARK_WAIT_MS: Final = 1_000
LATE_WAIT_MS: Final = 600_000

_NOT_COORDINATOR: Final = frozenset({ErrorCode.NOT_LEADER_OR_FOLLOWER, ErrorCode.KAFKA_STORAGE_ERROR})
_UNANSWERED: Final = object()
_PASSED_ON: Final = frozenset({ErrorCode.MESSAGE_TOO_LARGE, ErrorCode.INVALID_PRODUCER_EPOCH})


@dataclass(eq=False, slots=True)
class _PendingWrite:
    last_offset: int
    write: Write
    waiter: Waiter | None = None


class LogEvents(NamedTuple):
    """The names of the events under which one kind of coordinator logs its failures."""

    not_served: str
    failed_loading: str
    lost: str
    invalid_batch: str
    invalid_record: str
    failed_write: str


class Coordinator(Protocol):
    """A pure core."""

    @property
    def effects(self) -> Effects[Any]: ...

    def expire(self, now: Now) -> None:
        """Handle all deadlines that have passed."""


Core = TypeVar("Core", bound=Coordinator)
Result = TypeVar("Result")


class Shard(ABC, Generic[Core]):
    """The core of one partition in one leader epoch; a subclass knows the format of its records."""

    events: ClassVar[LogEvents]

    def __init__(self, replica: Replica, core: Core, node: NodeContext, *, write_timeout_ms: int) -> None:
        self.replica = replica
        self.leader_epoch = replica.leader_epoch
        self.core = core
        self._write_timeout_ms = write_timeout_ms
        self.is_loaded = False
        self.is_over = False
        self.has_lost_records = False
        self._last_failure = ErrorCode.NONE
        self._node = node
        self._futures: dict[Call[Any], asyncio.Future[Any]] = {}
        self._answers: dict[Call[Any], Any] = {}
        """The calls for which `ask` is running, with their answers so far. They need no future."""
        self._pending: deque[_PendingWrite] = deque()
        self._timer: asyncio.TimerHandle | None = None

    @property
    def leads(self) -> bool:
        """Whether this broker leads the partition in this shard's epoch."""
        return not self.is_over and self.replica.leader_epoch == self.leader_epoch

    # ---- loading

    async def load(self, turn: asyncio.Lock) -> None:
        """Read the log while holding `turn`; then the shard can answer.

        Raises RefusedError or OutcomeUnknownError if the leadership or the log is lost meanwhile.
        """
        end_offset = await self.wait_until_written()
        async with turn:
            await self._load_until(end_offset)
        if self.leads:
            self._on_loaded()
            self.is_loaded = True
            self._carry_out()

    @abstractmethod
    def _load_record(self, key: bytes, value: bytes, now: Now) -> None:
        """Give the core the last value of a key; raises DecodeError."""

    @abstractmethod
    def _on_loaded(self) -> None:
        """Called when the core has all records, before the first request."""

    async def _load_until(self, end_offset: int) -> None:
        latest: dict[bytes, bytes] = {}
        offset = self.replica.earliest_offset
        while offset < end_offset and self.leads:
            offset = self._read_from(offset, latest)
            await asyncio.sleep(0)
        records = list(latest.items())
        for at in range(0, len(records), LOAD_RECORDS):
            self._load(records[at : at + LOAD_RECORDS])
            await asyncio.sleep(0)

    def _read_from(self, offset: int, latest: dict[bytes, bytes]) -> int:
        """Read a slice of the log into `latest`, the last value of each key; returns the next offset."""
        try:
            found = self.replica.fetch_now(offset, max_bytes=READ_BYTES).slice
        except DamagedRangeError as damaged:
            logger().error(self.events.lost, log=self.replica.name, reason=str(damaged))
            self.has_lost_records = True
            return damaged.next_offset
        for batch in iterate_batches(found.data):
            for key, value in self._changes_of(batch).items():
                if value is None:
                    latest.pop(key, None)
                else:
                    latest[key] = value
        return found.next_offset

    def _changes_of(self, batch: RecordBatch) -> Mapping[bytes, bytes | None]:
        """Return the new value of each key in the batch; None for a tombstone."""
        return {record.key or b"": record.value for record in self._records(batch)}

    def _records(self, batch: RecordBatch) -> list[Record]:
        try:
            return [] if batch.is_control else batch.records()
        except RefusedError as refused:
            log, offset = self.replica.name, batch.base_offset
            logger().error(self.events.invalid_batch, log=log, offset=offset, reason=refused.message)
            self.has_lost_records = True
            return []

    def _load(self, records: list[tuple[bytes, bytes]]) -> None:
        now = self.now()
        for key, value in records:
            try:
                self._load_record(key, value, now)
            except DecodeError as error:
                logger().error(self.events.invalid_record, log=self.replica.name, key=key[:80].hex(), reason=str(error))
                self.has_lost_records = True

    async def wait_until_written(self) -> int:
        """Wait until all records now in the log have taken effect; returns the offset after them.

        Work on many keys waits between its steps, since the effects of thousands of writes at once would block the
        loop. Raises RefusedError or OutcomeUnknownError if the leadership or the log is lost meanwhile.
        """
        replica, purgatory = self.replica, self._node.purgatory
        end_offset = replica.log.log_end_offset
        while replica.high_watermark < end_offset and self.leads:
            await purgatory.wait_for(replica.high_watermark_key, end_offset, timeout_ms=WATERMARK_WAIT_MS)
        return end_offset

    # ---- requests

    def ask(
        self, key: str, call: Call[Answer], question: Callable[[Core, Now], None]
    ) -> NowOrLater[Answer | ErrorCode]:
        """Run `question`, which gives the new `call` to the core; returns the core's answer or a future for it.

        The future's result is ErrorCode.NOT_COORDINATOR if this epoch ends first. Cancelling it cancels the call.
        """
        self._answers[call] = _UNANSWERED
        try:
            question(self.core, self.now())
            self._carry_out()
        finally:
            answer: Answer = self._answers.pop(call)
        if answer is not _UNANSWERED:
            return answer
        future: asyncio.Future[Answer | ErrorCode] = self._node.loop.create_future()
        self._futures[call] = future
        future.add_done_callback(lambda done: self._cancel_call(key, call) if done.cancelled() else None)
        return future

    async def confirm(self) -> None:
        """Raise NOT_COORDINATOR unless it is certain that no other broker has coordinated before this call (S23)."""
        if not (self.leads and await self.replica.is_confirmed()):
            raise not_coordinator()

    def execute(self, event: Callable[[Core, Now], Result]) -> Result:
        """Call the core and return its result."""
        result = event(self.core, self.now())
        self._carry_out()
        return result

    def now(self) -> Now:
        return Now(self._node.clock.monotonic_ms(), self._node.clock_check.dating_ms())

    def _cancel_call(self, _: str, call: Call[Any], /) -> None:
        """The client of this call has disconnected."""
        self._futures.pop(call, None)

    def resign(self) -> None:
        """End this epoch; waiting clients must look for the next coordinator."""
        self.is_over = True
        if self._timer is not None:
            self._timer.cancel()
        for appended in self._pending:
            if appended.waiter is not None:
                self._node.purgatory.cancel(appended.waiter)
        self._pending.clear()
        futures, self._futures = self._futures, {}
        for future in futures.values():
            if not future.done():
                future.set_result(ErrorCode.NOT_COORDINATOR)

    # ---- effects

    def _carry_out(self) -> None:
        effects = self.core.effects
        while not self.is_over and (effects.writes or effects.answers):
            for write in effects.take_writes():
                self._append(write)
            for call, answer in effects.take_answers():
                self._deliver(call, answer)
        self._arm()

    def _deliver(self, call: Call[Any], answer: object) -> None:
        if call in self._answers:
            self._answers[call] = answer
        elif (future := self._futures.pop(call, None)) is not None and not future.done():
            future.set_result(answer)

    def _append(self, write: Write) -> None:
        try:
            last_offset = self._append_all(write)
        except (RefusedError, OutcomeUnknownError) as error:
            if error.code is not self._last_failure:
                self._last_failure = error.code
                logger().warning(self.events.failed_write, log=self.replica.name, reason=error.message)
            write.failed(_code_for_clients(error.code), self.now())
            return
        self._last_failure = ErrorCode.NONE
        write.appended()
        self._commit_in_order(last_offset, write)

    def _commit_in_order(self, last_offset: int, write: Write) -> None:
        """Queue an appended write, so that it takes effect when the high watermark has passed it."""
        appended = _PendingWrite(last_offset, write)
        self._pending.append(appended)
        if self.replica.high_watermark > last_offset:
            self._advance()
        else:
            self._wait(appended, self._write_timeout_ms)

    def _append_all(self, write: Write) -> int:
        """Append all records or none; returns the last offset."""
        if not self.leads:
            raise not_coordinator()
        wall_ms = self._node.clock.wall_ms()
        buffer = bytearray()
        batch: list[RecordFields] = []
        size_bytes = 0
        for key, value in write.records:
            batch.append((key, value, (), wall_ms))
            size_bytes += len(key) + len(value or b"")
            if size_bytes >= BATCH_BYTES:
                buffer += _build_batch(batch, write.producer)
                batch, size_bytes = [], 0
        if batch:
            buffer += _build_batch(batch, write.producer)
        if write.producer is not None:
            return self.replica.append_offsets(buffer).last_offset
        batches = check_batches(buffer, max_batch_bytes=self.replica.log.config.max_message_bytes)
        checked = CheckedBatches(batches, None)  # every record has a key and this broker's time: none need be parsed
        return self.replica.append_now(buffer, acks=ACKS_ALL, checked=checked).last_offset

    def _wait(self, appended: _PendingWrite, timeout_ms: float) -> None:
        def complete(completion: Completion) -> None:
            if self.is_over:
                return
            if completion is WaitEnd.REACHED:
                self._advance()
            elif completion is WaitEnd.EXPIRED:
                self.replica.note_uncommitted(appended.last_offset, waited_ms=timeout_ms)
                self._wait(appended, LATE_WAIT_MS)
                appended.write.failed(ErrorCode.COORDINATOR_NOT_AVAILABLE, self.now())
            else:
                self.resign()
            self._carry_out()

        key, threshold = self.replica.safe_key, appended.last_offset + 1
        appended.waiter = self._node.purgatory.wait(key, threshold, timeout_ms=timeout_ms, complete=complete)

    def _advance(self) -> None:
        """Let writes below the high watermark take effect, in the order of the log."""
        while self._pending and self._pending[0].last_offset < self.replica.high_watermark:
            self._pending.popleft().write.committed(self.now())

    # ---- time

    def _arm(self) -> None:
        """Set the timer for the earliest deadline; it may be too early if that was postponed."""
        next_ms = None if self.is_over else self.core.effects.deadlines.next_ms
        if next_ms is None:
            return
        when_s = self._node.loop.time() + max(0.0, next_ms - self._node.clock.monotonic_ms()) / 1000
        if self._timer is not None and not self._timer.cancelled():
            if self._timer.when() <= when_s:
                return
            self._timer.cancel()
        self._timer = self._node.loop.call_at(when_s, self._tick)

    def _tick(self) -> None:
        self._timer = None
        if not self.leads:
            self.resign()  # after a disk failure of the only replica no other event says so (L1)
        elif self.is_loaded:
            self.execute(lambda core, now: core.expire(now))


def _build_batch(records: list[RecordFields], producer: Producer | None) -> bytearray:
    if producer is None:
        return build_batch(records)
    return build_batch(records, producer_id=producer.producer_id, producer_epoch=producer.epoch, is_transactional=True)


def not_coordinator() -> RefusedError:
    """The error after which clients look for the coordinator again."""
    return RefusedError(ErrorCode.NOT_COORDINATOR, "this broker is not the coordinator: find the current one")


def _code_for_clients(code: ErrorCode) -> ErrorCode:
    """The error code for clients whose write failed: one of those that they understand."""
    if code in _NOT_COORDINATOR:
        return ErrorCode.NOT_COORDINATOR
    return code if code in _PASSED_ON or code is ErrorCode.NOT_COORDINATOR else ErrorCode.COORDINATOR_NOT_AVAILABLE
