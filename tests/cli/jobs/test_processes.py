"""The processes of `kraft work --call`: several at once, their replacement, and the children that their jobs fork."""

import os
import re
import signal

import pytest
import pytest_asyncio

from tests.api.http.harness.queues import HttpQueue, deliveries
from tests.api.http.harness.real_groups import group_cluster
from tests.cli.jobs.workers import ended, is_running, lines, reasons, said, worker_of
from tests.waiting import until

pytestmark = pytest.mark.asyncio(loop_scope="module")
APPLICATION = """
import asyncio, atexit, functools, multiprocessing, os, re, signal, subprocess, time

if os.path.exists("broken"):
    raise OSError("no database")

def note(file, text):
    with open(file, "a") as out:
        out.write(f"{text}\\n")

atexit.register(note, "exits", os.getpid())

def run(job):
    note("pids", os.getpid())
    if job.text in ("crash", "hang", "regex"):
        note("children", subprocess.Popen(["sleep", "60"]).pid)
    if job.text == "crash":
        os._exit(7)
    if job.text == "regex":  # it holds the GIL, so no other thread of this process runs
        re.match("(a+)+$", "a" * 60 + "b")
    while job.text == "hang" or (job.text == "hold" and not os.path.exists("go")):
        time.sleep(0.02)
    note("done", job.text[:10])

def forks(job):
    fork = multiprocessing.get_context("fork")
    for _ in range(10):
        child = fork.Process(target=time.sleep, args=(600,))
        child.start()
        child.terminate()
        child.join()
    with fork.Pool(2) as pool:
        pool.apply_async(time.sleep, (600,))
    note("done", child.exitcode)
    if os.fork() == 0:
        note("done", signal.getsignal(signal.SIGINT) in (signal.default_int_handler, signal.SIG_IGN))
        os._exit(0)
    os.wait()

async def leaves_work_behind(job):
    if job.delivery_count > 1:
        note("states", os.path.exists(f"/proc/{open('pids').read().strip()}/cwd"))
    elif job.text == "thread":
        note("pids", os.getpid())
        await asyncio.to_thread(time.sleep, 600)
    else:
        note("pids", (child := await asyncio.create_subprocess_exec("sleep", "600")).pid)
        await child.wait()

def needs_main_thread(job):
    signal.signal(signal.SIGALRM, print)
    asyncio.run(asyncio.sleep(0))  # it fails in a running loop
    return hidden_async(job) if job.text == "async" else run(job)

def decorated(function):
    return functools.wraps(function)(lambda job: function(job))

@decorated
async def hidden_async(job):
    note("loops", id(asyncio.get_running_loop()))
    await asyncio.sleep(600 if job.text == "hang" else 0)

@decorated
def hidden_generator(job):
    yield
"""


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def nodes(tmp_path_factory):
    async with group_cluster(tmp_path_factory.mktemp("processes"), size=1) as api:
        yield api


@pytest.fixture
def worker(tmp_path):
    (tmp_path / "app.py").write_text(APPLICATION)
    return lambda queue, name="run", **options: worker_of(queue, ["--call", f"app:{name}"], tmp_path, **options)


@pytest.fixture
def noted(tmp_path):
    return lambda file: lines(tmp_path / file)


async def test_each_process_runs_a_job_and_sigterm_to_all_of_them_ends_them_cleanly(nodes, worker, noted, tmp_path):
    queue = await HttpQueue(nodes).create("hold", "hold", "fine")
    async with worker(queue, processes=2) as process:
        await until(lambda: len(set(noted("pids"))) == 2)
        for pid in (process.pid, *noted("pids")):  # as systemd does
            os.kill(int(pid), signal.SIGTERM)
        await said(process, "waiting for 2 running jobs")
        (tmp_path / "go").touch()
        assert await ended(process) == ""
    assert (noted("done"), sorted(noted("exits"))) == (["hold"] * 2, sorted(noted("pids")))
    assert deliveries(await queue.acquire()) == [("fine", 1)]


async def test_no_process_outlives_a_killed_command(nodes, worker, noted):
    queue = await HttpQueue(nodes).create("hang", "regex")
    async with worker(queue, processes=2) as process:
        await until(lambda: len(noted("children")) == 2)
        process.kill()
        await until(lambda: not any(map(is_running, noted("pids") + noted("children"))))


@pytest.mark.ci
async def test_a_crashed_process_is_replaced_after_growing_pauses_and_its_job_ends_as_a_letter(nodes, worker, noted):
    queue = await HttpQueue(nodes).create("crash", "fine", share_delivery_count_limit=2, share_retry_delays_ms=0)
    async with worker(queue, drain=True) as process:
        errors = await ended(process)
    assert re.findall(r"a new process starts in (\S+) s", errors) == ["0.25", "0.5"]
    assert (await reasons(queue, 1), noted("done")) == ({0: "its process has ended (exit code 7)"}, ["fine"])
    assert [*map(is_running, noted("children"))] == [False, False]


@pytest.mark.long
async def test_a_replacement_that_can_not_import_the_function_is_tried_again(nodes, worker, noted, tmp_path):
    queue = await HttpQueue(nodes).create("first")
    async with worker(queue) as process:
        await queue.described(lag=0)
        (tmp_path / "broken").touch()
        os.kill(int(noted("pids")[0]), signal.SIGTERM)
        await said(process, "OSError: no database")
        (tmp_path / "broken").unlink()
        await queue.produce("second")
        await until(lambda: noted("done") == ["first", "second"])


@pytest.mark.long
async def test_a_failed_import_at_the_start_is_shown_once_for_all_processes(nodes, worker, tmp_path):
    (tmp_path / "broken").touch()
    async with worker(await HttpQueue(nodes).create(), processes=3) as process:
        assert (await ended(process, 1)).count("OSError: no database") == 1


@pytest.mark.long
async def test_a_process_with_a_job_that_hangs_is_replaced_after_its_other_jobs(nodes, worker, noted, tmp_path):
    settings = {"share_retry_delays_ms": 3_600_000, "share_record_lock_duration_ms": 3000}
    queue = await HttpQueue(nodes).create("hang", **settings)
    async with worker(queue, concurrency=2, time_limit_s=6) as process:
        await said(process, "longer than the time limit")
        await queue.produce("hold", "fine")
        await said(process, "is replaced, and killed after its other jobs")
        await queue.described(acquired_count=2)
        (tmp_path / "go").touch()
        await queue.described(lag=1, delayed_count=1)
        old, same, new = noted("pids")
        assert (old, is_running(old), is_running(noted("children")[0])) == (same, False, False)
    assert noted("done") == ["hold", "fine"]
    assert old != new


@pytest.mark.long
async def test_the_time_limit_ends_a_job_that_holds_the_gil_and_its_lock_lasts_until_then(nodes, worker, noted):
    settings = {"share_retry_delays_ms": 3_600_000, "share_record_lock_duration_ms": 2000}
    queue = await HttpQueue(nodes).create("regex", **settings)
    async with worker(queue, concurrency=2, time_limit_s=1):
        await until(lambda: noted("children"))
        await queue.produce("x" * 900_000)  # more than the socket to the process holds
        await queue.described(delayed_count=2, acquired_count=0)
        assert [*map(is_running, noted("pids"))] == [False]


@pytest.mark.long
async def test_the_replacement_takes_the_free_slots_while_a_process_with_a_job_that_hangs_ends(nodes, worker, noted):
    queue = await HttpQueue(nodes).create("hang", share_retry_delays_ms=3_600_000)
    async with worker(queue, concurrency=3, time_limit_s=10) as process:
        await said(process, "longer than the time limit")
        await queue.produce("hold")
        await said(process, "is replaced")
        await queue.produce("hold", "hold")
        await until(lambda: len(noted("pids")) > 2)
        old, same, new = noted("pids")
        assert old == same
        assert is_running(old)
        assert old != new
        assert (await queue.described())["acquired_count"] == 3


async def test_a_process_is_replaced_after_its_number_of_jobs_without_waiting_for_them(nodes, worker, noted, tmp_path):
    queue = await HttpQueue(nodes).create("hold", "a", "b", "hold", "hold")
    async with worker(queue, concurrency=2, jobs_max=3, drain=True) as process:
        await until(lambda: len(noted("pids")) > 3)
        await queue.described(acquired_count=2, waiting_count=1)
        (tmp_path / "go").touch()
        await said(process, "is ready for jobs")
        assert await ended(process) == ""
    assert sorted(map(noted("pids").count, noted("exits"))) == [2, 3]


@pytest.mark.ci
async def test_with_one_slot_a_blocking_function_runs_in_the_main_thread_also_after_a_coroutine(nodes, worker, noted):
    queue = await HttpQueue(nodes).create("a", "async", "b", "async", share_delivery_count_limit=1)
    async with worker(queue, "needs_main_thread", drain=True) as process:
        await said(process, "is ready for jobs")
        assert await ended(process) == ""
    assert (noted("done"), len(noted("loops")), len(set(noted("loops")))) == (["a", "b"], 2, 1)


@pytest.mark.ci
async def test_the_children_of_a_job_end_at_sigterm(nodes, worker, noted):
    async with worker(await HttpQueue(nodes).create("a"), "forks", drain=True) as process:
        await ended(process)
    assert noted("done") == [str(-signal.SIGTERM), "True"]


@pytest.mark.long
@pytest.mark.parametrize("work", ["thread", "child"])
async def test_a_cancelled_coroutine_is_not_retried_beside_its_thread_or_child(nodes, worker, noted, work):
    queue = await HttpQueue(nodes).create(work, share_retry_delays_ms=0)
    async with worker(queue, "leaves_work_behind", drain=True, time_limit_s=2) as process:
        await until(lambda: noted("states"))
        assert noted("states") == ["False"]
        await ended(process)


@pytest.mark.long
async def test_a_blocking_function_under_gevent_sees_no_event_loop(nodes, worker, noted, tmp_path):
    """Its greenlets share the main thread, and Django refuses every query in a thread that runs an event loop."""
    pytest.importorskip("gevent")
    check = "def check(job):\n    asyncio.run(asyncio.sleep(0))\n    run(job)\n"
    (tmp_path / "app.py").write_text(f"from gevent import monkey\nmonkey.patch_all()\n{APPLICATION}\n{check}")
    queue = await HttpQueue(nodes).create("a", "b", share_delivery_count_limit=1)
    async with worker(queue, "check") as process:
        await queue.described(lag=0)
        assert noted("done") == ["a", "b"]
        os.kill(int(noted("pids")[0]), signal.SIGTERM)
        await until(lambda: noted("exits"))
        process.terminate()
        await ended(process)


@pytest.mark.ci
async def test_an_async_function_behind_a_plain_decorator_runs_on_one_loop_and_is_cancelled(nodes, worker, noted):
    queue = await HttpQueue(nodes).create("hang", "fine", share_delivery_count_limit=1)
    async with worker(queue, "hidden_async", drain=True, time_limit_s=1) as process:
        assert "is replaced" not in await ended(process)
    assert ([*await reasons(queue, 1)], len(noted("loops")), len(set(noted("loops")))) == ([0], 2, 1)


@pytest.mark.ci
async def test_a_generator_behind_a_decorator_is_an_error_and_no_job_is_accepted(nodes, worker):
    queue = await HttpQueue(nodes).create("a", "b")
    async with worker(queue, "hidden_generator", drain=True) as process:
        assert "must not yield" in await ended(process, 1)
    assert deliveries(await queue.acquire()) == [("a", 2), ("b", 1)]
