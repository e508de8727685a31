"""Handlers get their events and their session in the usual forms, and mistakes are refused early."""

import asyncio
import json
import subprocess
import sys
from dataclasses import dataclass

import pytest
import sqlalchemy as sa
from sqlalchemy import orm
from sqlalchemy.ext.asyncio import async_sessionmaker, create_async_engine

from kraft_log.inbox import Inbox
from tests.python.inbox.shops import Shop, note, parked


class Base(orm.DeclarativeBase):
    pass


class Account(Base):
    __tablename__ = "accounts"
    id: orm.Mapped[int] = orm.mapped_column(primary_key=True)
    cents: orm.Mapped[int]


@dataclass
class Paid:
    cents: int


def test_a_test_gives_a_handler_an_event_without_a_cluster():
    engine = sa.create_engine("sqlite://")
    Base.metadata.create_all(engine)
    inbox = Inbox(engine, "billing")

    @inbox.on("payments", Paid)
    def book(tx, paid, record):
        tx.add(Account(id=int(record.key), cents=paid.cents))

    inbox.handle("payments", Paid(250), key=1)
    with pytest.raises(sa.exc.IntegrityError):
        inbox.handle("payments", Paid(1), key=1)
    with pytest.raises(ValueError, match="cents"):
        inbox.handle("payments", {"cents": "many"}, key=2)
    with pytest.raises(LookupError, match="no handler for 'other'"):
        inbox.handle("other", 1)
    with engine.connect() as connection:
        assert connection.exec_driver_sql("SELECT * FROM accounts").all() == [(1, 250)]
    engine.dispose()


@pytest.mark.parametrize("is_async", [False, pytest.param(True, marks=pytest.mark.long)])
def test_a_handler_gets_the_session_of_a_sessionmaker_whose_listeners_share_the_transaction(sqlite_engine, is_async):
    class AuditedSession(orm.Session):
        pass

    async def main():
        engine = create_async_engine(sqlite_engine.url.set(drivername="sqlite+aiosqlite"))
        inbox = Inbox(async_sessionmaker(engine, sync_session_class=AuditedSession), "billing")

        @inbox.on("payments", int)
        async def book(tx, cents):
            tx.add(Account(id=1, cents=cents))
            await (await tx.connection()).execute(sa.text("SELECT 1"))

        await inbox.ahandle("payments", 250)
        await engine.dispose()

    sa.event.listen(AuditedSession, "before_commit", lambda session: session.add(Account(id=2, cents=-250)))
    Base.metadata.create_all(sqlite_engine)
    if is_async:
        asyncio.run(main())
    else:
        inbox = Inbox(orm.sessionmaker(sqlite_engine, class_=AuditedSession), "billing")
        inbox.on("payments", int)(lambda tx, cents: tx.add(Account(id=1, cents=cents)))
        inbox.handle("payments", 250)
    with sqlite_engine.connect() as connection:
        assert connection.exec_driver_sql("SELECT * FROM accounts").all() == [(1, 250), (2, -250)]


async def wait(*_):
    pass


def produce(*_):
    yield


@pytest.mark.parametrize(
    ("is_async", "handler", "problem"),
    [
        (False, wait, "needs an inbox with an AsyncEngine"),
        (True, note, "must be async"),
        (False, produce, "does not yield"),
        (False, lambda event: None, r"must take \(tx, event\)"),
        (False, lambda tx, event, record, more: None, r"must take \(tx, event\)"),
    ],
)
def test_a_handler_that_could_never_work_is_refused(is_async, handler, problem):
    engine = create_async_engine("sqlite+aiosqlite://") if is_async else sa.create_engine("sqlite://")
    with pytest.raises(TypeError, match=problem):
        Inbox(engine, "billing").on("orders")(handler)


def test_a_handler_whose_code_does_not_run_fails(sqlite_engine):
    inbox = Inbox(sqlite_engine, "billing")
    inbox.on("orders")(lambda tx, _: wait(tx))
    with pytest.raises(TypeError, match="has returned a coroutine"):
        inbox.handle("orders", 1)


@pytest.mark.parametrize(
    "mistake",
    [
        lambda engine: Inbox(engine, ""),
        lambda engine: Inbox(orm.sessionmaker(engine, binds={Account: engine}), "billing"),
        lambda engine: Inbox("sqlite://", "billing"),
        lambda engine: Inbox(engine, "billing", retry_delays_s=5),
        lambda engine: Inbox(engine, "billing", retry_delays_s=[float("nan")]),
        lambda engine: Inbox(engine, "billing", time_limit_s=None),
        lambda engine: Inbox(engine, "billing", max_parked=0),
        lambda engine: Inbox(engine, "billing").on(note),
        lambda engine: Inbox(engine, "billing").run(),
        lambda engine: Inbox(engine, "billing").resume("latest"),
        lambda engine: Inbox(engine, "billing").resume(7, topic="orders"),
        lambda engine: Inbox(engine, "billing").drop("0123"),
        lambda engine: [inbox.on("orders")(note) for inbox in 2 * [Inbox(engine, "billing")]],
    ],
)
def test_a_wrong_argument_is_refused_at_once(sqlite_engine, mistake):
    with pytest.raises((TypeError, ValueError)):
        mistake(sqlite_engine)


@pytest.mark.regression
def test_objects_of_the_orm_are_flushed_and_expired_after_each_record(shop):
    Base.metadata.create_all(shop.engine)
    kept = []

    def handle(tx, event):
        if event[0] == "n":
            tx.add(Account(id=1, cents=0))
            return
        kept.append(account := tx.get(Account, 1))
        note(tx, str(account.cents))
        tx.execute(sa.text("UPDATE accounts SET cents = cents + 1"))

    shop.send("n1 a1 n2 a2 a3")
    inbox = shop.inbox(handle)
    inbox.drain()
    assert (shop.notes(), parked(inbox)) == ("0 1 2", {"n2": "failed"})


@pytest.mark.regression
def test_values_with_and_without_a_schema_arrive_as_events(sqlite_shop):
    """apache/pulsar#24663: a value that does not fit its schema loops for ever."""
    shop = sqlite_shop
    schema = {"type": "record", "name": "Paid", "fields": [{"name": "cents", "type": "int"}]}
    schema_id = shop.client.api.register_schema(f"{shop.topic}-value", {"schema": json.dumps(schema)})["id"]
    shop.client.send(shop.topic, Paid(1), schema=True)
    shop.client.send(shop.topic, b"\0" + schema_id.to_bytes(4) + b"\xff")
    shop.client.send(shop.topic, Paid(2))
    inbox = shop.inbox(lambda tx, paid: note(tx, str(paid.cents)), model=Paid, retry_delays_s=[0])
    inbox.drain()
    assert (shop.notes(), [found.record.offset for found in inbox.parked()]) == ("1 2", [1])


@pytest.mark.regression
def test_a_parked_value_is_decoded_once_its_schema_exists(sqlite_shop):
    shop = sqlite_shop
    register = shop.client.api.register_schema
    schemas = [{"type": "record", "name": name, "doc": shop.topic, "fields": []} for name in ("First", "Next")]
    schemas[1]["fields"] = [{"name": "cents", "type": "int"}]
    next_id = register(f"{shop.topic}-first", {"schema": json.dumps(schemas[0])})["id"] + 1
    shop.client.send(shop.topic, b"\0" + next_id.to_bytes(4) + b"\x0e")
    inbox = shop.inbox(lambda tx, paid: note(tx, str(paid.cents)), model=Paid)
    assert inbox.drain() == 0
    assert register(f"{shop.topic}-value", {"schema": json.dumps(schemas[1])})["id"] == next_id
    assert (inbox.retry("failed"), inbox.drain(), shop.notes()) == (1, 1, "7")


@pytest.mark.ci
def test_an_async_test_drains_on_its_own_loop_where_a_handler_that_hangs_is_cancelled(sqlite_shop):
    shop = sqlite_shop
    shop.send("a1 b1 c1")

    async def main():
        engine = create_async_engine(shop.engine.url.set(drivername="sqlite+aiosqlite"))
        inbox = Inbox(engine, shop.topic, client=shop.client, time_limit_s=0.2, retry_delays_s=())
        loop = asyncio.get_running_loop()

        @inbox.on(shop.topic, str)
        async def handle(tx, event):
            assert asyncio.get_running_loop() is loop
            await tx.run_sync(note, event)
            if event == "b1":
                await loop.create_future()

        await inbox.acreate_tables()
        await inbox.ahandle(shop.topic, '"z1"')
        try:
            return await inbox.adrain(), [found.error for found in await inbox.aparked()]
        finally:
            await engine.dispose()

    assert asyncio.run(main()) == (2, ["TimeoutError: the handler ran longer than its time limit of 0.2 s"])
    assert shop.notes() == "z1 a1 c1"


OBSERVED = """
import json, sys
import sentry_sdk, sqlalchemy
from opentelemetry import trace
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter
from kraft_log import Client
from kraft_log.inbox import Inbox

class Transport(sentry_sdk.transport.Transport):
    def capture_envelope(self, envelope):
        events.extend(item.payload.json for item in envelope.items if item.type == "event")

url, servers, topic, kind = sys.argv[1:]
events = []
sentry_sdk.init("http://key@127.0.0.1:1/1", transport=Transport)
trace.set_tracer_provider(provider := TracerProvider())
provider.add_span_processor(SimpleSpanProcessor(exporter := InMemorySpanExporter()))
kraft = Client(servers)
inbox = Inbox(sqlalchemy.create_engine(url), topic, client=kraft, retry_delays_s=())
inbox.create_tables()

@inbox.on(topic, int, many=kind == "list")
def handle(tx, numbers):
    assert 1 not in (numbers if kind == "list" else [numbers])

traces = []
for value in (0, 1, 2, "top-" + "secret"):
    with trace.get_tracer("shop").start_as_current_span("request") as span:
        kraft.send(topic, value)
        traces.append(span.context.trace_id)
del value
inbox.drain()
sentry_sdk.flush()
spans = {(span.attributes["kraft.offset"], traces.index(span.context.trace_id), span.status.is_ok)
         for span in exporter.get_finished_spans() if span.name == topic}
errors = [(event["contexts"]["job"]["kraft.offset"], event["exception"]["values"][-1]["type"]) for event in events]
print(json.dumps([sorted(spans), sorted(errors), "top-" + "secret" in json.dumps(events, default=repr)]))
"""


@pytest.mark.regression
@pytest.mark.parametrize("kind", ["each", "list"])
def test_a_span_continues_its_records_trace_and_a_failure_is_one_error_event(sqlite_shop, kraft_cluster, kind):
    pytest.importorskip("opentelemetry.sdk")
    arguments = [str(sqlite_shop.engine.url), kraft_cluster.http_servers, sqlite_shop.topic, kind]
    spans, errors, has_leak = json.loads(subprocess.check_output([sys.executable, "-c", OBSERVED, *arguments]))
    assert {(offset, trace) for offset, trace, _ in spans} == {(0, 0), (1, 1), (2, 2), (3, 3)}
    assert {offset for offset, _, is_ok in spans if not is_ok} == {1, 3}
    assert (errors, has_leak) == ([[1, "AssertionError"], [3, "ValueError"]], False)


@pytest.mark.long
def test_a_test_drains_into_a_database_in_memory(kraft_client, topic):
    shop = Shop(engine := sa.create_engine("sqlite://"), kraft_client, topic)
    shop.bad = {"b1"}
    shop.send("a1 b1")
    inbox = shop.inbox()
    assert (inbox.drain(), shop.notes(), parked(inbox)) == (1, "a1", {"b1": "failed"})
    engine.dispose()
