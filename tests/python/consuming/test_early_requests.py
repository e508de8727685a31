"""A request for the next record never commits a record that the application still handles."""

import asyncio
import contextlib
import functools
from concurrent.futures import ThreadPoolExecutor

import pytest

from kraft_log import AsyncClient

pytestmark = pytest.mark.sampled(2)
ASYNC_REQUESTS = {
    "consumer": lambda records: functools.partial(anext, records),
    "iterator": lambda records: functools.partial(anext, aiter(records)),
    "batches": lambda records: functools.partial(anext, records.batches(1)),
    "poll": lambda records: functools.partial(records.poll, 60),
}
REQUESTS = {
    "consumer": lambda records: functools.partial(next, records),
    "iterator": lambda records: functools.partial(next, iter(records)),
    "batches": lambda records: functools.partial(next, records.batches(1)),
    "poll": lambda records: functools.partial(records.poll, 60),
}


def text_of(taken):
    return (taken[0] if isinstance(taken, list) else taken).text


def committed(kraft, group):
    return sum(row["offset"] for row in kraft.api.list_consumer_group_offsets(group)["data"])


async def query_database():
    for _ in range(10):
        await asyncio.sleep(0)


async def fetch(request):
    return await request()


@pytest.fixture(params=ASYNC_REQUESTS)
def consuming(request, kraft_client, kraft_cluster, topic):
    """Return a block that gives a consumer of the records a to d, and a function that asks it for the next record."""
    kraft_client.send_many(topic, list("abcd"))

    @contextlib.asynccontextmanager
    async def block():
        async with AsyncClient(kraft_cluster.http_servers) as kraft, kraft.consume(topic, group=topic) as records:
            yield records, ASYNC_REQUESTS[request.param](records)

    return block


async def fail_at_once(request):
    coming = asyncio.create_task(request())
    raise ConnectionError(coming)


async def fail_later(request):
    coming = asyncio.create_task(request())
    await query_database()
    raise ConnectionError(coming)


async def fail_in_group(request):
    with contextlib.suppress(ExceptionGroup):
        async with asyncio.TaskGroup() as group:
            coming = group.create_task(request())
            await query_database()
    raise ConnectionError(coming)


async def fail_in_gather(request):
    coming = asyncio.create_task(request())
    await asyncio.gather(query_database(), coming, return_exceptions=True)
    raise ConnectionError(coming)


async def fail_beside_another_task(request):
    coming = asyncio.create_task(fetch(request))
    await query_database()
    raise ConnectionError(coming)


@pytest.mark.parametrize("fail", [fail_at_once, fail_later, fail_in_group, fail_in_gather, fail_beside_another_task])
async def test_a_record_that_fails_during_a_read_ahead_comes_again(consuming, kraft_client, topic, fail):
    with pytest.raises(ConnectionError) as raised:  # noqa: PT012 - the exception leaves the block
        async with consuming() as (_, request):
            assert [text_of(await request()) for _ in range(2)] == ["a", "b"]
            await fail(request)
    [outcome] = await asyncio.gather(*raised.value.args, return_exceptions=True)
    assert committed(kraft_client, topic) == 1
    if fail is not fail_at_once:
        assert "can't read ahead" in str(outcome)


async def test_a_read_ahead_through_a_function_is_refused(consuming, kraft_client, topic):
    with pytest.raises(RuntimeError, match="can't read ahead"):  # noqa: PT012 - the exception leaves the block
        async with consuming() as (_, request):
            assert [text_of(await asyncio.create_task(fetch(request))) for _ in range(2)] == ["a", "b"]
            coming = asyncio.create_task(fetch(request))
            await query_database()
            await coming
    assert committed(kraft_client, topic) == 1


async def test_a_record_that_nobody_has_waited_for_is_not_committed_with_the_block(consuming, kraft_client, topic):
    async with consuming() as (records, request):
        await request()
        await records.commit()
        coming = asyncio.create_task(request())
        await query_database()
    assert (text_of(await coming), committed(kraft_client, topic)) == ("b", 1)


async def test_of_two_waiting_requests_only_one_gets_a_record(consuming):
    async with consuming() as (_, request):
        outcomes = await asyncio.gather(request(), request(), return_exceptions=True)
    [refusal] = [outcome for outcome in outcomes if isinstance(outcome, RuntimeError)]
    outcomes.remove(refusal)
    assert text_of(*outcomes) == "a"


async def until_stopped(request):
    coming, stopped = asyncio.create_task(request()), asyncio.create_task(asyncio.Event().wait())
    await asyncio.wait([coming, stopped], return_when=asyncio.FIRST_COMPLETED)
    stopped.cancel()
    return coming.result()


async def test_a_request_may_run_in_a_task_that_is_waited_for(consuming, kraft_client, topic):
    ways = (
        lambda request: asyncio.create_task(request()),
        lambda request: asyncio.wait_for(request(), 60),
        lambda request: asyncio.wait_for(asyncio.shield(request()), 60),
        lambda request: asyncio.wait_for(fetch(request), 60),
        lambda request: asyncio.wait_for(fetch(request), 60),
        lambda request: asyncio.create_task(until_stopped(request)),
        lambda request: request(),
        until_stopped,
    )
    kraft_client.send_many(topic, list("efghi"))
    async with consuming() as (records, request):
        texts = [text_of(await way(request)) for way in (ways[0], *ways)]
        await records.commit()
    assert (texts, committed(kraft_client, topic)) == (list("abcdefghi"), 9)


@pytest.mark.parametrize("kind", REQUESTS)
@pytest.mark.parametrize("begins_in_pool", [False, True])
def test_a_read_ahead_by_a_pool_of_threads_is_refused(kraft_client, topic, kind, begins_in_pool):
    kraft_client.send_many(topic, list("abcd"))
    with (  # noqa: PT012 - the exception leaves the block
        pytest.raises(RuntimeError, match="can't read ahead"),
        ThreadPoolExecutor(1) as pool,
        kraft_client.consume(topic, group=topic) as records,
    ):
        request = REQUESTS[kind](records)
        assert text_of(pool.submit(request).result() if begins_in_pool else request()) == "a"
        pool.submit(request).result()
    assert committed(kraft_client, topic) == 0


def test_a_thread_of_a_pool_may_take_the_records_that_it_handles(kraft_client, topic):
    kraft_client.send_many(topic, list("abcd"))
    with ThreadPoolExecutor(1) as pool, kraft_client.consume(topic, group=topic) as records:
        texts = pool.submit(lambda: [next(records).text for _ in range(4)]).result()
    assert (texts, committed(kraft_client, topic)) == (list("abcd"), 4)
