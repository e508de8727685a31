"""A worker, a relay and an inbox show each fault in the same way, and continue by themselves when it ends.

The three are real commands on three secure nodes. Only their minute of patience is shortened.
"""

import contextlib
import sys

import pytest
import sqlalchemy as sa

from kraft_log import Client
from kraft_log.inbox import Inbox
from kraft_log.outbox import Outbox
from tests.cli.harness.real_cluster import SecureCluster
from tests.cli.jobs.watched import watched
from tests.python.outbox.conftest import postgres_engine, postgres_server
from tests.waiting import wait_until

__all__ = ["postgres_engine", "postgres_server"]

pytestmark = pytest.mark.long
PASSWORD = "a password for the shop"
IMPATIENT = "from cli.jobs import health; health.PROBLEM_S_MAX = 12; from kraft_bundle.launcher import main; main()"
APPLICATION = """
import sqlalchemy
from kraft_log.inbox import Inbox
from kraft_log.outbox import Outbox

engine = sqlalchemy.create_engine("{url}")
outbox = Outbox(engine)
inbox = Inbox(engine, "billing")

@inbox.on("orders", str)
def bill(tx, order):
    tx.execute(sqlalchemy.text("INSERT INTO bills VALUES (:order)"), {{"order": order}})

def mail(job):
    with open("mails", "a") as mails:
        print(job.json(), file=mails)
"""
WORDS = {
    "worker": ["orders", "-g", "mails", "--call", "shop:mail"],
    "relay": ["--outbox", "shop:outbox"],
    "inbox": ["--inbox", "shop:inbox"],
}
GRANTS = [
    ["write", "orders"],
    ["read", "orders", "-g", "mails"],
    ["read", "orders", "-g", "billing"],
    ["create", "dlq.mails"],
]


class Shop:
    """Each order goes through the outbox to partition 0 of `orders`, whose only replica is on node 3."""

    def __init__(self, cluster, admin, engine, server):
        self.cluster = cluster
        self.admin = admin
        self.engine = engine
        self.server = server
        self.outbox = Outbox(engine)
        self.parts = {}

    def create_topic(self):
        placement = [{"partition_id": number, "broker_ids": [node_id]} for number, node_id in enumerate([3, 2])]
        self.admin.api.create_topic({"topic_name": "orders", "replicas_assignments": placement})

    def order(self, text, delay_s=None):
        with self.engine.begin() as tx:
            self.outbox.send(tx, "orders", f'"{text}"', partition=0, delay_s=delay_s)

    def bills(self):
        with self.engine.connect() as tx:
            return sorted(tx.exec_driver_sql("SELECT * FROM bills").scalars())

    def mails(self):
        return sorted(set((self.cluster.folder / "mails").read_text().split()))

    def wait_for_health(self, kinds):
        for kind in kinds:
            self.parts[kind].wait_for("/healthz", 200)


@pytest.fixture
def shop(tmp_path, monkeypatch, postgres_engine, postgres_server):
    cluster = SecureCluster(tmp_path)
    monkeypatch.chdir(tmp_path)
    (tmp_path / "shop.py").write_text(APPLICATION.format(url=postgres_server.url()))
    (tmp_path / "mails").touch()
    with contextlib.ExitStack() as stack:
        cluster.run("up", "-n", "3", "--secure", "--host", "localhost", "--any-port", "-q")
        stack.callback(cluster.run, "down", "--timeout", "20")
        shop = Shop(cluster, stack.enter_context(Client()), postgres_engine, postgres_server)
        shop.create_topic()
        shop.admin.api.create_user({"user_name": "shop", "password": PASSWORD})
        for grant in GRANTS:
            cluster.run("acl", "grant", "shop", *grant)
        shop.outbox.create_tables()
        Inbox(postgres_engine, "billing").create_tables()
        with postgres_engine.begin() as tx:
            tx.exec_driver_sql("CREATE TABLE bills (text TEXT)")
        login = cluster.environment | {"KRAFT_USER": "shop", "KRAFT_PASSWORD": PASSWORD}
        command = [sys.executable, "-P", "-c", IMPATIENT, "work", "--http", "0"]
        for kind, words in WORDS.items():
            shop.parts[kind] = stack.enter_context(
                watched(tmp_path, *words, name=kind, command=command, environment=login)
            )
        shop.wait_for_health(WORDS)
        shop.order("before")
        wait_until(lambda: shop.bills() == shop.mails() == ["before"])
        yield shop


@contextlib.contextmanager
def stopped_nodes(shop, *node_ids):
    shop.cluster.run("down", "--timeout", "3", *(f"--node={node_id}" for node_id in node_ids))
    shop.order("during")
    yield
    shop.cluster.run("up", "-q")


@contextlib.contextmanager
def revoked_permission(shop):
    shop.cluster.run("acl", "revoke", "shop", "-y")
    shop.order("during")
    yield
    for grant in GRANTS:
        shop.cluster.run("acl", "grant", "shop", *grant)


@contextlib.contextmanager
def deleted_topic(shop):
    shop.admin.delete_topic("orders")
    shop.order("during")
    yield
    shop.create_topic()


@contextlib.contextmanager
def silent_database(shop):
    with shop.server.frozen():
        shop.admin.send("orders", '"during"')
        yield


@contextlib.contextmanager
def read_only_database(shop):
    with shop.engine.connect().execution_options(isolation_level="AUTOCOMMIT") as operator:
        shop.order("during", delay_s=3)
        operator.exec_driver_sql("SET default_transaction_read_only = off")
        operator.exec_driver_sql("ALTER SYSTEM SET default_transaction_read_only = on")
        try:
            operator.exec_driver_sql("SELECT pg_reload_conf()")
            wait_until(lambda: is_read_only(shop.engine))
            shop.admin.send("orders", '"beside"')
            yield
        finally:
            operator.exec_driver_sql("ALTER SYSTEM RESET default_transaction_read_only")
            operator.exec_driver_sql("SELECT pg_reload_conf()")
    wait_until(lambda: not is_read_only(shop.engine))


def is_read_only(engine):
    with engine.connect() as tx:
        return tx.scalar(sa.text("SHOW transaction_read_only")) == "on"


ALL = ("worker", "relay", "inbox")
FAULTS = {
    # name: how it is made, who is unhealthy, and the orders that have arrived after it
    "an unreachable cluster": (lambda shop: stopped_nodes(shop, 1, 2, 3), ALL, ["during"]),
    "no quorum": (lambda shop: stopped_nodes(shop, 1, 2), ALL, ["during"]),
    "an offline partition": (lambda shop: stopped_nodes(shop, 3), ALL, ["during"]),
    "a revoked permission": (revoked_permission, ALL, ["during"]),
    "a silent database": (silent_database, ("relay", "inbox"), ["during"]),
    "a read-only database": (read_only_database, ("relay", "inbox"), ["during", "beside"]),
}


def wait_until_shown(shop, kinds, log_lengths):
    for kind in kinds:
        part = shop.parts[kind]
        part.wait_for("/healthz", 503)
        assert part.metric("kraft_work_healthy") == 0
        wait_until(lambda: len(part.log) > log_lengths[kind], f"the {kind} logs the fault")  # noqa: B023 - called at once
        assert part.get("/readyz")[0] == 200


@pytest.mark.parametrize("name", FAULTS)
def test_a_fault_shows_and_ends_with_its_cause(shop, name):
    fault, unhealthy, orders = FAULTS[name]
    log_lengths = {kind: len(part.log) for kind, part in shop.parts.items()}
    with fault(shop):
        wait_until_shown(shop, unhealthy, log_lengths)
        assert all(shop.parts[kind].get("/healthz")[0] == 200 for kind in ALL if kind not in unhealthy)

    shop.wait_for_health(ALL)
    shop.order("after")
    wait_until(lambda: shop.bills() == shop.mails() == sorted(["before", *orders, "after"]))


def test_a_deleted_topic_makes_a_failed_row_and_asks_for_a_person_at_the_inbox(shop):
    log_lengths = {kind: len(part.log) for kind, part in shop.parts.items()}
    relay = shop.parts["relay"]
    with deleted_topic(shop):
        wait_until_shown(shop, ("worker", "inbox"), log_lengths)
        wait_until(lambda: relay.metric("kraft_work_outbox_failed_rows") == 1)
        assert "orders" in relay.log[log_lengths["relay"] :]
        assert relay.get("/healthz")[0] == 200

    shop.wait_for_health(["worker"])
    shop.parts["inbox"].wait_for("/healthz", 503, "has stopped")
    shop.cluster.run("outbox", "retry", "shop:outbox", "--all")
    shop.cluster.run("inbox", "resume", "shop:inbox", "--at", "oldest", "-y")
    shop.wait_for_health(ALL)
    wait_until(lambda: shop.bills() == shop.mails() == ["before", "during"])
