"""Acquires tasks for a channel, and keeps their locks until Celery acknowledges them (Q7)."""

import contextlib
from collections import deque
from collections.abc import Callable
from typing import Final, NamedTuple

from kombu.utils.compat import detect_environment

from kraft_log._clock import monotonic
from kraft_log.celery import share_group
from kraft_log.celery.application import Application, start_thread
from kraft_log.core.logs import log
from kraft_log.core.queues.handlers import GIVE_BACK, JobOutcome
from kraft_log.core.queues.job_locks import JOBS_MAX, HeldJob, JobLocks
from kraft_log.core.queues.prefetch import Prefetch
from kraft_log.core.queues.worker import Worker, WorkOrder
from kraft_log.core.runtimes.blocking_runtime import ThreadSignal, run
from kraft_log.records import Job

LONG_LOCK_S: Final = 300.0
"""The lock where a task can stop the renewals: a greenlet that does not yield, or a thread that keeps the GIL."""


class Pool(NamedTuple):
    """What a feed knows of the pool that runs its tasks. The defaults are for a plain consumer of kombu."""

    may_stop_renewals: bool = False
    idle_count: Callable[[], int] | None = None


class Delivery(NamedTuple):
    value: bytes | str | None
    settle: Callable[[JobOutcome], object]
    """Takes the verdict. Any thread may call it, but only once."""
    job: Job | None = None
    """None for a message of a mailbox."""


class Feed:
    """Runs Kraft's worker for some queues, and is its `Handler`. To that worker, a prefetched task is a running job."""

    def __init__(
        self,
        application: Application,
        queues: list[str],
        pool: Pool,
        slots_count: Callable[[], int],
        on_news: Callable[[], None],
    ) -> None:
        self.failure: Exception | None = None
        """Why the worker has ended, after all its jobs."""
        self.is_delivering = False
        """Whether a task is between `take` and its pool, where neither counts it."""
        self._queues = {application.topic_of(queue): queue for queue in queues}
        self._on_news = on_news
        self._arrived: deque[tuple[Job, Callable[[JobOutcome], None]]] = deque()
        self._stop = ThreadSignal()
        self._slots_count = slots_count
        self._worker: Worker | None = None
        self.thread = start_thread(self._run, application, pool)

    @property
    def held_count(self) -> int:
        return 0 if self._worker is None else self._worker.running_count

    def recount_slots(self) -> None:
        if self._worker is not None:
            self._worker.recount_slots()

    def _run(self, application: Application, pool: Pool) -> None:
        topics = list(self._queues)
        idle_count = pool.idle_count
        prefetch = None if idle_count is None else Prefetch(lambda: self._idle_count(idle_count))
        try:
            share_group.declare(application, application.worker_client, topics)
            session = application.worker_session()
            lock_s = _lock_s(application, pool)
            order = WorkOrder(
                topics, application.group, JOBS_MAX, lock_s=lock_s, outlasts_outages=True, logs_deliveries=False
            )
            self._worker = Worker(
                session, order, self, self._stop, on_ready=None, slots_count=self._slots_count, prefetch=prefetch
            )
            run(self._worker.run())
        except Exception as error:  # noqa: BLE001 - the channel raises it in Celery's thread
            self.failure = error
            self._on_news()

    def _idle_count(self, idle_count: Callable[[], int]) -> int:
        coming_count = len(self._arrived) + self.is_delivering  # first, so that a task that moves on is not missed
        return idle_count() - coming_count

    def start(self, job: Job, on_end: Callable[[JobOutcome], None]) -> Callable[[], None]:
        self._arrived.append((job, on_end))
        return lambda: None  # `take` and `running_worker.py` check the lock before a task starts

    def flush(self) -> None:
        if self._stop.is_set():
            self.take()
        elif self._arrived:
            self._on_news()

    def take(self) -> tuple[str, Delivery] | None:
        """Return the next task with its queue. Tasks without a lock are given back, and after `stop` all tasks."""
        with contextlib.suppress(IndexError):
            while self._arrived:
                self.is_delivering = True
                job, settle = self._arrived.popleft()
                if job.has_lock and not self._stop.is_set():
                    return self._queues[job.topic], Delivery(job.value, settle, job)
                settle(GIVE_BACK)
        self.is_delivering = False
        return None

    def stop(self) -> None:
        """Acquire no more tasks. Those that Celery has keep their locks, on which a warm shutdown depends."""
        self._stop.set()
        if self._worker is not None:
            self._worker.stop_waiting()
        self.recount_slots()
        self.take()


def _lock_s(application: Application, pool: Pool) -> float | None:
    """Return how long the feed's locks last, or None for the group's setting."""
    if application.settings.lock_s or not (pool.may_stop_renewals or detect_environment() != "default"):
        return application.settings.lock_s
    settings = application.worker_client.api.get_share_group(application.group)["settings"]
    return max(LONG_LOCK_S, int(settings["share.record.lock.duration.ms"]) / 1000)


def acquire_one(application: Application, queue: str) -> Delivery | None:
    """Acquire a task without a consumer, as `basic_get` does. A thread renews its lock until the verdict."""
    topic = application.topic_of(queue)
    client = application.client
    share_group.declare(application, client, [topic])
    acquired = client.api.acquire_share_group_records(application.group, {"topics": [topic], "timeout": 100})
    if not acquired["records"]:
        return None
    (record,) = acquired["records"]
    job = Job(
        topic=topic, partition=record["partition_id"], offset=record["offset"], delivery_count=record["delivery_count"]
    )
    held = HeldJob(job, record["receipt"], (acquired["lock_ms"] or 0) / 1000, started_s=monotonic())
    locks = JobLocks(application.worker_session(), application.group, start_jobs=lambda _: None, on_failure=log.debug)
    locks.add([held])
    locks.close()
    renewals = start_thread(run, locks.run())

    def settle(verdict: JobOutcome) -> None:
        locks.settle(held, verdict, monotonic())
        renewals.join()

    return Delivery(record["value"]["data"] if record["value"] else None, settle, job)
