"""The real Django enqueues its tasks on Kraft, and `kraft work` runs them.

Django 6 needs Python 3.12, so the test takes the Python of the container image, and needs an index of packages.
"""

import json
from datetime import timedelta

import pytest

from kraft_log import Client
from kraft_log.testing import cluster
from tests.packaging.pythons import environment_of_image
from tests.packaging.wheels import PROJECT, run

FILES = {
    "settings.py": """
INSTALLED_APPS = ["shop"]
OPTIONS = {"topic_prefix": "shop.", "imports": ["reports"]}
TASKS = {"default": {"BACKEND": "kraft_log.django_tasks.KraftBackend", "QUEUES": [], "OPTIONS": OPTIONS}}
DATABASES = {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "shop.db"}}
""",
    "shop/__init__.py": "",
    "shop/tasks.py": """
import asyncio, json
from django.db import connection
from django.tasks import signals, task
from kraft_log import Retry

def note(task_result, **_):
    outcome = task_result.return_value if task_result.status == "SUCCESSFUL" else task_result.status
    with open("signals", "a") as file:
        file.write(json.dumps([task_result.task.name, outcome]) + "\\n")

for signal in (signals.task_enqueued, signals.task_started, signals.task_finished):
    signal.connect(note)

@task
def add(a, *, b):
    return connection.cursor().execute("select %s + %s", [a, b]).fetchone()[0]

@task
async def greet(name):
    return await asyncio.sleep(0, name)

@task(takes_context=True)
def flaky(context):
    if context.attempt == 1:
        raise Retry(delay_s=0)
    return [context.attempt, context.task_result.id]
""",
    "reports.py": "from django.tasks import task\n@task\ndef report(): return 'made'",
    "trap.py": "open('sprung', 'w')",
    "enqueue.py": """
import asyncio, datetime, unittest, django
django.setup()
from django.tasks.exceptions import InvalidTask
from django.utils import safestring, timezone
from reports import report
from shop.tasks import add, flaky, greet

raises = unittest.TestCase().assertRaises
raises(NotImplementedError, add.enqueue(2, b=3).refresh)
raises(InvalidTask, add.using, priority=1)
raises(TypeError, greet.enqueue, timezone.now())
raises(ValueError, greet.enqueue, float("nan"))
asyncio.run(greet.aenqueue(safestring.mark_safe("Zoë")))
report.using(run_after=timezone.now() + datetime.timedelta(hours=1), queue_name="slow").enqueue()
print(flaky.enqueue().id)
""",
}


@pytest.mark.long
@pytest.mark.ci
@pytest.mark.timeout(1200)
def test_declared_tasks_run_and_nothing_else(tmp_path):
    python = environment_of_image(tmp_path)
    run(python, "-m", "pip", "install", "--quiet", "--no-compile", "-e", PROJECT, "django>=6", cwd=tmp_path)
    (tmp_path / "shop").mkdir()
    for name, source in FILES.items():
        (tmp_path / name).write_text(source, encoding="utf-8")

    with cluster() as nodes, Client(nodes.http_servers) as kraft:
        place = {"cwd": tmp_path, "KRAFT_BOOTSTRAP_SERVER": nodes.http_servers, "DJANGO_SETTINGS_MODULE": "settings"}

        def work(topic, *options):
            handler = "kraft_log.django_worker:run"
            run(python.with_name("kraft"), "work", topic, "-g", topic, "--drain", "--call", handler, *options, **place)

        def signals(name):
            return [
                one for task, one in map(json.loads, (tmp_path / "signals").read_text().splitlines()) if task == name
            ]

        for topic in ("shop.default", "shop.slow"):
            kraft.create_topic(topic, partitions=1)
        flaky_id = run(python, "enqueue.py", **place).strip()
        work("shop.default", "-j", "4")
        assert ["READY", "RUNNING", 5] == signals("add")
        assert ["READY", "RUNNING", "Zoë"] == signals("greet")
        assert ["READY", "RUNNING", "FAILED", "RUNNING", [2, flaky_id]] == signals("flaky")

        assert [] == list(kraft.read("shop.slow"))
        nodes.move_time(timedelta(minutes=61))
        kraft.send_many("shop.slow", [{"task": "os.mkdir", "args": ["sprung"]}, {"task": "trap.x"}, "no JSON"])
        kraft.send("shop.slow", {"task": "shop.tasks.greet", "args": ["alone"]})
        run(python.with_name("kraft"), "group", "config", "shop.slow", "-c", "share.retry.delays.ms=0", **place)
        work("shop.slow")
        assert (["READY", "RUNNING", "made"], "alone") == (signals("report"), signals("greet")[-1])
        assert (3, False) == (len(list(kraft.read("dlq.shop.slow"))), (tmp_path / "sprung").exists())
