"""What a worker promises, whether it runs a command, has `--call`, or is one of the two clients (Q7)."""

import asyncio
import contextlib
import os
import signal
import sys
from pathlib import Path

import pytest
import pytest_asyncio

from broker.groups.share.state import Verdict
from broker.shares import leader as share_leader
from broker.shares.calls import Acquisition
from broker.shares.leader import ShareLeader
from cli.jobs.worker_pool import ECHO_S
from kraft_log.core.queues.ref_texts import written_ref
from tests.api.http.harness.queues import HttpQueue, deliveries
from tests.api.http.harness.real_groups import group_cluster
from tests.cli.jobs.workers import KINDS, PASSWORD, ended, lines, reasons, said, work, worker_of
from tests.faults.harness.cluster import Cluster
from tests.faults.harness.rolling_restarts import ask
from tests.waiting import until

pytestmark = pytest.mark.asyncio(loop_scope="module")


def for_kinds(*names, fast=()):
    """Run a test for these kinds, or else for all. Each run starts a process, so only the kinds `fast` are not long."""
    kinds = [pytest.param(name, marks=[] if name in fast else pytest.mark.long) for name in names or KINDS]
    return pytest.mark.parametrize("kind", kinds)


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def nodes(tmp_path_factory):
    async with group_cluster(tmp_path_factory.mktemp("workers"), size=1) as api:
        yield api


@pytest.fixture
def worker(kind, tmp_path):
    return lambda queue, **options: worker_of(queue, KINDS[kind], tmp_path, **options)


@pytest.fixture
def log(tmp_path):
    return lambda: lines(tmp_path / "log")


@pytest.fixture
def go(tmp_path):
    """Lets the jobs `hold` finish."""
    return (tmp_path / "go").touch


@pytest.mark.sampled(1)
@for_kinds(fast=KINDS)
async def test_the_end_of_a_job_decides_and_drain_waits_for_every_retry(nodes, kind, worker, log):
    settings = {"share_retry_delays_ms": 50, "share_delivery_count_limit": 3}
    queue = await HttpQueue(nodes).create("fine", "flaky", "bad", "broken", **settings)
    async with worker(queue, concurrency=3, drain=True) as process:
        errors = await ended(process)
    runs = ["bad 1", "broken 1", "broken 2", "broken 3", "fine 1", "flaky 1", "flaky 2"]
    assert sorted(log()) == [*(f"begin {run}" for run in runs), "done fine 1", "done flaky 2"]
    assert errors.count("it will run again after its retry delay") == 3
    assert errors.count("To see the delayed jobs: kraft group jobs ") == 2, "once for each delivery count"
    assert "offset 3, delivery 2 of 3: the retry comes after a delay of 0.05 s." in errors
    stored = await reasons(queue, 2)
    assert stored[2].endswith("no address"), stored
    assert stored[3].endswith(": no login with ***"), stored
    assert PASSWORD in errors
    letters = (await queue.api("GET", f"{queue.path}/dead-letters")).body["letters"]
    (traceback,) = (letter["traceback"] for letter in letters if letter["job_offset"] == 3)
    assert traceback is None if kind == "command" else traceback.endswith("OSError: no login with ***\n")


@for_kinds()
async def test_a_cancelled_job_is_ended_and_the_next_job_runs(nodes, worker, log):
    queue = await HttpQueue(nodes).create("hold", "fine", share_record_lock_duration_ms=1500, share_retry_delays_ms=0)
    async with worker(queue, drain=True) as process:
        await until(log)
        body = {"ref": written_ref(queue.name, 0, 0, b"hold")}
        assert (await nodes("POST", f"{queue.path}/jobs:cancel-ref", json=body)).body["result"] == "requested"
        errors = await ended(process)
    assert log() == ["begin hold 1", "begin fine 1", "done fine 1"]
    assert "is cancelled while it runs" in errors
    assert "Traceback" not in errors
    await queue.described(lag=0, cancelled_count=1, dead_count=0)


@for_kinds()
async def test_a_job_names_its_own_delay(nodes, worker, log):
    queue = await HttpQueue(nodes).create("later", "fine", share_retry_delays_ms=0)
    async with worker(queue):
        await queue.described(lag=1, delayed_count=1)
    assert log() == ["begin later 1", "begin fine 1", "done fine 1"]


@pytest.mark.ci
@for_kinds(fast=["Client"])
async def test_a_job_starts_only_when_its_lock_would_survive_a_new_leader(nodes, worker, log, monkeypatch):
    queue, settle, seen = await HttpQueue(nodes).create("fine"), ShareLeader.settle_jobs, []

    async def settle_slowly(leader, call):
        await asyncio.sleep(0.3)  # a worker that does not wait has begun by then
        seen.append((call.settlements[0].verdict, log()))
        return await settle(leader, call)

    monkeypatch.setattr(ShareLeader, "settle_jobs", settle_slowly)
    async with worker(queue, drain=True) as process:
        await ended(process)
    assert seen == [(Verdict.RENEW, []), (Verdict.ACCEPT, ["begin fine 1", "done fine 1"])]


@pytest.mark.sampled(1)
@for_kinds(fast=["command", "Client"])
async def test_a_signal_to_any_thread_lets_the_running_job_finish_and_takes_no_other(nodes, worker, log, go):
    queue = await HttpQueue(nodes).create("hold", "fine")
    async with worker(queue) as process:
        await until(log)
        threads = {int(task.name) for task in Path(f"/proc/{process.pid}/task").iterdir()}  # noqa: ASYNC240 - in memory
        os.kill(min(threads - {process.pid}), signal.SIGTERM)  # Linux prefers the named thread
        await said(process, "waiting for")
        go()
        await ended(process)
    assert log() == ["begin hold 1", "done hold 1"]
    assert deliveries(await queue.acquire()) == [("fine", 1)]


async def interrupt(process, log):
    """Stop a worker as a deployment does that can't wait for the running job."""
    count = len(log())
    await until(lambda: len(log()) > count)
    process.terminate()
    await said(process, "waiting for")
    await asyncio.sleep(ECHO_S)  # an earlier signal would count as the same
    process.terminate()
    await ended(process, 130)


@pytest.mark.ci
@for_kinds("command", "call", "async-call", "AsyncClient", fast=["command", "call"])
async def test_a_deployment_does_not_use_up_even_the_last_delivery(nodes, worker, log):
    queue = await HttpQueue(nodes).create("hold", share_delivery_count_limit=1)
    async with worker(queue) as process:
        await interrupt(process, log)
    assert deliveries(await queue.acquire()) == [("hold", 1)]


@for_kinds("command", "call", "async-call")
async def test_a_stop_timeout_gives_a_long_job_back_after_one_signal(nodes, worker, log):
    queue = await HttpQueue(nodes).create("hold", share_delivery_count_limit=1)
    async with worker(queue, stop_timeout_s=0.2) as process:
        await said(process, f"worker of queue {queue.name} is ready for jobs from {queue.name}")
        await until(log)
        process.terminate()
        assert "--stop-timeout has passed" in await ended(process, 130)
    assert deliveries(await queue.acquire()) == [("hold", 1)]


@for_kinds("command")
async def test_a_stop_timeout_lets_a_job_finish_that_ends_in_time(nodes, worker, log, go):
    queue = await HttpQueue(nodes).create("hold")
    async with worker(queue, stop_timeout_s="1m") as process:
        await until(log)
        process.terminate()
        await said(process, "waiting for")
        go()
        await ended(process)
    assert log() == ["begin hold 1", "done hold 1"]


@pytest.mark.sampled(1)
@for_kinds(fast=["AsyncClient", "Client"])
async def test_a_job_past_its_time_limit_fails_and_never_runs_beside_its_retry(nodes, kind, worker, log, go):
    settings = {"share_record_lock_duration_ms": 2000, "share_delivery_count_limit": 2, "share_retry_delays_ms": 0}
    queue = await HttpQueue(nodes).create("hold", **settings)
    async with worker(queue, concurrency=2, time_limit_s=1, drain=True) as process:
        await said(process, "delivery 1: it ran longer than the time limit of 1 s, it will run again")
        if kind == "Client":  # its thread goes on, beyond the time of a lock
            while (await queue.described())["longest_run_ms"] < 2500:  # noqa: ASYNC110 - the node has no event for it
                await asyncio.sleep(0.2)
            go()
        await ended(process)
    if kind == "Client":
        assert log() == ["begin hold 1", "done hold 1", "begin hold 2", "done hold 2"]
    else:
        assert log() == ["begin hold 1", "begin hold 2"]
        assert await reasons(queue, 1) == {0: "it ran longer than the time limit of 1 s"}


@pytest.mark.ci
@for_kinds(fast=["command"])
async def test_a_busy_worker_goes_on_when_another_has_taken_the_last_delivery(nodes, worker, log, monkeypatch):
    queue = await HttpQueue(nodes).create("last", "hold", share_delivery_count_limit=2)
    held, refusals = await queue.acquire(1), []
    monkeypatch.setattr(
        share_leader, "Acquisition", lambda jobs, waits: refusals.append(waits) or Acquisition(jobs, waits)
    )
    async with worker(queue, concurrency=2):
        await until(log)
        await queue.acknowledge("release", held, delay_ms=0)
        await until(lambda: any(refusals))
        assert deliveries(await queue.acquire()) == [("last", 2)]
        await queue.produce("fine")
        await until(lambda: "done fine 1" in log())


@pytest.mark.ci
@for_kinds(fast=["command", "Client"])
async def test_a_job_that_keeps_failing_holds_up_no_job_beside_a_long_one(nodes, worker, log):
    queue = await HttpQueue(nodes).create("hold", "broken", share_delivery_count_limit=3, share_retry_delays_ms=0)
    async with worker(queue, concurrency=3):
        await queue.described(dead_count=1)
        await queue.produce("fine")
        await until(lambda: "done fine 1" in log())


@pytest.mark.ci
@for_kinds(fast=["AsyncClient"])
async def test_other_partitions_go_on_while_a_job_waits_to_run_alone(nodes, worker, log, go):
    queue = await HttpQueue(nodes).create("last", "hold", partitions=2, share_delivery_count_limit=2)
    held = await queue.acquire(1)
    async with worker(queue, concurrency=2):
        await until(log)
        await queue.acknowledge("release", held, delay_ms=0)
        await queue.produce(*["fine"] * 20, partition=1)
        await until(lambda: log().count("done fine 1") == 20)
        go()
        await queue.described(lag=0)
    assert log()[-3:] == ["done hold 1", "begin last 2", "done last 2"]


@pytest.mark.ci
@for_kinds("call", "Client", fast=["Client"])
async def test_a_late_return_can_be_accepted(nodes, worker, log, go):
    queue = await HttpQueue(nodes).create("hold")
    async with worker(queue, time_limit_s=0.1, accept_late=True, drain=True) as process:
        await said(process, "it will run again after its retry delay unless it still succeeds")
        go()
        await ended(process)
    assert log() == ["begin hold 1", "done hold 1"]


@for_kinds(fast=["Client"])
async def test_a_worker_warns_at_its_start_of_dropped_jobs_and_of_unused_slots(nodes, worker):
    queue = await HttpQueue(nodes).create(errors_deadletterqueue_topic_name="", share_delivery_count_limit=1)
    async with worker(queue, concurrency=4) as process:
        await said(process, "has no dead-letter queue")
        await said(process, "one job at a time, not 4")


@for_kinds(fast=["command"])
async def test_a_worker_warns_if_it_reads_the_dead_letters_of_its_own_group(nodes, worker):
    queue = HttpQueue(nodes)
    queue.name = f"dlq.{queue.name}"
    await queue.create(errors_deadletterqueue_topic_name=queue.name)
    async with worker(queue) as process:
        await said(process, "own dead letters")


@for_kinds()
async def test_a_job_that_kills_its_worker_ends_alone_in_the_dead_letters(nodes, worker, log):
    settings = {"share_record_lock_duration_ms": 2000, "share_delivery_count_limit": 3}
    queue, codes = await HttpQueue(nodes).create("a", "poison", "b", "c", **settings), []
    while 0 not in codes and len(codes) < 5:
        async with worker(queue, concurrency=4, drain=True) as process:
            codes.append(await process.wait())
    assert codes == [*[-signal.SIGKILL] * 3, 0]
    assert await nodes.values(f"dlq.{queue.name}") == ["poison"]
    assert {line.split()[1] for line in log() if line.startswith("done")} == {*"abc"}


@pytest.mark.long
@pytest.mark.timeout(300)
async def test_a_job_longer_than_its_lock_runs_once_while_every_node_restarts(tmp_path):
    """With real processes, which keep their ports. A worker of each kind has its own queue."""
    folders = {kind: tmp_path / kind for kind in KINDS}
    async with contextlib.AsyncExitStack() as stack:
        cluster, processes = stack.enter_context(contextlib.closing(Cluster(tmp_path / "cluster", 3))), []
        for kind, folder in folders.items():
            folder.mkdir()
            cluster.kraft("topic", "create", kind, "-p", "1")
            cluster.kraft("group", "config", kind, "-c", "share.record.lock.duration.ms=6000")
            ask(cluster[1], "POST", f"/topics/{kind}/records", {"value": {"type": "STRING", "data": "hold"}})
            running = work(kind, cluster.servers, KINDS[kind], folder, concurrency=2, drain=True)
            processes.append(await stack.enter_async_context(running))
        await until(lambda: all(lines(folder / "log") for folder in folders.values()))
        for node in cluster.nodes.values():
            node.signal(signal.SIGTERM)
            await until(lambda node=node: not node.is_running())
            await asyncio.sleep(2)  # sleeps: together longer than the lock
            node.start()
            cluster.wait_ready()
            for kind in KINDS:
                cluster.wait_well(kind, 1)
        for folder, process in zip(folders.values(), processes, strict=True):
            (folder / "go").touch()
            errors = await ended(process)
            assert lines(folder / "log") == ["begin hold 1", "done hold 1"], f"{folder.name}: {errors}"


WITHOUT_LATE_THREADS = """
import runpy, socket, sys, threading
start, send = threading.Thread.start, socket.socket.send
def refusing(thread):
    if isinstance(thread, threading.Timer) or thread._target.__name__ in {"end", "_send_rest"}:
        raise RuntimeError("can't start new thread")
    start(thread)
threading.Thread.start = refusing
socket.socket.send = lambda link, data, *flags: send(link, data[:10_000], *flags)  # as if its buffer were small
del sys.argv[0]
runpy.run_path(sys.argv[0], run_name="__main__")
"""
"""Runs a worker that gets no thread to end a job, or to send the rest of a large one."""


@for_kinds("command", "call")
async def test_a_time_limit_ends_a_job_although_no_thread_can_start(nodes, kind, worker):
    queue = await HttpQueue(nodes).create("hold", share_delivery_count_limit=1)
    async with worker(queue, time_limit_s=1, launcher=(sys.executable, "-c", WITHOUT_LATE_THREADS)):
        assert "time limit of 1 s" in (await reasons(queue, 1))[0]


@for_kinds("call")
async def test_a_worker_ends_if_no_thread_can_pass_a_large_job_to_its_process(nodes, kind, worker):
    queue = await HttpQueue(nodes).create("x" * 20_000)
    async with worker(queue, launcher=(sys.executable, "-c", WITHOUT_LATE_THREADS)) as process:
        assert "can't start new thread" in await ended(process, 1)
