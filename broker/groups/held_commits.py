"""Holds commits back while their coordinator reads its log, because a closing consumer soon gives up on a refusal.

Invariant: held commits are handled in the order of their arrival, and before any request that arrives after the
loading. So an older offset never replaces a newer one, and a member's leave never overtakes its last commit.
"""

import asyncio
from collections.abc import Callable
from typing import Any, Final, TypeVar

from broker.now_or_later import NowOrLater, settle

HOLD_S: Final = 5.0
"""How long after the first held commit a coordinator that is still loading begins to refuse commits (L1)."""
HELD_OFFSETS_MAX: Final = 2_000
"""The limit for one coordinator, which handles all held commits in one iteration of the loop."""

T = TypeVar("T")


class HeldCommits:
    """The commits that wait for one loading of one partition of the offsets topic."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        self._held: list[tuple[Callable[[], NowOrLater[Any]], asyncio.Future[Any]]] = []
        self._free_count = HELD_OFFSETS_MAX
        self._timer = loop.call_later(HOLD_S, self.release)

    def hold(self, handle: Callable[[], NowOrLater[T]], offsets_count: int) -> asyncio.Future[T] | None:
        """Return a future of what `handle` will answer at `release`, or None if the commit can't be held."""
        if offsets_count > self._free_count:
            return None
        self._free_count -= offsets_count
        answer: asyncio.Future[T] = self._loop.create_future()
        self._held.append((handle, answer))
        return answer

    def release(self) -> None:
        """Handle the held commits whose clients still wait, and hold no more."""
        self._timer.cancel()
        held, self._held = self._held, []
        self._free_count = 0
        for handle, answer in held:
            if not answer.cancelled():
                settle(answer, handle())
