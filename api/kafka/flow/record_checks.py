"""Check the records of a connection's produce requests, and keep their order.

A request whose check runs in a thread, or whose transaction is being verified, delays later ones of its connection, but
no others: so appends keep their order (S14), and the sequences of idempotent producers arrive in order (S13).
"""

import asyncio
from collections.abc import Callable, Generator
from functools import partial
from typing import Any, TypeVar

from broker.batch_checks import BatchSample
from broker.now_or_later import result_of
from wire.errors import RefusedError

T = TypeVar("T")
Steps = Generator[asyncio.Future[Any], Any, None]
"""Appends batch by batch; yields the checks to wait for, and receives their results or refusals."""


class RecordChecks(BatchSample):
    """The checks of one connection."""

    __slots__ = ("_check", "_turn")

    def __init__(self) -> None:
        super().__init__()
        self._turn: asyncio.Future[None] | None = None
        self._check: asyncio.Future[Any] | None = None
        """The last check in a thread; only one runs at a time."""

    @property
    def turn(self) -> asyncio.Future[None] | None:
        """Done when the last request is appended or cancelled; None if no request waits for a check."""
        return self._turn

    def run(self, steps: Steps, conclude: Callable[[], T]) -> T | asyncio.Future[Any]:
        """Run all `steps` and return the result of `conclude`, or a future of it if a step must wait."""
        pending = None
        if self._turn is None:
            pending = next(steps, None)
            if pending is None:
                return conclude()
        before, self._turn, self._check = self._turn, asyncio.get_running_loop().create_future(), pending or self._check
        later = asyncio.ensure_future(self._run_later(steps, conclude, pending, before, self._turn))
        later.add_done_callback(partial(self._end, self._turn))  # also if it is cancelled before it starts
        return later

    def _end(self, turn: asyncio.Future[None], _: object = None) -> None:
        """End the turn once no thread reads the records any more: a check outlives a cancelled request."""
        if turn.done():
            return
        if self._check is not None and not self._check.done():
            self._check.add_done_callback(partial(self._end, turn))
            return
        turn.set_result(None)
        if self._turn is turn:
            self._turn = self._check = None

    async def _run_later(
        self,
        steps: Steps,
        conclude: Callable[[], object],
        pending: asyncio.Future[Any] | None,
        before: asyncio.Future[None] | None,
        turn: asyncio.Future[None],
    ) -> object:
        try:
            if before is not None:
                await asyncio.wait((before,))  # `await before` would cancel that request together with this one
                pending = next(steps, None)
            while pending is not None:
                self._check = pending
                pending = await _step(steps, pending)
            answer = conclude()
        finally:
            self._end(turn)
        return await result_of(answer)


async def _step(steps: Steps, pending: asyncio.Future[Any]) -> asyncio.Future[Any] | None:
    try:
        try:
            checked = await asyncio.shield(pending)  # a thread cannot be stopped
        except RefusedError as refused:
            return steps.throw(refused)
        return steps.send(checked)
    except StopIteration:
        return None
