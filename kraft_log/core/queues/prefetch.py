"""Keeps a worker that holds more jobs than it runs from taking a whole burst while other workers are idle."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Callable

HEAD_START_S: Final = 0.25
"""How long the other workers have for their part of a burst."""
POLL_INTERVAL_S: Final = 0.005


class Prefetch:
    """Decides how many jobs such a worker asks for. No clock.

    A request that waits at an empty queue asks only for the jobs that could start at once. When those have come, the
    worker pauses while it is fully busy, which costs it nothing. What is left then is a backlog, and is prefetched.
    """

    def __init__(self, idle_count: Callable[[], int]) -> None:
        """`idle_count` returns how many more jobs the handler could run at once."""
        self._idle_count = idle_count
        self._head_start_end_s: float | None = None
        self._has_paused = False
        self._is_prefetching = False

    @property
    def may_wait(self) -> bool:
        """Whether the queue was found empty. Any other request must not wait, because it would get the next burst."""
        return self._head_start_end_s is None

    def wanted_count(self, free_count: int, arriving_count: int, now_s: float) -> int:
        """Return how many jobs to ask for, or 0 for a pause. The handler has yet to get `arriving_count` jobs."""
        idle_count = max(0, self._idle_count() - arriving_count)
        if self._head_start_end_s is None:
            return min(free_count, max(idle_count, 1))
        # A job that ends during the pause is short, and short jobs gain most from a prefetch.
        self._is_prefetching |= now_s >= self._head_start_end_s or (self._has_paused and idle_count > 0)
        self._has_paused = idle_count == 0
        return free_count if self._is_prefetching else min(free_count, idle_count)

    def on_answer(self, count: int, wanted_count: int, now_s: float) -> None:
        """Note that a request for `wanted_count` jobs has got `count`."""
        if count < wanted_count:
            self._head_start_end_s = None
            self._has_paused = False
            self._is_prefetching = False
        elif self._head_start_end_s is None:
            self._head_start_end_s = now_s + HEAD_START_S
