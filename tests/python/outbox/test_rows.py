"""Rows commit with the application's transaction, and arrive as the records and jobs that it has meant."""

import asyncio
import datetime as dt
import json
import zlib
from collections import Counter

import pytest
import sqlalchemy as sa
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine
from sqlalchemy.orm import Session

from kraft_log import Client, Message
from kraft_log.outbox import Outbox, add_tables, tables_sql
from kraft_log.tasks import Queue
from tests.python.harness.both_clients import values
from tests.waiting import until


def test_only_committed_rows_arrive_and_inserting_needs_no_cluster(engine, outbox, kraft_client, topic):
    offline = Outbox(engine, client=Client("127.0.0.1:1"))
    with engine.begin() as tx:
        row_id = offline.send(tx, topic, {"item": "tea"}, key="alice", headers={"bytes": b"\xff\0", "none": None})
    with Session(engine) as session:
        offline.send(session, topic, "rolled back")
        session.rollback()
        offline.send(session, topic, None, key=b"\0")
        session.commit()
    assert outbox.relay(drain=True) == 2
    assert outbox.relay(drain=True) == 0
    first, second = kraft_client.read(topic)
    assert (first.key, first.json()) == (b"alice", {"item": "tea"})
    assert first.headers == {"bytes": b"\xff\0", "none": None, "__outbox.id": row_id.encode()}
    assert (second.key, second.value) == (b"\0", None)


def test_a_row_keeps_its_empty_fields_and_its_zeros(sqlite_engine, kraft_client, topic):
    outbox = Outbox(sqlite_engine, client=kraft_client)
    outbox.create_tables()
    kraft_client.create_topic(f"{topic}-2", partitions=7)
    with sqlite_engine.begin() as tx:
        outbox.send(tx, f"{topic}-2", Message(b"", key=b"", partition=0, timestamp=0))
    outbox.relay(drain=True)
    (record,) = kraft_client.read(f"{topic}-2")
    assert (record.key, record.value, record.partition, record.timestamp) == (b"", b"", 0, 0)


def test_a_job_declares_its_queue_and_runs_once(engine, outbox, kraft_client, topic):
    queue = Queue(f"{topic}-new", partitions=1, client=kraft_client)
    calls = []
    task = queue.task(name="note")(lambda number: calls.append(number))  # noqa: PLW0108 - it needs the signature
    with engine.begin() as tx:
        task.using(outbox=tx).enqueue(1)
    with engine.connect() as tx:
        task.using(outbox=tx).enqueue(2)
    assert task.topic not in kraft_client.list_topics()
    assert outbox.relay(drain=True) == 1
    queue.drain()
    assert calls == [1]
    kraft_client.delete_topic(task.topic)


async def test_async_sessions_and_connections_insert_and_the_relay_ends_with_its_task(engine, kraft_client, topic):
    driver = "sqlite+aiosqlite" if engine.name == "sqlite" else "postgresql+asyncpg"
    async_engine = create_async_engine(engine.url.set(drivername=driver))
    outbox = Outbox(async_engine, client=kraft_client)
    task = Queue(topic, client=kraft_client).task(name="note")(lambda: None)
    await outbox.acreate_tables()
    relay = asyncio.create_task(outbox.arelay())
    try:
        async with AsyncSession(async_engine) as session, session.begin():
            await outbox.asend(session, topic, "first", at=dt.datetime.now(dt.UTC) - dt.timedelta(seconds=1))
            with pytest.raises(TypeError, match="await asend or aenqueue"):
                outbox.send(session, topic, "never awaited")
        async with async_engine.begin() as connection:
            job = await task.using(outbox=connection).aenqueue()
        await until(lambda: len(values(kraft_client.read(topic))) == 2)
        with pytest.raises(TypeError, match="await its async methods"):
            outbox.relay()
    finally:
        relay.cancel()
        await asyncio.wait([relay])
        status = await outbox.astatus()
        await async_engine.dispose()
    first, second = sorted(kraft_client.read(topic), key=lambda record: record.value)  # the first had a time
    assert (first.text, second.json()["id"], status.waiting_count) == ("first", job.id, 0)


def test_a_delayed_row_waits_in_the_table_and_holds_back_no_key(engine, outbox, kraft_client, topic):
    with engine.begin() as tx:
        outbox.send(tx, topic, "later", key="alice", delay_s=dt.timedelta(hours=1))
        outbox.send(tx, topic, "now", key="alice")
    assert outbox.relay(drain=True) == 1
    status = outbox.status()
    assert (status.delayed_count, status.waiting_count, status.oldest_age_s) == (1, 0, 0)
    with engine.begin() as tx:
        tx.exec_driver_sql("UPDATE kraft_outbox SET due_ms = due_ms - 3660000")
    assert 60 <= outbox.status().oldest_age_s < 180
    assert outbox.relay(drain=True) == 1
    assert values(kraft_client.read(topic)) == ["now", "later"]


def test_the_relay_encodes_values_with_their_schemas(engine, outbox, kraft_client, topic):
    kraft_client.api.register_schema(f"{topic}-value", {"schema": '"long"'})
    kraft_client.api.register_schema(f"{topic}-other", {"schema": json.dumps({"type": "array", "items": "string"})})
    with engine.begin() as tx:
        outbox.send(tx, topic, 17, schema=True)
        wrong = outbox.send(tx, topic, "seventeen", schema=True)
        outbox.send(tx, topic, ["tea"], schema=f"{topic}-other", schema_version=1)
        unknown = outbox.send(tx, topic, 1, schema=f"{topic}-missing")
    assert outbox.relay(drain=True) == 2
    assert [record.value[5:] for record in kraft_client.read(topic)] == [b"\x22", b"\x02\x06tea\x00"]
    assert [row.id for row in outbox.failed_rows()] == [wrong, unknown]


@pytest.mark.parametrize("form", ["sql", "metadata"])
def test_the_tables_work_in_each_form(engine, kraft_client, topic, form):
    with engine.begin() as tx:
        if form == "sql":
            for statement in tables_sql(engine.name).split(";")[:-1]:
                tx.exec_driver_sql(statement)
        else:
            add_tables(metadata := sa.MetaData())
            metadata.create_all(tx)
    outbox = Outbox(engine, client=kraft_client)
    with engine.begin() as tx:
        outbox.send(tx, topic, "tea", key="alice")
    assert (outbox.relay(drain=True), outbox.status().needs_upgrade) == (1, False)


def test_mistakes_are_refused_before_any_insert(sqlite_engine):
    outbox = Outbox(sqlite_engine)  # it has no tables, so an insert would raise another error
    task = Queue("mails").task(name="note")(lambda: None)
    with sqlite_engine.begin() as tx:
        mistakes = {
            "not a Engine": lambda: outbox.send(sqlite_engine, "orders", 1),
            "not a Outbox": task.using(outbox=outbox).enqueue,
            "a topic's name": lambda: outbox.send(tx, "my orders", 1),
            "from 0 to 100 years": lambda: outbox.send(tx, "orders", 1, delay_s=float("nan")),
            "with a time zone": lambda: outbox.send(tx, "orders", 1, at=dt.datetime.min),  # noqa: DTZ901 - the mistake
            "must be JSON": lambda: outbox.send(tx, "orders", b"{", schema=True),
            "needs schema": lambda: outbox.send(tx, "orders", 1, schema_version=2),
            "no deduplication_id": lambda: task.using(deduplication_id="once").using(outbox=tx),
            "only key and headers": task.using(outbox=tx).message,
            "or a list of ids": lambda: outbox.drop("everything"),
            "needs an Engine": lambda: Outbox("sqlite://"),
        }
        for message, mistake in mistakes.items():
            with pytest.raises((TypeError, ValueError), match=message):
                mistake()


@pytest.mark.regression
def test_the_manuals_recipe_keeps_the_partitions_that_librdkafka_has_given_the_keys(
    outbox, engine, kraft_cluster, kraft_client
):
    confluent_kafka = pytest.importorskip("confluent_kafka")
    topic = kraft_cluster.create_topic(partitions=7)
    keys = [f"customer-{number}".encode() for number in range(23)]
    producer = confluent_kafka.Producer({"bootstrap.servers": kraft_cluster.bootstrap_servers})
    for key in keys:
        producer.produce(topic, b"before", key)
    assert producer.flush(60) == 0
    with engine.begin() as tx:
        for key in keys:
            outbox.send(tx, topic, "after", key=key, partition=zlib.crc32(key) % 7)
    outbox.relay(drain=True)
    places = Counter((record.key, record.partition) for record in kraft_client.read(topic))
    assert list(places.values()) == 23 * [2]
