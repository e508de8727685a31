"""Nothing stops the relay silently, one topic stops no other, and an idle relay is quiet."""

import asyncio
import threading

import psutil
import pytest
import sqlalchemy as sa
from sqlalchemy.ext.asyncio import create_async_engine

from kraft_log import Client, KraftError, testing
from kraft_log.core.databases import own_connection
from kraft_log.core.outbox import paused_topics
from kraft_log.core.outbox.store import Store
from kraft_log.outbox import Outbox
from tests.python.harness.both_clients import values
from tests.python.outbox.relays import relaying, send
from tests.waiting import until, wait_until

SLEEPERS = "SELECT pid FROM pg_locks WHERE locktype = 'advisory' AND mode = 'ExclusiveLock'"


def query(engine, statement):
    with engine.connect() as tx:
        return tx.exec_driver_sql(statement).scalars().all()


@pytest.mark.parametrize(
    "driver",
    [
        pytest.param("psycopg", marks=pytest.mark.ci),
        *(pytest.param(name, marks=pytest.mark.regression) for name in ("psycopg2", "asyncpg", "psycopg_async")),
    ],
)
async def test_a_relay_leaves_a_silent_connection(postgres_engine, kraft_client, topic, caplog, monkeypatch, driver):
    pytest.importorskip(driver.removesuffix("_async"))
    monkeypatch.setattr(own_connection, "TIME_LIMIT_S", 1)
    create = create_async_engine if "async" in driver else sa.create_engine
    outbox = Outbox(create(postgres_engine.url.set(drivername=f"postgresql+{driver}")), client=kraft_client)
    Outbox(postgres_engine).create_tables()
    running = asyncio.create_task(outbox.arelay())
    await until(lambda: query(postgres_engine, SLEEPERS))
    server = psutil.Process(query(postgres_engine, SLEEPERS)[0])
    server.suspend()
    try:
        send(postgres_engine, Outbox(postgres_engine), topic, "tea")
        await until(lambda: values(kraft_client.read(topic)) == ["tea"])
    finally:
        server.resume()
        running.cancel()
        await asyncio.wait([running])
    assert "the database has not responded for 1 s" in caplog.text
    await until(lambda: not server.is_running())


@pytest.mark.regression
def test_a_relay_reports_a_locked_row_and_continues(postgres_engine, kraft_client, topic, caplog, monkeypatch):
    monkeypatch.setattr(own_connection, "TIME_LIMIT_S", 1)
    outbox = Outbox(postgres_engine, client=kraft_client)
    outbox.create_tables()
    send(postgres_engine, outbox, topic, "tea")
    with postgres_engine.connect() as tx:
        tx.exec_driver_sql("SELECT 1 FROM kraft_outbox FOR UPDATE")
        with relaying(outbox):
            wait_until(lambda: "lock timeout" in caplog.text)
            tx.rollback()
            wait_until(lambda: values(kraft_client.read(topic)) == ["tea"])


@pytest.mark.regression
def test_an_offline_partition_holds_up_only_its_topic(engine, caplog, monkeypatch):
    monkeypatch.setattr(paused_topics, "PAUSE_S_MAX", 2)
    with testing.cluster(3) as nodes, Client(nodes.http_servers, timeout_s=3) as kraft:
        kraft.create_topic("payments", partitions=1)
        kraft.api.create_topic(
            {"topic_name": "clicks", "replicas_assignments": [{"partition_id": 0, "broker_ids": [3]}]}
        )
        outbox = Outbox(engine, client=kraft)
        outbox.create_tables()
        outbox.relay(drain=True)
        nodes.kill(3)
        send(engine, outbox, "clicks", "a", key="k")
        send(engine, outbox, "payments", "1", key="k")
        with relaying(outbox):
            wait_until(lambda: "rows for topic clicks wait" in caplog.text)
            send(engine, outbox, "clicks", "b", key="k")
            send(engine, outbox, "payments", "2", key="k", delay_s=0.001)
            wait_until(lambda: outbox.status().waiting_count == 2 and len(outbox.waiting_rows()) == 2)
        send(engine, outbox, "payments", "3", key="k")
        with pytest.raises(KraftError):
            outbox.relay(drain=True)
        assert [row.topic for row in outbox.waiting_rows()] == ["clicks", "clicks"]
        with relaying(outbox):
            nodes.mend()
            wait_until(lambda: not outbox.waiting_rows())
        assert [values(kraft.read(name)) for name in ("clicks", "payments")] == [["a", "b"], ["1", "2", "3"]]


@pytest.mark.regression
def test_only_commits_beside_a_sleeping_relay_notify(postgres_engine, kraft_client, topic):
    outbox = Outbox(postgres_engine, client=kraft_client)
    outbox.create_tables()
    with postgres_engine.connect().execution_options(isolation_level="AUTOCOMMIT") as listener:
        notifications = []
        listener.connection.driver_connection.add_notify_handler(notifications.append)
        listener.exec_driver_sql("LISTEN kraft_outbox")
        send(postgres_engine, outbox, topic, "without a relay")
        with relaying(outbox):
            wait_until(lambda: not outbox.waiting_rows() and query(postgres_engine, SLEEPERS))
            listener.exec_driver_sql("SELECT 1")
            assert notifications == []
            send(postgres_engine, outbox, topic, "beside a sleeper")
            wait_until(lambda: listener.exec_driver_sql("SELECT 1") and notifications)


@pytest.mark.regression
def test_rows_with_one_time_cost_linear_work(postgres_engine, kraft_client, topic, monkeypatch):
    outbox = Outbox(postgres_engine, client=kraft_client)
    outbox.create_tables()
    with postgres_engine.begin() as tx:
        outbox.send(tx, topic, "Good morning", delay_s=0.001)
        tx.exec_driver_sql(
            "INSERT INTO kraft_outbox (id, status, due_ms, topic, value, details) "
            "SELECT copy, status, due_ms, topic, value, details FROM kraft_outbox, generate_series(1, 50000) AS copy"
        )
    stop = threading.Event()
    finish = Store.finish

    def finish_and_stop(store, batch, *arguments, **options):
        if batch.rows:
            stop.set()
        return finish(store, batch, *arguments, **options)

    monkeypatch.setattr(Store, "finish", finish_and_stop)
    count = outbox.relay(stop=stop)
    statistic = "SELECT {} FROM pg_stat_user_tables WHERE relname = 'kraft_outbox'"
    wait_until(lambda: query(postgres_engine, statistic.format("n_tup_del")) == [count])
    assert query(postgres_engine, statistic.format("seq_tup_read + idx_tup_fetch"))[0] < 10 * count
