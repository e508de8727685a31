"""Each key's last record equals its row, however the transactions race, and the outbox adds no deadlock (P8)."""

import os
import random
from concurrent.futures import ThreadPoolExecutor

import pytest
import sqlalchemy as sa

from kraft_log.outbox import Outbox
from tests.waiting import wait_until

THREADS = 6
KEYS = 4
ROUNDS = 12
TABLES = f"""
    CREATE TABLE products (id integer PRIMARY KEY, price bigint);
    CREATE TABLE reviews (product integer REFERENCES products INITIALLY DEFERRED);
    INSERT INTO products SELECT generate_series(0, {KEYS - 1}), 0"""


def change_products(engine, outbox, topic, seed):
    """Lock rows in one order, which can't deadlock, and send at any moments in any order. Return the count of rows."""
    chance = random.Random(seed)
    keys = sorted(chance.sample(range(KEYS), chance.randint(1, 3)))
    price = chance.getrandbits(40)
    # The check of a foreign key waits for this lock at the commit, so a review keeps the order too.
    steps = [
        f"SELECT 1 FROM products WHERE id = {key} FOR UPDATE; UPDATE products SET price = {price} WHERE id = {key}"
        for key in keys
    ]
    reviewed = chance.choice([key for key in range(KEYS) if key >= keys[-1]])
    for step in (f"INSERT INTO reviews VALUES ({reviewed})", *keys):
        steps.insert(chance.randint(0, len(steps)), step)
    with engine.connect() as tx:
        for step in steps:
            outbox.send(tx, topic, price, key=str(step)) if isinstance(step, int) else tx.exec_driver_sql(step)
        if chance.random() < 0.1:
            return 0
        tx.commit()
    return len(keys)


@pytest.mark.ci
def test_the_last_record_of_each_key_equals_its_row(postgres_engine, kraft_client, topic):
    engine = postgres_engine
    outbox = Outbox(engine, client=kraft_client)
    outbox.create_tables()
    with engine.begin() as tx:
        tx.exec_driver_sql(TABLES)
    chance = random.Random(int(os.environ.get("KRAFT_TEST_SEED") or 0))
    count = 0
    with ThreadPoolExecutor(THREADS) as pool:
        for _ in range(ROUNDS):
            seeds = [chance.random() for _ in range(THREADS)]
            count += sum(pool.map(lambda seed: change_products(engine, outbox, topic, seed), seeds))
            outbox.relay(drain=True)
            records = list(kraft_client.read(topic))
            with engine.connect() as tx:
                stored = dict(tx.execute(sa.text("SELECT id, price FROM products WHERE price > 0")).all())
            assert ({int(record.key): record.json() for record in records}, len(records)) == (stored, count)


@pytest.mark.ci
def test_a_wait_in_a_deferred_check_comes_before_the_rows_number(postgres_engine):
    outbox = Outbox(postgres_engine)
    outbox.create_tables()
    with postgres_engine.begin() as tx:
        tx.exec_driver_sql(TABLES)
    with ThreadPoolExecutor(1) as pool, postgres_engine.connect() as waiter, postgres_engine.connect() as holder:
        holder.exec_driver_sql("SELECT 1 FROM products WHERE id = 0 FOR UPDATE")
        outbox.send(holder, "products", "of the holder", key="0")
        outbox.send(waiter, "products", "of the waiter", key="0")
        waiter.exec_driver_sql("INSERT INTO reviews VALUES (0)")
        committing = pool.submit(waiter.commit)
        wait_until(lambda: holder.exec_driver_sql("SELECT count(*) FROM pg_locks WHERE NOT granted").scalar())
        holder.commit()
        committing.result()
    assert [row.value for row in outbox.waiting_rows()] == [b"of the holder", b"of the waiter"]


@pytest.mark.regression
def test_serializable_transactions_that_only_send_do_not_conflict(postgres_engine):
    engine = postgres_engine.execution_options(isolation_level="SERIALIZABLE")
    outbox = Outbox(engine)
    outbox.create_tables()

    def send_two(number):
        with engine.begin() as tx:
            for key in (number % 2, 1 - number % 2):
                outbox.send(tx, "orders", number, key=str(key))

    with ThreadPoolExecutor(THREADS) as pool:
        list(pool.map(send_two, range(300)))
    assert outbox.status().waiting_count == 600
