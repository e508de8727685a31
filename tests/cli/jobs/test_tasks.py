"""`kraft work --tasks` declares its queue, runs and logs the tasks, and tells them of a shutdown."""

import contextlib
import json
import os
import signal
import subprocess
import threading

import pytest

from tests.cli.jobs.workers import KRAFT
from tests.python.harness.refusing_proxy import RefusingProxy
from tests.waiting import wait_until

APPLICATION = """
import json, logging, os, time
from uuid import UUID
from kraft_log import Retry
from kraft_log.tasks import Queue, current_job

queue, empty, untyped = Queue(NAME, max_deliveries=2, retry_delays_s=[0.01]), Queue("empty"), Queue("untyped")

@queue.task
async def show(order: UUID):
    print(order.int, current_job().offset)

@queue.task(cron="0 0 1 1 *", timezone="UTC")
def crash():
    if current_job().delivery_count == 1:
        os._exit(3)
    raise ValueError("two\\nlines")

@queue.task
def long():
    print(current_job().is_stopping, flush=True)
    while not (current_job().is_stopping or current_job().is_overdue):
        time.sleep(0.01)
    raise Retry(delay_s=3600, uses_delivery=False)

@untyped.task
def lost(order: "Missing"): ...
"""
JSON_LOGGING = """
class Json(logging.Formatter):
    def format(self, record):
        return json.dumps({"message": record.getMessage(), "job": getattr(record, "job", None)})
logging.basicConfig(level="INFO")
logging.root.handlers[0].setFormatter(Json())
"""


@pytest.fixture
def start(tmp_path, kraft_cluster, kraft_topic):
    environment = {name: value for name, value in os.environ.items() if not name.startswith("KRAFT_")}
    with contextlib.ExitStack() as stack:

        def start(arguments, more_source="", servers=kraft_cluster.http_servers):
            (tmp_path / "app.py").write_text(f"NAME = {kraft_topic!r}{APPLICATION}{more_source}")
            command = [KRAFT, "work", "-b", servers, *arguments.split()]
            pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
            process = stack.enter_context(subprocess.Popen(command, cwd=tmp_path, env=environment, text=True, **pipes))
            stack.callback(process.kill)
            return process

        yield start


def test_a_worker_declares_runs_and_logs_tasks_and_announces_sigterm(start, kraft_client, kraft_topic):
    kraft_client.send_many(kraft_topic, [{"task": "show", "args": [f"{7:032}"]}, {"task": "long"}])
    worker = start("--tasks app:queue")
    assert [worker.stdout.readline() for _ in range(2)] == ["7 0\n", "False\n"]
    assert [one.id for one in kraft_client.schedules(kraft_topic)] == ["task:crash"]
    worker.send_signal(signal.SIGTERM)
    _, log = worker.communicate(timeout=60)
    assert worker.returncode == 0, log
    assert log.count(f"kraft: show ({kraft_topic}-0 offset 0, delivery 1): accept after") == 1
    assert [job["delivery_count"] for job in kraft_client.api.list_share_group_jobs(kraft_topic)["jobs"]] == [0]


@pytest.mark.long
@pytest.mark.parametrize(
    ("options", "source"),
    [pytest.param("", JSON_LOGGING, marks=pytest.mark.ci), ("--format json --processes 2", "")],
    ids=["application", "option"],
)
def test_a_json_log_has_no_plain_text_even_after_a_crash(start, kraft_client, kraft_topic, options, source):
    kraft_client.send_many(kraft_topic, [{"task": "crash"}, {"task": "long"}])
    _, log = start(f"--tasks app:queue --drain --time-limit 1s {options}", source).communicate(timeout=60)
    jobs = [entry["job"] for entry in map(json.loads, log.splitlines()) if entry.get("job")]
    assert [job["outcome"] for job in jobs if job["task"] == "long"] == ["release", "release"]
    for hint in ("is ready for jobs", "the retry comes after", "a new process starts"):
        assert hint in log


@pytest.mark.long
@pytest.mark.parametrize(
    ("arguments", "words"),
    [
        ("--tasks app:show", "must be a kraft_log.tasks.Queue"),
        ("--tasks app:empty", "the queue has no tasks"),
        ("--tasks app:untyped", "can't use the annotation of order"),
        ("--tasks app.py", "expected module:queue"),
        ("--tasks app:queue -g other", "takes no -g"),
        ("--tasks app:queue typo", "has no topic typo: choose among"),
        ("topic -g group --call app:show", "kraft work --tasks MODULE:QUEUE"),
    ],
)
def test_a_wrong_start_says_what_to_do(start, arguments, words):
    worker = start(arguments)
    assert words in worker.communicate(timeout=60)[1]
    assert worker.returncode != 0


@pytest.mark.long
def test_sigterm_ends_a_worker_that_waits_to_declare(start, kraft_cluster):
    is_declaring, is_over = threading.Event(), threading.Event()

    def hold_the_declaration(route, _was_refused):
        if not route.startswith("GET "):
            is_declaring.set()
            is_over.wait()
        return is_over.is_set()

    with contextlib.closing(RefusingProxy(int(kraft_cluster.http_url.rpartition(":")[2]))) as proxy:
        proxy.refuses = hold_the_declaration
        try:
            worker = start("--tasks app:queue --timeout 10m", servers=proxy.address)
            wait_until(is_declaring.is_set)
            worker.send_signal(signal.SIGTERM)
            assert worker.wait(30) == 0
        finally:
            is_over.set()


@pytest.mark.ci
def test_a_queue_of_only_async_tasks_gives_each_task_its_own_job(start, kraft_client, kraft_topic):
    source = """
import asyncio
queue, both = Queue(NAME), asyncio.Barrier(2)
@queue.task
async def meet(offset: int):
    await both.wait()
    print(offset, current_job().offset)
"""
    kraft_client.send_many(kraft_topic, [*({"task": "meet", "args": [offset]} for offset in (0, 1)), "no call"])
    output, log = start("--tasks app:queue --drain -j 2", source).communicate(timeout=60)
    assert sorted(output.splitlines()) == ["0 0", "1 1"], log
    assert "rejected: the record is not a call" in log


@pytest.mark.ci
def test_a_worker_of_one_topic_redelivers_after_a_crash_and_a_time_limit_without_retries(
    start, kraft_client, kraft_cluster, kraft_topic
):
    """Q7."""
    source = """
import asyncio
queue = Queue(NAME, topics=[NAME + ".slow"], retry_on=(), retry_delays_s=[0], eager=True)
@queue.task(max_retries=0)
async def unlucky():
    print(current_job().topic, count := current_job().delivery_count, flush=True)
    if count == 1:
        os._exit(3)
    await asyncio.sleep(60 if count == 2 else 0)
    raise KeyError
"""
    kraft_client.create_topic(slow := f"{kraft_topic}.slow")
    for topic in (kraft_topic, slow):
        kraft_client.send(topic, {"task": "unlucky"})
    worker = start(f"--tasks app:queue {slow} --drain --time-limit 2s", source)
    output, log = worker.communicate(timeout=60)
    kraft_cluster.delete_topic(slow)
    assert output.splitlines() == [f"{slow} {count}" for count in (1, 2, 3)], log
    assert log.count("given up") == 1
    assert "is eager" in log
