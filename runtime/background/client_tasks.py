"""Knows which tasks work for a client, so that their pauses go through the node's `WorkQueue`.

The tasks are the keys of a dictionary. A context variable would pass to the node's own tasks and to socket readers,
which must never wait in that queue.
"""

import asyncio
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any, Final

from msgspec import Struct

from runtime.background.work_queue import Flow, WorkQueue

FAVOURED_STEPS: Final = 500
"""For how many steps a request goes before the new requests of its kind.

A page of the flood `readers` needs fewer. A request that needs more, such as an endless upload, waits as new ones do.
"""


class ClientRequest(Struct, gc=False):
    """A request that has begun, as the queue sees it."""

    queue: WorkQueue
    flow_of: Callable[[], Flow]
    favoured_steps: int = FAVOURED_STEPS
    """How many more steps go before new requests. A stream sets it to 0, because it would never make way."""
    rank: int | None = None

    async def wait_to_continue(self) -> None:
        if not self.favoured_steps:
            await self.queue.wait(self.flow_of())
            return
        self.favoured_steps -= 1
        if self.rank is None:
            self.rank = self.queue.new_rank()
        await self.queue.wait_as_paused(self.flow_of(), self.rank)


CLIENT_TASKS: Final[dict[object, ClientRequest]] = {}
"""The request of each task that works for a client. Whoever adds a task removes it."""


async def pause(*, holds_much_memory: bool = False) -> None:
    """Let other work run between two steps. On a busy node, a client's task then waits in the queue.

    With `holds_much_memory`, a client's task waits there even while iterations are short, so that few requests at a
    time build their responses.
    """
    await asyncio.sleep(0)
    request = CLIENT_TASKS.get(asyncio.current_task())
    if request is not None and (holds_much_memory or request.queue.must_wait()):
        await request.wait_to_continue()


def adopt(task: asyncio.Task[Any], request: ClientRequest) -> asyncio.Task[Any]:
    """Let the task pause as a part of `request` until it ends, and return the task."""
    CLIENT_TASKS[task] = request
    task.add_done_callback(CLIENT_TASKS.pop)
    return task


def current_request() -> ClientRequest | None:
    return CLIENT_TASKS.get(asyncio.current_task())


def current_flow() -> Flow:
    """Return the flow of the running task. It has no address if the task belongs to no single request."""
    request = current_request()
    return Flow("forwarded or joined work", "") if request is None else request.flow_of()


@contextmanager
def working_for(request: ClientRequest | None) -> Iterator[None]:
    """Let the running task pause as a part of `request`, which another task has got from `current_request`."""
    task = asyncio.current_task()
    if request is not None:
        CLIENT_TASKS[task] = request
    try:
        yield
    finally:
        CLIENT_TASKS.pop(task, None)
