"""However a program asks for its records, it is not refused, and a read-ahead of one record loses nothing."""

import asyncio
import contextlib
import random
import subprocess
import sys
import threading
import uuid
from concurrent.futures import ThreadPoolExecutor

import pytest

from kraft_log import AsyncClient
from tests.python.harness import request_ways
from tests.python.harness.request_ways import ASYNC_REQUESTS, ASYNC_WAYS, BLOCKING_REQUESTS, BLOCKING_WAYS
from tests.waiting import wait_until

COUNT = 6
HERE = (request_ways.fetch, request_ways.call, request_ways.with_timeout, request_ways.through_a_generator)
"""The ways that run a request in the caller's task or thread on every Python."""
each_way = pytest.mark.parametrize("way", [*ASYNC_WAYS, *BLOCKING_WAYS], ids=lambda way: way.__name__)


def offset_of(taken):
    return (taken[0] if isinstance(taken, list) else taken).offset


def committed(kraft, group):
    return sum(row["offset"] for row in kraft.api.list_consumer_group_offsets(group)["data"])


@pytest.fixture
def topic(kraft_client, kraft_topic):
    kraft_client.send_many(kraft_topic, range(COUNT))
    return kraft_topic


@pytest.fixture
def chance(request):
    return random.Random(f"{request.node.name} {request.config.getoption('hypothesis_seed')}")


@pytest.fixture
def consuming(kraft_cluster, topic):
    @contextlib.asynccontextmanager
    async def block(group=topic, **options):
        kraft = AsyncClient(kraft_cluster.http_servers)
        async with kraft, kraft.consume(topic, group=group, **options) as records:
            yield records

    return block


class Program:
    """A program with a new group, which asks for its records in one way."""

    def __init__(self, kraft, consuming, topic, way, kind):
        self._kraft = kraft
        self._consuming = consuming
        self._topic = topic
        self._way = way
        self._kind = kind
        self._group = uuid.uuid4().hex

    @contextlib.asynccontextmanager
    async def block(self):
        if self._way in ASYNC_WAYS:
            async with self._consuming(self._group) as self._records:
                self._request = ASYNC_REQUESTS[self._kind](self._records)
                yield
        else:
            with self._kraft.consume(self._topic, group=self._group) as self._records:
                self._request = BLOCKING_REQUESTS[self._kind](self._records)
                yield

    async def take(self, *, is_here=False):
        here = request_ways.fetch if self._way in ASYNC_WAYS else request_ways.call
        return offset_of(await (here if is_here else self._way)(self._request))

    async def read_ahead(self):
        """Return a future for the next record once that record has come, which is the worst case for the last one."""
        if self._way is request_ways.call:
            coming = asyncio.ensure_future(request_ways.in_a_pool(self._request))
        else:
            coming = asyncio.ensure_future(self._way(self._request))
        await asyncio.wait([coming])
        return coming

    async def commit(self):
        return await self._records.commit() if self._way in ASYNC_WAYS else self._records.commit()

    def first_offset_after_restart(self):
        with self._kraft.consume(self._topic, group=self._group, auto_commit=False) as records:
            return records.poll(60).offset


@pytest.fixture
def programs(kraft_client, consuming, topic, way):
    """A program for each of the consumer's methods that return records."""
    return {kind: Program(kraft_client, consuming, topic, way, kind) for kind in ASYNC_REQUESTS}


# ---- every way to ask


@each_way
@pytest.mark.sampled(1)
async def test_a_program_that_commits_gets_each_record_once(programs, chance):
    for kind, program in programs.items():
        count = chance.randrange(2, COUNT)
        async with program.block():
            offsets = [await program.take(is_here=chance.random() < 0.2) for _ in range(count)]
            assert await program.commit()
        assert offsets == list(range(count)), kind
        assert program.first_offset_after_restart() == count, kind


@each_way
@pytest.mark.sampled(1)
async def test_a_failed_record_comes_again_with_at_most_one_before_it(programs, way, chance):
    for kind, program in programs.items():
        failing = chance.randrange(COUNT)
        with contextlib.suppress(ConnectionError):
            async with program.block():
                while await program.take() != failing:
                    pass
                raise ConnectionError
        repeats_max = 0 if way in HERE else 1
        assert failing - repeats_max <= program.first_offset_after_restart() <= failing, kind


@each_way
@pytest.mark.sampled(1)
async def test_a_record_that_fails_during_a_read_ahead_comes_again(programs, chance):
    for kind, program in programs.items():
        failing = chance.randrange(COUNT - 1)
        with contextlib.suppress(ConnectionError):
            async with program.block():
                offset = await program.take(is_here=chance.random() < 0.5)
                while True:
                    coming = await program.read_ahead()
                    if offset == failing:
                        raise ConnectionError
                    offset = offset_of(coming.result())
        assert program.first_offset_after_restart() == failing, kind


@each_way
@pytest.mark.sampled(1)
async def test_a_record_that_was_read_ahead_comes_again_after_a_clean_end(programs, chance):
    for kind, program in programs.items():
        last = chance.randrange(COUNT - 1)
        async with program.block():
            offset = await program.take(is_here=chance.random() < 0.5)
            while offset_of((await program.read_ahead()).result()) <= last:
                offset += 1
        # A loop that was left may have failed at the record that it was handling.
        assert program.first_offset_after_restart() == (offset if kind == "iterator" else offset + 1), kind


@pytest.mark.long
def test_sentry_changes_nothing_for_any_way_to_ask():
    """Sentry wraps the functions of threads and pools for good, so these tests need a process of their own."""
    pytest.importorskip("sentry_sdk")
    program = "import sys, pytest, sentry_sdk; sentry_sdk.init(); sys.exit(pytest.main(sys.argv[1:]))"
    arguments = [__file__, "-q", "--suite=all", "-k", "not sentry", "-p", "no:cacheprovider"]
    arguments += ["-W", "ignore::pytest.PytestAssertRewriteWarning"]
    ended = subprocess.run([sys.executable, "-c", program, *arguments], capture_output=True, text=True, check=False)
    assert ended.returncode == 0, ended.stdout[-3000:]


# ---- single cases


@pytest.mark.ci
async def test_gather_may_poll_two_consumers(consuming, kraft_client, topic):
    async with consuming() as first, consuming(f"{topic}-second") as second:
        for offset in range(3):
            assert [record.offset for record in await asyncio.gather(first.poll(60), second.poll(60))] == [offset] * 2
    assert [committed(kraft_client, group) for group in (topic, f"{topic}-second")] == [2, 2]


async def test_a_task_that_takes_and_handles_its_records_finishes_them_all(consuming, kraft_client, topic, caplog):
    async def work(records):
        assert [(await anext(records)).offset for _ in range(3)] == [1, 2, 3]

    async with consuming() as records:
        await anext(records)
        async with asyncio.TaskGroup() as group:
            group.create_task(work(records))
    assert committed(kraft_client, topic) == 4
    assert caplog.messages == []


async def test_a_last_record_that_is_not_committed_is_named_in_a_warning(consuming, topic, caplog):
    async with consuming() as records:
        for _ in range(2):
            await asyncio.create_task(anext(records))
    [warning] = caplog.messages
    assert f"not committing the record at offset 1 of {topic}-0" in warning
    assert "`commit()`" in warning


@pytest.mark.ci
async def test_a_commit_during_a_waiting_read_ahead_does_not_cover_its_later_record(consuming, kraft_client, topic):
    async with consuming() as records:
        for _ in range(COUNT):
            await anext(records)
        coming = asyncio.create_task(anext(records))
        assert await records.commit()
        kraft_client.send(topic, "late")
        await asyncio.wait([coming])
    assert committed(kraft_client, topic) == COUNT


@pytest.mark.ci
async def test_a_read_ahead_that_polls_in_a_loop_does_not_finish_the_last_record(consuming, kraft_client, topic):
    async def poll_repeatedly(records):
        assert [await records.poll(0) for _ in range(3)] == [None] * 3

    with contextlib.suppress(ConnectionError):
        async with consuming() as records:
            for _ in range(COUNT):
                await anext(records)
            await asyncio.create_task(poll_repeatedly(records))
            raise ConnectionError
    assert committed(kraft_client, topic) == COUNT - 1


@pytest.mark.ci
async def test_requests_that_time_out_finish_the_last_record_of_an_idle_topic(consuming, kraft_client, topic):
    with contextlib.suppress(ConnectionError):
        async with consuming() as records:
            taken = [await asyncio.create_task(records.poll(60)) for _ in range(COUNT)]
            taken += [await asyncio.create_task(records.poll(0)) for _ in range(2)]
            raise ConnectionError
    assert taken[COUNT:] == [None, None]
    assert committed(kraft_client, topic) == COUNT


@pytest.mark.sampled(1)
@pytest.mark.parametrize("auto_commit", [True, False])
@pytest.mark.parametrize("ask", [request_ways.in_a_task, request_ways.through_a_function_in_a_task])
async def test_the_next_task_begins_at_the_record_at_which_a_task_with_a_read_ahead_has_failed(
    consuming, ask, auto_commit
):
    async def work(records):
        await anext(records)
        await anext(records)
        await ask(records.__anext__)
        raise ConnectionError

    async with consuming(auto_commit=auto_commit) as records:
        with contextlib.suppress(ConnectionError):
            await asyncio.create_task(work(records))
        assert [(await anext(records)).offset for _ in range(3)] == [1, 2, 3]


@pytest.mark.ci
async def test_an_atomic_batch_covers_every_returned_record(kraft_client, kraft_cluster, topic):
    async with AsyncClient(kraft_cluster.http_servers) as kraft, kraft.consume(topic, group=topic) as records:
        for _ in range(3):
            await asyncio.create_task(anext(records))
        async with kraft.atomic(commit=records) as batch:
            batch.send(topic, "sum")
        assert batch.is_written
        assert committed(kraft_client, topic) == 3


@pytest.mark.ci
async def test_of_two_waiting_requests_only_one_gets_a_record(consuming):
    async with consuming() as records:
        outcomes = await asyncio.gather(anext(records), anext(records), return_exceptions=True)
    [refusal] = [outcome for outcome in outcomes if isinstance(outcome, RuntimeError)]
    outcomes.remove(refusal)
    assert offset_of(*outcomes) == 0


def test_a_loop_in_another_thread_that_is_stopped_commits_all_its_records(kraft_client, topic, caplog):
    def work():
        for record in records:
            if record.offset == 3:
                records.stop()

    with ThreadPoolExecutor(1) as pool, kraft_client.consume(topic, group=topic) as records:
        pool.submit(work).result()
    assert committed(kraft_client, topic) == 4
    assert caplog.messages == []


@pytest.mark.ci
@pytest.mark.parametrize("auto_commit", [True, False])
def test_g5_a_rebalance_does_not_wait_for_a_record_that_only_a_later_request_would_finish(
    kraft_client, topic, auto_commit
):
    """The first member's request waits on an idle topic. Its last record must go back to the group, uncommitted."""
    seen = []
    has_all = threading.Event()

    def work(records):
        for record in records:
            seen.append(record.offset)
            if record.offset == COUNT - 2:
                records.commit()
            if len(seen) == COUNT:
                has_all.set()

    def join():
        with second:
            work(second)

    second = kraft_client.consume(topic, group=topic, auto_commit=False)
    with (
        ThreadPoolExecutor(2) as pool,
        kraft_client.consume(topic, group=topic, auto_commit=auto_commit, rebalance_timeout_s=3600) as first,
    ):
        try:
            pool.submit(work, first)
            assert has_all.wait(60)
            pool.submit(join)
            wait_until(lambda: len(seen) > COUNT)
            assert seen == [*range(COUNT), COUNT - 1]
            assert committed(kraft_client, topic) == COUNT - 1
        finally:
            first.stop()
            second.stop()
