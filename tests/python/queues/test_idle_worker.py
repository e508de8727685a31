"""An idle worker waits long in one request, and still stops at once, without a job that stays locked (Q7)."""

import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress

import pytest

from kraft_log import Refused
from kraft_log.core.queues import worker
from kraft_log.core.requests.session import Session
from tests.python.harness.refusing_proxy import RefusingProxy
from tests.waiting import wait_until


@contextmanager
def idle_worker(kraft, proxy, topic, monkeypatch):
    """Yield when a worker has sent a request that waits for a minute. It must then stop long before that ends."""
    monkeypatch.setattr(worker, "WAIT_MS", 60_000)
    monkeypatch.setattr(worker, "WATCH_S", 0.02)
    stop, jobs = threading.Event(), []
    with ThreadPoolExecutor(1) as pool:
        working = pool.submit(kraft.work, topic, jobs.append, group=topic, stop=stop)
        try:
            wait_until(lambda: sum("acquire" in request for request in proxy.requests) >= 2)
            yield
        finally:
            stop.set()
        working.result(30)
    assert jobs == []


@pytest.fixture
def closing_proxy(kraft_cluster):
    """Unlike `proxy`, it tells the node when a client has closed its side of the connection."""
    proxy = RefusingProxy(int(kraft_cluster.http_url.rpartition(":")[2]))
    proxy.refuses = lambda *_: False
    yield proxy
    proxy.close()


def test_a_stopped_worker_ends_its_wait_and_locks_no_later_job(connect, closing_proxy, topic, monkeypatch, caplog):
    monkeypatch.setattr(worker, "LAST_ANSWER_S", 600)
    kraft = connect(closing_proxy.address)
    with caplog.at_level("INFO", "kraft_log"), idle_worker(kraft, closing_proxy, topic, monkeypatch):
        pass
    kraft.send(topic, "x")
    (job,) = kraft.api.acquire_share_group_records(topic, {"topics": [topic], "timeout": 20_000})["records"]
    ready = f"worker of queue {topic} is ready for jobs from {topic}"
    assert (job["delivery_count"], caplog.messages) == (1, [ready])


def test_a_stopped_worker_does_not_wait_for_a_node_that_stays_silent(connect, proxy, topic, monkeypatch):
    monkeypatch.setattr(worker, "LAST_ANSWER_S", 0.05)
    with idle_worker(connect(proxy.address), proxy, topic, monkeypatch):
        pass


def test_a_job_that_is_on_its_way_to_a_stopping_worker_is_given_back(connect, kraft_client, topic, monkeypatch):
    class DelayingProxy(RefusingProxy):
        def _copy_answers(self, client, node, _is_doomed):
            with suppress(OSError):  # the proxy has been closed
                while chunk := node.recv(2**16):
                    if b'"receipt"' in chunk and not is_held.is_set():
                        is_held.set()
                        node.recv(1)  # until the node closes, because the worker has closed its side
                    client.sendall(chunk)

    monkeypatch.setattr(worker, "LAST_ANSWER_S", 600)
    is_held, proxy = threading.Event(), DelayingProxy(kraft_client._settings.servers[0].port)
    proxy.refuses = lambda *_: False
    with idle_worker(connect(proxy.address), proxy, topic, monkeypatch):
        kraft_client.send(topic, "x")
        wait_until(is_held.is_set)
    (job,) = kraft_client.api.acquire_share_group_records(topic, {"topics": [topic]})["records"]
    proxy.close()
    assert job["delivery_count"] == 1


@pytest.mark.parametrize("refusals_count", [1, 2])
def test_a_worker_outlasts_a_token_that_expires_during_its_wait(kraft_client, topic, monkeypatch, refusals_count):
    ask, refused, stop = Session.request, [], threading.Event()

    async def ask_with_expired_token(session, call, *more, **options):
        if "acquire" in call.target and (call.wait_s or refused) and len(refused) < refusals_count:
            refused.append(kraft_client.send(topic, "x"))
            raise Refused("the token has expired", 401)
        return await ask(session, call, *more, **options)

    monkeypatch.setattr(Session, "request", ask_with_expired_token)
    if refusals_count == 1:
        kraft_client.work(topic, lambda _: stop.set(), group=topic, stop=stop)
    else:
        with pytest.raises(Refused, match="expired"):
            kraft_client.work(topic, lambda _: stop.set(), group=topic, stop=stop)
