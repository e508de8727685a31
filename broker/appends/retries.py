"""Repeats the steps of a transaction while leaders and coordinators change; the caller sets the deadline."""

from collections.abc import Awaitable, Callable, Collection
from typing import Final, TypeVar

from broker.errors import OutcomeUnknownError
from broker.transactions.host import RETRIABLE
from runtime.background.backoff import Alarm, Backoff
from wire.errors import ErrorCode, RefusedError

T = TypeVar("T")

FIRST_PAUSE_S: Final = 0.005
PAUSE_S_MAX: Final = 0.2


class Retries:
    """Repeats the steps of one request with a backoff. Once `should_give_up` is true, it raises TimeoutError."""

    def __init__(self, should_give_up: Callable[[], bool], leader_changes: Alarm) -> None:
        self.should_give_up = should_give_up
        self.reason = "the brokers have not responded yet"
        """Why the last step failed."""
        self._backoff = Backoff(FIRST_PAUSE_S, PAUSE_S_MAX, factor=1.5, alarm=leader_changes)

    async def run(self, step: Callable[[], Awaitable[T]], retriable: Collection[ErrorCode] = RETRIABLE) -> T:
        """Repeat `step` until it succeeds, and return its result. Raise any error whose code is not `retriable`."""
        while True:
            try:
                return await step()
            except (RefusedError, OutcomeUnknownError) as error:
                if error.code not in retriable:
                    raise
                self.reason = error.message
            await self.pause()

    async def pause(self) -> None:
        if self.should_give_up():
            raise TimeoutError
        await self._backoff.pause()
