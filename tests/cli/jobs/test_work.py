"""`kraft work` as a process of its own, with real commands, against real nodes."""

import asyncio
import contextlib
import json
import os
import signal
import sys
from pathlib import Path

import pytest
import pytest_asyncio

from broker.shares import leader as share_leader
from broker.shares.calls import Acquisition
from tests.api.http.queues import HttpQueue, deliveries
from tests.api.http.real_groups import group_cluster
from tests.faults.harness import Cluster
from tests.faults.rolling_restarts import ask
from tests.waiting import until
from wire.record_batch import build_batch

pytestmark = pytest.mark.asyncio(loop_scope="module")
HOLD = "echo $$ >> pids; while [ ! -e go ]; do sleep 0.05; done; cat >> done"


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def nodes(tmp_path_factory):
    async with group_cluster(tmp_path_factory.mktemp("work"), size=1) as api:
        yield api


def worker(queue, *more):
    return work(queue.name, f"127.0.0.1:{queue.api.cluster.nodes[0].http.port}", *more)


@contextlib.asynccontextmanager
async def work(name, servers, folder, script, *options):
    process = await asyncio.create_subprocess_exec(
        Path(sys.executable).with_name("kraft"),
        *("work", name, "-g", name, "-b", servers, *options, "--", "sh", "-c", script),
        cwd=folder,
        env={name: value for name, value in os.environ.items() if not name.startswith("KRAFT_")},
        stderr=asyncio.subprocess.PIPE,
    )
    try:
        yield process
    finally:
        if process.returncode is None:
            process.kill()
        await process.communicate()


async def ended(process, code=0):
    errors = (await asyncio.wait_for(process.communicate(), 60))[1].decode()
    assert code == process.returncode, errors
    return errors


def lines(path):
    return path.read_text().splitlines() if path.exists() else []


def threads_of(pid):
    return {int(one.name) for one in Path(f"/proc/{pid}/task").iterdir()}


def is_running(pid):
    with contextlib.suppress(FileNotFoundError, ProcessLookupError):
        return Path(f"/proc/{pid}/stat").read_text().rpartition(") ")[2][0] != "Z"
    return False


async def test_the_exit_code_decides_and_drain_waits_for_every_retry(nodes, tmp_path):
    queue = await HttpQueue(nodes).create(
        "fine", "flaky", "bad", "broken", share_retry_delays_ms="50", share_delivery_count_limit=3
    )
    replica = nodes.cluster.leader(queue.topic).node.replica(queue.topic.topic_id, 0)
    replica.append_now(build_batch([(b"k", b"facts", [("h", b"1")], 1)]), acks=1)
    script = """job=$(cat); echo "$job $KRAFT_DELIVERY_COUNT" >> runs
    case $job$KRAFT_DELIVERY_COUNT in
        flaky1|broken?) exit 1;;
        bad?) exit 65;;
        facts?) echo "$KRAFT_TOPIC $KRAFT_PARTITION $KRAFT_OFFSET $KRAFT_KEY $KRAFT_HEADERS" > facts;;
    esac"""
    async with worker(queue, tmp_path, script, "-j", "3", "--drain") as process:
        errors = await ended(process)
    runs = ["bad 1", "broken 1", "broken 2", "broken 3", "facts 1", "fine 1", "flaky 1", "flaky 2"]
    assert runs == sorted(lines(tmp_path / "runs"))
    assert ["bad", "broken"] == await nodes.values(f"dlq.{queue.name}")
    *facts, headers = lines(tmp_path / "facts")[0].split(" ", 4)
    assert [queue.name, "0", "4", "k"] == facts
    assert "h" in json.dumps(json.loads(headers))
    assert (3, 2) == (errors.count("it will run again"), errors.count("given up"))


@pytest.mark.parametrize("thread", ["main", "other"])
async def test_a_signal_lets_the_running_job_finish_and_takes_no_other(nodes, tmp_path, thread):
    queue = await HttpQueue(nodes).create("first", "second")
    async with worker(queue, tmp_path, HOLD) as process:
        await until(lambda: lines(tmp_path / "pids"))
        others = threads_of(process.pid) - {process.pid}
        os.kill(process.pid if thread == "main" else min(others), signal.SIGTERM)  # Linux prefers the named thread
        assert b"waiting for 1 running job" in await process.stderr.readline()
        (tmp_path / "go").touch()
        await ended(process)
    assert ["first"] == lines(tmp_path / "done")
    assert [("second", 1)] == deliveries(await queue.acquire())


async def test_a_busy_worker_goes_on_when_another_has_taken_the_last_delivery(nodes, tmp_path, monkeypatch):
    queue = await HttpQueue(nodes).create("last", "long", share_delivery_count_limit=2)
    held, refusals = await queue.acquire(1), []
    monkeypatch.setattr(
        share_leader, "Acquisition", lambda jobs, waits: refusals.append(waits) or Acquisition(jobs, waits)
    )
    async with worker(queue, tmp_path, HOLD, "-j", "2"):
        await until(lambda: lines(tmp_path / "pids"))
        await queue.acknowledge("release", held, delay_ms=0)
        await until(lambda: any(refusals))
        assert [("last", 2)] == deliveries(await queue.acquire())
        await queue.produce("next")
        await until(lambda: len(lines(tmp_path / "pids")) == 2)


async def test_a_killed_worker_takes_all_processes_along_and_the_job_comes_again(nodes, tmp_path):
    queue = await HttpQueue(nodes).create("job", share_record_lock_duration_ms=1000)
    async with worker(queue, tmp_path, f"timeout 60 sh -c '{HOLD}' & setsid sh -c '{HOLD}' & {HOLD}") as process:
        await until(lambda: len(lines(tmp_path / "pids")) == 3)
        process.kill()
        await until(lambda: not any(map(is_running, lines(tmp_path / "pids"))))
    assert [("job", 2)] == deliveries(await queue.acquire(timeout=60_000))


async def test_the_children_of_a_failed_job_have_ended_before_its_next_delivery(nodes, tmp_path):
    queue = await HttpQueue(nodes).create("job", share_retry_delays_ms="0")
    script = """if [ $KRAFT_DELIVERY_COUNT = 1 ]; then
        timeout 60 sh -c 'trap "sleep 0.3; echo cleaned >> log; exit" TERM; touch ready; sleep 60 & wait' &
        while [ ! -e ready ]; do sleep 0.05; done; exit 1
    fi; echo again >> log"""
    async with worker(queue, tmp_path, script, "--drain") as process:
        await ended(process)
    assert ["cleaned", "again"] == lines(tmp_path / "log")


async def test_a_worker_says_at_its_start_that_last_deliveries_run_alone(nodes, tmp_path):
    queue = await HttpQueue(nodes).create(share_delivery_count_limit=1)
    async with worker(queue, tmp_path, "true", "-j", "4", "--drain") as process:
        assert 1 == (await ended(process)).count("-j 4 runs one job at a time")


@pytest.mark.long
async def test_a_job_that_kills_its_worker_ends_alone_in_the_dead_letters(nodes, tmp_path):
    settings = {"share_record_lock_duration_ms": 1000, "share_delivery_count_limit": 3}
    queue = await HttpQueue(nodes).create("a", "poison", "b", "c", **settings)
    script = "job=$(cat); [ $job != poison ] || { sleep 0.1; kill -s KILL $PPID; }; sleep 0.5; echo $job >> done"
    codes = []
    while 0 not in codes:
        async with worker(queue, tmp_path, script, "-j", "4", "--drain") as process:
            codes.append(await process.wait())
    assert [*[-signal.SIGKILL] * 3, 0] == codes
    assert ["poison"] == await nodes.values(f"dlq.{queue.name}")
    assert {*"abc"} == set(lines(tmp_path / "done"))


@pytest.mark.long
async def test_a_job_longer_than_its_lock_runs_once_while_every_node_restarts(tmp_path):
    """With real processes, which keep their ports."""
    with contextlib.closing(Cluster(tmp_path / "cluster", 3)) as cluster:
        cluster.kraft("topic", "create", "t", "-p", "1")
        cluster.kraft("group", "config", "t", "-c", "share.record.lock.duration.ms=6000")
        ask(cluster[1], "POST", "/topics/t/records", {"value": {"type": "STRING", "data": "long"}})
        async with work("t", cluster.servers, tmp_path, HOLD, "-j", "2", "--drain") as process:
            await until(lambda: lines(tmp_path / "pids"))
            for node in cluster.nodes.values():
                node.signal(signal.SIGTERM)
                await until(lambda node=node: not node.is_running())
                await asyncio.sleep(2)  # sleeps: together longer than the lock
                node.start()
                cluster.wait_ready()
                cluster.wait_well("t", 1)
            (tmp_path / "go").touch()
            await ended(process)
    assert (1, ["long"]) == (len(lines(tmp_path / "pids")), lines(tmp_path / "done"))


async def test_a_letter_has_exit_code_and_last_error_and_one_command_tries_it_again(nodes, tmp_path):
    queue = await HttpQueue(nodes).create("a")
    script = r"printf 'first\n\033[2Jno mailbox\n\n' >&2; exit 65"
    async with worker(queue, tmp_path, script, "--drain") as process:
        assert "first\n\x1b[2Jno mailbox\n" in await ended(process)

    async def retry(*arguments):
        command = Path(sys.executable).with_name("kraft"), "group", "retry", queue.name, *arguments
        server = f"127.0.0.1:{nodes.cluster.nodes[0].http.port}"
        process = await asyncio.create_subprocess_exec(*command, "-b", server, stdout=asyncio.subprocess.PIPE)
        return (await process.communicate())[0].decode(), process.returncode

    assert r"exit code 65: \x1b[2Jno mailbox" in (await retry("--dry-run"))[0]
    assert ("", 0) == await retry("0")
    assert [("a", 1)] == deliveries(await queue.acquire())


async def test_a_worker_warns_if_its_group_has_no_dead_letters(nodes, tmp_path):
    queue = await HttpQueue(nodes).create(errors_deadletterqueue_topic_name="")
    async with worker(queue, tmp_path, "true") as process:
        assert b"has no dead letters" in await asyncio.wait_for(process.stderr.readline(), 60)


async def test_a_worker_warns_if_it_reads_the_dead_letters_of_its_own_group(nodes, tmp_path):
    queue = HttpQueue(nodes)
    queue.name = f"dlq.{queue.name}"
    await queue.create(errors_deadletterqueue_topic_name=queue.name)
    async with worker(queue, tmp_path, "true") as process:
        assert b"own dead letters" in await asyncio.wait_for(process.stderr.readline(), 60)
