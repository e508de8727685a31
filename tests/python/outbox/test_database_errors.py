"""N3: an error of the database has no row of the outbox, and is still the error that applications catch."""

import asyncio
import os

import pytest
import sqlalchemy as sa
from sqlalchemy.ext.asyncio import create_async_engine

from kraft_log.outbox import Outbox
from tests.python.harness.leaks import places_of

MARK = os.urandom(8).hex()
FORMS = [MARK, MARK.encode().hex()[:24]]
"""PostgreSQL shows the beginning of bytes, in hexadecimal."""
BREAKAGES = {
    "missing table": ("DROP TABLE kraft_outbox", "42P01"),
    "failing row": ("ALTER TABLE kraft_outbox ADD COLUMN tenant integer CHECK (tenant IS NOT NULL)", "23514"),
}


def send(engine):
    with engine.begin() as tx:
        Outbox(engine).send(tx, "orders", MARK, headers={"card": MARK})


async def send_async(engine):
    driver = {"sqlite": "sqlite+aiosqlite", "postgresql": "postgresql+asyncpg"}[engine.name]
    async_engine = create_async_engine(engine.url.set(drivername=driver))
    try:
        async with async_engine.begin() as tx:
            await Outbox(async_engine).asend(tx, "orders", MARK, headers={"card": MARK})
    finally:
        await async_engine.dispose()


@pytest.mark.parametrize("breakage", BREAKAGES)
@pytest.mark.parametrize("is_async", [False, True])
def test_a_failed_insert_shows_no_row_and_keeps_its_code(engine, breakage, is_async):
    statement, code = BREAKAGES[breakage]
    Outbox(engine).create_tables()
    with engine.begin() as tx:
        tx.exec_driver_sql(statement)

    with pytest.raises(sa.exc.DBAPIError, match=r"kraft_outbox") as raised:
        asyncio.run(send_async(engine)) if is_async else send(engine)

    assert places_of(FORMS, raised.value) == set()
    assert isinstance(raised.value, sa.exc.IntegrityError) == (breakage == "failing row")
    assert engine.name == "sqlite" or raised.value.orig.sqlstate == code


@pytest.mark.regression
def test_a_column_of_another_type_does_not_quote_the_value(postgres_engine):
    Outbox(postgres_engine).create_tables()
    with postgres_engine.begin() as tx:
        tx.exec_driver_sql("ALTER TABLE kraft_outbox ALTER COLUMN value TYPE integer USING 0")

    with pytest.raises(sa.exc.DBAPIError, match="invalid input for query argument") as raised:
        asyncio.run(send_async(postgres_engine))

    assert places_of(FORMS, raised.value) == set()
