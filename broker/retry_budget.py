"""Decides how long a client's request may wait for a leader or a coordinator, and pauses between its attempts.

Invariant (L6): if the controller is unreachable, no attempt begins later than `CONTROLLER_UNREACHABLE_WAIT_S` after the
first.
"""

import asyncio
from collections.abc import Callable
from typing import Final, Protocol

from runtime.background.backoff import Alarm, Backoff

FIRST_PAUSE_S: Final = 0.01
PAUSE_S_MAX: Final = 0.2
CONTROLLER_UNREACHABLE_WAIT_S: Final = 0.5
"""How long a request is retried while the controller is unreachable. It only keeps a client from spinning."""


class RetryingNode(Protocol):
    """What a budget needs of its node. `NodeContext` describes both members."""

    leader_changes: Alarm

    @property
    def is_controller_unreachable(self) -> bool: ...


class RetryBudget:
    """The time for one request's attempts. It ends early if the controller is unreachable, or `is_draining`."""

    def __init__(self, node: RetryingNode, wait_s: float, *, is_draining: Callable[[], bool] | None = None) -> None:
        self._now_s = asyncio.get_running_loop().time
        self.start_s = self._now_s()
        self.wait_s = wait_s
        """How long after `start_s` an attempt may begin. A request may change it when it learns what it waits for."""
        self._node = node
        self._is_draining = is_draining
        self._backoff = Backoff(FIRST_PAUSE_S, PAUSE_S_MAX, alarm=node.leader_changes)

    @property
    def is_spent(self) -> bool:
        """Whether the request must fail now, because an attempt after the next pause would come too late."""
        if self._is_draining is not None and self._is_draining():
            return True
        wait_s = (
            min(self.wait_s, CONTROLLER_UNREACHABLE_WAIT_S) if self._node.is_controller_unreachable else self.wait_s
        )
        return self._now_s() + self._backoff.next_s > self.start_s + wait_s

    async def pause(self) -> None:
        """Wait before the next attempt. A change of any leader ends the wait."""
        await self._backoff.pause()
