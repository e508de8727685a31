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


def test_rows_commit_with_atomic_blocks(engine, kraft_cluster, kraft_client, topic, tmp_path):
    url = engine.url
    database = {"NAME": url.database, "ENGINE": "django.db.backends.sqlite3"}
    if engine.name == "postgresql":
        database |= {
            "ENGINE": "django.db.backends.postgresql",
            "HOST": url.host,
            "PORT": url.port,
            "USER": url.username,
        }
    settings = f"INSTALLED_APPS = ['kraft_log.django_outbox']\nDATABASES = {{'default': {database!r}}}"
    (tmp_path / "settings.py").write_text(settings)
    variables = {"DJANGO_SETTINGS_MODULE": "settings", "KRAFT_BOOTSTRAP_SERVER": kraft_cluster.http_servers}

    def run(*command):
        ended = subprocess.run(command, cwd=tmp_path, env=os.environ | variables, capture_output=True, check=False)
        assert ended.returncode == 0, ended.stderr.decode()
        return ended.stdout

    assert run(sys.executable, "-c", PROGRAM, topic) == b"3 1\n"
    run(KRAFT, "work", "--outbox", "kraft_log.django_outbox:outbox", "--drain")
    assert values(kraft_client.read(topic)) == ["100%: :kept", "async", "by the command"]
    run(sys.executable, "-m", "django", "migrate", "kraft_outbox", "zero")
    assert sa.inspect(engine).get_table_names() == ["django_migrations"]
