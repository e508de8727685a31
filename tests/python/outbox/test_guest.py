"""The outbox writes only into its own table, needs few permissions, and leaves the application's database as it was."""

import sqlite3

import pytest
import sqlalchemy as sa
from sqlalchemy.ext.asyncio import create_async_engine
from sqlalchemy.orm import DeclarativeBase, Mapped, Session, mapped_column, scoped_session, sessionmaker

from kraft_log import Unavailable
from kraft_log.core.databases import tables
from kraft_log.outbox import Outbox, add_tables, tables_statements
from kraft_log.tasks import Queue
from tests.python.harness.both_clients import values
from tests.python.outbox.relays import AFTER_SEND, crash, relaying, send
from tests.waiting import wait_until


class Base(DeclarativeBase):
    pass


class Order(Base):
    __tablename__ = "orders"
    id: Mapped[int] = mapped_column(primary_key=True)


@pytest.fixture
def new_engine():
    engines = []
    yield lambda url, **options: engines.append(sa.create_engine(url, **options)) or engines[-1]
    for engine in engines:
        engine.dispose()


def test_a_session_with_two_databases_sends_into_that_of_the_outbox(sqlite_engine, new_engine, tmp_path):
    outbox = Outbox(sqlite_engine)
    other = new_engine(f"sqlite:///{tmp_path}/other.db")
    for engine in (sqlite_engine, other):
        Outbox(engine).create_tables()
    for default in (other, None):
        with Session(default, binds={Order: sqlite_engine}) as session, session.begin():
            session.add(order := Order(id=1))
            outbox.send(session, "orders", "tea")
            session.expunge(order)  # a flush would have failed, because there is no such table
    with Session(other) as session, pytest.raises(ValueError, match="another database"):
        outbox.send(session, "orders", "lost")
    assert [len(Outbox(engine).waiting_rows()) for engine in (sqlite_engine, other)] == [2, 0]


def test_another_engine_for_the_same_database_may_send(engine, outbox, new_engine):
    send(
        new_engine(engine.url.update_query_dict({"timeout" if engine.name == "sqlite" else "connect_timeout": "9"})),
        outbox,
        "orders",
        {"id": 1},
    )
    assert [row.json() for row in outbox.waiting_rows()] == [{"id": 1}]


def test_a_blocking_engine_may_send_into_the_shared_memory_of_an_async_one(new_engine):
    place = "///file:shop?mode=memory&cache=shared&uri=true"
    engine = new_engine(f"sqlite:{place}", poolclass=sa.StaticPool)
    Outbox(engine).create_tables()
    send(engine, Outbox(create_async_engine(f"sqlite+aiosqlite:{place}", poolclass=sa.StaticPool)), "orders", "tea")
    assert len(Outbox(engine).waiting_rows()) == 1


@pytest.mark.regression
def test_another_database_of_the_same_server_is_refused(postgres_engine, new_engine):
    with pytest.raises(ValueError, match="another database"):
        send(new_engine(postgres_engine.url.set(database="template1")), Outbox(postgres_engine), "orders", "lost")


@pytest.mark.regression
@pytest.mark.parametrize("schema", ["bakery", 'odd :name "100%'])
def test_a_mapped_schema_has_an_outbox_of_its_own(postgres_engine, kraft_client, topic, schema):
    with postgres_engine.begin() as tx:
        tx.execute(sa.schema.CreateSchema(schema))
    mapped = postgres_engine.execution_options(schema_translate_map={None: schema})
    outbox = Outbox(mapped, client=kraft_client)
    if schema == "bakery":
        add_tables(metadata := sa.MetaData())
        metadata.create_all(mapped)
    else:
        outbox.create_tables()
    (usual := Outbox(postgres_engine)).create_tables()
    try:
        send(mapped, outbox, topic, "tea", key="k", delay_s=0.001)
        assert (outbox.status().needs_upgrade, usual.waiting_rows()) == (False, [])
        with relaying(outbox):
            wait_until(lambda: values(kraft_client.read(topic)) == ["tea"])
    finally:
        with postgres_engine.begin() as tx:
            tx.execute(sa.schema.DropSchema(schema, cascade=True))


@pytest.mark.ci
def test_a_writer_needs_only_to_insert_and_takes_no_lock_for_existing_tables(postgres_engine, new_engine, monkeypatch):
    monkeypatch.setattr(tables, "LOCK_WAIT_S_MAX", 0)
    Outbox(postgres_engine).create_tables()
    with postgres_engine.begin() as tx:
        tx.exec_driver_sql(
            "CREATE ROLE writer LOGIN; GRANT USAGE ON SCHEMA public TO writer; GRANT INSERT ON kraft_outbox TO writer;"
            "GRANT USAGE ON kraft_outbox_number_seq TO writer"
        )
    engine = new_engine(postgres_engine.url.set(username="writer"))
    outbox = Outbox(engine)
    with engine.begin() as tx:
        outbox.send(tx, "orders", "last", key="k")
        outbox.create_tables()
        send(engine, outbox, "orders", "first", key="k")
    assert [row.value for row in Outbox(postgres_engine).waiting_rows()] == [b"first", b"last"]


@pytest.mark.regression
def test_a_relay_with_only_the_first_three_tables_sends_and_names_the_missing_grants(
    postgres_engine, new_engine, kraft_client, topic, caplog
):
    owners = Outbox(postgres_engine)
    owners.create_tables()
    with postgres_engine.begin() as tx:
        tx.exec_driver_sql(
            "CREATE ROLE relay LOGIN; GRANT USAGE ON SCHEMA public TO relay;"
            "GRANT ALL ON kraft_outbox, kraft_outbox_jobs, kraft_outbox_relay TO relay"
        )
    send(postgres_engine, owners, topic, "1", schema=True)
    send(postgres_engine, owners, topic, "delayed", delay_s=0.001)
    Outbox(new_engine(postgres_engine.url.set(username="relay")), client=kraft_client).relay(drain=True)
    assert (values(kraft_client.read(topic)), len(owners.failed_rows())) == (["delayed"], 1)
    assert "may not use kraft_outbox_number_seq and kraft_outbox_refusals" in caplog.text


@pytest.mark.regression
def test_a_cancel_in_a_transaction_needs_no_second_connection_of_the_pool(postgres_engine, new_engine):
    engine = new_engine(postgres_engine.url, pool_size=1, max_overflow=0, pool_timeout=1)
    outbox = Outbox(engine)
    outbox.create_tables()
    (row_id,) = send(engine, outbox, "jobs", "tea")
    with engine.begin() as tx:
        outbox.cancel(f"jobs:outbox:{row_id}", tx=tx)
    assert outbox.waiting_rows() == []


@pytest.mark.regression
def test_the_migration_does_not_wait_for_the_row_of_a_relay(postgres_engine):
    Outbox(postgres_engine).create_tables()
    with postgres_engine.connect() as relay, postgres_engine.begin() as migration:
        relay.exec_driver_sql("UPDATE kraft_outbox_relay SET claim = NULL")
        migration.exec_driver_sql("SET LOCAL lock_timeout = '1s'")
        for statement in tables_statements("postgresql"):
            migration.execute(sa.text(statement))
    assert not Outbox(postgres_engine).status().needs_upgrade


@pytest.mark.regression
def test_a_two_phase_commit_works_beside_a_sleeping_relay(postgres_engine, kraft_client, topic):
    outbox = Outbox(postgres_engine, client=kraft_client)
    outbox.create_tables()
    with relaying(outbox), Session(postgres_engine, twophase=True) as session:
        wait_until(lambda: session.scalar(sa.text("SELECT count(*) FROM pg_locks WHERE locktype = 'advisory'")))
        outbox.send(session, topic, "tea", key="k")
        session.commit()
        wait_until(lambda: values(kraft_client.read(topic)) == ["tea"])


def test_a_pooled_connection_keeps_its_drivers_autocommit(engine, new_engine, kraft_client):
    arguments = {"isolation_level": None} if engine.name == "sqlite" else {"autocommit": True}
    engine = new_engine(engine.url, connect_args=arguments, pool_size=1, max_overflow=0)
    outbox = Outbox(engine, client=kraft_client)
    outbox.create_tables()
    outbox.relay(drain=True)
    outbox.retry("refused")
    with engine.connect() as tx:
        outbox.send(tx, "orders", "commits at once")
    assert outbox.status().waiting_count == 1


def test_a_cancel_in_a_transaction_of_sqlite_does_not_wait_for_a_relay(sqlite_engine, kraft_client, topic):
    outbox = Outbox(sqlite_engine, client=kraft_client)
    outbox.create_tables()
    with sqlite_engine.begin() as tx:
        ref = Queue(topic).task(name="note")(lambda: None).using(outbox=tx).enqueue().ref
    crash(sqlite_engine, outbox, AFTER_SEND)
    with sqlite_engine.begin() as tx, pytest.raises(Unavailable, match="not cancelled"):
        outbox.cancel(ref, tx=tx)


@pytest.mark.parametrize("begin", ["BEGIN", "BEGIN IMMEDIATE", None])
def test_the_relay_names_the_setting_that_keeps_requests_on_sqlite_working(sqlite_engine, kraft_client, caplog, begin):
    if begin is not None:
        sa.event.listen(sqlite_engine, "begin", lambda connection: connection.exec_driver_sql(begin))
    outbox = Outbox(sqlite_engine, client=kraft_client)
    outbox.create_tables()
    outbox.relay(drain=True)
    assert ("BEGIN IMMEDIATE" in caplog.text) == (begin == "BEGIN")


def test_an_eager_job_can_use_the_scoped_session_that_has_committed(sqlite_engine):
    Base.metadata.create_all(sqlite_engine)
    session = scoped_session(sessionmaker(sqlite_engine))

    @Queue("eager", eager=True).task
    def copy_order():
        session.add(Order(id=session.get(Order, 1).id + 1))
        session.commit()

    session.add(Order(id=1))
    copy_order.using(outbox=session).enqueue()
    session.commit()
    assert session.scalars(sa.select(Order.id)).all() == [1, 2]
    session.remove()


def test_an_eager_job_does_not_run_if_the_commit_fails(sqlite_engine):
    calls = []
    task = Queue("eager", eager=True).task(name="note")(lambda: calls.append(1))
    with sqlite_engine.connect() as tx:
        tx.exec_driver_sql("PRAGMA foreign_keys = ON")
        tx.exec_driver_sql(
            "CREATE TABLE items (id INTEGER PRIMARY KEY, parent REFERENCES items DEFERRABLE INITIALLY DEFERRED)"
        )
        tx.exec_driver_sql("INSERT INTO items VALUES (1, 2)")
        task.using(outbox=tx).enqueue()
        with pytest.raises(sa.exc.IntegrityError) as raised:
            tx.commit()
    assert (calls, type(raised.value.orig)) == ([], sqlite3.IntegrityError)
