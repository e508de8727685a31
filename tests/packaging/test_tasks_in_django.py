"""In Django 5, workers of `kraft_log.tasks` treat a job like a request, and eager mode keeps a test's transaction."""

import os
import subprocess
import sys

import pytest

from tests.cli.jobs.workers import KRAFT
from tests.packaging.wheels import run

APPLICATION = """
import os, threading, django
from asgiref.sync import sync_to_async
from django.conf import settings
from django.db import connection
from django.utils import translation
from kraft_log.tasks import Queue

settings.configure(DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "shop.db"}})
django.setup()
translation.activate("fr")
mixed, only_async = (Queue(os.environ["NAME"], retry_on=()) for _ in range(2))
stop = threading.Event()

@mixed.task
def blocking(spoils: bool, is_last: bool = False):
    if is_last:
        stop.set()
    connection.cursor().execute("SELECT 1")
    print(translation.get_language(), connection.in_atomic_block)
    if spoils:
        translation.activate("de")
        connection.connection.close()  # as after a restart of the database

async def awaited(spoils: bool, is_last: bool = False):
    await sync_to_async(blocking)(spoils, is_last)

only_async.task(awaited)
awaited = mixed.task(awaited)
"""
EAGER = """
from asgiref.sync import async_to_sync
from django.db import transaction
from app import *

mixed.eager = True
with transaction.atomic():
    for task in (blocking, awaited):
        task.enqueue(False)
        async_to_sync(task.aenqueue)(False)
    blocking(False)
"""

pytestmark = [pytest.mark.regression, pytest.mark.timeout(600)]


@pytest.fixture(scope="module")
def project(tmp_path_factory):
    folder = tmp_path_factory.mktemp("django5")
    run(sys.executable, "-m", "pip", "install", "--quiet", "--no-compile", "--target", folder, "django<6", cwd=folder)
    (folder / "app.py").write_text(APPLICATION)
    return folder


@pytest.fixture
def lines_of(project, kraft_cluster, kraft_topic):
    env = os.environ | {"KRAFT_BOOTSTRAP_SERVER": kraft_cluster.http_servers, "NAME": kraft_topic}
    return lambda *command: subprocess.check_output(command, cwd=project, env=env, text=True, timeout=90).splitlines()


@pytest.mark.parametrize("uses_command", [True, False])
@pytest.mark.parametrize(("queue", "first"), [("mixed", "blocking"), ("only_async", "awaited")])
def test_a_job_inherits_no_dead_connection_or_language(lines_of, kraft_client, kraft_topic, queue, first, uses_command):
    tasks = enumerate([first, first, "awaited", "awaited"])
    kraft_client.send_many(kraft_topic, [{"task": name, "args": [True, index == 3]} for index, name in tasks])
    script = sys.executable, "-c", f"import app; app.{queue}.work(stop=app.stop)"
    command = (KRAFT, "work", "--drain", "--tasks", f"app:{queue}") if uses_command else script
    assert lines_of(*command) == ["en-us False"] * 4


def test_eager_tasks_run_in_the_callers_transaction(lines_of):
    assert lines_of(sys.executable, "-c", EAGER) == ["fr True"] * 5
