"""A worker starts on a full disk, and a full disk costs a job no delivery (L12)."""

import asyncio
import contextlib
import os
import re
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from celery import Celery

from kraft_log import Client, Job, OutcomeUnknown, Retry, Unavailable
from kraft_log.core.queues.handlers import call_function, deciding_error
from kraft_log.core.tasks.task_calls import call_task
from kraft_log.core.tasks.task_sends import retry_for_space, retry_for_space_async
from kraft_log.tasks import Queue, current_job
from tests.celery.workers import Shop, kill
from tests.full_disks.harness.small_disks import small_disks, working
from tests.schedules.sites import eventually
from tests.waiting import until

SEND_OPTIONS = {"at once": {}, "delayed": {"delay_s": 0.001}}


@pytest.fixture
async def disks(tmp_path, monkeypatch):
    async with small_disks(tmp_path / "nodes", monkeypatch) as made:
        await made.create("jobs")
        yield made


def family(client, runs, options, **task_options):
    """Return a queue and its task, which enqueues one child. Each run notes its name and its delivery."""
    queue = Queue("jobs", client=client, max_deliveries=2)

    @queue.task(**task_options)
    def step(name: str):
        runs.append((name, current_job().delivery_count))
        if name == "parent":
            step.using(**options).enqueue("child")

    return queue, step


@pytest.mark.parametrize("kind", SEND_OPTIONS)
async def test_l12_a_refused_send_waits_inside_its_job_and_fails_outside(disks, caplog, kind):
    runs = []
    with Client(disks.servers, timeout_s=60) as client, Client(disks.servers, timeout_s=1.5) as outside:
        queue, step = family(client, runs, SEND_OPTIONS[kind])
        await disks.schedule(name="jobs", delay_s=3600)  # the first schedule takes longer than `outside` waits
        await step.aenqueue("parent")
        await disks.leave_free(60)
        with pytest.raises(Unavailable, match=r"log\.dir\.reserved\.bytes"):
            await family(outside, runs, {})[1].using(**SEND_OPTIONS[kind]).aenqueue("outside")
        async with working(queue):
            await until(lambda: "a send of jobs-0 offset 0, delivery 1 waits" in caplog.text)
            await disks.leave_free(100)
            await until(lambda: len(runs) == 2)
    assert runs == [("parent", 1), ("child", 1)]


@pytest.mark.sampled(1)
@pytest.mark.parametrize("task_options", [{}, {"retry_on": ()}, {"max_retries": 0}], ids=str)
@pytest.mark.parametrize("kind", SEND_OPTIONS)
async def test_l12_a_job_that_ends_with_the_refusal_uses_no_delivery(disks, kind, task_options):
    runs = []
    with Client(disks.servers, timeout_s=2) as client:
        queue, _ = family(client, runs, SEND_OPTIONS[kind], **task_options)
        await disks.schedule(name="jobs", delay_s=3600)  # the first schedule takes longer than this client waits
        await disks.http("POST", "/topics/jobs/records", json={"value": call_of("step", name="parent")})
        await disks.leave_free(60)
        async with working(queue):
            await until(lambda: len(runs) >= 2)
    assert runs[:2] == [("parent", 1)] * 2


def call_of(task, **kwargs):
    return {"type": "JSON", "data": {"task": task, "kwargs": kwargs}}


@pytest.mark.parametrize("kind", SEND_OPTIONS)
async def test_l12_a_stop_ends_the_wait_and_keeps_the_delivery(disks, caplog, kind):
    runs = []
    with Client(disks.servers, timeout_s=3600) as client:
        queue, step = family(client, runs, SEND_OPTIONS[kind])
        await step.aenqueue("parent")
        await disks.leave_free(60)
        async with working(queue):
            await until(lambda: "waits for the cluster" in caplog.text)
        await disks.leave_free(100)
        async with working(queue):
            await until(lambda: len(runs) == 3)
    assert runs == [("parent", 1), ("parent", 1), ("child", 1)]


@pytest.mark.ci
async def test_l12_a_send_whose_followers_are_full_ends_at_a_stop_and_uses_no_delivery(tmp_path, monkeypatch, caplog):
    runs = []
    async with small_disks(tmp_path, monkeypatch, [200] * 3) as disks:
        await disks.create("jobs", 1, 3, min_insync_replicas="2")
        with Client(disks.servers, timeout_s=3600) as client:
            queue, step = family(client, runs, {})
            await step.aenqueue("parent")
            await disks.leave_free(40, *(follower.broker_id for follower in disks.replica("jobs").follower_states()))
            await disks.http("POST", "/topics/jobs/records?acks=1", json={"value": call_of("step", name="other")})
            await until(lambda: not disks.replica("jobs").has_enough_in_sync)
            async with working(queue):
                await until(lambda: "waits for the cluster" in caplog.text)
            async with working(queue):
                await until(lambda: len(runs) >= 2)
    assert runs[:2] == [("parent", 1)] * 2


def a_job():
    return Job(topic="jobs", partition=0, offset=0, timestamp=0, key=None, value=b"", all_headers=[])


def refuse():
    raise Unavailable("the disk is full", 507)


@pytest.mark.parametrize("error", [OutcomeUnknown("a disk has failed", 507), Unavailable("no leader", 503)], ids=str)
def test_l12_only_a_send_that_a_full_disk_has_certainly_refused_is_repeated(error):
    errors = [Unavailable("the disk is full", 507), error, AssertionError("a third attempt")]

    def store():
        raise errors.pop(0)

    verdict = call_function(lambda job: call_task(job, lambda: retry_for_space(Client(), store)), a_job())
    assert (verdict.name, len(errors)) == ("release", 1)


@pytest.mark.parametrize(("field", "value"), [("has_lock", False), ("is_overdue", True), ("is_stopping", True)])
def test_l12_an_interruption_ends_the_wait_with_the_usual_error(field, value):
    def store():
        setattr(current_job(), field, value)
        refuse()

    with pytest.raises(Unavailable, match="the disk is full") as raised:
        call_task(a_job(), lambda: retry_for_space(Client(timeout_s=3600), store))
    assert type(raised.value) is Unavailable
    failure = ValueError()
    retry = Retry()
    assert deciding_error(ExceptionGroup("", [raised.value, failure])) is failure
    assert deciding_error(ExceptionGroup("", [raised.value, retry])) is retry


def test_l12_waiting_sends_of_async_jobs_hold_neither_their_loop_nor_a_thread():
    job = a_job()
    refused = set()

    async def send(number):
        def store():
            refused.add(number)
            refuse()

        await retry_for_space_async(lambda: Client(timeout_s=3600), store)

    async def task():
        asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(1))
        sends = asyncio.gather(*map(send, range(3)), return_exceptions=True)
        await until(lambda: len(refused) == 3)
        job.is_stopping = True
        return await sends

    assert [type(error) for error in asyncio.run(call_task(job, task))] == [Unavailable] * 3


async def test_l12_a_worker_starts_on_a_full_disk_and_declares_its_periodic_task_later(disks, caplog):
    runs = []
    with Client(disks.servers, timeout_s=3600) as client:
        queue, step = family(client, runs, {})
        queue.task(name="nightly", cron="0 3 * * *", timezone="UTC")(lambda: None)
        await step.aenqueue("child")
        await disks.leave_free(60)
        async with working(queue):
            await until(lambda: runs)
            assert "declares its periodic tasks when there is space" in caplog.text
            assert await disks.pending("jobs") == []
            await disks.leave_free(100)
            assert [row["id"] for row in await eventually(lambda: disks.pending("jobs"))] == ["task:nightly"]


APP = """
from kraft_log.tasks import Queue, current_job

jobs = Queue("jobs", max_deliveries=1)

def note(name):
    with open("ledger", "a") as ledger:
        print(f"{name}:{current_job().delivery_count}", file=ledger)

@jobs.task(cron="0 3 * * *", timezone="UTC")
def child():
    note("child")

@jobs.task
def blocking():
    note("parent")
    child.using(delay_s=0.001).enqueue()

@jobs.task
async def waiting():
    note("parent")
    await child.aenqueue()
"""


@pytest.mark.regression
@pytest.mark.parametrize("task", ["blocking", "waiting"])
async def test_l12_kraft_work_starts_and_a_job_that_waits_until_its_time_limit_uses_no_delivery(disks, tmp_path, task):
    (tmp_path / "app.py").write_text(APP)
    ledger, log = tmp_path / "ledger", tmp_path / "log"
    await disks.http("POST", "/topics/jobs/records", json={"value": call_of(task)})
    await disks.leave_free(60)
    command = [Path(sys.executable).with_name("kraft"), "work", "--tasks", "app:jobs", "--time-limit", "3s"]
    environment = os.environ | {"KRAFT_BOOTSTRAP_SERVER": disks.servers}
    with contextlib.ExitStack() as stack:
        output = stack.enter_context(log.open("w"))
        worker = subprocess.Popen(command, cwd=tmp_path, env=environment, stderr=output, process_group=0)  # noqa: ASYNC220 - it returns at once
        stack.callback(kill, worker)
        await until(lambda: "is snoozed, and uses no delivery" in log.read_text())
        await disks.leave_free(100)
        await until(lambda: re.search("parent.*parent.*child", ledger.read_text(), re.DOTALL))
        runs = ledger.read_text().split()  # the job of the cancelled call may have been stored too
        assert (runs.count("parent:1"), set(runs)) == (2, {"parent:1", "child:1"})
        await until(lambda: "has now declared its periodic tasks" in log.read_text())
        assert [row["id"] for row in await disks.pending("jobs")] == ["task:child"]


@pytest.mark.ci
async def test_l12_a_celery_worker_starts_on_a_full_disk_and_makes_up_for_its_writes(disks, tmp_path):
    with contextlib.ExitStack() as stack:
        app = stack.enter_context(Celery(broker=f"kraft://{disks.servers}/shop", set_as_current=False))
        shop = Shop(app, tmp_path, stack)
        shop.start("-Q", "idle", "-n", "first@test", "--without-mingle")
        await until(lambda: "first@test ready" in shop.log())
        await asyncio.to_thread(app.control.revoke, "order-7", reply=True, limit=1, timeout=60)
        await asyncio.to_thread(shop.note, "waiting")
        await disks.leave_free(60)
        shop.start("-Q", "celery,new", "-n", "second@test")
        await until(lambda: "waiting" in shop.ledger())
        assert "revoked tasks may run" in shop.log()
        assert "queue 'new' is bound to exchange" in shop.log()
        await disks.leave_free(100)
        await until(lambda: "queue 'new' is now bound" in shop.log())
        await until(lambda: "has now asked the others" in shop.log())
        inspect = app.control.inspect(["second@test"], timeout=60)
        assert await asyncio.to_thread(inspect.revoked) == {"second@test": ["order-7"]}
