"""Makes a command's requests for many topics or partitions side by side, so that each does not cost a round trip."""

import time
from collections import deque
from collections.abc import Callable, Collection, Iterator
from typing import Final, TypeVar

from cli.client.http_client import HttpClient
from kraft_log.core.links.sizes import TARGET_S
from kraft_log.core.runtimes.blocking_runtime import run
from kraft_log.core.runtimes.runtime import Background

AT_ONCE_FIRST: Final = 8
AT_ONCE_MAX: Final = 64

Item = TypeVar("Item")
Result = TypeVar("Result")


class ConcurrentRequests:
    """Calls a function in several threads that share one HTTP client.

    The number of threads grows while a far cluster responds quickly. It falls when calls are slow, because on a thin
    link more connections only starve each other.
    """

    def __init__(
        self, client: HttpClient, *, first: int = AT_ONCE_FIRST, most: int = AT_ONCE_MAX, slow_s: float = TARGET_S
    ) -> None:
        """A call that takes longer than `slow_s` lowers the number of threads."""
        self._client = client
        self._first = self._at_once = first
        self._most = most
        self._slow_s = slow_s

    def map(self, function: Callable[[Item], Result], items: Collection[Item]) -> Iterator[Result]:
        """Yield the results in the order of the items. An exception is raised in its turn, and begins no more calls.

        The function must not print or use `current()`. Calls that have begun continue if the caller stops early.
        """

        async def timed(item: Item) -> tuple[Result, float]:
            began_s = time.monotonic()
            return function(item), time.monotonic() - began_s

        running: deque[Background[tuple[Result, float]]] = deque()
        for item in items:
            # The first request of a command goes alone, because it may ask for a password.
            if not running and (min(self._at_once, len(items), AT_ONCE_MAX) == 1 or not self._client.has_connected):
                yield self._adapt(*run(timed(item)))
                continue
            running.append(Background(self._client.runtime, timed(item)))
            while len(running) >= self._at_once:
                yield self._adapt(*run(running.popleft().result()))
        while running:
            yield self._adapt(*run(running.popleft().result()))

    def _adapt(self, result: Result, seconds: float) -> Result:
        most = self._most if self._client.is_far else self._first
        self._at_once = max(
            min(self._first, AT_ONCE_FIRST), min(most, self._at_once + (1 if seconds < self._slow_s else -1))
        )
        return result


def ask_each(client: HttpClient, function: Callable[[Item], Result], items: Collection[Item]) -> Iterator[Result]:
    """Call a function that sends small requests for each item, as `ConcurrentRequests.map` describes."""
    return ConcurrentRequests(client, first=2 * AT_ONCE_FIRST).map(function, items)
