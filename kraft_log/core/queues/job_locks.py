"""Renews the locks of a worker's jobs and sends their verdicts, while nodes restart and leaders change.

One request carries whatever is due for all jobs. A node's answer "try again" does not mean that a lock is lost, because
a new leader starts the lock's time again. So a lock counts as lost only when the cluster says so, or when no node has
answered for as long as the lock lasts. The error page of a proxy is no answer of a node (P1).

While the cluster refuses a changed password, its locks run out as usual. So the worker gives each up just before its
end, and keeps the verdicts until the password is right again.
"""

from __future__ import annotations

import contextlib
import math
from collections import Counter
from operator import attrgetter
from typing import TYPE_CHECKING, Final

import msgspec
from msgspec import Struct

from kraft_log._clock import monotonic
from kraft_log._mutex import new_mutex
from kraft_log.core.logs import log
from kraft_log.core.protocol.error_codes import RETRIABLE
from kraft_log.core.protocol.foreign_answers import is_from_node
from kraft_log.core.queues.handlers import ACCEPT, JobOutcome, job_name
from kraft_log.core.queues.refusal_wait import RefusalWait
from kraft_log.core.requests.session import CALLS
from kraft_log.core.runtimes.runtime import Background
from kraft_log.errors import KraftError, Refused

if TYPE_CHECKING:
    from collections.abc import Callable

    from kraft_log.api_types import AcknowledgeRequest
    from kraft_log.core.requests.session import Session
    from kraft_log.records import Job

JOBS_MAX: Final = 10_000
"""The most jobs that a node takes in one request."""
PAUSE_S: Final = 0.1
SLOW_ANSWER_S: Final = 15.0
"""How long a node may hold a request while it waits for a leader or a coordinator."""
LAST_VERDICTS_S: Final = 30.0
"""The longest time for which a stopping worker keeps trying to send its last verdicts."""
ACCEPT_WAIT_S: Final = 0.05
"""The longest time for which an accept waits to share a request with the next jobs."""
ATTEMPT_S_MIN: Final = 1.0
ATTEMPT_S_MAX: Final = 5.0


class _Failure(Struct, gc=False):
    receipt: str
    error_code: int
    message: str


class _Success(Struct, gc=False):
    receipt: str


class _Acknowledged(Struct):
    """The part of an answer that the worker needs. Parsing the successes too would take longer than a short job."""

    failures: list[_Failure]
    cancelled: list[str] = []


class AcknowledgedInAcquire(_Acknowledged, kw_only=True):
    """In the answer to an acquire, only the successes show which locks the node has renewed."""

    successes: list[_Success]


_decode_acknowledged: Final = msgspec.json.Decoder(_Acknowledged).decode
_lock_s_of: Final = attrgetter("lock_s")


class HeldJob(Struct, eq=False):
    """A job that this worker has acquired, until the cluster has its verdict or it has ended without its lock."""

    job: Job
    receipt: str
    lock_s: float
    traceback_bytes_max: int = 0
    renewal_due_s: float = 0.0
    """The time at which the lock must next be renewed. It is 0 until the cluster has confirmed the first renewal."""
    started_s: float | None = None
    interrupt: Callable[[], object] | None = None
    verdict: JobOutcome | None = None
    verdict_due_s: float = math.inf
    is_troubled: bool = False
    """Whether the last request for this job has failed temporarily, so that its partition has requests of its own."""

    @property
    def is_running(self) -> bool:
        """Whether the job was started and has not ended."""
        return self.verdict is None and self.started_s is not None


def attempt_s_for(jobs: list[HeldJob]) -> float:
    """Return how long a request about these jobs may take, so that a second attempt comes before their locks expire."""
    return min(max(min(map(_lock_s_of, jobs)) / 3, ATTEMPT_S_MIN), ATTEMPT_S_MAX)


class JobLocks:
    """The jobs that one worker holds. Any thread may add a job, or give a job its verdict."""

    def __init__(
        self,
        session: Session,
        group: str,
        *,
        start_jobs: Callable[[list[HeldJob]], None],
        on_failure: Callable[[BaseException], None],
        outlasts_outages: bool = False,
        outlasts_refusal: Callable[[KraftError], bool] = lambda _: False,
    ) -> None:
        """`start_jobs` gets the jobs that have neither been started nor a verdict, in one thread at a time.

        With `outlasts_outages`, a lock is lost only when the cluster says so, however long no node has responded.
        A refusal for which `outlasts_refusal` is true loses its locks, but is not passed to `on_failure`.
        """
        self.slot_freed = session.runtime.signal()
        """A signal that is set when the worker may have a free slot again."""
        self.answered_s = monotonic()
        """The time at which a node last answered this worker."""
        self.expects_jobs = False
        """Whether the worker replaces an accepted job at once, so that the accept may wait for `ACCEPT_WAIT_S`."""
        self.verdict_counts = Counter[str]()
        """How many verdicts of each name the cluster has confirmed."""
        self._password_wait = RefusalWait(f"the worker of queue {group}")
        self._session = session
        self._group = group
        self._start_jobs = start_jobs
        self._on_failure = on_failure
        self._outlasts_outages = outlasts_outages
        self._outlasts_refusal = outlasts_refusal
        self._mutex = new_mutex()
        self._starting = new_mutex()
        self._jobs: dict[str, HeldJob] = {}
        self._has_news = session.runtime.signal()
        self._asleep_until_s = math.inf
        self._is_closed = False
        self._retries: dict[tuple[str, int], Background[None]] = {}
        """The loop that sends the requests for the troubled jobs of each topic and partition."""

    def note_success(self) -> None:
        """Note that a request of this worker has succeeded."""
        self.answered_s = monotonic()
        self._password_wait.end()

    def password_pause_s(self, error: Exception) -> float | None:
        """Return the pause before a retry, if the error may come from a change of the password that is under way."""
        if not isinstance(error, KraftError) or error.status != 401:
            return None
        return self._password_wait.password_pause_s(self._session.proven_password, error)

    def held_jobs(self) -> list[HeldJob]:
        """Return all jobs that the worker holds, in the order of their arrival."""
        with self._mutex:
            return list(self._jobs.values())

    def add(self, jobs: list[HeldJob]) -> None:
        """Hold these jobs, and send their first renewals together with the accepts that have waited for them."""
        with self._mutex:
            self._jobs.update({held.receipt: held for held in jobs})
        self.wake()

    def replace(
        self, accepted: list[HeldJob], jobs: list[HeldJob], outcomes: AcknowledgedInAcquire, began_s: float
    ) -> None:
        """Note the outcomes of an acquire that has accepted jobs, and hold and start the jobs that it has returned.

        `began_s` is the time at which the request was sent. `run` is woken only if it has something to do.
        """
        renewed = {outcome.receipt for outcome in outcomes.successes}
        renewed.update(outcome.receipt for outcome in outcomes.failures)
        named = [held for held in jobs if held.receipt in renewed]
        for held in named:
            held.job.is_cancelled = held.receipt in outcomes.cancelled
        self._note_outcomes(accepted + named, {held.receipt for held in named}, outcomes, began_s)
        with self._mutex:
            self._jobs.update({held.receipt: held for held in jobs})
        self._start_waiting(jobs)
        if outcomes.failures or any(held.renewal_due_s < self._asleep_until_s for held in jobs):
            self.wake()

    def _start_waiting(self, jobs: list[HeldJob]) -> bool:
        """Pass the jobs that wait for their start to `start_jobs`, and return whether there were any."""
        with self._starting:
            waiting = [held for held in jobs if held.started_s is None and held.verdict is None]
            self._start_jobs(waiting)
        return bool(waiting)

    def settle(self, held: HeldJob, verdict: JobOutcome, now_s: float) -> None:
        """Have the verdict sent. The job's lock is renewed until then."""
        held.verdict_due_s = now_s + (ACCEPT_WAIT_S if verdict is ACCEPT else 0.0)
        held.verdict = verdict
        if not self.expects_jobs or held.verdict_due_s < self._asleep_until_s or not held.job.has_lock:
            self.wake()

    def wake(self) -> None:
        """Make `run` check all jobs again."""
        self._has_news.set()

    def close(self) -> None:
        """Let `run` return when it holds no more jobs."""
        self._is_closed = True
        self.expects_jobs = False
        self.wake()

    async def run(self) -> None:
        """Renew locks and send verdicts, until `close` was called and no job is left."""
        give_up_s = math.inf
        while True:
            self._asleep_until_s = math.inf
            self._has_news.clear()
            is_closed = self._is_closed
            jobs = self.held_jobs()
            now_s = monotonic()
            if is_closed and not jobs:
                break
            has_waiting = self._start_waiting(jobs)
            if is_closed and not any(held.is_running for held in jobs):
                give_up_s = min(give_up_s, now_s + min(LAST_VERDICTS_S, self._session.timeout_s))
            else:
                give_up_s = math.inf
            for held in jobs:
                if now_s > give_up_s:
                    self._lose(held, "the cluster has not confirmed its acknowledgement")
                if not held.job.has_lock and not held.is_running:
                    self._forget([held])
                    self.wake()
                elif held.is_troubled and held.job.has_lock:
                    self._retry_apart(held.job.topic, held.job.partition)
            usual = [held for held in jobs if held.job.has_lock and not held.is_troubled]
            due_s = self._due_s(usual)
            if due_s <= monotonic():
                await self._acknowledge(usual)
            else:
                # While jobs start or end, the sleep is short, so that the end of a short job need not wake this loop.
                if self.expects_jobs and (has_waiting or any(held.verdict for held in usual)):
                    due_s = min(due_s, now_s + ACCEPT_WAIT_S)
                has_troubles = len(usual) < len(jobs) and any(held.is_troubled for held in jobs)
                self._asleep_until_s = min(due_s, give_up_s, now_s + (PAUSE_S if has_troubles else SLOW_ANSWER_S))
                await self._has_news.wait(self._asleep_until_s - monotonic())
        for retries in self._retries.values():
            await retries.result()

    def _due_s(self, jobs: list[HeldJob]) -> float:
        """Return the time at which the next request for any of these jobs is due."""
        verdicts_s = [held.verdict_due_s for held in jobs if held.verdict is not None]
        if verdicts_s and not self.expects_jobs:
            return 0.0
        return min([held.renewal_due_s for held in jobs] + verdicts_s, default=math.inf)

    def _retry_apart(self, topic: str, partition: int) -> None:
        """Begin a loop that sends the requests for a partition's troubled jobs, unless that loop is running.

        A node answers only when it has waited for the leaders of all partitions in the request. So a partition without
        a leader would otherwise delay the renewals and the verdicts of all other jobs.
        """

        async def retry() -> None:
            while True:
                await self._session.runtime.sleep(PAUSE_S)
                own = [held for held in self.held_jobs() if (held.job.topic, held.job.partition) == (topic, partition)]
                if not (troubled := [held for held in own if held.is_troubled and held.job.has_lock]):
                    return
                await self._acknowledge(troubled)
                self.wake()

        if (running := self._retries.get((topic, partition))) is None or running.ended.is_set():
            # If no thread can be started now, `run` tries again after its pause.
            with contextlib.suppress(RuntimeError):
                self._retries[topic, partition] = Background(self._session.runtime, retry())

    async def _acknowledge(self, jobs: list[HeldJob]) -> None:
        """Send the next request for these jobs once, and note its outcome for each job that it names."""
        began_s = monotonic()
        request, named = _next_request(jobs, began_s)
        if not named:
            return
        call = CALLS.acknowledge_share_group_records(self._group, request)
        try:
            answer = await self._session.request(call, retry=False, patient=False, timeout_s=attempt_s_for(named))
            acknowledged = _decode_acknowledged(answer.body)
        except Exception as error:  # noqa: BLE001 - the worker raises it, unless it may pass
            await self._on_failed_request(error, named)
            return
        self.note_success()
        self._note_outcomes(named, set(request["renew"]), acknowledged, began_s)

    def _note_outcomes(
        self, named: list[HeldJob], renewed: set[str], acknowledged: _Acknowledged, began_s: float
    ) -> None:
        """Note the outcome for each job that a request has named. `renewed` has the receipts of its renewals."""
        failures = {failure.receipt: failure for failure in acknowledged.failures}
        for receipt in acknowledged.cancelled:  # before the renewal is noted, which lets the job start
            self._on_cancelled(receipt)
        settled = []
        for held in named:
            failure = failures.get(held.receipt)
            if failure is None and held.receipt in renewed:
                held.renewal_due_s = began_s + held.lock_s / 3
                held.is_troubled = False
            elif failure is None:
                settled.append(held)
            elif failure.error_code == RETRIABLE:
                held.is_troubled = True
            # An acquire's accept may have overtaken the renewal and ended the lock, so the accept's outcome decides.
            elif held.receipt not in renewed or held.verdict is not ACCEPT:
                self._lose(held, failure.message)
        self._forget(settled)
        if any(failure.error_code == RETRIABLE for failure in failures.values()):
            self._session.change_node()  # this node may be isolated from the others

    async def _wait_for_password(self, jobs: list[HeldJob], pause_s: float) -> None:
        """Pause, and give up the locks that could expire before the next attempt has ended (Q7)."""
        await self._session.runtime.sleep(min(pause_s, min(map(_lock_s_of, jobs)) / 12))
        for held in jobs:
            # A renewal is due after a third of the lock, so a sixth of it is left at this time.
            if held.is_running and monotonic() > held.renewal_due_s + held.lock_s / 2:
                self._lose(held, "the cluster refuses the password")

    async def _on_failed_request(self, error: Exception, jobs: list[HeldJob]) -> None:
        """Prepare the next attempt after a request has failed as a whole, or give up the locks that it was for."""
        if (pause_s := self.password_pause_s(error)) is not None:
            await self._wait_for_password(jobs, pause_s)
            return
        is_final = isinstance(error, Refused) or not isinstance(error, KraftError)
        if isinstance(error, KraftError) and is_from_node(error):
            self.answered_s = monotonic()
            self._session.change_node(error)
        if is_final and not (isinstance(error, KraftError) and self._outlasts_refusal(error)):
            self._on_failure(error)
        # A node that has taken the request without answering may be waiting for a leader, so it gets extra time.
        extra_s = SLOW_ANSWER_S if getattr(error.__cause__, "is_sent", True) else 0.0
        for held in jobs:
            held.is_troubled = True
            if is_final or (monotonic() > self.answered_s + held.lock_s + extra_s and not self._outlasts_outages):
                self._lose(held, str(error))

    def _on_cancelled(self, receipt: str) -> None:
        """Mark a job as cancelled, and interrupt it if it is running. Its lock is renewed until it has ended (Q9)."""
        held = self._jobs.get(receipt)
        if held is not None and not held.job.is_cancelled:
            held.job.is_cancelled = True
            if held.is_running and held.interrupt is not None:
                log.warning("%s is cancelled while it runs, and gets no further delivery", job_name(held.job))
                held.interrupt()

    def _lose(self, held: HeldJob, reason: str) -> None:
        """Mark a job's lock as lost, log the reason, and interrupt the job if it is running."""
        if held.job.has_lock:
            held.job.has_lock = False
            when = "and may run again" if held.started_s is not None else "before it was started"
            log.warning("%s has lost its lock, %s: %s", job_name(held.job), when, reason)
            if held.is_running and held.interrupt is not None:
                held.interrupt()

    def _forget(self, jobs: list[HeldJob]) -> None:
        with self._mutex:
            for held in jobs:
                if self._jobs.pop(held.receipt, None) is not None and held.verdict is not None and held.job.has_lock:
                    self.verdict_counts[held.verdict.name] += 1
        if jobs:
            self.slot_freed.set()


def _next_request(jobs: list[HeldJob], now_s: float) -> tuple[AcknowledgeRequest, list[HeldJob]]:
    """Return the next request with verdicts and renewals, and the jobs that the request names.

    It has all accepts and all renewals that are due. Of the other verdicts it has only those that are equal to the
    first, because a request has only one reason, one traceback and one delay.
    """
    request: AcknowledgeRequest = {}
    receipts: dict[str, list[str]] = {"accept": [], "renew": [], "other": []}
    named: list[HeldJob] = []
    other: JobOutcome | None = None
    for held in jobs:
        verdict = held.verdict  # read once, because a handler may set it meanwhile
        if verdict is ACCEPT:
            kind = "accept"
        elif verdict is not None and verdict == (other := other or verdict):
            kind = "other"
        elif held.renewal_due_s <= now_s:
            kind = "renew"
        else:
            continue
        receipts[kind].append(held.receipt)
        named.append(held)
        if len(named) == JOBS_MAX:
            break
    request["accept"] = receipts["accept"]
    request["renew"] = receipts["renew"]
    if other is not None:
        request[other.name] = receipts["other"]
        request["delay_ms"] = other.delay_ms
        if other.reason is not None:
            request["reason"] = other.reason
        if other.traceback is not None:
            request["traceback"] = other.traceback
        if other.is_ordinary_failure:
            request["is_ordinary_failure"] = True
    return request, named
