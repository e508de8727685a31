"""Sends the changes of all partitions that this broker leads to the quorum, in about one command a second."""

import asyncio
from typing import Final

from broker.errors import OutcomeUnknownError
from broker.remote.context import RemoteContext
from metadata.bounds import MAX_CHANGES_PER_COMMAND
from metadata.remote.remote_changes import NewManifest, NewStart, StorePartitions
from runtime.background.backoff import wait_for_event
from wire.errors import RefusedError

PAUSE_S: Final = 1.0
URGENT_PAUSE_S: Final = 0.05


class Commits:
    def __init__(self, context: RemoteContext) -> None:
        self._context = context
        self._waiting: list[tuple[NewManifest | NewStart, asyncio.Future[None]]] = []
        self._has_work = asyncio.Event()
        self._is_urgent = asyncio.Event()

    def commit(self, change: NewManifest | NewStart, *, is_urgent: bool = False) -> asyncio.Future[None]:
        """Queue a change for the next command, and return a future that is done when the image shows the outcome.

        The change is sent again until then, unless the future is cancelled. `is_urgent` shortens the pause between two
        commands.
        """
        answered = asyncio.get_running_loop().create_future()
        self._waiting.append((change, answered))
        self._has_work.set()
        if is_urgent:
            self._is_urgent.set()
        return answered

    async def run(self) -> None:
        while True:
            await wait_for_event(self._has_work, None)
            while waiting := [(change, answered) for change, answered in self._waiting if not answered.done()]:
                self._waiting = waiting
                await self._send(waiting[:MAX_CHANGES_PER_COMMAND])
                await asyncio.sleep(URGENT_PAUSE_S)
                if len(waiting) <= MAX_CHANGES_PER_COMMAND:
                    await wait_for_event(self._is_urgent, PAUSE_S - URGENT_PAUSE_S)
            self._waiting = []

    async def _send(self, waiting: list[tuple[NewManifest | NewStart, asyncio.Future[None]]]) -> None:
        try:
            await self._context.commit(StorePartitions(changes=tuple(change for change, _ in waiting)))
        except (RefusedError, OutcomeUnknownError):  # the changes stay in the queue, and `run` sends them again
            return
        for _, answered in waiting:
            if not answered.done():
                answered.set_result(None)
