"""What the two kinds of links to another broker share: they connect, and match each reply to the call that waits.

They differ in what a deadline ends, and in whether they connect again (`broker_calls.py`, `record_links.py`).
"""

import asyncio
from collections.abc import Callable, Coroutine
from typing import Any, Generic, TypeVar

from broker.calls.connection import CallConnection
from broker.calls.messages import Reply
from runtime.background.tasks import Tasks
from wire.frames import ReceiveBuffers

Connect = Callable[[int], Coroutine[Any, Any, asyncio.Transport]]
Connection = TypeVar("Connection", bound=CallConnection[Reply])


class Link(Generic[Connection]):
    """A link to one broker, over at most one connection at a time. It begins to connect at once."""

    def __init__(
        self, broker_id: int, kind: type[Connection], connect: Connect, buffers: ReceiveBuffers, tasks: Tasks
    ) -> None:
        self.is_closed = False
        self._broker_id = broker_id
        self._kind = kind
        self._connect = connect
        self._buffers = buffers
        self._tasks = tasks
        self._loop = asyncio.get_running_loop()
        self._connection: Connection | None = None
        self._waiting: dict[int, asyncio.Future[Reply | str]] = {}
        """For each call by its number, the future that gets the reply, or a text that says why no reply will come."""
        self._connecting = self._start_connecting()

    def _start_connecting(self) -> asyncio.Task[None]:
        return self._tasks.start(self._open(), f"link to {self._broker_id}")

    async def _open(self) -> None:
        try:
            transport = await self._connect(self._broker_id)
        except OSError as error:
            self._on_no_connection(str(error) or "no connection in time")
            return
        self._connection = self._kind(transport, Reply, self._buffers, on_message=self._on_reply, on_lost=self._on_lost)
        self._on_connection(self._connection)

    def _on_connection(self, connection: Connection, /) -> None:
        raise NotImplementedError

    def _on_no_connection(self, reason: str) -> None:
        raise NotImplementedError

    def _on_lost(self, connection: CallConnection[Reply], /) -> None:
        raise NotImplementedError

    def _on_reply(self, _: CallConnection[Reply], reply: Reply) -> None:
        if (future := self._waiting.pop(reply.number, None)) is not None and not future.done():
            future.set_result(reply)

    def _end_calls(self, reason: str) -> None:
        self._connection = None
        waiting, self._waiting = self._waiting, {}
        for future in waiting.values():
            if not future.done():
                future.set_result(reason)

    def close(self, reason: str) -> None:
        """End the connection and all waiting calls for good."""
        self.is_closed = True
        self._connecting.cancel()
        if self._connection is not None:
            self._connection.close()
        self._end_calls(reason)
