"""Cancellation, a fork, a killed leader and a cluster that is away break nothing."""

import asyncio
import gc
import importlib.util
import itertools
import signal
import subprocess
import sys
import threading
from types import SimpleNamespace

import pytest

from kraft_log import AsyncClient, Client, Unavailable
from kraft_log._mutex import _Mutex, new_mutex
from kraft_log.celery.feed import Feed, Pool
from kraft_log.core.runtimes.blocking_runtime import run
from kraft_log.testing import async_cluster
from tests.python.harness.both_clients import values
from tests.python.harness.signal_points import interrupt

FORKING = """
import asyncio, os, sys
from kraft_log import AsyncClient, Client
servers, topic = sys.argv[1:]
with Client(servers) as kraft:
    kraft.send(topic, "before")
    with kraft.consume(topic, group=topic) as records:
        next(records)
        if (child := os.fork()) == 0:
            kraft.send_many(topic, ["child"] * 3)
            sys.exit(0)  # leaves both blocks
        kraft.send_many(topic, ["parent"] * 3)
        assert os.waitpid(child, 0)[1] == 0
        assert len(kraft.api.list_consumers(topic)["data"]) == 1
async def in_child():
    async with kraft:
        await kraft.send(topic, "async child")
async def in_parent():
    async with kraft:
        await kraft.send(topic, "async parent")
        if (child := os.fork()) == 0:
            asyncio.run(in_child())
            os._exit(0)
        assert os.waitpid(child, 0)[1] == 0
        await kraft.send(topic, "async parent")
kraft = AsyncClient(servers)
asyncio.run(in_parent())
"""


def test_parent_and_child_both_use_a_client_after_a_fork(kraft_client, kraft_cluster, topic):
    subprocess.run([sys.executable, "-c", FORKING, kraft_cluster.http_servers, topic], check=True, timeout=60)
    expected = ["before", *["child", "parent"] * 3, "async child", *["async parent"] * 2]
    assert sorted(values(kraft_client.read(topic))) == sorted(expected)


@pytest.mark.ci
@pytest.mark.parametrize("kind", [KeyboardInterrupt, RuntimeError, TimeoutError])
def test_exception_of_a_signal_handler_ends_a_waiting_send(kraft_client, kraft_cluster, topic, kind, request):
    """A client that waited for its socket in the caller's thread would take a TimeoutError for that socket's own."""

    def on_alarm(*_):
        raise kind("the application's limit")

    former = signal.signal(signal.SIGUSR1, on_alarm)
    request.addfinalizer(lambda: signal.signal(signal.SIGUSR1, former))
    kraft_client.send(topic, "before")
    kraft_cluster.pause(1)
    alarm = threading.Timer(0.3, signal.pthread_kill, [threading.get_ident(), signal.SIGUSR1])
    request.addfinalizer(alarm.cancel)
    alarm.start()
    with pytest.raises(kind, match="the application's limit"):
        kraft_client.send(topic, "interrupted")
    kraft_cluster.resume(1)
    kraft_client.send(topic, "after")
    assert values(kraft_client.read(topic)) in (["before", "after"], ["before", "interrupted", "after"])


@pytest.mark.parametrize("make", [new_mutex, _Mutex])
def test_a_mutex_is_free_after_a_signal_handler_has_raised_anywhere_in_its_use(make, monkeypatch):
    lock = threading.RLock()
    with monkeypatch.context() as patch:
        patch.setattr("kraft_log._mutex.threading", SimpleNamespace(RLock=lambda: lock))
        mutex = make()

    def use():
        with mutex:
            assert lock._is_owned()

    for number in itertools.takewhile(lambda number: interrupt(use, number), itertools.count(1)):
        assert not lock._is_owned(), number
    assert number > 1


def test_celerys_feed_can_be_stopped_again_after_a_signal_handler_has_raised_anywhere_in_its_stop(monkeypatch):
    monkeypatch.setattr(Feed, "_run", lambda *_: None)
    feed = Feed(None, [], Pool(), slots_count=lambda: 1, on_news=lambda: None)
    for number in itertools.takewhile(lambda number: interrupt(feed.stop, number), itertools.count(1)):
        (closing := threading.Thread(target=feed.stop, daemon=True)).start()
        closing.join(10)
        assert not closing.is_alive(), number
    assert number > 1


GREENLETS = """
from kraft_log._mutex import _Mutex
import gevent.monkey
gevent.monkey.patch_all()
mutex = _Mutex()
def hold(name):
    with mutex:
        print(name)
        gevent.idle()
        print(name)
gevent.joinall([gevent.spawn(hold, name) for name in "ab"])
"""


@pytest.mark.ci
@pytest.mark.skipif(not importlib.util.find_spec("gevent"), reason="gevent has no wheel for this Python")
def test_the_mutex_of_python_3_14_excludes_greenlets_without_blocking_their_thread():
    assert subprocess.check_output([sys.executable, "-c", GREENLETS], text=True, timeout=60).split() == [*"aabb"]


@pytest.mark.filterwarnings("ignore:coroutine .* was never awaited", "ignore::pytest.PytestUnraisableExceptionWarning")
@pytest.mark.parametrize("is_first", [False, pytest.param(True, marks=pytest.mark.ci)])
def test_the_client_works_after_a_signal_handler_has_raised_anywhere_in_a_send(
    kraft_client, kraft_cluster, topic, is_first
):
    kraft, offsets = Client(kraft_cluster.http_servers), []

    def go_on():
        offset = kraft.send(topic, "next", partition=0).offset
        kraft.close()
        if not is_first:
            kraft.send(topic, "warm", partition=0)
        offsets.append(offset)

    for number in itertools.count():
        if number and not interrupt(lambda number=number: kraft.send(topic, number, partition=0), number):
            break
        (thread := threading.Thread(target=go_on, daemon=True)).start()
        thread.join(30)
        assert len(offsets) == number + 1, "the next send or `close` hangs"
    kraft.close()
    stored = {record.offset: record.text for record in kraft_client.read(topic)}
    assert [stored[offset] for offset in offsets] == ["next"] * number
    numbers = [int(text) for text in stored.values() if text.isdecimal()]
    assert numbers == sorted(set(numbers))
    assert number > 20


AT_EXIT = """
import contextlib, sys
from kraft_log import Client
class Farewell:
    def __init__(self):
        self.kraft, self.topic, self.out, self.contextlib = Client(sys.argv[1]), sys.argv[2], sys.stdout, contextlib
        self.kraft.send(self.topic, "hello")
    def __del__(self):
        try:
            self.kraft.send(self.topic, "goodbye")
        except RuntimeError as error:
            self.out.write(str(error))
        self.contextlib.suppress = None  # uWSGI empties this module before it drops the client
farewell = Farewell()
"""


@pytest.mark.ci
def test_a_send_at_exit_raises_and_the_client_ends_in_silence(kraft_cluster, topic):
    command = [sys.executable, "-c", AT_EXIT, kraft_cluster.http_servers, topic]
    ended = subprocess.run(command, capture_output=True, text=True, check=True, timeout=60)
    assert (ended.stdout[:17], ended.stderr) == ("Python is exiting", "")


@pytest.mark.ci
async def test_sends_keep_their_order_and_a_cancelled_one_is_written_once_or_never(kraft_cluster, topic):
    async with AsyncClient(kraft_cluster.http_servers) as kraft:
        sends = []
        for number in range(600):
            sends.append(asyncio.create_task(kraft.send(topic, number, key="k")))
            await asyncio.sleep(0)
            if number % 3 == 0:
                sends[number - number % 7].cancel()
        await asyncio.wait(sends)
        stored = [record.json() async for record in kraft.read(topic)]
    assert stored == sorted(set(stored))
    assert all(number == stored[send.result().offset] for number, send in enumerate(sends) if not send.cancelled())


async def test_tasks_that_begin_together_share_every_request(proxy, topic):
    async def send_some():
        for number in range(5):
            await kraft.send(topic, number)

    async with AsyncClient(proxy.address) as kraft:
        await asyncio.gather(*(send_some() for _ in range(64)))
    assert sum("/records" in request for request in proxy.requests) == 5


async def test_a_cancelled_wait_for_a_record_loses_none(kraft_cluster, topic):
    async with AsyncClient(kraft_cluster.http_servers) as kraft, kraft.consume(topic, group=topic) as consumer:
        for records in (consumer, kraft.read(topic, follow=True)):
            with pytest.raises(TimeoutError):
                await asyncio.wait_for(anext(records), 0.05)
        await kraft.send(topic, "a")
        assert values([await anext(consumer), await anext(records)]) == ["a", "a"]


async def test_closing_waits_for_sends_that_no_task_awaits(kraft_client, kraft_cluster, topic):
    async with AsyncClient(kraft_cluster.http_servers) as kraft:
        sends = [asyncio.create_task(kraft.send(topic, number)) for number in range(3)]
    assert values(kraft_client.read(topic)) == ["0", "1", "2"]
    await asyncio.gather(*sends)


@pytest.mark.long
async def test_memory_and_time_are_bounded_while_the_cluster_is_away(monkeypatch):
    monkeypatch.setattr("kraft_log.core.producing.producer.WAITING_BYTES_MAX", 2**20)
    async with async_cluster() as cluster, AsyncClient(cluster.http_servers, timeout_s=4) as kraft:
        topic = await cluster.create_topic()
        await kraft.send(topic, "a")
        await cluster.pause(1)
        waiting = [asyncio.create_task(kraft.send(topic, bytes(400_000))) for _ in range(5)]
        await asyncio.wait(waiting, timeout=1.5)
        with pytest.raises(Unavailable, match="already waiting for the cluster"):
            await kraft.send(topic, "b")
        errors = await asyncio.wait_for(asyncio.gather(*waiting, return_exceptions=True), 10)
        assert [type(error).__name__ for error in errors] == ["OutcomeUnknown", *["Unavailable"] * 4]
        await cluster.resume(1)
        await kraft.send(topic, "c")
        assert [record.text async for record in kraft.read(topic) if len(record.value) == 1] == ["a", "c"]


@pytest.mark.long
@pytest.mark.kraft(nodes=3, settings={"broker.session.timeout.ms": 3000})
def test_a_killed_leader_or_coordinator_is_not_the_callers_business(connect, kraft_cluster):
    """The client knows one node, and that one dies too."""
    kraft = connect(kraft_cluster.http_url, timeout_s=60)
    source, target = kraft_cluster.create_topic(), kraft_cluster.create_topic()
    numbers, jobs = itertools.count(), set()
    with kraft.consume(source, group=source) as records:
        for node in (1, 2, 3):
            kraft.send(source, next(numbers))
            kraft_cluster.kill(node)
            last = kraft.send(source, next(numbers))
            for record in records:
                with kraft.atomic(commit=records) as batch:
                    batch.send(target, record.value)
                if batch.is_written and record.offset == last.offset:
                    break
            kraft.work(source, lambda job: jobs.add(job.text), group=target, drain=True)
            kraft_cluster.start(node)
    assert values(kraft.read(source)) == values(kraft.read(target)) == sorted(jobs) == list("012345")


def test_background_work_that_outlasts_its_client_leaves_no_open_socket(kraft_cluster, topic):
    """An interrupted send leaves its look-up running, which may connect after `close`."""
    with Client(kraft_cluster.http_servers) as kraft:
        session = kraft._parts.session
    run(session.size(topic))
    sockets = [connection.sock for idle in session.runtime._idle.values() for connection in idle]
    del session
    gc.collect()
    assert {one.fileno() for one in sockets} == {-1}
