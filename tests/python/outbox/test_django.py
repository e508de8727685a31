"""The outbox works in Django's `atomic`, with the tables of its migration. Django is set up in another process."""

import os
import subprocess
import sys

import pytest
import sqlalchemy as sa

from tests.cli.jobs.workers import KRAFT
from tests.python.harness.both_clients import values

pytest.importorskip("django")
pytestmark = pytest.mark.regression
PROGRAM = """
import asyncio, contextlib, sys, unittest
import django
from django.core.management import call_command
from django.db import connection, transaction
from kraft_log.django_outbox import outbox
from kraft_log.tasks import Queue

django.setup()
call_command("migrate", verbosity=0)
call_command("makemigrations", check=True, verbosity=0)
topic = sys.argv[1]
task = Queue(topic + "-jobs", partitions=1).task(name="note")(lambda: None)
with transaction.atomic():
    outbox.send(connection, topic, "100%: :kept", key="alice")
    with contextlib.suppress(LookupError), transaction.atomic():
        outbox.send(connection, topic, "rolled back")
        raise LookupError
    outbox.send(connection, topic, b"x" * 2**21)
    task.using(outbox=connection).enqueue()
    unittest.TestCase().assertRaises(RuntimeError, outbox.relay, drain=True)
asyncio.run(outbox.asend(connection, topic, "async"))
print(asyncio.run(outbox.arelay(drain=True)), outbox.drop([row.id for row in outbox.failed_rows()]))
outbox.send(connection, topic, "by the command")
"""
OF_TWO_DATABASES = """
import io, sys
import django
django.setup()
from django.core.management import call_command
from django.db import connection, connections
from django.test import TestCase
from kraft_log.django_outbox import outbox
from kraft_log.tasks import Queue

for alias in connections:
    call_command("migrate", database=alias, verbosity=0)
call_command("check", stderr=(said := io.StringIO()))
assert 'IMMEDIATE"} to DATABASES["orders"]' in said.getvalue()
topic = sys.argv[1]
TestCase().assertRaisesRegex(ValueError, "another database", outbox.send, connections["orders"], topic, "refused")
outbox.send(connections["same"], topic, "first", key="k")
outbox.send(connection, topic, b"second", key="k")
Queue(topic).task(name="note")(lambda: None).using(outbox=connections["orders"]).enqueue()
assert list(outbox.status().unread_counts.values()) == [1] and "orders:" in str(outbox.status())

call_command("dumpdata", output="dump.json", verbosity=0)
call_command("flush", interactive=False, verbosity=0)
assert outbox.waiting_rows() == []
call_command("loaddata", "dump.json", verbosity=0)
outbox.send(connection, topic, "third", key="k")
assert outbox.relay(drain=True) == 3

call_command("flush", interactive=False, verbosity=0)
outbox.retry("refused")  # it draws a name, as the migration of a test's database does

class Tests(TestCase):
    def test_one(self):
        outbox.send(connection, topic, "in a test", key="k")
        assert outbox.relay(drain=True) == 1

    test_two = test_one

import unittest
unittest.main(argv=["tests", "Tests"])
"""


@pytest.fixture
def run(engine, kraft_cluster, tmp_path):
    url = engine.url
    database = {"NAME": url.database, "ENGINE": "django.db.backends.sqlite3"}
    if engine.name == "postgresql":
        database |= {
            "ENGINE": "django.db.backends.postgresql",
            "HOST": url.host,
            "PORT": url.port,
            "USER": url.username,
        }
    other = {"NAME": "orders.db", "ENGINE": "django.db.backends.sqlite3"}
    databases = {"default": database, "same": database, "orders": other}
    (tmp_path / "settings.py").write_text(f"INSTALLED_APPS = ['kraft_log.django_outbox']\nDATABASES = {databases!r}")
    variables = {"DJANGO_SETTINGS_MODULE": "settings", "KRAFT_BOOTSTRAP_SERVER": kraft_cluster.http_servers}

    def run(*command):
        ended = subprocess.run(command, cwd=tmp_path, env=os.environ | variables, capture_output=True, check=False)
        assert ended.returncode == 0, ended.stderr.decode()
        return ended.stdout

    return run


def test_further_databases_dumps_and_tests_lose_no_row(run, kraft_client, topic):
    run(sys.executable, "-c", OF_TWO_DATABASES, topic)
    assert values(kraft_client.read(topic)) == ["first", "second", "third", "in a test", "in a test"]


def test_rows_commit_with_atomic_blocks(engine, run, kraft_client, topic):
    assert run(sys.executable, "-c", PROGRAM, topic) == b"3 1\n"
    run(KRAFT, "work", "--outbox", "kraft_log.django_outbox:outbox", "--drain")
    assert values(kraft_client.read(topic)) == ["100%: :kept", "async", "by the command"]
    run(sys.executable, "-m", "django", "migrate", "kraft_outbox", "zero")
    assert sa.inspect(engine).get_table_names() == ["django_migrations"]
