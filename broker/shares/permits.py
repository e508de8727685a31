"""The leader's side of `share.rate.limit`: gets permits from the coordinator, and offers them to queues in turn.

Invariants:
- Q8: a queue locks a job only with a permit, and a permit expires `PERMIT_MS` after it has arrived.
- Q7: only the locking of jobs waits for permits. They are requested in a task and a call of their own.

A leader asks only for as many permits as it has both jobs and workers for, so idle partitions waste none of the rate.
"""

import asyncio
from collections.abc import Iterable, Mapping
from contextlib import suppress
from typing import Final, Protocol

from broker.errors import OutcomeUnknownError
from broker.shares.calls import PERMIT_MS, Grant, TakePermits
from broker.shares.context import ShareContext
from runtime.background.backoff import wait_for_event
from wire.errors import RefusedError

OFFER_S: Final = 0.05
"""How long a leader waits for the HTTP workers that it has woken to take their records, before it wakes others."""
RETRY_MS: Final = 100


class Waiter(Protocol):
    """A request that waits for records."""

    @property
    def max_records(self) -> int: ...

    def on_work(self) -> int:
        """Wake the waiter, because a queue has records or was closed.

        Return how many records its worker will ask for soon. A waiter that acquires within this call returns 0.
        """


class Limited(Protocol):
    """What `Permits` needs of a queue."""

    served_order: int

    @property
    def waiters(self) -> Mapping[Waiter, None]: ...

    def needs_permits(self) -> bool: ...

    def has_job(self) -> bool: ...

    def available_count(self) -> int: ...

    def wake_waiters(self) -> int: ...


class Permits:
    """The permits that the queues of one share group have at this broker. Used on the node's loop."""

    def __init__(self, context: ShareContext, group_id: str) -> None:
        self._context = context
        self._group_id = group_id
        self._loop = context.node.loop
        self._count = 0
        self._expiry_s = 0.0
        self._queues: dict[Limited, None] = {}
        """The queues in which jobs and workers may be waiting for permits."""
        self._wished_count = 0
        """How many permits are wanted by requests that are not among the waiters of a queue."""
        self._is_running = False
        self._is_refused = False
        """Whether this leader has got no permits, and waits until it may ask again."""
        self._answered = asyncio.Event()
        self._used_up = asyncio.Event()

    @property
    def count(self) -> int:
        """The number of jobs that may be locked now."""
        return self._count if self._loop.time() < self._expiry_s else 0

    def use(self, count: int) -> None:
        self._count -= count
        if not self._count:
            self._used_up.set()

    def request(self, queues: Iterable[Limited], wished_count: int = 0) -> None:
        """Get permits in the background, for the waiters of these queues and for `wished_count` further jobs."""
        self._queues.update(dict.fromkeys(queues))
        if not (self._is_refused or self.count):
            self._wished_count += wished_count
        if not self._is_running:
            self._is_running = True
            self._context.tasks.start(self._run(), "permits of a share group")

    async def fetch(self, queues: Iterable[Limited], count: int, timeout_s: float) -> None:
        """Get permits for a request that does not wait for jobs, unless the limit is reached or no queue has jobs."""
        ready = [queue for queue in queues if queue.needs_permits()]
        with suppress(TimeoutError):
            async with asyncio.timeout(timeout_s):
                while ready and not (self.count or self._is_refused):
                    self.request(ready, count)
                    await self._answered.wait()
                    ready = [queue for queue in ready if queue.needs_permits()]

    async def _run(self) -> None:
        while wanted_count := self._take_demand():
            call = TakePermits(self._group_id, self._context.node.broker_id, wanted_count)
            try:
                grant = await self._context.ask_coordinator(self._group_id, call)
            except (RefusedError, OutcomeUnknownError):
                grant = Grant(0, RETRY_MS)
            self._count = grant.permit_count
            self._expiry_s = self._loop.time() + PERMIT_MS / 1000
            self._is_refused = not grant.permit_count
            self._wished_count = 0  # a request that still wants permits asks again
            self._announce_answer()
            await (self._offer() if grant.permit_count else asyncio.sleep(grant.wait_ms / 1000))
            self._is_refused = False
        self._is_running = False
        self._announce_answer()

    def _announce_answer(self) -> None:
        self._answered.set()
        self._answered.clear()

    def _take_demand(self) -> int:
        """Return how many permits could be used at once, and forget the queues that need none."""
        wished_count, self._wished_count = self._wished_count, 0
        self._queues = {
            queue: None for queue in self._queues if (queue.waiters or wished_count) and queue.needs_permits()
        }
        # Markers and aborted records must not use up a permit. This reads the log, so it stops at the first job.
        if not any(queue.has_job() for queue in self._in_rotation()):
            self._queues = {}
        # A worker waits at many queues, so a sum over the queues would count it many times.
        waiters = max((queue.waiters for queue in self._queues), key=len, default=())
        jobs_count = sum(max(1, queue.available_count()) for queue in self._queues)
        return min(jobs_count, wished_count + sum(waiter.max_records for waiter in waiters))

    def _in_rotation(self) -> list[Limited]:
        return sorted(self._queues, key=lambda queue: queue.served_order)

    async def _offer(self) -> None:
        """Wake as many waiters as there are permits, until the permits are used up or have expired."""
        while self.count:
            self._used_up.clear()
            offered_count = 0
            for queue in self._in_rotation():
                if offered_count >= self.count:
                    break
                offered_count += queue.wake_waiters()
            await wait_for_event(self._used_up, OFFER_S, clears=False)
