"""The driver of a coordinator's core, for one partition of an internal topic that this broker leads.

A shard reads the partition's log into the core, and appends the core's records with acks=all. It also keeps the core's
timer and the futures of waiting requests. A shard exists for one leader epoch. When the epoch ends, waiting clients get
NOT_COORDINATOR, and the next coordinator may or may not find their writes in the log (S15). Invariants:
- A shard answers only after it has read all records that were committed in earlier epochs. For that, it waits until the
  high watermark has reached the log end that it found at the start of its epoch (as in KIP-207).
- Writes take effect in the order of the log when they are below the high watermark, even after their timeout.
- A shard answers only while this broker leads in the shard's epoch (S7).
- A bug that interrupts the core or its effects ends the shard, and the host loads a new one from the log (L11). So
  change a loaded core only through `ask` or `execute`.
"""

import asyncio
import math
from abc import ABC, abstractmethod
from collections import deque
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from typing import Any, ClassVar, Final, Generic, NamedTuple, Protocol, Self, TypeVar

from broker.coordination.effects import Answer, Call, Effects, Now, Write
from broker.disks.page_loader import wait_for_loads
from broker.errors import OutcomeUnknownError
from broker.event_log import logger
from broker.node_context import NodeContext
from broker.now_or_later import NowOrLater
from broker.producer import Producer
from broker.purgatory import Completion, WaitEnd, Waiter
from broker.replication.replica import ACKS_ALL, Replica
from logstore.append_rules import CheckedBatches
from logstore.log_answers import AwaitedRepairError, DamagedRangeError
from runtime.background.timer import Timer
from wire.codec import DecodeError
from wire.errors import ErrorCode, RefusedError
from wire.record_batch import Record, RecordBatch, RecordFields, build_batch, check_batches, iterate_batches

READ_BYTES: Final = 16 * 1024
"""How much of the log a loading shard reads before it lets other tasks run. With small batches that takes some ms."""
LOAD_RECORDS: Final = 200
"""How many records a loading shard gives to its core before it lets other tasks run."""
LOAD_BYTES: Final = 128 * 1024
"""The same limit for the size of these records. The state of one queue can have hundreds of KiB."""
BATCH_BYTES: Final = 512 * 1024
"""The size at which a long write ends a batch and begins the next one."""
WATERMARK_WAIT_MS: Final = 1_000
LATE_WAIT_MS: Final = 600_000
"""The length of each further wait for a write that has timed out. The shard waits until the write is committed."""
KEY_PAUSE_S_MIN: Final = 1.0
KEY_PAUSE_FACTOR: Final = 4
"""After a reload, the key whose request has met the bug is refused for this many times as long as the loading took.
Its client may meet the bug at each retry, and the other keys would otherwise find the shard loading all the time."""
KEY_PAUSE_S_MAX: Final = 300.0
"""The pause doubles at each further reload up to this limit. Each load starts all sessions again, so only a pause that
outlasts them lets the dead members of other groups expire."""
DOUBLINGS_MAX: Final = 10
CALM_S: Final = 600.0
"""After a shard has run for this long without a bug, the next bug counts as the first again."""
FAILED_TICKS_MAX: Final = 3
"""So many bugs in the core's timers stop the node. Reloads do not help then, and no later deadline would be handled."""

_NOT_COORDINATOR: Final = frozenset({ErrorCode.NOT_LEADER_OR_FOLLOWER, ErrorCode.KAFKA_STORAGE_ERROR})
_UNANSWERED: Final = object()
_PASSED_ON: Final = frozenset({ErrorCode.MESSAGE_TOO_LARGE, ErrorCode.INVALID_PRODUCER_EPOCH})
"""The errors of an append that clients get unchanged."""


@dataclass(eq=False, slots=True)
class _PendingWrite:
    last_offset: int
    write: Write
    key: str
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
    """What a shard needs of its core, which holds the coordinator's state and rules and does no I/O."""

    @property
    def effects(self) -> Effects[Any]: ...

    def expire(self, now: Now) -> None:
        """Handle all deadlines that have passed."""


Core = TypeVar("Core", bound=Coordinator)
Result = TypeVar("Result")


class Shard(ABC, Generic[Core]):
    """Drives the core of one partition during one leader epoch. A subclass decodes the partition's records."""

    events: ClassVar[LogEvents]
    batch_bytes: ClassVar[int] = BATCH_BYTES

    def __init__(self, replica: Replica, core: Core, node: NodeContext, *, write_timeout_ms: int) -> None:
        self.replica = replica
        self.leader_epoch = replica.leader_epoch
        self.core = core
        self._write_timeout_ms = write_timeout_ms
        self.is_loaded = False
        self.is_over = False
        self.is_dropped = False
        """Whether a bug has ended this shard."""
        self.paused_keys: dict[str, float] = {}
        """The keys whose requests have met a bug, each with the loop's time until which the host refuses it."""
        self._bug: Exception | None = None
        self._began_s = node.loop.time()
        self._reloads_count = 0
        self._failed_ticks_count = 0
        self._key = ""
        """The key for which the core has last worked, or "" if that work was for no single key."""
        self.on_resign: Callable[[], None] | None = None
        """Called once, when this shard stops."""
        self.has_lost_records = False
        """Whether loading has skipped records that were damaged or invalid."""
        self._interrupted: tuple[int, dict[bytes, bytes]] | None = None
        """The offset at which loading waits for a repair, and the last value of each key before it."""
        self._last_failure = ErrorCode.NONE
        self._node = node
        self._futures: dict[Call[Any], asyncio.Future[Any]] = {}
        self._answers: dict[Call[Any], Any] = {}
        """The calls for which `ask` is still running, each with its answer if the core has given one. A call that is
        answered before `ask` returns needs no future."""
        self._pending: deque[_PendingWrite] = deque()
        self._timer = Timer(node.loop)

    @property
    def leads(self) -> bool:
        """Whether this broker leads the partition in this shard's epoch."""
        return not self.is_over and self.replica.leader_epoch == self.leader_epoch

    # ---- loading

    def succeed(self, dropped: Self) -> None:
        """Take over from a shard that a bug has ended, before `load`. Nothing of its core may be used."""
        now_s = self._node.loop.time()
        self.paused_keys = {key: until_s for key, until_s in dropped.paused_keys.items() if until_s > now_s}
        is_repeated = now_s - dropped._began_s < CALM_S
        self._reloads_count = dropped._reloads_count + 1 if is_repeated else 1
        self._failed_ticks_count = dropped._failed_ticks_count if is_repeated else 0

    async def load(self, loading_lock: asyncio.Lock) -> None:
        """Read the log into the core, so that the shard can answer. `loading_lock` lets one shard read at a time.

        Raises RefusedError or OutcomeUnknownError if the leadership or the log is lost meanwhile.
        """
        began_s = self._node.loop.time()
        # A new leader's high watermark may lag behind what its predecessor has committed, so wait for it first.
        end_offset = await self.wait_until_written()
        while True:
            try:
                async with loading_lock:
                    await self._load_until(end_offset)
                break
            except AwaitedRepairError:  # it waits without the lock, so that other shards can load
                await wait_for_loads([self.replica.repair])
        if self.leads:
            self._time_pauses(began_s)
            self._on_loaded()
            self.is_loaded = True
            self._carry_out()

    def _time_pauses(self, began_s: float) -> None:
        """Give an end to the pause of the key that has caused this reload."""
        now_s = self._node.loop.time()
        pause_s = max(KEY_PAUSE_FACTOR * (now_s - began_s), KEY_PAUSE_S_MIN)
        doublings_count = min(self._reloads_count - 1, DOUBLINGS_MAX)
        pause_s = min(pause_s * 2**doublings_count, KEY_PAUSE_S_MAX)
        for key, until_s in self.paused_keys.items():
            if until_s == math.inf:
                self.paused_keys[key] = now_s + pause_s

    @abstractmethod
    def _load_record(self, key: bytes, value: bytes, now: Now) -> None:
        """Give the core the last value that the log has for a key. Raise DecodeError if the record is invalid."""

    @abstractmethod
    def _on_loaded(self) -> None:
        """Called when the core has all records, before the first request."""

    async def _load_until(self, end_offset: int) -> None:
        offset, latest = self._interrupted or (self.replica.earliest_offset, {})
        self._interrupted = None
        while offset < end_offset and self.leads:
            offset = await self._read_from(offset, latest)
            await asyncio.sleep(0)
        records = []
        size_bytes = 0
        for key, value in latest.items():
            records.append((key, value))
            if (size_bytes := size_bytes + len(value)) >= LOAD_BYTES or len(records) >= LOAD_RECORDS:
                self._load(records)
                records = []
                size_bytes = 0
                await asyncio.sleep(0)
        if records:
            self._load(records)
            await asyncio.sleep(0)

    async def _read_from(self, offset: int, latest: dict[bytes, bytes]) -> int:
        """Read one slice of the log, update `latest` with the last value of each key, and return the next offset."""
        try:
            fetched = self.replica.fetch_now(offset, max_bytes=READ_BYTES, cached_only=True)
        except DamagedRangeError as damaged:
            logger().error(self.events.lost, log=self.replica.name, reason=str(damaged))
            self._on_gap()
            return damaged.next_offset
        if fetched.loading is not None:
            if fetched.loading is self.replica.repair:
                self._interrupted = offset, latest
                raise AwaitedRepairError(self.replica.name, offset=offset)
            await wait_for_loads([fetched.loading])
            return offset
        for batch in self._batches_in(fetched.slice.data):
            for key, value in self._changes_of(batch).items():
                if value is None:
                    latest.pop(key, None)
                else:
                    latest[key] = value
        return fetched.slice.next_offset

    def _on_gap(self) -> None:
        """Note that loading skips damaged batches, which may have had later records of any key so far."""
        self.has_lost_records = True

    def _batches_in(self, data: bytes | bytearray | memoryview) -> Iterator[RecordBatch]:
        """Yield the batches of a slice that may change something. Each is handled before the next is asked for."""
        return iterate_batches(data)

    def _changes_of(self, batch: RecordBatch) -> Mapping[bytes, bytes | None]:
        """Return the new value of each key in the batch; None for a tombstone."""
        return {record.key or b"": record.value for record in self._records(batch)}

    def _records(self, batch: RecordBatch) -> list[Record]:
        try:
            return [] if batch.is_control else batch.records()
        except RefusedError as refused:
            log = self.replica.name
            offset = batch.base_offset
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
        """Wait until all records that the log has now are committed, and return the offset after them.

        The wait also ends when this shard stops leading. Work on many keys calls this between its steps, because the
        callbacks of thousands of writes at once would block the loop. Raises RefusedError or OutcomeUnknownError if the
        leadership or the log is lost meanwhile.
        """
        replica = self.replica
        purgatory = self._node.purgatory
        end_offset = replica.log.log_end_offset
        while replica.high_watermark < end_offset and self.leads:
            await purgatory.wait_for(replica.high_watermark_key, end_offset, timeout_ms=WATERMARK_WAIT_MS)
        return end_offset

    # ---- requests

    def ask(
        self, key: str, call: Call[Answer], question: Callable[[Core, Now], None]
    ) -> NowOrLater[Answer | ErrorCode]:
        """Give a request to the core, and return the core's answer, or a future if the answer comes later.

        `question` must pass the new `call` to the core. The answer is ErrorCode.NOT_COORDINATOR if this shard ends
        first. Cancelling the future cancels the call.
        """
        self._answers[call] = _UNANSWERED
        try:
            self.execute(question, key)
        finally:
            answer: Answer = self._answers.pop(call)
        if answer is not _UNANSWERED and not self.is_dropped:
            return answer
        if self.is_over:
            return ErrorCode.NOT_COORDINATOR
        future: asyncio.Future[Answer | ErrorCode] = self._node.loop.create_future()
        self._futures[call] = future
        future.add_done_callback(lambda done: self._cancel_call(key, call) if done.cancelled() else None)
        return future

    async def confirm(self) -> None:
        """Confirm that no other broker had become the coordinator before this call, or raise NOT_COORDINATOR (S23)."""
        if not (self.leads and await self.replica.is_confirmed()):
            raise not_coordinator()

    def execute(self, event: Callable[[Core, Now], Result], key: str = "") -> Result | None:
        """Run `event` on the core, carry out the effects that it has caused, and return its result.

        Return None if a bug has ended this shard, now or earlier. `key` names the key for which the event happens.
        """
        if self.is_dropped:
            return None
        self._key = key
        try:
            result = event(self.core, self.now())
            self._carry_out()
        except (RefusedError, OutcomeUnknownError):
            raise
        except Exception as bug:  # noqa: BLE001 - it is reported by `drop`
            self.drop(bug)
        return None if self.is_dropped else result

    def drop(self, bug: Exception) -> None:
        """End this shard as a change of leader does, because the bug may have left half a change in it (L11)."""
        self.is_dropped = True
        self._bug = bug
        if self._key:
            self.paused_keys[self._key] = math.inf
        self.resign()
        self._node.client_bugs.report_reload(bug, f"the coordinator of {self.replica.name}", self._key)

    def now(self) -> Now:
        return Now(self._node.clock.monotonic_ms(), self._node.clock.wall_ms())

    def _cancel_call(self, _: str, call: Call[Any], /) -> None:
        """Forget a waiting call whose client has disconnected."""
        self._futures.pop(call, None)

    def redirect_waiting(self) -> None:
        """Answer all waiting calls with NOT_COORDINATOR, because another broker may be the coordinator by now.

        The core keeps its state, in case this broker turns out to be the coordinator still.
        """
        futures, self._futures = self._futures, {}
        for future in futures.values():
            if not future.done():
                future.set_result(ErrorCode.NOT_COORDINATOR)

    def resign(self) -> None:
        """Stop this shard for good, and answer all waiting calls with NOT_COORDINATOR."""
        self.is_over = True
        self._timer.cancel()
        for appended in self._pending:
            if appended.waiter is not None:
                self._node.purgatory.cancel(appended.waiter)
        self._pending.clear()
        self.redirect_waiting()
        on_resign, self.on_resign = self.on_resign, None
        if on_resign is not None:
            on_resign()

    # ---- effects

    def _carry_out(self) -> None:
        """Append the core's writes, send its answers, and set the timer for its next deadline."""
        effects = self.core.effects
        # The callbacks of a write can add further writes and answers, so this repeats until none is left.
        while not self.is_over and (effects.writes or effects.answers):
            for write in effects.take_writes():
                self._append(write)
            for call, answer in effects.take_answers():
                self._deliver(call, answer)
        self._arm()

    def _deliver(self, call: Call[Any], answer: object) -> None:
        if call in self._answers:
            self._answers[call] = answer
        elif (future := self._futures.get(call)) is not None:
            if not future.done():
                future.set_result(answer)
            del self._futures[call]  # only now, so that `resign` would still answer the call after a bug above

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
        appended = _PendingWrite(last_offset, write, self._key)
        self._pending.append(appended)
        if self.replica.high_watermark > last_offset:
            self._advance()
        else:
            self._wait(appended, self._write_timeout_ms)

    def _append_all(self, write: Write) -> int:
        """Append all records of the write or none of them, and return the offset of the last record."""
        if not self.leads:
            raise not_coordinator()
        wall_ms = self._node.clock.wall_ms()
        buffer = bytearray()
        batch: list[RecordFields] = []
        size_bytes = 0
        for key, value in write.records:
            batch.append((key, value, (), wall_ms))
            size_bytes += len(key) + len(value or b"")
            if size_bytes >= self.batch_bytes:
                buffer += _build_batch(batch, write.producer)
                batch = []
                size_bytes = 0
        if batch:
            buffer += _build_batch(batch, write.producer)
        if write.producer is not None:
            return self.replica.append_offsets(buffer).last_offset
        batches = check_batches(buffer, max_batch_bytes=self.replica.log.config.max_message_bytes)
        checked = CheckedBatches(batches, None)  # every record has a key and this broker's time: none need be parsed
        return self.replica.append_now(buffer, acks=ACKS_ALL, checked=checked).last_offset

    def _wait(self, appended: _PendingWrite, timeout_ms: float) -> None:
        """Let the write take effect when it is committed, and call its `failed` if that takes over `timeout_ms`."""

        def complete(completion: Completion) -> None:
            if self.is_over:
                return
            try:
                self._end_wait(appended, completion, timeout_ms)
            except Exception as bug:  # noqa: BLE001 - it is reported by `drop`
                self.drop(bug)

        key = self.replica.safe_key
        threshold = appended.last_offset + 1
        appended.waiter = self._node.purgatory.wait(key, threshold, timeout_ms=timeout_ms, complete=complete)

    def _end_wait(self, appended: _PendingWrite, completion: Completion, timeout_ms: float) -> None:
        if completion is WaitEnd.REACHED:
            self._advance()
        elif completion is WaitEnd.EXPIRED:
            self._key = appended.key
            self.replica.note_uncommitted(appended.last_offset, waited_ms=timeout_ms)
            # The records are in the log and may still be committed, and then they must take effect.
            self._wait(appended, LATE_WAIT_MS)
            appended.write.failed(ErrorCode.COORDINATOR_NOT_AVAILABLE, self.now())
        else:
            self.resign()
        self._carry_out()

    def _advance(self) -> None:
        """Call `committed` for each pending write that is below the high watermark, in the order of the log."""
        while self._pending and self._pending[0].last_offset < self.replica.high_watermark:
            pending = self._pending.popleft()
            self._key = pending.key
            pending.write.committed(self.now())

    # ---- time

    def _arm(self) -> None:
        """Set the timer for the core's earliest deadline. The timer fires early if that deadline was postponed."""
        next_ms = None if self.is_over else self.core.effects.deadlines.next_ms
        if next_ms is None:
            return
        when_s = self._node.loop.time() + max(0.0, next_ms - self._node.clock.monotonic_ms()) / 1000
        if when_s < self._timer.when_s:
            self._timer.set_at(when_s, self._tick)

    def _tick(self) -> None:
        if not self.leads:
            # If the disk of the only replica has failed, no other event ends this shard (L1).
            self.resign()
        elif self.is_loaded:
            self.execute(lambda core, now: core.expire(now))
            if self._bug is not None:
                self._failed_ticks_count += 1
                if self._failed_ticks_count >= FAILED_TICKS_MAX:
                    self._node.fail(self._bug)


def _build_batch(records: list[RecordFields], producer: Producer | None) -> bytearray:
    if producer is None:
        return build_batch(records)
    return build_batch(records, producer_id=producer.producer_id, producer_epoch=producer.epoch, is_transactional=True)


def not_coordinator() -> RefusedError:
    """Return the NOT_COORDINATOR error, after which clients look for the coordinator again."""
    return RefusedError(ErrorCode.NOT_COORDINATOR, "this broker is not the coordinator: find the current one")


def _code_for_clients(code: ErrorCode) -> ErrorCode:
    """Translate the error of a failed append into an error code that the clients of a coordinator understand."""
    if code in _NOT_COORDINATOR:
        return ErrorCode.NOT_COORDINATOR
    return code if code in _PASSED_ON or code is ErrorCode.NOT_COORDINATOR else ErrorCode.COORDINATOR_NOT_AVAILABLE
