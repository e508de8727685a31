"""Makes a node's `WorkQueue` behave as on a full core, at the pace of a test."""

import asyncio
import contextlib
import math
from collections.abc import Iterator
from unittest.mock import patch

from runtime.background.work_queue import WorkQueue


class Hold:
    """The queue serves nothing unless the test says so, and its clock moves only with `pass_time`."""

    def __init__(self, queue: WorkQueue) -> None:
        self.rounds = []
        self._queue = queue
        self.now_s = queue.now_s()

    @property
    def waiting_count(self) -> int:
        kinds = self._queue._waiting
        return sum(len(kind.paused) + sum(map(len, kind.new.values())) for kind in kinds)

    def pass_time(self, seconds: float) -> None:
        self.now_s += seconds

    async def serve_once(self) -> None:
        if self.rounds:
            self.rounds.pop()()
        await asyncio.sleep(0)

    async def serve_all(self) -> None:
        while self.waiting_count:
            await self.serve_once()


@contextlib.contextmanager
def held(queue: WorkQueue, *, is_crowded: bool = True) -> Iterator[Hold]:
    """With `is_crowded`, all work of clients must wait. After the block the queue works as usual."""
    hold = Hold(queue)
    try:
        with (
            patch.object(queue, "call_in_next_iteration", hold.rounds.append),
            patch.object(queue, "now_s", lambda: hold.now_s),
            patch.object(queue, "iteration_deadline_s", -math.inf if is_crowded else math.inf),
        ):
            yield hold
    finally:
        for serve in hold.rounds:
            queue.call_in_next_iteration(serve)
