"""Checks that every kind of client makes progress while a majority of healthy nodes reaches each other and it (L6).

The simulator and the campaigns on real processes share this check, and the clients in this folder.
"""

from collections.abc import Callable
from functools import partial
from typing import Final

PROGRESS_WITHIN_S: Final = 15.0
"""The nodes have ten seconds to redirect a client. The rest is for the client's own pauses, and for joining a group."""

Step = Callable[[], None]
"""Notes that one client has made progress."""


class Standstills:
    """Measures for each client the longest time between two of its steps. Any thread may note a step."""

    def __init__(self, now_s: Callable[[], float]) -> None:
        self._now_s = now_s
        self._last_step_s: dict[str, float | None] = {}
        self._longest_s: dict[str, float] = {}
        self._began_s = now_s()

    def watch(self, client: str) -> Step:
        """Expect progress of this client from now on, and return the function with which it notes its steps."""
        self._last_step_s[client] = None
        return partial(self._on_step, client)

    def _on_step(self, client: str) -> None:
        self._longest_s[client] = max(self._longest_s.get(client, 0.0), self._standstill_s(client))
        self._last_step_s[client] = self._now_s()

    def begin(self) -> None:
        """Forget the standstills so far."""
        self._began_s, self._longest_s = self._now_s(), {}

    def without_step(self, since_s: float) -> list[str]:
        """The clients that have made no step since this time."""
        return [client for client, step_s in self._last_step_s.items() if step_s is None or step_s < since_s]

    def longest_s(self) -> dict[str, float]:
        """The longest standstill of each client since `begin`, including one that has not ended yet."""
        return {name: max(self._longest_s.get(name, 0.0), self._standstill_s(name)) for name in self._last_step_s}

    def overdue(self) -> list[str]:
        """The clients that have stood still for longer than `PROGRESS_WITHIN_S` since `begin`."""
        return [client for client, seconds in self.longest_s().items() if seconds > PROGRESS_WITHIN_S]

    def _standstill_s(self, client: str) -> float:
        return self._now_s() - max(self._last_step_s[client] or self._began_s, self._began_s)
