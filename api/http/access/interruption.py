"""Ends the requests of clients whose login or rights end while they wait: long polls and streams outlive both."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final

from api.http.protocol.errors import ApiError

if TYPE_CHECKING:
    from contextlib import AbstractContextManager
    from types import TracebackType

    from api.http.access.rights import Rights
    from broker.access.authorizer import Authorizer

TIMER_S: Final = 0.01
"""Added to a timer, since the event loop may call it early by up to the resolution of its clock."""


class _Interruptible:
    """A block of code that is cancelled when its client's rights end. Works as `asyncio.timeout` does."""

    __slots__ = ("_cancelling", "_refusal", "_rights", "_task", "_timer", "_waits")

    def __init__(self, rights: Rights, waits: set[_Interruptible]) -> None:
        self._rights = rights
        self._waits = waits
        self._timer: asyncio.TimerHandle | None = None
        self._refusal: ApiError | None = None

    def __enter__(self) -> None:
        task = asyncio.current_task()
        assert task is not None, "requests are handled in tasks"
        self._task = task
        self._cancelling = task.cancelling()
        self._waits.add(self)
        if (left_s := self._rights.login_ends_in_s) is not None:
            self._timer = asyncio.get_running_loop().call_later(left_s + TIMER_S, self.ask_again)

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._waits.discard(self)
        if self._timer is not None:
            self._timer.cancel()
        if self._refusal is not None:
            is_only_cancelled_here = self._task.uncancel() <= self._cancelling
            if is_only_cancelled_here and kind is asyncio.CancelledError:
                raise self._refusal from None

    def ask_again(self) -> None:
        if self._refusal is None:
            try:
                self._rights.recheck()
            except ApiError as refusal:
                self._refusal = refusal
                self._task.cancel()


class Interruptions:
    """All interruptible blocks of a node's HTTP API."""

    def __init__(self, authorizer: Authorizer) -> None:
        self._waits: set[_Interruptible] = set()
        authorizer.observe(self._on_access_change)

    def interruptible(self, rights: Rights) -> AbstractContextManager[None]:
        """A block that raises the refusal as soon as the client may no longer do what it waits for.

        Only for code that can stop anywhere: not for writes, whose outcome would be unknown.
        """
        return _Interruptible(rights, self._waits)

    def _on_access_change(self) -> None:
        for wait in list(self._waits):
            wait.ask_again()
