"""Runs a task inside `enqueue` or `aenqueue`, for a queue in eager mode.

Under Django, asgiref switches between blocking and async code. It runs all queries in the test's own thread, and so in
the test's transaction.
"""

import asyncio
import contextlib
import inspect
import time
from collections.abc import Callable, Iterator

from kraft_log.core.producing.rows import to_row
from kraft_log.core.tasks.task_calls import is_django_set_up, running_job
from kraft_log.records import Job, Message


@contextlib.contextmanager
def eager_job(topic: str, message: Message) -> Iterator[Job]:
    """Make the message the running job, at its first and last delivery. It is stored nowhere, so its offset is -1."""
    row, _ = to_row(message, schema=False)
    job = Job(topic=topic, partition=-1, offset=-1, timestamp=int(time.time() * 1000), is_last_delivery=True)
    job.key = row.key
    job.value = row.value
    job.all_headers = tuple(row.headers)
    token = running_job.set(job)
    try:
        yield job
    finally:
        running_job.reset(token)


def call_now(call: Callable[[], object], task_name: str) -> None:
    """Make the call in this thread, and finish the coroutine that it may return."""
    if not inspect.isawaitable(rest := call()):
        return
    if asyncio._get_running_loop() is not None:  # noqa: SLF001 - asyncio exports it, and it does not raise
        getattr(rest, "close", lambda: None)()
        raise RuntimeError(f"an eager queue can't run the async task {task_name} inside an event loop: await aenqueue")
    if is_django_set_up():
        from asgiref.sync import async_to_sync  # noqa: PLC0415 - it comes with Django

        async_to_sync(_finish)(rest)
        return
    # With a factory, the thread keeps its current loop, which later tests may need.
    with asyncio.Runner(loop_factory=asyncio.new_event_loop) as runner:
        runner.run(_finish(rest))


async def await_now(call: Callable[[], object]) -> None:
    """Make the call in another thread, because it may block, and await the coroutine that it may return."""
    if is_django_set_up():
        from asgiref.sync import sync_to_async  # noqa: PLC0415 - it comes with Django

        await _finish(await sync_to_async(lambda: call())())  # noqa: PLW0108 - it would refuse an async function
    else:
        await _finish(await asyncio.to_thread(call))


async def _finish(result: object) -> None:
    if inspect.isawaitable(result):
        while inspect.iscoroutine(result := await result):  # an async decorator has not awaited the function inside it
            pass
