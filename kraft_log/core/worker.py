"""Implements `work`: acquires jobs from a queue, runs the handler for each, and reports the verdicts.

One loop acquires jobs for the free slots, and each job runs in its own thread or task. A second loop renews the locks
and sends the verdicts: accept, release or reject.

Invariants:
- A job is accepted only after its handler has returned.
- A job's slot is freed only when its handler has ended, and the cluster has the verdict or the lock is lost.
- A job at its last delivery runs alone, so that a job which kills the worker costs no other job its last delivery.
"""

from __future__ import annotations

import contextlib
import inspect
import logging
import math
import threading
import time
from typing import TYPE_CHECKING, Final, Literal, NamedTuple, Protocol

import msgspec
from msgspec import Struct

from kraft_log.core.reader import TRY_AGAIN, JsonRecord, content_of
from kraft_log.core.runtime import Background
from kraft_log.core.session import CALLS
from kraft_log.errors import KraftError, Refused, Reject, Retry, Unavailable
from kraft_log.records import Job

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from kraft_log.api_types import AcknowledgeRequest, AcquireRequest
    from kraft_log.core.session import Session

CONCURRENCY_MAX: Final = 10_000
WAIT_MS: Final = 1_000
"""The longest wait for jobs, and so the longest time until the worker notices that it is to stop."""
DRAIN_WAIT_MS: Final = 250
PAUSE_S: Final = 0.1
ASK_AGAIN_S: Final = 0.5
"""How long a busy worker stops acquiring when the next job is at its last delivery, and so must run alone.

The pause doubles each time, until the worker has no running job.
"""
FIRST_RENEWAL_S: Final = 0.2
"""How soon a job's lock is first renewed. It is early, because only a renewed lock survives a change of the leader."""
SLOW_ANSWER_S: Final = 15.0
"""How long a node may hold a request while it waits for a leader or a coordinator."""
LAST_VERDICTS_S: Final = 30.0
"""The longest time for which a stopping worker keeps trying to send its last verdicts."""
REASON_LENGTH_MAX: Final = 500

_log: Final = logging.getLogger("kraft_log")


class Stop(Protocol):
    """An event that stops `work` when it is set, such as a `threading.Event` or an `asyncio.Event`."""

    def is_set(self) -> bool: ...


class _AcquiredRecord(JsonRecord, gc=False):
    topic_name: str
    delivery_count: int
    is_last_delivery: bool
    receipt: str


class _Acquired(Struct):
    records: list[_AcquiredRecord]
    lock_ms: int | None
    last_delivery_waits: bool


_decode_acquired: Final = msgspec.json.Decoder(_Acquired).decode


class _Verdict(NamedTuple):
    name: Literal["accept", "release", "reject"]
    reason: str | None = None
    delay_ms: int | None = None


_ACCEPT: Final = _Verdict("accept")
_GIVE_BACK: Final = _Verdict("release", "the worker was stopped", 0)


class _Slot(Struct, eq=False):
    """A job that this worker has acquired. `verdict` is None while the job's handler is running."""

    job: Job
    receipt: str
    lock_s: float
    due_s: float
    """The time at which the job's lock must next be renewed."""
    verdict: _Verdict | None = None
    cancel: Callable[[], object] = lambda: None


class Worker:
    """The state of one call of `work`."""

    def __init__(
        self,
        session: Session,
        topics: Sequence[str],
        handler: Callable[[Job], object],
        group: str,
        *,
        concurrency: int,
        drain: bool,
        schema: bool,
        stop: Stop | None,
    ) -> None:
        if not topics or not group:
            raise ValueError("work needs a topic and the name of a group")
        if not 1 <= concurrency <= CONCURRENCY_MAX:
            raise ValueError(f"concurrency must be from 1 to {CONCURRENCY_MAX}, not {concurrency}")
        if not callable(handler) or inspect.isgeneratorfunction(handler) or inspect.isasyncgenfunction(handler):
            raise TypeError(f"the handler must be a function that takes a job and does not yield, not {handler!r}")
        if inspect.iscoroutinefunction(handler) and not session.runtime.can_await:
            raise TypeError("the handler is async: use AsyncClient")
        self._session = session
        self._topics = list(dict.fromkeys(topics))
        self._handler = handler
        self._group = group
        self._concurrency = concurrency
        self._drains = drain
        self._schema = schema
        self._stop = stop
        self._handlers = session.runtime.sibling()
        """The runtime in which the handlers run.

        It is separate so that handlers use no more threads, and so no more thread-local resources, than there are
        slots.
        """
        self._mutex = threading.Lock()
        self._slots: dict[str, _Slot] = {}
        self._slot_freed = session.runtime.signal()
        self._has_news = session.runtime.signal()
        self._is_stopping = False
        self._is_cancelled = False
        self._is_acquiring = True
        self._has_blocked_loop = False
        self._failure: BaseException | None = None
        self._answered_s = time.monotonic()
        self._failing_since_s = math.inf

    async def run(self) -> None:
        """Work until the queue is drained, the worker is stopped or a request fails for good."""
        work = Background(self._session.runtime, self._work())
        try:
            await work.ended.wait()
        except BaseException:  # Ctrl-C or a cancellation; a second one ends this wait too
            self._is_stopping, self._is_cancelled = True, self._session.runtime.can_await
            for slot in self._all_slots():
                slot.cancel()
            await work.ended.wait()
            raise
        await work.result()

    async def _work(self) -> None:
        settling = Background(self._session.runtime, self._settle_all())
        try:
            await self._acquire_all()
        finally:
            self._is_acquiring = False
            self._has_news.set()
            try:
                await settling.result()
            finally:
                await self._handlers.close()
        if self._failure is not None:
            raise self._failure

    def _all_slots(self) -> list[_Slot]:
        with self._mutex:
            return list(self._slots.values())

    # ---- acquiring

    async def _acquire_all(self) -> None:
        """Acquire and start jobs whenever slots are free, until the worker stops or the queue is drained."""
        must_be_alone, pause_s, due_s = False, ASK_AGAIN_S, 0.0
        while not self._is_stopping and not (self._stop is not None and self._stop.is_set()):
            self._slot_freed.clear()
            running_count = len(self._slots)
            if not running_count:
                must_be_alone, pause_s, due_s = False, ASK_AGAIN_S, 0.0
            elif must_be_alone or running_count >= self._concurrency or time.monotonic() < due_s:
                await self._slot_freed.wait(ASK_AGAIN_S)
                continue
            if (acquired := await self._acquire(running_count)) is None:
                continue
            for record in acquired.records:
                self._start(record, (acquired.lock_ms or 0) / 1000)
            must_be_alone = any(record.is_last_delivery for record in acquired.records)
            if acquired.last_delivery_waits:
                pause_s, due_s = 2 * pause_s, time.monotonic() + pause_s
            if acquired.records:
                self._has_news.set()
            elif self._drains and not self._slots and await self._is_drained():
                return

    async def _acquire(self, running_count: int) -> _Acquired | None:
        """Ask for jobs once, and return the answer, or None after a temporary failure.

        If an answer with jobs is lost, these jobs are delivered again when their locks have expired.
        """
        request: AcquireRequest = {
            "topics": self._topics,
            "max_records": self._concurrency - running_count,
            "timeout": DRAIN_WAIT_MS if self._drains else WAIT_MS,
            "is_busy": running_count > 0,
        }
        call = CALLS.acquire_share_group_records(self._group, request, format="schema" if self._schema else None)
        began_s = time.monotonic()
        try:
            answer = await self._session.request(call, retry=False, patient=False, timeout_s=SLOW_ANSWER_S)
        except KraftError as error:
            await self._wait_out(error, began_s)
            return None
        self._answered_s, self._failing_since_s = time.monotonic(), math.inf
        return _decode_acquired(answer.body)

    async def _wait_out(self, error: KraftError, began_s: float) -> None:
        """Pause after a failed request. Raise instead after a refusal, or once failures outlast the timeout."""
        if isinstance(error, Refused):
            raise error
        # A quota only slows the worker down. The cluster is answering, so this does not count towards the timeout.
        if error.retry_after_s is not None:
            await self._session.runtime.sleep(min(error.retry_after_s, SLOW_ANSWER_S))
            return
        if self._failing_since_s == math.inf:
            _log.warning("no jobs of group %s: %s; still trying", self._group, error)
            self._failing_since_s = began_s
        if time.monotonic() > self._failing_since_s + self._session.timeout_s:
            raise Unavailable(str(error), error.status, error.details) from error
        self._session.change_node(error)
        await self._session.runtime.sleep(PAUSE_S)

    async def _is_drained(self) -> bool:
        """Whether the group has no unfinished job in any of the worker's topics, not even at other workers."""
        began_s = time.monotonic()
        try:
            group = await self._session.ask(CALLS.get_share_group(self._group), retry=False, patient=False)
        except KraftError as error:
            await self._wait_out(error, began_s)
            return False
        own = [partition for partition in group["partitions"] if partition["topic_name"] in self._topics]
        return {*self._topics} == {entry["topic_name"] for entry in own} and all(entry["lag"] == 0 for entry in own)

    # ---- a job

    def _start(self, record: _AcquiredRecord, lock_s: float) -> None:
        job = Job(
            topic=record.topic_name,
            partition=record.partition_id,
            offset=record.offset,
            timestamp=record.timestamp,
            key=content_of(record.key),
            value=content_of(record.value),
            all_headers=record.headers,
            delivery_count=record.delivery_count,
            is_last_delivery=record.is_last_delivery,
        )
        slot = _Slot(job, record.receipt, lock_s, time.monotonic() + min(FIRST_RENEWAL_S, lock_s / 3))
        with self._mutex:
            self._slots[slot.receipt] = slot
        if self._is_cancelled:
            slot.verdict = _GIVE_BACK
            return
        try:
            slot.cancel = self._handlers.spawn(self._run(slot))
        except RuntimeError as error:  # no thread can be started; without a verdict the lock would be renewed for ever
            slot.verdict = _GIVE_BACK
            self._fail(error)

    async def _run(self, slot: _Slot) -> None:
        """Call the handler for a job, and store the verdict that follows from its return or its exception."""
        job = slot.job
        try:
            result = self._handler(job)
            if inspect.isawaitable(result):
                if not self._handlers.can_await:
                    getattr(result, "close", lambda: None)()
                    self._fail(TypeError("the handler has returned a coroutine: use AsyncClient"))
                    raise Retry("its handler is async", delay_s=0)  # noqa: TRY301 - it must not be accepted
                await result
            elif self._handlers.can_await and not self._has_blocked_loop:
                self._has_blocked_loop = True
                _log.warning("the handler is not async, so no lock is renewed while it runs: use Client")
            verdict = _ACCEPT
        except Reject as error:
            verdict = _Verdict("reject", _reason(str(error) or "rejected"))
            _log.warning("%s: rejected: %s", _name(job), error)
        except Retry as error:
            delay_ms = None if error.delay_s is None else round(error.delay_s * 1000)
            verdict = _Verdict("release", _reason(str(error) or "its handler asked for a retry"), delay_ms)
        except BaseException as error:  # noqa: BLE001 - also `sys.exit` in a handler fails its job, and not the worker
            verdict = _GIVE_BACK
            # If the worker itself has cancelled the handler, the job is only given back. All else is its failure.
            if isinstance(error, Exception) or (job.has_lock and not self._is_cancelled):
                verdict = _Verdict("release", _reason(_described(error)))
                _log.exception("%s failed, %s", _name(job), "given up" if job.is_last_delivery else "it will run again")
        slot.verdict = verdict
        self._has_news.set()

    def _fail(self, error: BaseException) -> None:
        """Stop the worker. `run` raises the first such error after the running jobs have ended."""
        self._failure, self._is_stopping = self._failure or error, True

    # ---- locks and verdicts

    async def _settle_all(self) -> None:
        """Renew locks and send verdicts, until the worker has stopped acquiring and all slots are free."""
        give_up_s = math.inf
        while True:
            self._has_news.clear()
            is_acquiring, slots, now_s = self._is_acquiring, self._all_slots(), time.monotonic()
            if not is_acquiring and all(slot.verdict is not None for slot in slots):
                if not slots:
                    return
                give_up_s = min(give_up_s, now_s + min(LAST_VERDICTS_S, self._session.timeout_s))
            for slot in slots:
                if now_s > give_up_s:
                    self._lose(slot, "the cluster has not confirmed its verdict")
                if slot.verdict is not None and not slot.job.has_lock:
                    self._free(slot)
            locked = [slot for slot in slots if slot.job.has_lock]
            request, named = _next_request(locked, now_s)
            if named:
                await self._acknowledge(request, named)
            elif locked or is_acquiring or any(slot.verdict is None for slot in slots):
                await self._has_news.wait(min((slot.due_s for slot in locked), default=now_s + SLOW_ANSWER_S) - now_s)

    async def _acknowledge(self, request: AcknowledgeRequest, slots: list[_Slot]) -> None:
        """Send verdicts and renewals once, and update their slots. Temporary failures go into the next request."""
        began_s = time.monotonic()
        attempt_s = min(max(min(slot.lock_s for slot in slots) / 3, 1.0), 5.0)
        call = CALLS.acknowledge_share_group_records(self._group, request)
        try:
            answer = await self._session.ask(call, retry=False, patient=False, timeout_s=attempt_s)
        except Exception as error:  # noqa: BLE001 - raised by `_work`, unless it may pass
            await self._on_failed_request(error, request, slots)
            return
        self._answered_s = time.monotonic()
        failures, renewed = {failure["receipt"]: failure for failure in answer["failures"]}, set(request["renew"])
        for slot in slots:
            if (failure := failures.get(slot.receipt)) is not None:
                if failure["error_code"] != TRY_AGAIN:
                    self._lose(slot, failure["message"])
            elif slot.receipt in renewed:
                slot.due_s = began_s + slot.lock_s / 3
            else:
                self._free(slot)
        if any(failure["error_code"] == TRY_AGAIN for failure in failures.values()):
            self._session.change_node()  # this node may be cut off from the others
            await self._session.runtime.sleep(PAUSE_S)

    async def _on_failed_request(self, error: Exception, request: AcknowledgeRequest, slots: list[_Slot]) -> None:
        """Handle a failed request with verdicts and renewals, and give up the locks that must be taken as lost.

        A temporary error does not end a lock, because the lock's time starts again at a new leader. A lock is given up
        after a lasting error, or when no node has answered for the lock's duration plus `SLOW_ANSWER_S`.
        """
        if isinstance(error, Refused) and error.status == 400 and "reason" in request:
            for slot in slots:  # a node of release 0.2.0 knows no reason
                slot.verdict = slot.verdict and slot.verdict._replace(reason=None)
            return
        is_final = isinstance(error, Refused) or not isinstance(error, KraftError)
        if isinstance(error, KraftError) and error.status is not None:
            self._answered_s = time.monotonic()
            self._session.change_node(error)
        if is_final:
            self._fail(error)
        for slot in slots:
            if is_final or time.monotonic() > self._answered_s + slot.lock_s + SLOW_ANSWER_S:
                self._lose(slot, str(error))
        await self._session.runtime.sleep(PAUSE_S)

    def _lose(self, slot: _Slot, reason: str) -> None:
        """Mark a job's lock as lost, cancel its handler if that is a task, and log the reason."""
        if slot.job.has_lock:
            slot.job.has_lock = False
            slot.cancel()
            goes_on = slot.verdict is None and not self._handlers.can_await
            more = "; its handler can't be stopped, and goes on" if goes_on else ""
            _log.warning("%s has lost its lock, and may run again: %s%s", _name(slot.job), reason, more)

    def _free(self, slot: _Slot) -> None:
        with self._mutex, contextlib.suppress(KeyError):
            del self._slots[slot.receipt]
        self._slot_freed.set()


def _next_request(slots: list[_Slot], now_s: float) -> tuple[AcknowledgeRequest, list[_Slot]]:
    """Return the next request with verdicts and renewals, and the slots that the request names.

    It has all accepted jobs and all renewals that are due. Of the failed jobs it has only those with the same verdict
    as the first, because a request has only one reason and one delay.
    """
    verdicts = [(slot, slot.verdict) for slot in slots]  # handlers set them meanwhile
    failure = next((verdict for _, verdict in verdicts if verdict not in (None, _ACCEPT)), None)
    accepted = [slot for slot, verdict in verdicts if verdict == _ACCEPT]
    failed = [slot for slot, verdict in verdicts if failure is not None and verdict == failure]
    due = [
        slot
        for slot, verdict in verdicts
        if slot.due_s <= now_s and verdict != _ACCEPT and (verdict is None or verdict != failure)
    ]
    request: AcknowledgeRequest = {
        "accept": [slot.receipt for slot in accepted],
        "renew": [slot.receipt for slot in due],
    }
    if failure is not None:
        request[failure.name] = [slot.receipt for slot in failed]
        request["delay_ms"] = failure.delay_ms
        if failure.reason is not None:
            request["reason"] = failure.reason
    return request, [*accepted, *failed, *due]


def _described(error: BaseException) -> str:
    with contextlib.suppress(Exception):  # its `__str__` is the application's, and the job needs a verdict in any case
        return f"{type(error).__name__}: {error}".removesuffix(": ")
    return type(error).__name__


def _reason(text: str) -> str:
    """Return the text as a reason that a node accepts: shortened, and without characters that UTF-8 can't encode."""
    return text[:REASON_LENGTH_MAX].encode(errors="replace").decode()


def _name(job: Job) -> str:
    return f"{job.topic}-{job.partition} offset {job.offset}, delivery {job.delivery_count}"
