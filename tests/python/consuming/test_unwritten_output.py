"""A consumer commits no record from inside a call that still holds the record's output in memory."""

import asyncio
from itertools import islice

import pytest

from kraft_log import AsyncClient, Client, ScheduledMessage
from tests.python.harness.both_clients import take, values

ORDERS = ["tea", "cake", "soup", "pie"]
ADVICE = r"once for each list of `records.batches\(\)`"


@pytest.fixture
def kraft(kraft_cluster, topic):
    with Client(kraft_cluster.http_servers) as kraft:
        kraft.send_many(topic, ORDERS)
        yield kraft


@pytest.fixture
def copies(kraft, topic):
    kraft.create_topic(f"{topic}-copies", partitions=1)
    yield f"{topic}-copies"
    kraft.delete_topic(f"{topic}-copies")


def committing(records):
    for record in records:
        yield record
        records.commit()


@pytest.mark.sampled(1)
@pytest.mark.parametrize(
    "send",
    [
        lambda kraft, topic, records: kraft.send_many(topic, (record.value for record in records)),
        lambda kraft, topic, records: kraft.send_many(topic, (next(records) for _ in range(2))),
        lambda kraft, topic, records: kraft.send_many(topic, (records.poll(30) for _ in range(2))),
        lambda kraft, topic, records: kraft.send_many(topic, (len(batch) for batch in records.batches())),
        lambda kraft, topic, records: kraft.schedule_many(
            topic, (ScheduledMessage(r.value, delay_s=9) for r in records)
        ),
    ],
    ids=["loop", "next", "poll", "batches", "schedule_many"],
)
def test_a_consumer_inside_a_bulk_call_is_refused_and_loses_nothing(kraft, topic, copies, send):
    with kraft.consume(topic, group=topic) as records:
        assert values(take(records, 2)) == ORDERS[:2]  # the others are polled, and need no request
        with pytest.raises(RuntimeError, match=ADVICE):
            send(kraft, copies, records)
        assert list(kraft.read(copies)) == []
        assert values(take(records, 2)) == ORDERS[2:]


@pytest.mark.long
def test_a_consumer_without_auto_commit_may_commit_only_after_the_call(kraft, topic, copies):
    with kraft.consume(topic, group=topic, auto_commit=False) as records:
        assert kraft.send_many(copies, islice(records, 2)) == 2
        assert records.commit()
        with pytest.raises(RuntimeError, match=ADVICE):
            kraft.send_many(copies, committing(records))
    with kraft.consume(topic, group=topic) as records:
        assert next(records).text == "soup"


@pytest.mark.long
async def test_an_async_consumer_is_refused_inside_the_call_but_not_beside_it(kraft, kraft_cluster, topic, copies):
    async with AsyncClient(kraft_cluster.http_servers) as client, client.consume(topic, group=topic) as records:
        with pytest.raises(RuntimeError, match=ADVICE):
            await client.send_many(copies, (record.value async for record in records))
        has_begun = asyncio.Event()
        may_end = asyncio.Event()

        async def pausing():
            has_begun.set()
            await may_end.wait()
            yield "unrelated"

        sending = asyncio.create_task(client.send_many(copies, pausing()))
        await has_begun.wait()
        assert (await anext(records)).text == "tea"
        may_end.set()
        assert await sending == 1
