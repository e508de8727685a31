"""The coordinator of the transactional ids in one partition of `__transaction_state`, as a pure core.

`transitions` has the rules, and this module orders the writes, answers and timers that follow from them. A state counts
as soon as it is in the log, so the next transaction can begin while the Complete record of the previous transaction is
still being replicated. Each answer is a `Transaction` or a `RefusedError`.

Invariants
- T2: an answer waits until the state that it rests on is below the high watermark.
- T1: markers are sent only after the decision is below the high watermark, and Complete is written only after all
  markers are committed.
- T3, S20: an ongoing transaction has a deadline on the monotonic clock. A new coordinator gives it the time that is
  left since its stored start, but at least `LOADED_TIMEOUT_MS_MIN` and at most its whole timeout. A reload after a
  bug keeps the deadline that an earlier load has set (L11).
"""

from collections import deque
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from enum import Enum, auto
from typing import Final, NamedTuple

from msgspec.structs import replace

from broker.configuration.part_settings import TransactionSettings
from broker.coordination.effects import Call, Effects, Now, Write
from broker.producer import Producer
from broker.state_limits import TRANSACTIONAL_ID_BYTES, USED_TRANSACTIONAL_ID_BYTES
from broker.transactions import transitions
from broker.transactions.calls import WAIT_MS, AbortTransaction, AddPartitions, AwaitEnd, EndTransaction, InitProducer
from broker.transactions.records import transaction_record
from broker.transactions.transaction import ENDING, NO_TIME, State, Transaction
from wire.errors import ErrorCode, RefusedError

RETRY_MS: Final = 100
"""The pause before the coordinator repeats a write that no client asked for, such as an abort at the timeout."""
EXPIRY_RETRY_MS: Final = 10_000
LOADED_LIFETIME_MS_MIN: Final = 3_600_000
"""An id that was loaded from the log lives at least this long, unless ids expire sooner by the settings. Its age comes
from the wall clock, which may be wrong."""
LOADED_TIMEOUT_MS_MIN: Final = 10_000
"""A transaction that was loaded from the log gets at least this long, unless its timeout is shorter. Its producer could
not end it while it had no coordinator."""
DUE_AT_ONCE: Final = 100

TransactionAnswer = Transaction | RefusedError
LoadedDeadlines = dict[tuple[Producer, int], float]
"""The monotonic deadline of each transaction that was loaded as ongoing, by its producer and its start."""
Rule = Callable[[Transaction, Now], Transaction]
"""Returns the state of an id after a request, or the same object if nothing changes. May raise RefusedError."""


class Timer(Enum):
    """What a deadline of a transactional id is for.

    TIMEOUT aborts an ongoing transaction, COMPLETION repeats the write of Complete, and EXPIRY deletes an idle id.
    WAITING ends the wait of requests for a transaction that is still ending.
    """

    TIMEOUT = auto()
    COMPLETION = auto()
    EXPIRY = auto()
    WAITING = auto()


class _Request(NamedTuple):
    call: Call[TransactionAnswer]
    rule: Rule
    deadline_ms: float
    always_writes: bool
    """Whether to write the state even if the request changes nothing. The commit of that write proves that this broker
    is still the coordinator (S23)."""


@dataclass(slots=True)
class _Uncommitted:
    """A write of an id's state that is not committed yet, and the answers that wait for its commit."""

    answers: list[tuple[Call[TransactionAnswer], TransactionAnswer]] = field(default_factory=list)
    is_appended: bool = False
    is_committed: bool = False
    failure: RefusedError | None = None


class TransactionCoordinator:
    """Holds the state of the transactional ids in one partition, and decides their requests and timeouts.

    It does no I/O. The driver carries out `effects`, and empties `decided` and `timed_out`.
    """

    def __init__(self, settings: TransactionSettings, new_producer: transitions.NewProducer) -> None:
        self.effects: Effects[tuple[Timer, str]] = Effects()
        self.transactions: dict[str, Transaction] = {}
        self.memory_bytes = 0
        """The estimated memory of `transactions`."""
        self.decided: deque[Transaction] = deque()
        """Transactions with a durable decision. The driver has their markers written, and then calls
        `on_markers_written`."""
        self.timed_out: deque[Transaction] = deque()
        """Transactions that were aborted at their timeout, for the driver to report."""
        self._settings = settings
        self._new_producer = new_producer
        self._uncommitted: dict[str, _Uncommitted] = {}
        self._waiting: dict[str, list[_Request]] = {}
        """The requests of each id that wait, either for a write to be appended or for the last transaction to end."""
        self._retiring: set[str] = set()
        """The ids that were ending at a log loss. Their Complete record retires their producer id (T4)."""

    # ---- requests

    def init_producer(self, call: Call[TransactionAnswer], asked: InitProducer, now: Now) -> None:
        """Give a producer its id and epoch, and fence the earlier producers of its transactional id (T4).

        If a transaction is ongoing, it is aborted first: the answer then has the state PrepareAbort, and the producer
        must ask again. Raises RefusedError for an invalid timeout, and if a new id can't get a producer id.
        """
        name = asked.transactional_id
        limit_ms = self._settings.timeout_ms_max
        if not 0 < asked.timeout_ms <= limit_ms:
            raise RefusedError(
                ErrorCode.INVALID_TRANSACTION_TIMEOUT,
                f"transaction.timeout.ms={asked.timeout_ms} must be from 1 to transaction.max.timeout.ms={limit_ms}",
            )
        if name not in self.transactions:
            first = Transaction(
                transactional_id=name,
                producer=self._new_producer(),
                previous=asked.expected,
                timeout_ms=asked.timeout_ms,
            )
            self._write(first, now)
            self._answer(name, call, first)
            return

        def rule(known: Transaction, _: Now) -> Transaction:
            return transitions.initialize(known, asked.expected, asked.timeout_ms, self._new_producer)

        self._handle(name, _Request(call, rule, now.monotonic_ms + WAIT_MS, always_writes=True), now)

    def add_partitions(self, call: Call[TransactionAnswer], asked: AddPartitions, now: Now) -> None:
        def rule(known: Transaction, now: Now) -> Transaction:
            if asked.verify_only:
                transitions.check_current(known, asked.producer)
                return known
            return transitions.add(known, asked.producer, asked.partitions, now.wall_ms)

        self._handle(asked.transactional_id, _Request(call, rule, now.monotonic_ms + WAIT_MS, always_writes=False), now)

    def end(self, call: Call[TransactionAnswer], asked: EndTransaction, now: Now) -> None:
        def rule(known: Transaction, _: Now) -> Transaction:
            if asked.raises_epoch:
                ended = transitions.end_epoch(known, asked.producer, self._new_producer, commits=asked.commits)
            else:
                ended = transitions.end_in_epoch(known, asked.producer, commits=asked.commits)
            if ended is known or not asked.commits or asked.receipt is None:
                return ended
            return replace(ended, receipt=asked.receipt)

        self._handle(asked.transactional_id, _Request(call, rule, now.monotonic_ms + WAIT_MS, always_writes=True), now)

    def await_end(self, call: Call[TransactionAnswer], asked: AwaitEnd, now: Now) -> None:
        def rule(known: Transaction, _: Now) -> Transaction:
            transitions.check_not_ending(known)
            return known

        request = _Request(call, rule, now.monotonic_ms + asked.wait_ms, always_writes=False)
        self._handle(asked.transactional_id, request, now)

    def abort(self, call: Call[TransactionAnswer], asked: AbortTransaction, now: Now) -> None:
        def rule(known: Transaction, _: Now) -> Transaction:
            transitions.check_start(known, asked.start_ms)
            return transitions.abort(known, self._new_producer)

        self._handle(asked.transactional_id, _Request(call, rule, now.monotonic_ms, always_writes=True), now)

    def _handle(self, name: str, request: _Request, now: Now) -> None:
        """Apply a request's rule to the id's state, write the result and answer, or make the request wait."""
        if self._is_appending(name):
            self._waiting.setdefault(name, []).append(request)
            return
        if (known := self.transactions.get(name)) is None:
            reason = f"the transactional id {name!r} is unknown or has expired: start a new producer"
            self._answer(name, request.call, RefusedError(ErrorCode.INVALID_PRODUCER_ID_MAPPING, reason))
            return
        try:
            # A repeated EndTxn must wait too. It may mean a later transaction, and its write would hide the log loss
            # from the next coordinator.
            if name in self._retiring:
                transitions.check_not_ending(known)
            changed = request.rule(known, now)
        except RefusedError as refused:
            if refused.code is not ErrorCode.CONCURRENT_TRANSACTIONS:
                self._answer(name, request.call, refused)
            elif now.monotonic_ms < request.deadline_ms:
                self._waiting.setdefault(name, []).append(request)
                self.effects.deadlines.set_if_earlier((Timer.WAITING, name), request.deadline_ms)
            else:
                self.effects.answer(request.call, refused)
            return
        if changed is not known or request.always_writes:
            self._write(changed, now)
        self._answer(name, request.call, changed)

    def _handle_waiting(self, name: str, now: Now) -> None:
        self.effects.deadlines.clear((Timer.WAITING, name))
        for request in self._waiting.pop(name, ()):
            self._handle(name, request, now)

    def _answer(self, name: str, call: Call[TransactionAnswer], answer: TransactionAnswer) -> None:
        """Send the answer once the last write of the id is committed (T2). If that write fails, send the error."""
        write = self._uncommitted.get(name)
        if write is None:
            self.effects.answer(call, answer)
        elif write.failure is not None:
            self.effects.answer(call, write.failure)
        else:
            write.answers.append((call, answer))

    # ---- the log

    def load(self, transaction: Transaction, *, is_before_loss: bool = False) -> None:
        """Take the state of an id that was read from the log. Call it for all records before `start`.

        `is_before_loss` says that the log may have lost later records of the id. Its producers are then fenced (T4).
        That needs no write, because every coordinator concludes the same until the id has a new record.
        """
        if is_before_loss and transaction.state in ENDING:
            self._retiring.add(transaction.transactional_id)
        elif is_before_loss:
            transaction = transitions.retire(transaction)
        self.transactions[transaction.transactional_id] = transaction
        self.memory_bytes += _memory_bytes(transaction)

    def start(self, now: Now, earlier: LoadedDeadlines | None = None) -> LoadedDeadlines:
        """Resume the work of the previous coordinator, after all ids are loaded.

        Ongoing transactions get the rest of their timeout, decided transactions get their markers again, and idle ids
        get a timer for their expiry. Return the deadlines of the ongoing transactions. A coordinator that replaces this
        one after a bug passes them as `earlier`, so that repeated reloads do not extend a transaction for ever.
        """
        lifetime_ms = self._settings.id_expiration_ms
        deadlines: LoadedDeadlines = {}
        for name, known in self.transactions.items():
            if known.state is State.ONGOING:
                is_retired = known.producer.epoch > transitions.LAST_EPOCH  # no producer can end it any more
                deadline_ms = now.monotonic_ms + (0 if is_retired else _time_left_ms(known, now.wall_ms))
                key = (known.producer, known.start_ms)
                if earlier is not None and key in earlier:
                    deadline_ms = min(deadline_ms, earlier[key])
                deadlines[key] = deadline_ms
                self.effects.deadlines.set((Timer.TIMEOUT, name), deadline_ms)
            elif known.state in ENDING:
                self.decided.append(known)
            else:
                idle_ms = now.wall_ms - known.update_ms
                left_ms = max(lifetime_ms - idle_ms, LOADED_LIFETIME_MS_MIN)
                left_ms = min(left_ms, lifetime_ms)
                self._set(Timer.EXPIRY, name, left_ms, now)
        return deadlines

    def _is_appending(self, name: str) -> bool:
        """Whether a write of this id is not in the log yet. The log may still refuse it, so the id's requests wait."""
        write = self._uncommitted.get(name)
        return write is not None and not write.is_appended

    def _write(self, changed: Transaction, now: Now, on_appended: Callable[[], None] = lambda: None) -> None:
        """Ask the driver to write an id's new state.

        The state takes effect when it is appended. Answers and markers wait until it is committed.
        """
        changed = replace(changed, update_ms=now.wall_ms)
        name = changed.transactional_id
        known = self.transactions.get(name)
        earlier = self._uncommitted.get(name)
        write = _Uncommitted()
        is_new_state = known is None or known.state is not changed.state
        self._uncommitted[name] = write

        def appended() -> None:
            write.is_appended = True
            self._enter(changed, now, is_new_state=is_new_state)
            on_appended()
            self._handle_waiting(name, now)

        def committed(_: Now) -> None:
            write.is_committed = True
            if self._uncommitted.get(name) is write:
                del self._uncommitted[name]
            self.effects.answers += write.answers
            if is_new_state and changed.state in ENDING:
                self.decided.append(changed)

        def failed(code: ErrorCode, now: Now) -> None:
            write.failure = RefusedError(code, f"the state of {name!r} could not be replicated: try again")
            self.effects.answers += [(call, write.failure) for call, _ in write.answers]
            write.answers.clear()
            # A write that never reached the log has changed nothing, so answers depend on the earlier write again. An
            # appended write may still be committed, so it stays, and answers get its failure until then.
            if not write.is_appended:
                del self._uncommitted[name]
                if earlier is not None and not earlier.is_committed:
                    self._uncommitted[name] = earlier
                self._handle_waiting(name, now)

        self.effects.writes.append(Write([transaction_record(changed)], committed, failed, appended))

    def _enter(self, changed: Transaction, now: Now, *, is_new_state: bool) -> None:
        """Make a state that was appended to the log the id's current state, and set the timer that the state needs."""
        name = changed.transactional_id
        self.memory_bytes += _memory_bytes(changed) - _memory_bytes(self.transactions.get(name))
        self.transactions[name] = changed
        if is_new_state:
            self._retiring.discard(name)
            for timer in (Timer.TIMEOUT, Timer.COMPLETION, Timer.EXPIRY):
                self.effects.deadlines.clear((timer, name))
        if changed.state is State.DEAD:
            del self.transactions[name]
        elif changed.is_idle:
            self._set(Timer.EXPIRY, name, self._settings.id_expiration_ms, now)
        elif changed.state is State.ONGOING and is_new_state:
            self._set(Timer.TIMEOUT, name, changed.timeout_ms, now)

    # ---- the coordinator's own steps

    def on_markers_written(self, name: str, now: Now) -> None:
        """Write the Complete state of a transaction from `decided`, whose markers all partitions have committed."""
        self._step(Timer.COMPLETION, name, now)

    def expire(self, now: Now) -> None:
        """Handle up to `DUE_AT_ONCE` deadlines that have passed. The driver calls again if there are more."""
        for _ in range(DUE_AT_ONCE):
            due = self.effects.deadlines.pop_due(now.monotonic_ms)
            if due is None:
                return
            timer, name = due
            if timer is Timer.WAITING:
                self._handle_waiting(name, now)
            else:
                self._step(timer, name, now)

    def _step(self, timer: Timer, name: str, now: Now) -> None:
        """Write the state that a timer calls for: Complete, Dead for an expired id, or the abort after a timeout.

        The timer is set again first, so that the write is repeated if the log refuses it. `_enter` clears the timer.
        """
        retry_ms = EXPIRY_RETRY_MS if timer is Timer.EXPIRY else RETRY_MS
        self._set(timer, name, retry_ms, now)
        if self._is_appending(name):
            return
        known = self.transactions[name]
        if timer is Timer.COMPLETION:
            completed = transitions.complete(known)
            if name in self._retiring:
                completed = transitions.retire(completed)
            self._write(completed, now)
        elif timer is Timer.EXPIRY:
            self._write(replace(known, state=State.DEAD), now)
        else:
            # If the producer's epochs are used up, `fence` needs a new producer id, and fails while none is available.
            # The timer then tries again.
            with suppress(RefusedError):
                self._write(transitions.fence(known, self._new_producer), now, lambda: self.timed_out.append(known))

    def _set(self, timer: Timer, name: str, after_ms: float, now: Now) -> None:
        self.effects.deadlines.set((timer, name), now.monotonic_ms + after_ms)


def _time_left_ms(ongoing: Transaction, wall_ms: int) -> int:
    """Return how long a transaction that was loaded from the log may stay open (T3, S20)."""
    if ongoing.start_ms == NO_TIME:
        return ongoing.timeout_ms
    left_ms = ongoing.start_ms + ongoing.timeout_ms - wall_ms
    left_ms = max(left_ms, LOADED_TIMEOUT_MS_MIN)
    return min(left_ms, ongoing.timeout_ms)


def _memory_bytes(transaction: Transaction | None) -> int:
    if transaction is None or transaction.state is State.DEAD:
        return 0
    fixed_bytes = TRANSACTIONAL_ID_BYTES if transaction.state is State.EMPTY else USED_TRANSACTIONAL_ID_BYTES
    return fixed_bytes + len(transaction.transactional_id) + len(transaction.receipt)
