"""Rare events leave no wrong answer, no lock that is renewed for ever, and no login at the wrong server."""

import asyncio
import gc
import http.server
import socket
import subprocess
import sys
import threading
import time
import weakref
from concurrent.futures import ThreadPoolExecutor

import pytest

from cli.client.bootstrap import Server
from cli.client.http_client import HttpClient
from cli.client.login import Login, ServerAccess
from cli.jobs.worker_sessions import access_of
from kraft_log import AsyncClient, Client, OutcomeUnknown, Unavailable
from kraft_log.core.protocol.calls import Call
from kraft_log.core.protocol.retries import Attempts, NoAnswerError
from kraft_log.core.runtimes.blocking_runtime import BlockingRuntime, JobThreads
from tests.python.harness.both_clients import values

BROKEN = NoAnswerError("b", "broken", is_sent=True)
FORKING_IN_A_BATCH = """
import os, signal, sys
from kraft_log import Client
servers, topic = sys.argv[1:]
with Client(servers) as kraft, kraft.consume(topic, group=topic) as records:
    with kraft.atomic(commit=records) as batch:
        batch.send(topic, next(records).text + "b")
        if (child := os.fork()) == 0:
            signal.alarm(10)
            sys.exit(0)  # leaves all blocks
        assert os.waitpid(child, 0)[1] == 0
    assert batch.is_written
"""


# ---- sends


async def test_a_send_does_not_overtake_one_that_waits_for_the_topics_size(kraft_cluster, topic):
    async with AsyncClient(kraft_cluster.http_servers) as kraft:
        first = asyncio.create_task(kraft.send(topic, "a", key="k"))
        for _ in range(3):  # until its look-up is on the way
            await asyncio.sleep(0)
        kraft._parts.session._sizes[topic] = 1, time.monotonic()  # as the look-up of a reader does
        second = await kraft.send(topic, "b", key="k")
        assert ((await first).offset, second.offset) == (0, 1)


async def test_sends_that_wait_for_the_topics_size_count_against_the_memory(monkeypatch):
    monkeypatch.setattr("kraft_log.core.producing.producer.WAITING_BYTES_MAX", 2**20)
    monkeypatch.setattr("kraft_log.core.producing.producer.STALLED_S", -1)
    with socket.create_server(("127.0.0.1", 0)) as silent:
        async with AsyncClient(f"127.0.0.1:{silent.getsockname()[1]}", timeout_s=0.2) as kraft:
            errors = await asyncio.gather(*(kraft.send("t", bytes(600_000)) for _ in range(3)), return_exceptions=True)
    assert ["already waiting for the cluster" in str(error) for error in errors] == [False, False, True]


async def test_no_task_factory_gets_the_clients_tasks(kraft_cluster, topic):
    """An eager factory would run a collector's first step inside `add`, before the write is queued."""
    names = []

    def factory(loop, work, **keywords):
        names.append(work.__qualname__)
        return asyncio.Task(work, loop=loop, **keywords)

    asyncio.get_running_loop().set_task_factory(factory)
    async with AsyncClient(kraft_cluster.http_servers) as kraft:
        await kraft.send(topic, "a")
    assert not [name for name in names if name.startswith(("Dispatcher.", "Background."))]


def test_a_failing_token_does_not_hide_that_a_record_may_be_written(connect, proxy, topic, monkeypatch):
    async def authorization(*_):
        if any("/records" in request for request in proxy.requests):
            raise ConnectionError("the issuer of tokens is away")

    monkeypatch.setattr("kraft_log.core.access.settings.Settings.authorization", authorization)
    proxy.losses.append("/records")
    with pytest.raises(OutcomeUnknown, match="ConnectionError"):
        connect(proxy.address, timeout_s=2).send(topic, "a")


def test_a_send_that_gets_no_thread_is_not_written_later(kraft_client, topic, monkeypatch):
    def refuse(runtime, work):
        work.close()
        raise RuntimeError("can't start new thread")

    kraft_client._parts.session._sizes[topic] = 1, time.monotonic() + 600
    with monkeypatch.context() as patch:
        patch.setattr(BlockingRuntime, "spawn", refuse)
        with pytest.raises(RuntimeError, match="new thread"):
            kraft_client.send(topic, "never")
    kraft_client.send(topic, "a")
    assert values(kraft_client.read(topic)) == ["a"]


@pytest.mark.ci
def test_a_forked_child_leaves_a_batch_to_its_parent(kraft_client, kraft_cluster, topic):
    kraft_client.send(topic, "a")
    subprocess.run([sys.executable, "-c", FORKING_IN_A_BATCH, kraft_cluster.http_servers, topic], check=True)
    assert values(kraft_client.read(topic)) == ["a", "ab"]


@pytest.mark.ci
def test_an_async_client_forgets_event_loops_that_are_closed():
    kraft = AsyncClient("127.0.0.1:1")

    async def use():
        kraft.read("t")
        return weakref.ref(asyncio.get_running_loop())

    first_loop = asyncio.run(use())
    asyncio.run(use())
    gc.collect()
    assert first_loop() is None


# ---- reads


def test_a_read_goes_on_after_an_error_and_does_not_seem_to_be_at_its_end(kraft, topic, monkeypatch):
    async def fail(*_, **__):
        raise Unavailable("the cluster is away")

    kraft.send_many(topic, list("ab"))
    records = kraft.read(topic)
    with monkeypatch.context() as patch:
        patch.setattr("kraft_log.core.requests.session.Session.request", fail)
        with pytest.raises(Unavailable):
            next(records)
    assert values(records) == ["a", "b"]


@pytest.mark.sampled(1)
def test_the_method_of_a_stream_ends_although_records_keep_coming(kraft, kraft_client, topic):
    has_ended = threading.Event()

    def keep_sending():
        while not has_ended.wait(0.02):
            kraft_client.send(topic, "a")

    sender = threading.Thread(target=keep_sending)
    sender.start()
    try:
        with pytest.raises(Unavailable, match="timed out"):
            kraft.api.using(timeout_s=0.4).stream_partition_records(topic, 0)
        for _ in range(2):  # the connection serves the next request too
            assert b'"a"' in kraft.api.stream_partition_records(topic, 0, offset="earliest", max_records=1)
    finally:
        has_ended.set()
        sender.join()


# ---- the rules for retries


def test_a_long_poll_that_breaks_after_the_timeout_goes_to_another_node():
    attempts = Attempts(Call("GET", "/", wait_s=120), {}, servers_count=2, timeout_s=30, now_s=0)
    assert attempts.on_silence(BROKEN, 100).changes_node
    assert attempts.answer_s(100) > 120
    with pytest.raises(Unavailable):
        attempts.on_silence(BROKEN, 151)


def test_a_bad_certificate_of_one_node_does_not_hide_the_lost_answer_of_another():
    write = Call("POST", "/", is_write=True, is_repeatable=False)
    attempts = Attempts(write, {}, servers_count=2, timeout_s=30, now_s=0)
    attempts.on_silence(NoAnswerError("a", "expired", is_sent=False, is_final=True), 1)
    with pytest.raises(OutcomeUnknown, match="may have carried out"):
        attempts.on_silence(BROKEN, 2)


def test_after_a_timeout_no_other_connection_to_the_frozen_node_is_used(connect, monkeypatch):
    """A load balancer for TCP keeps each connection with its node. Here a connection freezes after its first answer."""
    together, swallowed = threading.Barrier(3), []

    class Freezing(http.server.BaseHTTPRequestHandler):
        protocol_version, is_frozen = "HTTP/1.1", False

        def do_GET(self):
            if self.is_frozen:
                swallowed.append(self.path)
                return
            if not swallowed:
                together.wait(30)
            self.is_frozen = True
            self.wfile.write(b'HTTP/1.1 200 OK\r\nContent-Length: 15\r\n\r\n{"status":"up"}')

    monkeypatch.setattr("kraft_log.core.access.settings.BaseClient._finds_nodes", False)
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Freezing) as server, ThreadPoolExecutor(4) as threads:
        threads.submit(server.serve_forever, 0.01)
        try:
            api = connect(f"127.0.0.1:{server.server_port}").api
            list(threads.map(lambda _: api.using(attempt_s=30).get_liveness(), range(3)))
            monkeypatch.setattr("kraft_log.core.protocol.retries.CONNECT_S", 0.2)
            api.using(attempt_s=0.2).get_liveness()
        finally:
            server.shutdown()
    assert len(swallowed) == 1


# ---- workers


def test_an_exception_that_has_no_text_still_fails_its_job(kraft, topic):
    class TextlessError(Exception):
        def __str__(self):
            return 404  # noqa: PLE0307 - the subject

    def handle(job):
        raise TextlessError

    kraft.api.update_group_config_batch(topic, {"data": [{"name": "share.delivery.count.limit", "value": "2"}]})
    kraft.api.update_group_config_batch(topic, {"data": [{"name": "share.retry.delays.ms", "value": "0"}]})
    kraft.send(topic, "x")
    kraft.work(topic, handle, group=topic, drain=True)
    assert [row["reason"] for row in kraft.api.list_share_group_dead_letters(topic)["letters"]] == ["TextlessError"]


@pytest.mark.ci
def test_a_consumer_that_gets_no_more_threads_still_commits_and_leaves(kraft_client, topic, monkeypatch):
    def refuse(runtime, work):
        work.close()
        raise RuntimeError("can't start new thread")

    kraft_client.send_many(topic, ["a", "b"])
    for expected in "ab":
        with monkeypatch.context() as patch, kraft_client.consume(topic, group=topic) as consumer:
            assert values([next(consumer)]) == [expected]  # in no loop, so the end of the block must commit it
            patch.setattr(BlockingRuntime, "spawn", refuse)


def test_a_job_that_gets_no_thread_is_given_back(kraft_client, topic, monkeypatch):
    start, deliveries = threading.Thread.start, []

    def start_no_handler(thread):
        if getattr(thread._target, "__func__", None) is JobThreads._serve_jobs:
            raise RuntimeError("can't start new thread")
        start(thread)

    kraft_client.send(topic, "x")
    with monkeypatch.context() as patch:
        patch.setattr(threading.Thread, "start", start_no_handler)
        with pytest.raises(RuntimeError, match="new thread"):
            kraft_client.work(topic, deliveries.append, group=topic, drain=True)
    kraft_client.work(topic, deliveries.append, group=topic, drain=True)
    assert [job.delivery_count for job in deliveries] == [1]


async def test_an_async_worker_warns_of_a_handler_that_blocks(kraft_cluster, topic, caplog):
    async with AsyncClient(kraft_cluster.http_servers) as kraft:
        await kraft.send_many(topic, list("ab"))
        await kraft.work(topic, lambda job: None, group=topic, drain=True)
    assert caplog.text.count("the handler is not async") == 1


# ---- logins


def test_a_file_that_the_program_names_goes_before_the_environment(tmp_path, monkeypatch):
    (tmp_path / "own").write_text("bootstrap.servers=own:9092\nsasl.username=own\nsasl.password=sesame\n")
    monkeypatch.setenv("KRAFT_BOOTSTRAP_SERVER", "other:8082")
    monkeypatch.setenv("KRAFT_USER", "other")
    kraft = Client(config_file=tmp_path / "own")
    expected = Client("own:8082", user="own", password="sesame")
    assert (repr(kraft), kraft._settings.secrets()) == (repr(expected), expected._settings.secrets())


def test_the_workers_of_the_command_get_only_the_servers_that_their_login_is_for():
    own = [Server("https", "127.0.0.1", port, ServerAccess(Login("admin", _password="sesame"))) for port in (1, 2)]
    settings = access_of(HttpClient([*own, Server("http", "other", 3)]), "id", None).settings
    assert [*map(str, settings.servers)] == ["https://127.0.0.1:1", "https://127.0.0.1:2"]
