"""Limits how many requests of one kind a node runs at a time (L9).

The `WorkQueue` measures only what a request does in its own task. That is not enough for a request that is cheap to
begin, and then causes much work in other tasks or at other nodes. Such a request needs a slot. Clients get the slots in
rotation. `slot_adaptation.py` decides how many slots there are, and `slot_usage.py` tells health of their use.
"""

import asyncio
import math
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from typing import Final, Self

from runtime.background.client_tasks import current_flow
from runtime.background.rotation import Rotation
from runtime.background.slot_usage import SlotUsage
from runtime.background.work_queue import LATE_S, Admission, Flow, WorkQueue

GAVE_UP_S: Final = 60.0
"""For this long after a waiting client has given up, requests that may be refused wait for at most `LATE_S`.

In a flood of atomic batches with short timeouts, each batch would otherwise begin just before its client leaves.
"""


class Slots:
    """The slots for one kind of work. `purpose` names that work for health and in refusals, such as "searches"."""

    def __init__(self, queue: WorkQueue, count: int, purpose: str, *, is_for_thread: bool = False) -> None:
        self.count = count
        self.purpose = purpose
        self.usual_count: Final = count
        self._usage = SlotUsage(queue, purpose, is_for_thread=is_for_thread)
        self._holders: dict[Claim, float] = {}
        """The claims that have a slot, with the time at which they got it."""
        self._waiting = Rotation[tuple[Claim, asyncio.Future[None]]]()
        self._gave_up_s = -math.inf

    @property
    def has_waiters(self) -> bool:
        return bool(self._waiting)

    @property
    def held_count(self) -> int:
        return len(self._holders)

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
            self._usage.on_refused(claim.flow)
            return Admission.LATE
        self._usage.on_waited(waited_s)
        return Admission.BEGIN

    def free(self, claim: "Claim") -> None:
        """Pass the claim's slot on to the next client. Do nothing if it has none."""
        if (since_s := self._holders.pop(claim, None)) is not None and self._waiting:
            self._usage.on_contended(claim.flow, asyncio.get_running_loop().time() - since_s, slots_count=self.count)
            self._grant()

    def forget_holders(self, *, held_s_min: float) -> None:
        """Let the requests that have had their slots for so long continue without. `resize` passes these slots on."""
        limit_s = asyncio.get_running_loop().time() - held_s_min
        self._holders = {claim: since_s for claim, since_s in self._holders.items() if since_s > limit_s}

    def resize(self, count: int) -> None:
        """Set the number of slots, and give the free ones to waiting clients. No holder loses its slot."""
        self.count = count
        self._grant()

    def _grant(self) -> None:
        while self._waiting and len(self._holders) < self.count:
            claim, granted = self._waiting.take()
            self._holders[claim] = granted.get_loop().time()
            granted.set_result(None)


class Claim:
    """One request's claim to a slot. The end of its `with` block frees the slot."""

    def __init__(self, slots: Slots, flow: Flow, is_gone: Callable[[], bool] = lambda: False) -> None:
        self.slots = slots
        self.flow = flow
        self.is_gone = is_gone

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.free()

    async def take(self, wait_s_max: float | None = None) -> Admission:
        """Wait for a slot, and return whether the request may begin. Without `wait_s_max`, it is never late."""
        return await self.slots.take(self, wait_s_max)

    def free(self) -> None:
        self.slots.free(self)
