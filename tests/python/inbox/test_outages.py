"""On PostgreSQL, a conflict or an outage is no record's fault. These inboxes have no retry that a record could use."""

import threading

import psutil
import pytest
import sqlalchemy as sa

from kraft_log.core import vitals
from kraft_log.core.inbox import attempts, partition, problems
from tests.python.inbox.shops import note, parked, running
from tests.waiting import wait_until

pytestmark = pytest.mark.regression


@pytest.fixture
def shop(postgres_shop):
    postgres_shop.query("CREATE TABLE accounts AS SELECT id, 0 AS cents FROM generate_series(1, 2) AS id")
    return postgres_shop


def add_cent(tx, account):
    tx.execute(sa.text("UPDATE accounts SET cents = cents + 1 WHERE id = :id"), {"id": account})


def test_a_deadlock_is_retried(shop):
    has_first_lock = threading.Event()

    def handle(tx, event):
        shop.runs.append(event)
        add_cent(tx, 1)
        has_first_lock.set()
        add_cent(tx, 2)

    shop.send("a1")
    inbox = shop.inbox(handle)
    with shop.engine.connect() as other:
        other.exec_driver_sql("SET deadlock_timeout = '1min'")  # so that the inbox is the victim
        add_cent(other, 2)
        with running(inbox):
            assert has_first_lock.wait(60)
            add_cent(other, 1)
            other.commit()
            wait_until(lambda: shop.query("SELECT cents FROM accounts") == [(2,), (2,)])
    assert (len(shop.runs) > 1, parked(inbox)) == (True, {})


@pytest.mark.parametrize("as_option", [False, True])
def test_a_handler_has_the_engines_isolation_level_and_a_serialization_failure_is_retried(shop, as_option):
    def handle(tx, _):
        shop.runs.append(tx.scalar(sa.text("SHOW transaction_isolation")))
        if len(shop.runs) == 1:
            shop.query("UPDATE accounts SET cents = 10")
        add_cent(tx, 1)

    level = {"isolation_level": "SERIALIZABLE"}
    engine = shop.engine.execution_options(**level) if as_option else sa.create_engine(shop.engine.url, **level)
    shop.send("a1")
    assert shop.inbox(handle, engine=engine).drain() == 1
    engine.dispose()
    assert (shop.runs, shop.query("SELECT max(cents) FROM accounts")) == (2 * ["serializable"], [(11,)])


def test_an_engine_that_commits_each_statement_still_gives_a_transaction(shop):
    shop.bad = {"b1"}
    shop.send("a1 b1")
    shop.inbox(engine=shop.engine.execution_options(isolation_level="AUTOCOMMIT")).drain()
    assert shop.notes() == "a1"


def test_a_locked_row_holds_up_only_its_key(shop, monkeypatch):
    monkeypatch.setattr(partition, "LOCK_RETRY_S", 0.05)
    shop.send("11 21")
    inbox = shop.inbox(lambda tx, event: add_cent(tx, int(event[0])) or note(tx, event), time_limit_s=1)
    with shop.engine.connect() as other:
        add_cent(other, 1)
        with running(inbox):
            wait_until(lambda: shop.notes() == "21")
            assert [(found.status, found.failures_count) for found in inbox.parked()] == [("retrying", 0)]
            other.rollback()
            wait_until(lambda: shop.notes() == "21 11")


def test_a_crash_of_the_database_parks_nothing_and_shows_while_it_lasts(shop, postgres_server, monkeypatch, caplog):
    """abpframework/abp#23563 asks what happens when the database is down, and every event fails."""
    monkeypatch.setattr(problems, "LASTING_S", 0.1)

    def handle(tx, event):
        shop.runs.append(event)
        if len(shop.runs) == 2:
            postgres_server.kill()
        note(tx, event)

    shop.send("a1 b1 c1")
    inbox = shop.inbox(handle)
    shop.query("CHECKPOINT")
    with running(inbox):
        try:
            wait_until(lambda: any("database" in text for text in vitals.problems.values()))
        finally:
            postgres_server.start()
        shop.engine.dispose()
        wait_until(lambda: shop.notes() == "a1 b1 c1" and not vitals.problems)
    assert parked(inbox) == {}
    assert "it can't use its database" in caplog.text


def test_a_frozen_database_is_not_taken_for_a_handler_that_hangs(shop, monkeypatch, caplog):
    monkeypatch.setattr(attempts, "WITNESS_S", 0.2)
    monkeypatch.setattr("kraft_log.core.databases.own_connection.TIME_LIMIT_S", 1)
    [(pid,)] = shop.query("SELECT pg_backend_pid()")
    server = psutil.Process(pid).parent()
    frozen = []

    def handle(tx, event):
        if not frozen:
            server.suspend()
            frozen.extend([server, *server.children()])
            for process in frozen:
                process.suspend()
        note(tx, event)

    shop.send("a1")
    inbox = shop.inbox(handle, time_limit_s=0.2)
    with running(inbox):
        try:
            wait_until(lambda: "has not responded" in caplog.text)
        finally:
            for process in frozen:
                process.resume()
        wait_until(lambda: shop.notes() == "a1")
    assert parked(inbox) == {}


def test_a_record_that_always_ends_its_connection_is_parked(shop):
    def handle(tx, event):
        note(tx, event)
        if event == "b1":
            tx.execute(sa.text("SELECT pg_terminate_backend(pg_backend_pid())"))

    shop.send("a1 b1 c1")
    inbox = shop.inbox(handle)
    inbox.drain()
    assert (shop.notes(), parked(inbox)) == ("a1 c1", {"b1": "failed"})


def test_an_outage_of_another_service_is_the_records_failure(shop):
    def handle(*_):
        raise sa.exc.OperationalError("SELECT 1", None, ConnectionRefusedError())

    shop.send("a1")
    inbox = shop.inbox(handle)
    inbox.drain()
    assert parked(inbox) == {"a1": "failed"}


def test_a_locked_position_holds_up_no_other_partition(shop):
    shop.recreate_topic(partitions=2)
    inbox = shop.inbox()
    inbox.drain()
    with shop.engine.connect() as frozen_instance, running(inbox):
        frozen_instance.exec_driver_sql("SELECT 1 FROM kraft_inbox_positions WHERE partition_id = 0 FOR UPDATE")
        shop.send("a1", partition=0)
        shop.send("b1", partition=1)
        wait_until(lambda: shop.notes() == "b1")
        frozen_instance.rollback()
        wait_until(lambda: shop.notes() == "b1 a1")
