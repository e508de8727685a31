"""Limits how many requests of one kind a node runs at a time (L9).

The `WorkQueue` measures only what a request does in its own task. That is not enough for a request that is cheap to
begin, and then causes much work in other tasks or at other nodes. Such a request needs a slot. Clients get the slots in
rotation, and health sees their waits.
"""

import asyncio
import math
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from typing import Final, Self

from runtime.background.client_tasks import current_flow
from runtime.background.rotation import Rotation
from runtime.background.work_queue import LATE_S, Admission, Flow, WorkQueue

GAVE_UP_S: Final = 60.0
"""For this long after a waiting client has given up, requests that may be refused wait for at most `LATE_S`.

In a flood of atomic batches with short timeouts, each batch would otherwise begin just before its client leaves.
"""
STUCK_S: Final = 5.0
"""After this long, `Slots.adapt` lets a request continue without its slot. A batch of `atomic` needs about a second."""
GROWTH_MAX: Final = 8
"""How many times their usual number the slots may become in `Slots.adapt`."""


class Slots:
    """The slots for one kind of work. `purpose` names that work for health and in refusals, such as "searches"."""

    def __init__(self, queue: WorkQueue, count: int, purpose: str, *, is_for_thread: bool = False) -> None:
        self.count, self.purpose = count, purpose
        self._queue, self._usual_count, self._is_for_thread = queue, count, is_for_thread
        self._holders: dict[Claim, float] = {}
        """The claims that have a slot, with the time at which they got it."""
        self._waiting = Rotation[tuple[Claim, asyncio.Future[None]]]()
        self._gave_up_s = -math.inf

    @property
    def has_waiters(self) -> bool:
        return bool(self._waiting)

    @asynccontextmanager
    async def hold(self) -> AsyncIterator[None]:
        """Have a slot during the block, for work of the running task that is never refused."""
        with Claim(self, current_flow()) as claim:
            await claim.take()
            yield

    async def take(self, claim: "Claim", wait_s_max: float | None) -> Admission:
        """Wait for a slot. Whatever the result, and also after a cancellation, the caller must call `free`."""
        loop = asyncio.get_running_loop()
        since_s = loop.time()
        if len(self._holders) < self.count:
            self._holders[claim] = since_s
            return Admission.BEGIN
        if wait_s_max is not None and since_s < self._gave_up_s + GAVE_UP_S:
            wait_s_max = min(wait_s_max, LATE_S)
        granted = loop.create_future()
        client = claim.flow if claim.flow.address else claim  # work without an address may be that of many clients
        self._waiting.add(client, (claim, granted))
        try:
            await asyncio.wait([granted], timeout=wait_s_max)
        finally:
            if not granted.done():
                self._waiting.discard(client, (claim, granted))
        waited_s = loop.time() - since_s
        if waited_s > LATE_S and claim.is_gone():  # a client that closes at once may just not want the response
            self._gave_up_s = loop.time()
            return Admission.GONE
        if not granted.done():
            self._queue.count_refusal(claim.flow)
            return Admission.LATE
        if self._is_for_thread or self._queue.is_core_busy:
            self._queue.count_wait(f"other {self.purpose}", waited_s)
        else:  # this is no overload: the others wait for a disk, a link or a failover, which health names itself
            self._queue.on_waited(waited_s)
        return Admission.BEGIN

    def free(self, claim: "Claim") -> None:
        """Pass the claim's slot on to the next client. Do nothing if it has none."""
        if (since_s := self._holders.pop(claim, None)) is not None and self._waiting:
            self._queue.count_load(claim.flow, (asyncio.get_running_loop().time() - since_s) / self.count)
            self._grant()

    def adapt(self, *, has_spare_cpu: bool) -> None:
        """Double the slots if requests wait although no core is full, and otherwise return towards the usual number.

        The holders then only wait, such as for a far node, an offline partition or a slow client. A holder that is
        stuck makes way on a busy node too.
        """
        stuck_s = asyncio.get_running_loop().time() - STUCK_S
        self._holders = {claim: since_s for claim, since_s in self._holders.items() if since_s > stuck_s}
        if has_spare_cpu and self._waiting:
            self.count = min(2 * self.count, GROWTH_MAX * self._usual_count)
        elif not has_spare_cpu or 2 * len(self._holders) < self.count:
            self.count = max(self.count // 2, self._usual_count)
        self._grant()

    def _grant(self) -> None:
        while self._waiting and len(self._holders) < self.count:
            claim, granted = self._waiting.take()
            self._holders[claim] = granted.get_loop().time()
            granted.set_result(None)


class Claim:
    """One request's claim to a slot. The end of its `with` block frees the slot."""

    def __init__(self, slots: Slots, flow: Flow, is_gone: Callable[[], bool] = lambda: False) -> None:
        self.slots, self.flow, self.is_gone = slots, flow, is_gone

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.free()

    async def take(self, wait_s_max: float | None = None) -> Admission:
        """Wait for a slot, and return whether the request may begin. Without `wait_s_max`, it is never late."""
        return await self.slots.take(self, wait_s_max)

    def free(self) -> None:
        self.slots.free(self)
