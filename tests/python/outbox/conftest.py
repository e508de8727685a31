"""A test that asks for `engine` runs on SQLite as a fast test, and on PostgreSQL in the suite `regression`."""

import pytest
import sqlalchemy as sa

from kraft_log.outbox import Outbox
from scripts.bench.postgres import find_programs, postgres


@pytest.fixture(scope="package")
def postgres_server():
    """A server that acknowledges commits before it has written them, so that a crash loses the last ones."""
    pytest.importorskip("psycopg")
    if (programs := find_programs()) is None:
        pytest.skip("needs the program initdb of PostgreSQL")
    with postgres(programs, "fsync=off", "synchronous_commit=off", "max_prepared_transactions=2") as server:
        yield server


@pytest.fixture
def postgres_engine(postgres_server):
    engine = sa.create_engine(postgres_server.url(), pool_size=10)
    with engine.begin() as tx:
        tx.exec_driver_sql("DROP SCHEMA public CASCADE; CREATE SCHEMA public")
    yield engine
    engine.dispose()


@pytest.fixture
def sqlite_engine(tmp_path):
    engine = sa.create_engine(f"sqlite:///{tmp_path}/app.db")
    sa.event.listen(engine, "connect", lambda connection, _: connection.execute("PRAGMA synchronous = OFF"))
    yield engine
    engine.dispose()


@pytest.fixture(params=["sqlite", pytest.param("postgres", marks=pytest.mark.regression)])
def engine(request):
    return request.getfixturevalue(f"{request.param}_engine")


@pytest.fixture
def outbox(engine, kraft_client):
    made = Outbox(engine, client=kraft_client)
    made.create_tables()
    return made
