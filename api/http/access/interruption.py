"""Ends a waiting request when its client's login or rights end, because a long poll or a stream can outlast both."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from contextlib import AbstractContextManager
    from types import TracebackType

    from api.http.access.rights import Rights
    from broker.access.authorizer import Authorizer

TIMER_S: Final = 0.01
"""A margin for the timer of a login's end, because the event loop may fire a timer early by its clock's resolution."""


class _Interruptible:
    """A context manager that cancels its block when the client's login or rights end, and raises the refusal instead.

    It works like `asyncio.timeout`: it cancels the current task, and replaces the CancelledError at the block's exit.
    """

    __slots__ = ("_cancelling", "_refusal", "_rights", "_task", "_timer", "_waits")

    def __init__(self, rights: Rights, waits: set[_Interruptible]) -> None:
        self._rights = rights
        self._waits = waits
        self._timer: asyncio.TimerHandle | None = None
        self._refusal: Exception | None = None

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
            # If other code has cancelled the task too, the CancelledError must pass through unchanged.
            is_only_cancelled_here = self._task.uncancel() <= self._cancelling
            if is_only_cancelled_here and kind is asyncio.CancelledError:
                raise self._refusal from None

    def ask_again(self) -> None:
        """Check the client's login and rights again, and cancel the block if the client has lost them."""
        if self._refusal is None:
            try:
                self._rights.recheck()
            except Exception as refusal:  # noqa: BLE001 - a bug in the check refuses too, and the request reports it
                self._refusal = refusal
                self._task.cancel()


class Interruptions:
    """Keeps track of a node's waiting requests, and checks their rights again whenever users or ACLs change."""

    def __init__(self, authorizer: Authorizer) -> None:
        self._waits: set[_Interruptible] = set()
        authorizer.observe(self._on_access_change)

    def interruptible(self, rights: Rights) -> AbstractContextManager[None]:
        """Return a context manager that ends its block with 401 or 403 when the client loses its login or rights.

        Use it only for code that can be cancelled at any await. Do not use it for a write, whose outcome would be
        unknown.
        """
        return _Interruptible(rights, self._waits)

    def _on_access_change(self) -> None:
        for wait in list(self._waits):
            wait.ask_again()
