"""Runs long computations for clients beside the node's loop, in two threads that clients get in rotation (L9).

Each further thread would take the interpreter's lock, and a container's CPU time, from the loop. With asyncio's default
pool, which grows with the host's cores, the flood `compacted` fenced nodes. Checks of producers' batches have a thread
of their own, so that they never wait for a search or for gzip.
"""

import asyncio
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import TypeVar

from runtime.background.node_loop import NodeLoop
from runtime.background.work_queue import ITERATION_S

Result = TypeVar("Result")


async def in_thread(work: Callable[[], Result], *, is_batch_check: bool = False) -> Result:
    """Return the result of `work`, which must use nothing that the loop changes, and must not wait for I/O."""
    loop = asyncio.get_running_loop()
    if not isinstance(loop, NodeLoop):
        return await loop.run_in_executor(None, work)
    thread = loop.check_thread if is_batch_check else loop.computation_thread
    async with thread.slots.hold():
        return await loop.run_in_executor(thread.executor, work)


@contextmanager
def counted_wait(awaited: str) -> Iterator[None]:
    """Let health see how long the block has waited for a thread or a process that has a queue of its own."""
    loop = asyncio.get_running_loop()
    since_s = loop.time()
    yield
    if isinstance(loop, NodeLoop) and (waited_s := loop.time() - since_s) > ITERATION_S:
        loop.work_queue.count_wait(awaited, waited_s)
