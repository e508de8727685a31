"""Sends a client's first read to further servers while the first server is silent, as RFC 8305 does with connections.

A new process does not know which nodes are down, and may live for less time than an attempt needs to time out.

Invariants:
- Only a short read is sent twice, never a write or a long poll.
- A further server counts only with a node's successful response. Otherwise the first attempt decides, as if it were
  alone. So a response never comes later than without the race.
"""

from __future__ import annotations

import contextlib
from typing import TYPE_CHECKING, Any, Final, Generic, TypeVar

from kraft_log.core.protocol.calls import JSON
from kraft_log.core.protocol.foreign_answers import is_success
from kraft_log.core.requests.cluster_check import are_of_different_clusters
from kraft_log.core.runtimes.runtime import Address

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Sequence

    from kraft_log.core.protocol.calls import Answer, Call
    from kraft_log.core.runtimes.runtime import Attempt, Runtime

HEAD_START_S: Final = 0.2

S = TypeVar("S", bound=Address)


def may_race(call: Call[Any]) -> bool:
    """Whether the call is a short read. Records and files are left out, because two copies would share a slow link."""
    return call.method == "GET" and call.accept == JSON and call.is_repeatable and not (call.is_write or call.wait_s)


class Race(Generic[S]):
    """The attempts of one read. Those that lose run to their end, so that a second cluster is noticed."""

    def __init__(
        self, runtime: Runtime, send: Callable[[Attempt], Awaitable[tuple[S, Answer]]], warn: Callable[[str], None]
    ) -> None:
        self._runtime = runtime
        self._send = send
        self._warn = warn
        self._ended = runtime.signal()
        """Is set whenever an attempt ends."""
        self._outcomes: list[tuple[S, Answer] | BaseException] = []
        """The successes and the end of the first attempt, in the order of their arrival. The earliest counts."""

    async def run(self, servers: Sequence[S], prepare: Callable[[S], Awaitable[Attempt]]) -> tuple[S, Answer]:
        """Return the first success or the first server's refusal, each with its server. Raises that server's failure.

        `prepare` runs in the caller's thread, because it may call the application's token function.
        """
        # These threads end with their attempts. The runtime's own would stay, in a process that may be about to fork.
        workers = self._runtime if self._runtime.can_await else self._runtime.for_jobs(len(servers))
        try:
            first = await prepare(servers[0])
            try:
                workers.spawn(self._try(first, is_first=True))
            except RuntimeError:  # the process may have no more threads
                return await self._send(first)
            for server in servers[1:]:
                if await self._wait(HEAD_START_S):
                    break
                with contextlib.suppress(Exception):  # without a token or a thread, the first attempt still continues
                    workers.spawn(self._try(await prepare(server), is_first=False))
            while not await self._wait(None):
                pass
        finally:
            if workers is not self._runtime:
                await workers.close()
        if isinstance(outcome := self._outcomes[0], BaseException):
            raise outcome
        return outcome

    async def _wait(self, timeout_s: float | None) -> bool:
        """Wait until an attempt ends or the time is over, and return whether the race is decided."""
        if not self._outcomes:
            await self._ended.wait(timeout_s)
            self._ended.clear()
        return bool(self._outcomes)

    async def _try(self, attempt: Attempt, *, is_first: bool) -> None:
        try:
            server, answer = await self._send(attempt)
            if is_first or is_success(attempt.call, answer):
                self._outcomes.append((server, answer))
                if isinstance(won := self._outcomes[0], tuple) and are_of_different_clusters(won[1], answer):
                    self._warn(
                        f"{won[0]} and {server} lead to different clusters: using {won[0]}, which has responded "
                        "first. Give only addresses of one cluster"
                    )
        except BaseException as error:  # noqa: BLE001 - raised by `run`
            if is_first:
                self._outcomes.append(error)
        self._ended.set()
