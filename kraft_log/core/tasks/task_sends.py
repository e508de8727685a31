"""Stores the call of a task, for `kraft_log.tasks` and Django's backend. A full disk costs a job no delivery (L12).

Inside a job, a send that a full disk refuses is retried until the client's timeout is over, the job is interrupted, or
its worker stops. Its error is then marked, so that it snoozes the job. Only an `Unavailable` is retried, because such a
send is known not to be written (S15). Outside a job, the error is raised at once.
"""

import time
from collections.abc import Callable, Iterator
from typing import Final, Protocol, TypeVar

from msgspec import structs

from kraft_log._clock import monotonic
from kraft_log.core.parts import Parts
from kraft_log.core.protocol.full_disks import failing_on_full_disk, lacks_space, spare_delivery
from kraft_log.core.queues.finished_jobs import WORKER_HEADERS
from kraft_log.core.queues.handlers import job_name
from kraft_log.core.queues.ref_texts import scheduled_ref, written_ref
from kraft_log.core.queues.refusal_wait import RefusalWait
from kraft_log.core.tasks.task_calls import cancelled_waits, running_job
from kraft_log.errors import Unavailable
from kraft_log.records import Job, Message, Receipt, Schedule, to_bytes

POLL_INTERVAL_S: Final = 0.1
"""How often a waiting send looks whether its job must end."""

T = TypeVar("T")


class Client(Protocol):
    """What a send needs of `kraft_log.Client`."""

    @property
    def _parts(self) -> Parts: ...

    def send(self, topic: str, value: object) -> Receipt: ...


def send_call(client: Client, topic: str, message: Message) -> str:
    """Store a task's record, and return its reference. Inside a job, send it again as a worker if a disk refuses it."""
    try:
        receipt = client.send(topic, message)
    except Unavailable as error:
        if error.status != 507 or running_job.get() is None:
            raise
        # A topic that has used up its share of a disk has space left for jobs, so that its queue can drain.
        receipt = client.send(topic, structs.replace(message, headers={**(message.headers or {}), **WORKER_HEADERS}))
    return written_ref(topic, receipt.partition, receipt.offset, to_bytes(message.value))


def ref_of(schedule: Schedule) -> str:
    """Return the reference of the job that this schedule will write."""
    due_ms = round(schedule.due.timestamp() * 1000)
    return schedule.ref or scheduled_ref(schedule.topic, due_ms, schedule.id)


def retry_for_space(client: Client, store: Callable[[], T]) -> T:
    """Return `store()`, and inside a job retry it while a full disk refuses it."""
    if (job := running_job.get()) is None:
        return store()
    wait = _SpaceWait(job, lambda: client)
    while True:
        try:
            with failing_on_full_disk():
                return store()
        except Unavailable as error:
            for pause_s in wait.pauses_after(error):
                time.sleep(pause_s)


async def retry_for_space_async(get_client: Callable[[], Client], store: Callable[[], T]) -> T:
    """Do the same as `retry_for_space`. Each attempt takes a thread of the default executor, but no pause does.

    `get_client` is called only after `store`, because the creation of a client could block the loop.
    """
    import asyncio  # noqa: PLC0415 - slow to import

    if (job := running_job.get()) is None:
        return await asyncio.to_thread(store)
    wait = _SpaceWait(job, get_client)
    try:
        while True:
            try:
                with failing_on_full_disk():  # the thread gets a copy of this context
                    return await asyncio.to_thread(store)
            except Unavailable as error:
                for pause_s in wait.pauses_after(error):
                    await asyncio.sleep(pause_s)
    except asyncio.CancelledError:
        if wait.refusal is not None and job.is_overdue:
            cancelled_waits.get([]).append(wait.refusal)
        raise


class _SpaceWait:
    """The retries of one send inside a job."""

    def __init__(self, job: Job, get_client: Callable[[], Client]) -> None:
        self.refusal: Unavailable | None = None
        """The last refusal of a full disk."""
        self._job = job
        self._get_client = get_client
        self._began_s = monotonic()
        self._wait = RefusalWait(f"a send of {job_name(job)}")

    def pauses_after(self, error: Unavailable) -> Iterator[float]:
        """Yield the short pauses that lead up to the next attempt, or raise the error if none may follow."""
        if not lacks_space(error):
            raise error
        spare_delivery(error)
        self.refusal = error
        retry_s = monotonic() + self._wait.pause_s(error)
        while not self._is_over():
            left_s = retry_s - monotonic()
            if left_s <= 0:
                return
            yield min(left_s, POLL_INTERVAL_S)
        raise error

    def _is_over(self) -> bool:
        job = self._job
        is_interrupted = job.is_overdue or job.is_stopping or not job.has_lock
        timeout_s = self._get_client()._parts.session.timeout_s  # noqa: SLF001 - the public API has no need of it
        return is_interrupted or monotonic() - self._began_s >= timeout_s
