"""What only commands do under `kraft work`. `test_every_worker.py` has what all kinds of workers have in common."""

import asyncio
import json
import os
import signal
import socket
import subprocess
from pathlib import Path

import pytest
import pytest_asyncio

from cli.client.bootstrap import Server
from cli.client.http_client import HttpClient
from cli.jobs.worker_sessions import WorkerSession, access_of
from kraft_log.core.access.addresses import parse_server
from kraft_log.core.requests.session import CALLS
from kraft_log.core.runtimes.blocking_runtime import run
from tests.api.http.harness.queues import HttpQueue, deliveries
from tests.api.http.harness.real_groups import group_cluster
from tests.cli.jobs.workers import KINDS, KRAFT, ended, is_running, lines, said, worker_of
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
    assert facts == ["v", queue.name, "0", "0", "1700000000123", "k"]
    assert json.loads(headers) == [{"name": "h", "value": "1"}]


@pytest.mark.ci
async def test_a_command_at_its_time_limit_ends_with_its_children_and_fails_even_with_exit_code_0(nodes, tmp_path):
    queue = await HttpQueue(nodes).create("job", share_delivery_count_limit=1)
    script = f"trap 'exit 0' TERM; setsid sh -c '{HOLD}' & wait"
    async with worker(queue, tmp_path, script, drain=True, time_limit_s=1) as process:
        await ended(process)
    assert [*map(is_running, lines(tmp_path / "pids"))] == [False]
    assert await nodes.values(f"dlq.{queue.name}") == ["job"]


@pytest.mark.ci
async def test_a_command_that_gets_sigterm_together_with_its_worker_keeps_its_delivery(nodes, tmp_path):
    """That is how systemd stops a service by default."""
    queue = await HttpQueue(nodes).create("job", share_delivery_count_limit=1)
    async with worker(queue, tmp_path, HOLD) as process:
        await until(lambda: lines(tmp_path / "pids"))
        process.terminate()
        os.kill(int(lines(tmp_path / "pids")[0]), signal.SIGTERM)
        await ended(process)
    assert deliveries(await queue.acquire()) == [("job", 1)]


@pytest.mark.ci
async def test_a_killed_worker_takes_all_processes_along_and_the_job_comes_again(nodes, tmp_path):
    queue = await HttpQueue(nodes).create("job", share_record_lock_duration_ms=1000)
    async with worker(queue, tmp_path, f"timeout 60 sh -c '{HOLD}' & setsid sh -c '{HOLD}' & {HOLD}") as process:
        await until(lambda: len(lines(tmp_path / "pids")) == 3)
        process.kill()
        await until(lambda: not any(map(is_running, lines(tmp_path / "pids"))))
    assert deliveries(await queue.acquire(timeout=60_000)) == [("job", 2)]


@pytest.mark.ci
async def test_the_children_of_a_failed_job_have_ended_before_its_next_delivery(nodes, tmp_path):
    queue = await HttpQueue(nodes).create("job", share_retry_delays_ms="0")
    script = """if [ $KRAFT_DELIVERY_COUNT = 1 ]; then
        timeout 60 sh -c 'trap "sleep 0.3; echo cleaned >> log; exit" TERM; touch ready; sleep 60 & wait' &
        while [ ! -e ready ]; do sleep 0.05; done; exit 1
    fi; echo again >> log"""
    async with worker(queue, tmp_path, script, drain=True) as process:
        await ended(process)
    assert lines(tmp_path / "log") == ["cleaned", "again"]


@pytest.mark.ci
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
    assert await retry("0") == ("", 0)
    assert deliveries(await queue.acquire()) == [("a", 1)]


@pytest.mark.ci
async def test_two_signals_within_a_moment_let_the_job_finish(nodes, tmp_path):
    queue = await HttpQueue(nodes).create("job")
    async with worker(queue, tmp_path, HOLD) as process:
        await until(lambda: lines(tmp_path / "pids"))
        process.send_signal(signal.SIGINT)  # the kernel might join two equal signals
        process.terminate()
        await said(process, "waiting for 1 running job")
        (tmp_path / "go").touch()
        await process.wait()
    assert lines(tmp_path / "done") == ["job"]


@pytest.mark.ci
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


@pytest.fixture
def closed_pipe():
    reading, writing = os.pipe()
    os.close(reading)
    yield writing
    os.close(writing)


@pytest.mark.ci
async def test_a_job_that_fails_at_a_closed_output_is_given_back_and_stops_the_worker(nodes, tmp_path, closed_pipe):
    queue = await HttpQueue(nodes).create("silent", "loud", "next", share_delivery_count_limit=1)
    script = 'job=$(cat); echo $job >> log; [ $job = silent ] || echo "$job"'
    async with worker(queue, tmp_path, script, stdout=closed_pipe) as process:
        assert "output is closed" in await ended(process, 1)
    assert lines(tmp_path / "log") == ["silent", "loud"]
    await queue.described(lag=2, dead_count=0)
    assert deliveries(await queue.acquire(1)) == [("loud", 1)]


@pytest.mark.long
@pytest.mark.parametrize("stream", ["stdout", "stderr"])
async def test_a_function_that_prints_to_a_closed_output_keeps_its_delivery(nodes, tmp_path, closed_pipe, stream):
    queue = await HttpQueue(nodes).create("loud", share_delivery_count_limit=1)
    (tmp_path / "loud.py").write_text(f"import sys\ndef run(job): print(job.text, file=sys.{stream}, flush=True)")
    launcher = ["sh", "-c", 'exec "$@" 2>&1 >/dev/null', "sh"] if stream == "stderr" else []
    async with worker_of(queue, ["--call", "loud:run"], tmp_path, launcher=launcher, stdout=closed_pipe) as process:
        await ended(process, 1)
    assert deliveries(await queue.acquire()) == [("loud", 1)]


@pytest.mark.long
@pytest.mark.parametrize("kind", ["command", "call"])
async def test_sighup_lets_the_running_job_finish(nodes, tmp_path, kind):
    queue = await HttpQueue(nodes).create("hold", "fine")
    async with worker_of(queue, KINDS[kind], tmp_path, launcher=["env", "--default-signal=HUP"]) as process:
        await until(lambda: lines(tmp_path / "log"))
        process.send_signal(signal.SIGHUP)
        await said(process, "waiting for 1 running job")
        (tmp_path / "go").touch()
        await ended(process)
    assert lines(tmp_path / "log") == ["begin hold 1", "done hold 1"]


@pytest.mark.long
async def test_a_worker_under_nohup_ignores_sighup(nodes, tmp_path):
    queue = await HttpQueue(nodes).create("hangs up", "next")
    script = "cat >> done; echo >> done; kill -s HUP $PPID; sleep 0.3"
    async with worker(queue, tmp_path, script, launcher=["nohup"], stdout=subprocess.DEVNULL, drain=True) as process:
        await ended(process)
    assert lines(tmp_path / "done") == ["hangs up", "next"]


def children_of(pid):
    tasks = Path(f"/proc/{pid}/task").iterdir()
    return [int(child) for task in tasks for child in (task / "children").read_text().split()]


@pytest.mark.long
async def test_a_containers_first_process_reaps_orphans_and_passes_signals_on(nodes, tmp_path):
    launcher = ["unshare", "--user", "--map-root-user", "--pid", "--fork", "--kill-child", "--mount-proc"]
    if (await asyncio.to_thread(subprocess.run, ["env", *launcher, "true"], check=False)).returncode:
        pytest.skip("it needs a user who may make namespaces with unshare")
    queue = await HttpQueue(nodes).create("job")
    # The orphan writes its pid as the container sees it, and a zombie still has its folder in /proc.
    script = f"(true & echo $! > orphan); while [ -e /proc/$(cat orphan) ]; do sleep 0.05; done; {HOLD}"
    async with worker(queue, tmp_path, script, launcher=launcher) as process:
        await until(lambda: lines(tmp_path / "pids"))
        os.kill(children_of(process.pid)[0], signal.SIGTERM)
        await said(process, "waiting for 1 running job")
        (tmp_path / "go").touch()
        await ended(process)
    assert lines(tmp_path / "done") == ["job"]
