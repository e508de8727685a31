"""The ways in which a program asks a consumer for its next record, and waits until it has that record.

Each way is a coroutine function. It gets a function that makes the request, and returns the request's result.
"""

import asyncio
import functools
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from multiprocessing.pool import ThreadPool

import pytest

WAIT_S = 60
ASYNC_REQUESTS = {
    "consumer": lambda records: functools.partial(anext, records),
    "iterator": lambda records: functools.partial(anext, aiter(records)),
    "batches": lambda records: functools.partial(anext, records.batches(1)),
    "poll": lambda records: functools.partial(records.poll, WAIT_S),
}
BLOCKING_REQUESTS = {
    "consumer": lambda records: functools.partial(next, records),
    "iterator": lambda records: functools.partial(next, iter(records)),
    "batches": lambda records: functools.partial(next, records.batches(1)),
    "poll": lambda records: functools.partial(records.poll, WAIT_S),
}


async def fetch(request):
    return await request()


# ---- with an async consumer


async def in_a_task(request):
    return await asyncio.create_task(request())


async def in_an_eager_task(request):
    """Such a task begins before its maker can wait for it. Python 3.11 has none."""
    eagerly = {"eager_start": True} if sys.version_info >= (3, 12) else {}
    return await asyncio.Task(request(), loop=asyncio.get_running_loop(), **eagerly)


async def through_a_function_in_a_task(request):
    return await asyncio.create_task(fetch(request))


async def with_wait_for(request):
    return await asyncio.wait_for(request(), WAIT_S)


async def with_timeout(request):
    async with asyncio.timeout(WAIT_S):
        return await request()


async def shielded(request):
    return await asyncio.wait_for(asyncio.shield(request()), WAIT_S)


async def in_a_task_group(request):
    async with asyncio.TaskGroup() as group:
        coming = group.create_task(request())
    return coming.result()


async def in_a_task_group_with_a_stop_event(request):
    async with asyncio.TaskGroup() as group:
        stopping = group.create_task(asyncio.Event().wait())
        coming = group.create_task(request())
        coming.add_done_callback(lambda _: stopping.cancel())
    return coming.result()


async def gathered_with_other_work(request):
    taken, _ = await asyncio.gather(request(), asyncio.sleep(0))
    return taken


async def as_completed_with_a_stop_event(request):
    stopping = asyncio.create_task(asyncio.Event().wait())
    taken = await next(iter(asyncio.as_completed([request(), stopping])))
    stopping.cancel()
    return taken


async def waiting_with_a_stop_event(request):
    coming = asyncio.create_task(request())
    stopping = asyncio.create_task(asyncio.Event().wait())
    await asyncio.wait([coming, stopping], return_when=asyncio.FIRST_COMPLETED)
    stopping.cancel()
    return coming.result()


async def waiting_with_a_heartbeat(request):
    coming = asyncio.create_task(request())
    while not coming.done():
        await asyncio.wait([coming], timeout=0.001)
    return coming.result()


async def through_a_generator(request):
    async def generate():
        yield await request()

    [taken] = [taken async for taken in generate()]
    return taken


async def with_anyio_timeout(request):
    anyio = pytest.importorskip("anyio")
    with anyio.fail_after(WAIT_S):
        return await request()


async def in_an_anyio_task_group(request):
    anyio = pytest.importorskip("anyio")
    taken = []

    async def take():
        taken.append(await request())
        group.cancel_scope.cancel()

    async with anyio.create_task_group() as group:
        group.start_soon(anyio.sleep_forever)
        group.start_soon(take)
    return taken[0]


async def from_another_thread(request):
    loop = asyncio.get_running_loop()
    return await asyncio.to_thread(lambda: asyncio.run_coroutine_threadsafe(request(), loop).result())


ASYNC_WAYS = (
    fetch,
    in_a_task,
    in_an_eager_task,
    through_a_function_in_a_task,
    with_wait_for,
    with_timeout,
    shielded,
    in_a_task_group,
    in_a_task_group_with_a_stop_event,
    gathered_with_other_work,
    as_completed_with_a_stop_event,
    waiting_with_a_stop_event,
    waiting_with_a_heartbeat,
    through_a_generator,
    with_anyio_timeout,
    in_an_anyio_task_group,
    from_another_thread,
)

# ---- with a blocking consumer


async def call(request):
    return request()


async def with_to_thread(request):
    return await asyncio.to_thread(request)


async def with_to_thread_and_a_lambda(request):
    return await asyncio.to_thread(lambda: request())  # noqa: PLW0108 - the subject


async def with_run_in_executor(request):
    return await asyncio.get_running_loop().run_in_executor(None, request)


async def in_an_anyio_thread(request):
    return await pytest.importorskip("anyio.to_thread").run_sync(request)


async def in_a_pool(request):
    with ThreadPoolExecutor(1) as pool:
        return pool.submit(request).result()


async def in_a_pool_of_multiprocessing(request):
    pool = ThreadPool(1)
    try:
        return pool.apply(request)
    finally:
        pool.close()
        pool.join()


async def in_a_new_thread(request):
    taken = []
    thread = threading.Thread(target=lambda: taken.append(request()))
    thread.start()
    thread.join()
    return taken[0]


BLOCKING_WAYS = (
    call,
    with_to_thread,
    with_to_thread_and_a_lambda,
    with_run_in_executor,
    in_an_anyio_thread,
    in_a_pool,
    in_a_pool_of_multiprocessing,
    in_a_new_thread,
)
