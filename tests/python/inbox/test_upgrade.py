"""Instances of release 0.17.0 and of this one share an inbox's tables, and apply each record once (P9)."""

import contextlib
import os
import subprocess
import sys

import pytest

from kraft_log.inbox import Inbox, tables_statements
from tests.faults.harness.upgrades import unpack
from tests.python.inbox.shops import parked, running
from tests.waiting import wait_until

pytestmark = pytest.mark.regression
RELEASE = "52f9ace9"
FORMER = """
import logging, sys, threading, sqlalchemy
from kraft_log import Client
from kraft_log.core.release import VERSION
from kraft_log.inbox import Inbox

assert VERSION == "0.17.0"
logging.disable()
url, servers, topic = sys.argv[1:]
engine = sqlalchemy.create_engine(url)
inbox = Inbox(engine, topic, client=Client(servers), retry_delays_s=())
bad = set()

@inbox.on(topic, str)
def note(tx, event):
    tx.execute(sqlalchemy.text("INSERT INTO notes (event) VALUES (:event)"), {"event": event})
    assert event not in bad

for line in sys.stdin:
    print(eval(line), flush=True)
"""
MIGRATION = """
import sys, django, sqlalchemy
from django.conf import settings
from django.core.management import call_command

url = sqlalchemy.make_url(sys.argv[1])
kind = "sqlite3" if url.drivername == "sqlite" else "postgresql"
database = {"ENGINE": "django.db.backends." + kind, "NAME": url.database, "USER": url.username}
database |= {"HOST": url.host, "PORT": url.port}
settings.configure(DATABASES={"default": database}, INSTALLED_APPS=["kraft_log.django_inbox"])
django.setup()
call_command("migrate", verbosity=0)
call_command("makemigrations", check=True, verbosity=0)
for name in sys.argv[2:]:
    call_command("sqlmigrate", "kraft_inbox", name)
"""


@pytest.fixture(scope="module")
def former_sources(tmp_path_factory):
    return unpack(RELEASE, tmp_path_factory.mktemp("former"))


@pytest.fixture
def former(shop, kraft_cluster, former_sources):
    """Evaluates an expression in a process of the former release, whose inbox has the shop's name."""
    url = shop.engine.url.render_as_string(hide_password=False)
    command = [sys.executable, "-P", "-c", FORMER, url, kraft_cluster.http_servers, shop.topic]
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
    with contextlib.ExitStack() as stack:
        process = stack.enter_context(
            subprocess.Popen(command, env=os.environ | {"PYTHONPATH": former_sources}, **pipes)
        )
        stack.callback(process.kill)

        def evaluate(expression):
            print(expression, file=process.stdin, flush=True)
            return process.stdout.readline().strip()

        evaluate("inbox.create_tables()")
        yield evaluate


def test_each_release_retries_the_parked_records_of_the_other(shop, former):
    former("bad.add('a1')")
    shop.send("a1 a2 b1")
    assert former("inbox.drain()") == "1"
    shop.bad = {"c1"}
    shop.send("a3 c1 c2")
    inbox = shop.inbox()
    assert inbox.retry("failed") == 1
    assert inbox.drain() == 3
    assert parked(inbox) == {"c1": "failed", "c2": "blocked"}
    shop.send("c3")
    assert former("inbox.retry('failed'), inbox.drain()") == "(1, 3)"
    assert (inbox.drain(), former("inbox.drain()")) == (0, "0")
    assert (shop.notes(), parked(inbox)) == ("b1 a1 a2 a3 c1 c2 c3", {})


def test_an_instance_waits_for_the_upgrade_of_the_tables_and_then_runs_beside_a_former_one(shop, former, caplog):
    shop.recreate_topic(partitions=2)
    former("threading.Thread(target=inbox.run, daemon=True).start()")
    shop.send("a1", partition=0)
    shop.send("b1", partition=1)
    wait_until(lambda: len(shop.notes().split()) == 2)
    inbox = Inbox(shop.engine, shop.topic, client=shop.client)
    inbox.on(shop.topic, str)(shop.handle)
    with running(inbox):
        wait_until(lambda: "lacks the inbox's kraft_inbox_facts. Call Inbox.create_tables" in caplog.text)
        assert len(shop.client.api.list_consumers(shop.topic)["data"]) == 1
        for statement in 2 * tables_statements(shop.engine.name):
            shop.query(statement)
        wait_until(
            lambda: (
                len({lag["consumer_id"] for lag in shop.client.api.list_consumer_lags(shop.topic)["data"]} - {None})
                == 2
            )
        )
        shop.send("a2", partition=0)
        shop.send("b2", partition=1)
        wait_until(lambda: len(shop.notes().split()) == 4)
    assert sorted(shop.notes().split()) == ["a1", "a2", "b1", "b2"]
    assert len(shop.runs) == 1


def test_a_rebuild_after_a_former_releases_reset_has_all_records(shop, former):
    shop.send("a1")
    inbox = shop.inbox(start="latest")
    inbox.drain()
    shop.send("a2")
    former("inbox.reset()")
    assert (inbox.drain(), shop.notes()) == (1, "a2")  # and `start` does not apply again
    former("inbox.reset(), inbox.drain()")
    with shop.engine.begin() as tx:
        inbox.reset(tx)
        tx.exec_driver_sql("DELETE FROM notes")
    assert (inbox.drain(), shop.notes()) == (2, "a1 a2")


def test_djangos_migration_upgrades_the_tables_of_the_former_release(shop, former_sources):
    pytest.importorskip("django")
    command = [sys.executable, "-P", "-c", MIGRATION, shop.engine.url.render_as_string(hide_password=False)]
    subprocess.run(command, env=os.environ | {"PYTHONPATH": former_sources}, check=True)
    printed = subprocess.check_output([*command, "0002"], text=True)
    assert "CREATE TABLE IF NOT EXISTS kraft_inbox_facts" in printed
    shop.send("a1")
    inbox = Inbox(shop.engine, shop.topic, client=shop.client)
    inbox.on(shop.topic, str)(shop.handle)
    assert inbox.drain() == 1
