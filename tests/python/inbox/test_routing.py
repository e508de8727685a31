"""A handler's writes go into the inbox's transaction, or the handler fails before it writes (P9)."""

import subprocess
import sys
from pathlib import Path

import pytest
import sqlalchemy as sa
from sqlalchemy import orm

from kraft_log.inbox import Inbox
from kraft_log.outbox import Outbox


class Base(orm.DeclarativeBase):
    pass


class Account(Base):
    __tablename__ = "accounts"
    id: orm.Mapped[int] = orm.mapped_column(primary_key=True)


class Audit(Base):
    __tablename__ = "audits"
    id: orm.Mapped[int] = orm.mapped_column(primary_key=True)


class Databases:
    """The inbox's database, a replica that never gets its rows, and one for `Audit`."""

    def __init__(self, folder):
        self.engines = {
            name: sa.create_engine(f"sqlite:///{folder}/{name}.db") for name in ("main", "replica", "audit")
        }
        for engine in self.engines.values():
            Base.metadata.create_all(engine)

    def handle(self, handler, get_bind=None):
        engines = self.engines

        def by_flushing(session, mapper=None, clause=None, bind=None, **_):
            if bind is not None:
                return bind
            if mapper is not None and mapper.class_ is Audit:
                return engines["audit"]
            is_write = session._flushing or clause is None or clause.is_dml
            return engines["main" if is_write else "replica"]

        session_class = type("RoutingSession", (orm.Session,), {"get_bind": get_bind or by_flushing})
        inbox = Inbox(orm.sessionmaker(engines["main"], class_=session_class), "billing")
        inbox.on("orders")(lambda tx, _: handler(tx))
        inbox.handle("orders", 1)

    def rows(self):
        found = []
        for name, engine in self.engines.items():
            with engine.connect() as connection:
                found += [
                    f"{name}.{table}"
                    for table in Base.metadata.tables.values()
                    for _ in connection.execute(table.select())
                ]
        return found


@pytest.fixture
def databases(tmp_path):
    yield (made := Databases(tmp_path))
    for engine in made.engines.values():
        engine.dispose()


def test_a_routed_write_is_rolled_back_with_its_record(databases):
    def handle(tx):
        tx.add(Account())
        tx.flush()
        tx.execute(sa.insert(Account))
        tx.connection(bind_arguments={"bind": databases.engines["main"]}).execute(sa.insert(Account))
        with pytest.raises(sa.exc.DatabaseError, match="not authorized"):
            tx.connection().exec_driver_sql("COMMIT")
        raise LookupError

    with pytest.raises(LookupError):
        databases.handle(handle)
    assert databases.rows() == []


def test_a_read_moves_into_the_transaction_only_for_a_model_that_is_written_there(databases):
    """goauthentik/authentik#19086: a read from a replica misses the transaction's own rows."""
    seen = []

    def handle(tx):
        tx.add(Account(id=7))
        seen.append(tx.scalar(sa.select(Account.id)))
        seen.append(tx.scalar(sa.select(Account.__table__.c.id)))
        seen.append(tx.scalar(sa.select(Audit.id)))

    with databases.engines["audit"].begin() as other:
        other.execute(sa.insert(Audit).values(id=3))
    databases.handle(handle)
    assert seen == [7, 7, 3]
    assert databases.rows() == ["main.accounts", "audit.audits"]


@pytest.mark.parametrize(
    "write",
    [
        pytest.param(lambda tx: tx.add(Audit()), id="flush"),
        pytest.param(lambda tx: tx.execute(sa.insert(Audit)), id="statement"),
        pytest.param(lambda tx: tx.bulk_insert_mappings(Audit, [{"id": 1}]), id="bulk", marks=pytest.mark.long),
        pytest.param(lambda tx: tx.execute(sa.text("INSERT INTO accounts VALUES (1)")), id="text"),
    ],
)
def test_a_write_that_is_routed_to_another_engine_fails_before_it_is_made(databases, write):
    with pytest.raises(RuntimeError, match=r"outside the inbox's transaction.*after_commit.*bind_arguments"):
        databases.handle(write)
    assert databases.rows() == []


def test_a_statement_may_name_another_engine(databases):
    databases.handle(lambda tx: tx.execute(sa.insert(Audit), bind_arguments={"bind": databases.engines["audit"]}))
    assert databases.rows() == ["audit.audits"]


def test_an_outbox_joins_the_transaction_of_a_routing_session(databases):
    outbox = Outbox(databases.engines["main"])
    outbox.create_tables()
    databases.handle(lambda tx: outbox.send(tx, "mails", "hello"))
    assert [row.value for row in outbox.waiting_rows()] == [b"hello"]


def test_a_copy_of_the_engine_gives_the_transaction_its_options_unless_they_change(databases):
    copies = {model: databases.engines["main"].execution_options(tenant=model.__name__) for model in (Account, Audit)}
    seen = []
    sa.event.listen(Account, "after_insert", listener := lambda _, own, __: seen.append(own.get_execution_options()))

    def get_bind(_, mapper=None, **__):
        return copies[mapper.class_]

    try:
        databases.handle(lambda tx: tx.add(Account()), get_bind)
        assert seen == [{"tenant": "Account"}]
        with pytest.raises(RuntimeError, match="different execution options"):
            databases.handle(lambda tx: tx.add_all([Account(), Audit()]), get_bind)
    finally:
        sa.event.remove(Account, "after_insert", listener)
    assert databases.rows() == ["main.accounts"]


@pytest.mark.ci
def test_djangos_routers_send_no_write_past_the_transaction(tmp_path):
    pytest.importorskip("django")
    program = Path(__file__).with_name("routed_django.py")
    ended = subprocess.run([sys.executable, program, tmp_path], capture_output=True, text=True, check=False)
    assert ended.returncode == 0, ended.stderr
