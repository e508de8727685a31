"""What only commands do under `kraft work`. `test_every_worker.py` has what all kinds of workers have in common."""

import asyncio
import json
import os
import signal
import socket

import pytest
import pytest_asyncio

from cli.client.bootstrap import Server
from cli.client.http_client import HttpClient
from cli.jobs.worker_sessions import WorkerSession, access_of
from kraft_log.core.access.addresses import parse_server
from kraft_log.core.blocking_runtime import run
from kraft_log.core.session import CALLS
from tests.api.http.queues import HttpQueue, deliveries
from tests.api.http.real_groups import group_cluster
from tests.cli.jobs.workers import KRAFT, ended, is_running, lines, said, worker_of
from tests.waiting import until
from wire.record_batch import build_batch

pytestmark = pytest.mark.asyncio(loop_scope="module")
HOLD = "echo $$ >> pids; while [ ! -e go ]; do sleep 0.05; done; cat >> done"


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def nodes(tmp_path_factory):
    async with group_cluster(tmp_path_factory.mktemp("work"), size=1) as api:
        yield api


def worker(queue, folder, script, **options):
    return worker_of(queue, ["--", "sh", "-c", script], folder, **options)


async def test_a_command_gets_the_whole_record(nodes, tmp_path):
    queue = await HttpQueue(nodes).create()
    replica = nodes.cluster.leader(queue.topic).node.replica(queue.topic.topic_id, 0)
    replica.append_now(build_batch([(b"k", b"v", [("h", b"1")], 1_700_000_000_123)]), acks=1)
    script = (
        'echo "$(cat) $KRAFT_TOPIC $KRAFT_PARTITION $KRAFT_OFFSET $KRAFT_TIMESTAMP $KRAFT_KEY $KRAFT_HEADERS" >facts'
    )
    async with worker(queue, tmp_path, script, drain=True) as process:
        await ended(process)
    *facts, headers = lines(tmp_path / "facts")[0].split(" ", 6)
    assert ["v", queue.name, "0", "0", "1700000000123", "k"] == facts
    assert [{"name": "h", "value": "1"}] == json.loads(headers)


async def test_a_command_at_its_time_limit_ends_with_its_children_and_fails_even_with_exit_code_0(nodes, tmp_path):
    queue = await HttpQueue(nodes).create("job", share_delivery_count_limit=1)
    script = f"trap 'exit 0' TERM; setsid sh -c '{HOLD}' & wait"
    async with worker(queue, tmp_path, script, drain=True, time_limit_s=1) as process:
        await ended(process)
    assert [False] == [*map(is_running, lines(tmp_path / "pids"))]
    assert ["job"] == await nodes.values(f"dlq.{queue.name}")


async def test_a_command_that_gets_sigterm_together_with_its_worker_keeps_its_delivery(nodes, tmp_path):
    """That is how systemd stops a service by default."""
    queue = await HttpQueue(nodes).create("job", share_delivery_count_limit=1)
    async with worker(queue, tmp_path, HOLD) as process:
        await until(lambda: lines(tmp_path / "pids"))
        process.terminate()
        os.kill(int(lines(tmp_path / "pids")[0]), signal.SIGTERM)
        await ended(process)
    assert [("job", 1)] == deliveries(await queue.acquire())


async def test_a_killed_worker_takes_all_processes_along_and_the_job_comes_again(nodes, tmp_path):
    queue = await HttpQueue(nodes).create("job", share_record_lock_duration_ms=1000)
    async with worker(queue, tmp_path, f"timeout 60 sh -c '{HOLD}' & setsid sh -c '{HOLD}' & {HOLD}") as process:
        await until(lambda: len(lines(tmp_path / "pids")) == 3)
        process.kill()
        await until(lambda: not any(map(is_running, lines(tmp_path / "pids"))))
    assert [("job", 2)] == deliveries(await queue.acquire(timeout=60_000))


@pytest.mark.long
@pytest.mark.ci
async def test_the_children_of_a_failed_job_have_ended_before_its_next_delivery(nodes, tmp_path):
    queue = await HttpQueue(nodes).create("job", share_retry_delays_ms="0")
    script = """if [ $KRAFT_DELIVERY_COUNT = 1 ]; then
        timeout 60 sh -c 'trap "sleep 0.3; echo cleaned >> log; exit" TERM; touch ready; sleep 60 & wait' &
        while [ ! -e ready ]; do sleep 0.05; done; exit 1
    fi; echo again >> log"""
    async with worker(queue, tmp_path, script, drain=True) as process:
        await ended(process)
    assert ["cleaned", "again"] == lines(tmp_path / "log")


async def test_a_letter_has_exit_code_and_last_error_and_one_command_tries_it_again(nodes, tmp_path):
    queue = await HttpQueue(nodes).create("a")
    script = r"printf 'first\n\033[2Jno mailbox\n\n' >&2; exit 65"
    async with worker(queue, tmp_path, script, drain=True) as process:
        assert "first\n\x1b[2Jno mailbox\n" in await ended(process)

    async def retry(*arguments):
        command = KRAFT, "group", "retry", queue.name, *arguments
        server = f"127.0.0.1:{nodes.cluster.nodes[0].http.port}"
        process = await asyncio.create_subprocess_exec(*command, "-b", server, stdout=asyncio.subprocess.PIPE)
        return (await process.communicate())[0].decode(), process.returncode

    assert r"exit code 65: \x1b[2Jno mailbox" in (await retry("--dry-run"))[0]
    assert ("", 0) == await retry("0")
    assert [("a", 1)] == deliveries(await queue.acquire())


async def test_two_signals_within_a_moment_let_the_job_finish(nodes, tmp_path):
    queue = await HttpQueue(nodes).create("job")
    async with worker(queue, tmp_path, HOLD) as process:
        await until(lambda: lines(tmp_path / "pids"))
        process.send_signal(signal.SIGINT)  # the kernel might join two equal signals
        process.terminate()
        await said(process, "waiting for 1 running job")
        (tmp_path / "go").touch()
        await process.wait()
    assert ["job"] == lines(tmp_path / "done")


async def test_no_request_waits_for_an_advertised_address_that_does_not_answer(nodes):
    client = HttpClient([Server("http", "127.0.0.1", nodes.cluster.nodes[0].http.port)])
    with socket.create_server(("127.0.0.1", 0)) as silent:
        advertised = [parse_server(f"127.0.0.1:{silent.getsockname()[1]}")]
        session = WorkerSession(access_of(client, nodes.cluster.cluster_id, 60)._replace(advertised=advertised))
        session.change_node()  # as after a failure at the load balancer
        await asyncio.to_thread(run, session.ask(CALLS.list_clusters()))
        silent.settimeout(60)
        with silent.accept()[0] as question:
            question.recv(2**16)
            with pytest.raises(BlockingIOError):  # the worker has its answer, and has not given this address up yet
                question.recv(1, socket.MSG_DONTWAIT)
        run(session.runtime.close())


async def test_a_worker_goes_on_at_an_advertised_address_that_answers(nodes):
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        access = access_of(HttpClient([Server("http", *closed.getsockname())]), nodes.cluster.cluster_id, 60)
        node = parse_server(f"127.0.0.1:{nodes.cluster.nodes[0].http.port}")
        session = WorkerSession(access._replace(advertised=[node]))
        assert (await asyncio.to_thread(run, session.ask(CALLS.list_clusters(), patient=True)))["data"]
        run(session.runtime.close())
