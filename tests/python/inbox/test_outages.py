"""On PostgreSQL, a conflict or an outage is no record's fault. These inboxes have no retry that a record could use."""

import threading

import psutil
import pytest
import sqlalchemy as sa
from sqlalchemy import orm

from kraft_log.core import problems, vitals
from kraft_log.core.inbox import attempts, runner, verdicts
from kraft_log.inbox import Inbox
from tests.python.inbox.shops import has_problem, note, parked, running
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
    monkeypatch.setattr(verdicts, "DOUBTFUL_DELAYS_S", [0.05])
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
    monkeypatch.setattr(problems, "QUIET_S", 0.1)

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
            wait_until(lambda: has_problem("database"))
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
    assert (shop.notes(), parked(inbox)) == ("a1 c1", {"b1": "retrying"})
    assert inbox.parked()[0].failures_count == 0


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


def test_an_error_is_stored_with_escapes_if_the_database_lacks_its_characters(shop):
    with shop.engine.execution_options(isolation_level="AUTOCOMMIT").connect() as connection:
        connection.exec_driver_sql("DROP DATABASE IF EXISTS latin")
        connection.exec_driver_sql("CREATE DATABASE latin ENCODING 'LATIN1' LOCALE 'C' TEMPLATE template0")
    shop.send("a1")
    inbox = shop.inbox(
        lambda *_: int("5 €"), engine=sa.create_engine(shop.engine.url.set(database="latin"), poolclass=sa.NullPool)
    )
    inbox.drain()
    assert inbox.parked()[0].error.endswith(r"'5 \u20ac'")


@pytest.mark.parametrize("is_of_engine", [False, True])
def test_a_listener_may_query_and_repeat_the_engines_isolation_level(shop, is_of_engine):
    engine = sa.create_engine(shop.engine.url, isolation_level="REPEATABLE READ", poolclass=sa.NullPool)
    sessions = orm.sessionmaker(engine, autobegin=False)

    def on_begin(*arguments):
        arguments[-1].exec_driver_sql("SELECT 1")
        if not is_of_engine:
            arguments[-1].exec_driver_sql("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ")

    sa.event.listen(*((engine, "begin") if is_of_engine else (sessions, "after_begin")), on_begin)
    shop.send("a1 b1 c1")
    inbox = Inbox(sessions, shop.topic, client=shop.client)
    inbox.on(shop.topic, str)(lambda tx, _: shop.runs.append(tx.scalar(sa.text("SHOW transaction_isolation"))))
    Inbox(shop.engine, "any").create_tables()
    inbox.drain()
    assert shop.runs == 3 * ["repeatable read"]


def test_a_listener_that_sets_another_isolation_level_gets_a_clear_error(shop):
    sessions = orm.sessionmaker(shop.engine)
    statement = "SET TRANSACTION ISOLATION LEVEL SERIALIZABLE"
    sa.event.listen(sessions, "after_begin", lambda *arguments: arguments[-1].exec_driver_sql(statement))
    shop.send("a1")
    inbox = shop.inbox(engine=sessions)
    inbox.drain()
    assert "has set another isolation level" in inbox.parked()[0].error
    with pytest.raises(RuntimeError, match="has set another isolation level"):
        inbox.handle(shop.topic, '"a1"')


def test_each_transaction_has_the_limits_and_the_guard_and_keeps_the_applications_settings(shop):
    names = ("statement_timeout", "lock_timeout", "idle_in_transaction_session_timeout", "synchronous_commit")

    def handle(tx, event):
        shop.runs.append([tx.scalar(sa.text(f"SHOW {name}")) for name in names])
        note(tx, event)
        if event == "c1":
            tx.execute(sa.text("COMMIT"))

    options = "-c idle_in_transaction_session_timeout=20s -c synchronous_commit=local"
    shop.send("a1 b1 c1")
    engine = sa.create_engine(shop.engine.url, connect_args={"options": options}, poolclass=sa.NullPool)
    shop.inbox(handle, engine=engine).drain()
    assert (shop.runs, shop.notes()) == (3 * [["30s", "5s", "20s", "local"]], "a1 b1")


def test_a_retry_of_many_keys_reads_only_a_few_rows_for_each(shop, monkeypatch):
    monkeypatch.setattr(runner, "LOOK_S", 3600)  # each look counts the parked records, and a slow run has more looks
    events = [f"-{number}" for number in range(300)]
    shop.bad = set(events)
    shop.send(" ".join(events))
    options = {"connect_args": {"options": "-c enable_seqscan=off"}, "poolclass": sa.NullPool}
    inbox = shop.inbox(engine=sa.create_engine(shop.engine.url, **options))
    inbox.drain()
    shop.bad = set()
    inbox.retry("failed")
    assert inbox.drain() == 300
    statistics = "SELECT n_tup_del, idx_tup_fetch FROM pg_stat_user_tables WHERE relname = 'kraft_inbox_parked'"
    wait_until(lambda: shop.query(statistics)[0][0] == 300)
    wait_until(lambda: shop.query(statistics)[0][1] >= 900)  # the other connection has reported too
    assert shop.query(statistics)[0][1] < 25 * 300
    assert shop.notes().split() == events
