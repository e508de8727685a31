"""The real Django enqueues its tasks on Kraft, and `kraft work` runs them.

Django 6 needs Python 3.12, so the test takes the Python of the container image, and needs an index of packages.
"""

import json
import os
import re
import subprocess
import time
from datetime import timedelta

import pytest

from kraft_log import Client, Message
from kraft_log.testing import cluster
from tests.celery.workers import kill
from tests.full_disks.harness.small_disks import small_disks
from tests.packaging.pythons import environment_of_image
from tests.packaging.wheels import PROJECT, run
from tests.waiting import until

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


pytestmark = [pytest.mark.long, pytest.mark.timeout(1200)]


@pytest.fixture(scope="module")
def python(tmp_path_factory):
    python = environment_of_image(folder := tmp_path_factory.mktemp("django"))
    libraries = ["django>=6", "sentry-sdk", "opentelemetry-sdk"]
    run(python, "-m", "pip", "install", "--quiet", "--no-compile", "-e", PROJECT, *libraries, cwd=folder)
    return python


def after_deployment(calls):
    """Return the calls as records that are too old to wait for a newer worker."""
    return [Message(call, timestamp=int(time.time() - 3600) * 1000) for call in calls]


def write(folder, files):
    for name, source in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(source, encoding="utf-8")


@pytest.mark.parametrize("group", ["shop", None])
def test_the_first_task_adds_its_topic_to_the_workers_queue_or_has_it_keep_its_jobs(python, tmp_path, group):
    write(tmp_path, FILES | {"settings.py": FILES["settings.py"] + f"OPTIONS['group'] = {group!r}"})
    code = (
        "import django, logging, sys; django.setup(); logging.basicConfig(stream=sys.stdout); "
        "from reports import report; report.enqueue(); report.enqueue()"
    )
    with cluster() as nodes, Client(nodes.http_servers) as kraft:
        kraft.create_topic("shop.default", partitions=1)
        setup = {"cwd": tmp_path, "KRAFT_BOOTSTRAP_SERVER": nodes.http_servers, "DJANGO_SETTINGS_MODULE": "settings"}
        assert "WARNING" not in run(python, "-c", code, **setup)
        assert kraft.api.get_topic_config("shop.default", "retention.jobs")["value"] == ("false" if group else "true")
        if group:
            assert [one["topic_name"] for one in kraft.api.get_share_group(group)["partitions"]] == ["shop.default"]


CANCELS = """
import asyncio, datetime, django
django.setup()
from django.utils import timezone
from reports import endless, report

backend = report.get_backend()
later = report.using(run_after=timezone.now() + datetime.timedelta(hours=1))
for result in report.enqueue(), asyncio.run(later.aenqueue()):
    ref = result.ref
    print(result.status, backend.state(ref).state, asyncio.run(backend.acancel(ref)), backend.state(ref).state)
open("ref", "w").write(endless.enqueue().ref)
"""
ENDLESS = """
import asyncio
from django.tasks import task
@task
def report(): pass
@task
async def endless():
    print(await endless.get_backend().acancel(open("ref").read()))
    await asyncio.Event().wait()
"""


def test_a_task_is_followed_and_cancelled_by_its_reference(python, tmp_path):
    write(tmp_path, FILES | {"settings.py": FILES["settings.py"] + "OPTIONS['group'] = 'shop'", "reports.py": ENDLESS})
    with cluster() as nodes, Client(nodes.http_servers) as kraft:
        kraft.create_topic("shop.default", partitions=1)
        setup = {"cwd": tmp_path, "KRAFT_BOOTSTRAP_SERVER": nodes.http_servers, "DJANGO_SETTINGS_MODULE": "settings"}
        lines = run(python, "-c", CANCELS, **setup).splitlines()
        assert lines == ["READY waiting cancelled finished", "READY scheduled cancelled finished"]
        words = "work", "shop.default", "-g", "shop", "--drain", "--call", "kraft_log.django_worker:run"
        assert "requested" in run(python.with_name("kraft"), *words, **setup)
        assert kraft.api.get_share_group("shop")["cancelled_count"] == 2


@pytest.mark.regression
def test_declared_tasks_run_and_nothing_else(python, tmp_path):
    write(tmp_path, FILES)
    with cluster() as nodes, Client(nodes.http_servers) as kraft:
        setup = {"cwd": tmp_path, "KRAFT_BOOTSTRAP_SERVER": nodes.http_servers, "DJANGO_SETTINGS_MODULE": "settings"}

        def work(topic, *options):
            handler = "kraft_log.django_worker:run"
            run(python.with_name("kraft"), "work", topic, "-g", topic, "--drain", "--call", handler, *options, **setup)

        def signals(name):
            return [
                one for task, one in map(json.loads, (tmp_path / "signals").read_text().splitlines()) if task == name
            ]

        for topic in ("shop.default", "shop.slow"):
            kraft.create_topic(topic, partitions=1)
        flaky_id = run(python, "enqueue.py", **setup).split()[-1]  # after the warning that no group is named
        work("shop.default", "-j", "4")
        assert signals("add") == ["READY", "RUNNING", 5]
        assert signals("greet") == ["READY", "RUNNING", "Zoë"]
        assert signals("flaky") == ["READY", "RUNNING", "READY", "RUNNING", [2, flaky_id]]

        assert list(kraft.read("shop.slow")) == []
        nodes.move_time(timedelta(minutes=61))
        kraft.send_many("shop.slow", [{"task": "os.mkdir", "args": ["sprung"]}, {"task": "trap.x"}, "no JSON"])
        kraft.send("shop.slow", {"task": "shop.tasks.greet", "args": ["alone"]})
        run(python.with_name("kraft"), "group", "config", "shop.slow", "-c", "share.retry.delays.ms=0", **setup)
        work("shop.slow")
        assert (signals("report"), signals("greet")[-1]) == (["READY", "RUNNING", "made"], "alone")
        assert len(list(kraft.read("dlq.shop.slow"))) == 3
        assert not (tmp_path / "sprung").exists()


SETTINGS = """
INSTALLED_APPS = ["shop", "single"]
TASKS = {"default": {"BACKEND": "kraft_log.django_tasks.KraftBackend", "OPTIONS": {"topic_prefix": TOPIC + "."}}}
LANGUAGE_CODE, TIME_ZONE = "en", "UTC"
"""
TRAP = "open('sprung', 'w')\n"
QUEUES = """
from django.tasks import task
urgent = task(priority=0)
class Queue:
    def declare(self, function): return urgent(function)
nightly = Queue()
@task
def audit(): pass
def audited(function): return lambda: (audit.enqueue(), function())
"""


@pytest.fixture
def project(python, tmp_path, kraft_cluster, kraft_client, kraft_topic):
    """Return a function that runs Python with these arguments, or else a worker, in a project with a new queue."""
    kraft_client.create_topic(f"{kraft_topic}.default", partitions=1)
    changes = [{"name": "share.delivery.count.limit", "value": "2"}, {"name": "share.retry.delays.ms", "value": "0"}]
    kraft_client.api.update_group_config_batch(kraft_topic, {"data": changes})
    write(tmp_path, {"usual.py": f"TOPIC = {kraft_topic!r}{SETTINGS}", "settings.py": "from usual import *"})
    write(tmp_path, {"shop/__init__.py": "", "single.py": ""})
    environment = {name: value for name, value in os.environ.items() if not name.startswith("KRAFT_")}
    environment |= {"KRAFT_BOOTSTRAP_SERVER": kraft_cluster.http_servers, "DJANGO_SETTINGS_MODULE": "settings"}
    worker = [python.with_name("kraft"), "work", f"{kraft_topic}.default", "-g", kraft_topic, "--drain", "--call"]

    def call(*arguments, code=0):
        command = [python, *arguments] if arguments else [*worker, "kraft_log.django_worker:run"]
        ended = subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True, text=True, check=False)
        assert ended.returncode == code, ended.stderr
        return ended

    return call


OBSERVED = """
import sentry_sdk
from django.tasks import task
from opentelemetry import trace
from opentelemetry.sdk.trace import TracerProvider

class Printer(sentry_sdk.Transport):
    def capture_envelope(self, envelope):
        if event := envelope.get_event():
            print("event", event["transaction"], event.get("user"), event["contexts"]["trace"]["trace_id"], flush=True)

sentry_sdk.init("http://key@127.0.0.1:1/1", transport=Printer)
trace.set_tracer_provider(TracerProvider())

def show_trace():
    print("trace", trace.get_current_span().get_span_context().trace_id, flush=True)

@task
def log_in():
    sentry_sdk.set_user({"id": "alice"})
    show_trace()

@task
async def fail():
    show_trace()
    raise KeyError("to")
"""
REQUEST = """
import asyncio, django; django.setup()
from shop.tasks import *
with trace.get_tracer("shop").start_as_current_span("request") as span:
    log_in.enqueue()
    asyncio.run(fail.aenqueue())
    print(span.get_span_context().trace_id, sentry_sdk.get_traceparent().split("-")[0])
"""


def test_a_task_continues_its_trace_and_each_failure_is_one_event_without_another_tasks_user(project, tmp_path):
    write(tmp_path, {"shop/tasks.py": OBSERVED})
    trace_id, sentry_id = project("-c", REQUEST).stdout.split()
    lines = sorted(project().stdout.splitlines())
    assert lines == [f"event shop.tasks.fail None {sentry_id}"] * 2 + [f"trace {trace_id}"] * 3


def test_a_task_in_any_module_runs_or_enqueue_says_why_not(project, tmp_path):
    declarations = {
        "shop.views": "from django.tasks import task\n@task",
        "shop.tasks.invoices": "from django.tasks import task as later\n@later(priority=0)",
        "shop.mail": "import django.tasks\n@django.tasks.task",
        "shop.management.commands.sync": "from django import tasks\n@tasks.task",
        "shop.testimonials": "from django.tasks import *\n@task",
        "shop.deep.wrapped": "from ..queues import urgent\n@urgent",
        "shop.backport": "try: from django.tasks import task\nexcept ImportError: from django_tasks import task\n@task",
        "shop.exported": "from shop.jobs import slow\n@slow",
        "shop.indirect": "from shop import queues\n@queues.nightly.declare",
        "single": "from django.tasks import task\n@task",
        "outside": "from django.tasks import task\n@task",
    }
    body = "\ndef job(): print(__name__)\n"
    write(tmp_path, {name.replace(".", "/") + ".py": head + body for name, head in declarations.items()})
    never_imported = ["shop/tests.py", "shop/tests/helpers.py", "shop/test_views.py", "shop/__main__.py", "beside.py"]
    write(tmp_path, dict.fromkeys(never_imported, TRAP + declarations["shop.views"] + body))
    files = {
        "shop/queues.py": QUEUES,
        "shop/purge.py": TRAP + "from shop.queues import audited\n@audited" + body,
        "shop/jobs/__init__.py": "from .decorators import slow",
        "shop/jobs/decorators.py": "from django.tasks import task\nslow = task(priority=0)",
        "shop/circle.py": TRAP + "from shop.circle import circular\n@circular" + body,
        "shop/celery_jobs.py": TRAP + "# not django.tasks\nfrom celery import task\n@task" + body,
        "shop/template.py": "@{{ not Python }}",
        "shop/optional.py": "import missing_library\n" + declarations["shop.views"] + body,
        "shop/odd.py": f"from django.tasks import task{body}renamed = task(job)\n"
        "@task\ndef twice(): pass\nfirst = twice\n@task\ndef twice(): pass",
        "enqueue.py": f"""
import importlib, unittest, warnings, django
django.setup()
from django.tasks import exceptions, task
from shop import odd
@task
def in_main(): pass
for unfindable in (in_main, odd.renamed, odd.first):
    unittest.TestCase().assertRaises(exceptions.InvalidTask, unfindable.enqueue)
warnings.simplefilter("always", RuntimeWarning)
for name in {[*declarations, "outside"]}:
    importlib.import_module(name).job.enqueue()
""",
    }
    write(tmp_path, files)
    (warning,) = [line for line in project("enqueue.py").stderr.splitlines() if "Warning" in line]
    assert re.search(r"enqueue.py.*Workers do not import outside,", warning)
    # The task that no worker finds would otherwise wait for a newer worker.
    write(tmp_path, {"shop/apps.py": "from kraft_log.core.tasks import task_calls\ntask_calls.DEPLOYMENT_S = -1"})
    worker = project()
    assert sorted(worker.stdout.split()) == sorted(declarations.keys() - {"outside"})
    assert not (tmp_path / "sprung").exists()
    assert "the import of shop.optional has failed" in worker.stderr


def test_no_file_of_an_application_stops_the_worker_or_adds_noise(project, tmp_path, kraft_client, kraft_topic):
    files = {
        "shop/sums.py": "@decorated\ndef total(): return 1" + " + 1" * 50_000,
        "shop/chain.py": "@decorated\ndef query(): return rows" + ".all()" * 600,
        "shop/signs.py": "@decorated\ndef sign(): return " + "-" * 50_000 + "1",
        "shop/patterns.py": "@decorated\ndef digit(): return '\\d'",
        "shop/script.py": "from django.tasks import task\n@task\ndef job(): pass\nraise SystemExit('usage')",
        "shop/views.py": "from django.tasks import task\n@task\ndef job(): print('done')",
    }
    write(tmp_path, files)
    kraft_client.send(f"{kraft_topic}.default", {"task": "shop.views.job"})
    worker = project()
    assert (worker.stdout, re.findall(r"import of (\S+) has failed", worker.stderr)) == ("done\n", ["shop.script"])
    assert "Warning" not in worker.stderr


def test_a_record_loads_no_lazy_module_and_controls_no_terminal(project, tmp_path, kraft_client, kraft_topic):
    """With `DEBUG`, Django's default handler prints the id of each task and the traceback of each failure."""
    tasks = """
import importlib.util, sys
from django.tasks import task
from kraft_log import Reject
spec = importlib.util.find_spec("lazy")
spec.loader = importlib.util.LazyLoader(spec.loader)
sys.modules["lazy"] = importlib.util.module_from_spec(spec)
spec.loader.exec_module(sys.modules["lazy"])
@task
def refuse(text): raise Reject(text)
"""
    write(tmp_path, {"settings.py": "from usual import *\nDEBUG = True", "shop/tasks.py": tasks, "lazy.py": TRAP})
    call = {"task": "shop.tasks.refuse", "args": ["plain"]}
    changes = [{"id": "\x1b[1J"}, {"args": ["\x1b[2J"]}, {"backend": "\x1b[3J"}, {"task": "lazy.job"}]
    kraft_client.send_many(f"{kraft_topic}.default", after_deployment(call | change for change in changes))
    printed = project().stderr
    assert re.findall("\x1b...", printed) == []
    assert not (tmp_path / "sprung").exists()
    assert all(text in printed for text in (r"id=\x1b[1J", r"Reject: \x1b[2J", r"\x1b[3J"))


def test_tasks_start_clean_and_only_real_failures_are_errors(project, tmp_path, kraft_client, kraft_topic):
    settings = """
from usual import *
errors = {"class": "logging.FileHandler", "filename": "errors", "level": "ERROR"}
LOGGING = {"version": 1, "handlers": {"errors": errors}, "loggers": {"django": {"handlers": ["errors"]}}}
"""
    tasks = """
from django.tasks import task
from django.utils import timezone, translation
from kraft_log import Retry
@task
def abroad():
    print(translation.get_language(), timezone.get_current_timezone_name())
    translation.activate("de")
    timezone.activate(timezone.get_fixed_timezone(60))
@task
async def awaited(): abroad.func()
@task(takes_context=True)
def patient(context, attempts):
    if context.attempt < attempts:
        raise Retry(f"needs {attempts}", delay_s=0)
"""
    configures = "import logging.config\nfrom django.tasks import task\ntask\nlogging.config.dictConfig({'version': 1})"
    write(tmp_path, {"settings.py": settings, "shop/tasks.py": tasks, "shop/found.py": configures})
    calls = [{"task": f"shop.tasks.{name}"} for name in ("abroad", "awaited", "abroad", "renamed")]
    calls += [{"task": "shop.tasks.patient", "args": [attempts]} for attempts in (2, 3)]
    calls += [{"task": "shop.tasks.abroad", "backend": "gone"}, "{"]
    kraft_client.send_many(f"{kraft_topic}.default", after_deployment(calls))
    worker = project()
    assert worker.stdout.splitlines() == ["en UTC"] * 3
    assert "has no task 'shop.tasks.renamed'" in worker.stderr
    errors = [line for line in (tmp_path / "errors").read_text().splitlines() if line.startswith("Task ")]
    wanted = ["no task 'shop.tasks.renamed'", "-0-5 path=shop.tasks.patient state=FAILED", "'gone'", "not a call"]
    assert (len(errors), [sum(words in line for line in errors) for words in wanted]) == (4, [1] * 4)


@pytest.mark.parametrize(("first_line", "code"), [("import django.tasks", 1), ("", 0)])
def test_check_reports_an_unknown_option(project, tmp_path, first_line, code):
    """Django runs the checks of backends only if `django.tasks` is imported before the URLs are."""
    settings = f"{first_line}\nfrom usual import *\nROOT_URLCONF = 'urls'\nTASKS['default']['OPTIONS']['timeout'] = 2"
    urls = "from django.tasks import task\n@task\ndef job(): pass\nurlpatterns = []"
    write(tmp_path, {"settings.py": settings, "urls.py": urls})
    assert "has the unknown option 'timeout'" in project("-m", "django", "check", code=code).stderr


def test_new_tasks_and_arguments_wait_through_a_deployment(project, tmp_path, kraft_cluster, kraft_client, kraft_topic):
    tasks = """
import functools
from django.tasks import task
from kraft_log.tasks import current_job
@task(takes_context=True)
async def changed(context, a): print("changed", current_job().delivery_count)
def with_user(function): return functools.wraps(function)(lambda: function("user"))
@task
@with_user
def decorated(user): print(user)
"""
    drain = "from kraft_log import Client; from kraft_log.django_worker import run\n"
    drain += f"print(*Client().work('{kraft_topic}.default', run, group={kraft_topic!r}, drain='ready'))"
    calls = [{"task": f"shop.tasks.{name}"} for name in ("decorated", "added")]
    kraft_client.send_many(f"{kraft_topic}.default", [*calls, {"task": "shop.tasks.changed", "args": [1, 2]}])
    write(tmp_path, {"shop/tasks.py": tasks})
    assert project("-c", drain).stdout.splitlines() == ["user", "1 2 0"]
    write(tmp_path, {"shop/tasks.py": tasks.replace(", a)", ", a, b)") + "@task\ndef added(): print('added')"})
    kraft_cluster.move_time(timedelta(seconds=10))
    assert project("-c", drain).stdout.splitlines() == ["added", "changed 1", "2 0 0"]


def test_an_unknown_task_that_waits_for_a_newer_worker_is_no_error(project):
    """Its last delivery returns every few seconds, and Django would mail each error to the admins."""
    program = """
import contextlib, logging, sys, time
from kraft_log import Job, Retry
from kraft_log.django_worker import run
logging.getLogger("django.tasks").addHandler(logging.StreamHandler(sys.stdout))
for offset, is_last in [(1, False), (2, True), (2, True)]:
    with contextlib.suppress(Retry):
        run(Job(value=b'{"task": "shop.new"}', offset=offset, timestamp=time.time() * 1000, is_last_delivery=is_last))
"""
    assert project("-c", program).stdout == ""


def test_the_variable_switches_delete_finished_on_unless_the_backend_says_false(
    project, tmp_path, kraft_client, kraft_topic
):
    def named_queue():
        return kraft_client.api.get_topic_config(f"{kraft_topic}.default", "retention.queue")["value"]

    project()
    assert not named_queue()
    settings = "import os\nfrom usual import *\nos.environ['KRAFT_DELETE_FINISHED'] = 'true'\n"
    write(tmp_path, {"settings.py": settings + "TASKS['default']['OPTIONS']['delete_finished'] = False"})
    project()
    assert not named_queue()
    write(tmp_path, {"settings.py": settings})
    assert "now deletes" in project().stderr
    assert named_queue() == kraft_topic


REFUSED_TASKS = """
from django.tasks import task
from kraft_log import Client, Unavailable

def refuse_unmarked(client, topic, message, send=Client.send):
    if not message.headers:
        raise Unavailable("its share", 507)
    return send(client, topic, message)

Client.send = refuse_unmarked
@task
def first(): second.enqueue()
@task
def second(): pass
"""


def test_a_task_marks_an_enqueue_that_a_full_disk_has_refused(project, tmp_path, kraft_client, kraft_topic):
    write(tmp_path, {"shop/tasks.py": REFUSED_TASKS})
    kraft_client.send(f"{kraft_topic}.default", {"task": "shop.tasks.first"})
    project()
    assert [record.headers for record in kraft_client.read(f"{kraft_topic}.default")] == [{}, {"__worker.send": b""}]


FAMILY = """
import asyncio, datetime
from django.tasks import signals, task
from django.utils import timezone

def note(task_result, **_):
    with open("ledger", "a") as file:
        print(f"{task_result.task.name}:{task_result.attempts}:{task_result.status}", file=file)

signals.task_finished.connect(note)

@task
def child(): pass

@task
def blocking():
    child.enqueue()

@task
def delaying():
    child.using(run_after=timezone.now() + datetime.timedelta(seconds=1)).enqueue()

@task
async def waiting():
    sending = asyncio.ensure_future(child.aenqueue())
    await asyncio.sleep(0.2)
    assert not sending.done() or not sending.exception(), "the send has blocked the loop"
    await sending
"""


async def test_l12_a_full_disk_costs_a_task_no_attempt(python, tmp_path, monkeypatch):
    write(tmp_path, FILES | {"shop/tasks.py": FAMILY, "ledger": ""})
    with (tmp_path / "settings.py").open("a") as settings:
        settings.write("OPTIONS['timeout_s'] = 3\n")
    names = ("blocking", "delaying", "waiting")

    def ledger():
        return sorted((tmp_path / "ledger").read_text().split())

    async with small_disks(tmp_path / "nodes", monkeypatch) as disks:
        await disks.create("shop.default")
        for name in names:
            call = {"type": "JSON", "data": {"task": f"shop.tasks.{name}"}}
            await disks.http("POST", "/topics/shop.default/records", json={"value": call})
        await disks.leave_free(60)
        command = [python.with_name("kraft"), "work", "shop.default", "-g", "shop", "-j", "3"]
        command += ["--call", "kraft_log.django_worker:run"]
        environment = os.environ | {"KRAFT_BOOTSTRAP_SERVER": disks.servers, "DJANGO_SETTINGS_MODULE": "settings"}
        worker = subprocess.Popen(command, cwd=tmp_path, env=environment, process_group=0)  # noqa: ASYNC220 - no wait
        try:
            await until(lambda: len(ledger()) == 3)
            assert ledger() == [f"{name}:1:READY" for name in names]
            await disks.leave_free(100)
            await until(lambda: ledger().count("child:1:SUCCESSFUL") == 3)
            assert {f"{name}:1:SUCCESSFUL" for name in names} <= set(ledger())
        finally:
            kill(worker)


IN_TRANSACTIONS = """
import asyncio, datetime, django
django.setup()
from django.core.management import call_command
from django.db import transaction
from django.tasks import default_task_backend as backend
from django.utils import timezone
from shop.tasks import greet

call_command("migrate", verbosity=0)
with transaction.atomic():
    lost = greet.enqueue("rolled back")
    transaction.set_rollback(True)
with transaction.atomic():
    kept, late = greet.enqueue("kept"), greet.enqueue("late")
later = asyncio.run(greet.using(run_after=timezone.now() + datetime.timedelta(hours=1)).aenqueue("later"))
print(*(backend.state(result.ref).state for result in (lost, kept, later)), backend.outbox.relay(drain=True))
print(backend.cancel(late.ref), asyncio.run(backend.acancel(later.ref)), asyncio.run(backend.astate(late.ref)).state)
"""


def test_a_backend_with_an_outbox_commits_tasks_with_the_transaction(project, tmp_path):
    settings = """
from usual import *
INSTALLED_APPS += ["kraft_log.django_outbox"]
DATABASES = {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "shop.db"}}
TASKS["default"]["OPTIONS"] |= {"outbox": "default", "group": TOPIC}
"""
    tasks = "from django.tasks import task\n@task\ndef greet(name): print(name)"
    write(tmp_path, {"settings.py": settings, "shop/tasks.py": tasks})
    assert project("-c", IN_TRANSACTIONS).stdout == "unknown waiting scheduled 2\ncancelled cancelled finished\n"
    assert project().stdout == "kept\n"
