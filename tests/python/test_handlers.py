"""A call from a signal handler or a log handler works, or raises at once if it would wait for what it interrupts."""

import contextlib
import io
import itertools
import logging
import sys
import threading

import pytest

from kraft_log import Client
from kraft_log.core.runtimes import background_logs
from tests.python.harness.both_clients import values
from tests.waiting import wait_until


def interrupted(action, number, handler):
    """Call `handler` at the point with this number where Python may run a signal handler. False if there is none."""
    points = itertools.count(1)

    def profile(_, event, __):
        if event in ("call", "c_return") and next(points) == number:
            handler()

    def run():
        sys.setprofile(profile)
        try:
            action()
        finally:
            sys.setprofile(None)
        ended.append(True)

    ended = []
    (thread := threading.Thread(target=run, daemon=True)).start()
    thread.join(30)
    assert ended, f"the call hangs or fails after a handler at point {number}"
    return next(points) > number


@pytest.mark.sampled(1)
@pytest.mark.parametrize("outer", ["send", "send_many", "list_topics"])
@pytest.mark.parametrize("inner", ["send", "close"])
def test_a_call_in_a_signal_handler_works_or_raises_wherever_it_interrupts(kraft_client, kraft_cluster, outer, inner):
    topic, acknowledged, refusals = kraft_cluster.create_topic(partitions=2), [], []
    kraft = Client(kraft_cluster.http_servers)

    def action():
        if outer == "list_topics":
            kraft.list_topics()
        else:
            kraft.send(topic, "outer") if outer == "send" else kraft.send_many(topic, ["outer"])
            acknowledged.append("outer")

    def handler():
        try:
            kraft.send(topic, "inner") if inner == "send" else kraft.close()
            acknowledged.extend(["inner"] * (inner == "send"))
        except RuntimeError as error:
            refusals.append(str(error))

    # A read has thousands of points, nearly all of them in the standard library.
    for number in itertools.count(1, 1 if outer != "list_topics" else 7):
        kraft.api.list_brokers()
        if not interrupted(action, number, handler):
            break
    kraft.close()
    assert sorted(values(kraft_client.read(topic))) == sorted(acknowledged)
    assert len(refusals) < number / 2
    assert refusals or outer == "list_topics"
    assert all("has interrupted the client" in refusal for refusal in refusals)


@pytest.mark.ci
def test_a_commit_in_a_signal_handler_works_or_raises_wherever_it_interrupts(kraft_client, topic):
    def handler():
        with contextlib.suppress(RuntimeError):
            commits.append(records.commit())

    kraft_client.send_many(topic, range(200))
    commits, taken = [], []
    with kraft_client.consume(topic, group=topic) as records:
        taken.append(next(records).json())
        for number in itertools.count(1):
            if not interrupted(lambda: taken.append(next(records).json()), number, handler):
                break
    assert taken == list(range(number + 1))
    assert commits


def test_the_iterable_of_send_many_may_use_the_client(kraft_client, topic):
    kraft_client.send_many(topic, (kraft_client.send(topic, "inner").offset for _ in range(2)))
    assert values(kraft_client.read(topic)) == ["inner", "inner", "0", "1"]


def test_a_log_handler_can_send_although_the_client_logs_its_requests(kraft_client, topic, request):
    """The caller holds the handler's lock, which the sender's thread needs for its own line."""

    class Sending(logging.Handler):
        def emit(self, record):
            try:
                kraft_client.send(topic, record.name)
            except RuntimeError as error:
                refusals.append(str(error))

    kraft_client.send(topic, "first")
    handler, refusals, own = Sending(), [], logging.getLogger("kraft_log")
    request.addfinalizer(lambda level=own.level: (own.removeHandler(handler), own.setLevel(level)))
    own.setLevel(logging.DEBUG)
    own.addHandler(handler)
    caller = threading.Thread(target=handler.handle, args=[logging.makeLogRecord({"name": "app"})], daemon=True)
    caller.start()
    caller.join(30)
    assert not caller.is_alive()
    wait_until(lambda: refusals)
    own.removeHandler(handler)
    assert "skip the logger kraft_log" in refusals[0]
    assert values(kraft_client.read(topic)) == ["first", "app"]


def test_a_blocked_log_handler_holds_a_bounded_number_of_threads(monkeypatch, request):
    monkeypatch.setattr(background_logs, "HANDLER_WAIT_S", 0)
    handler, own = logging.StreamHandler(io.StringIO()), logging.getLogger("kraft_log")
    request.addfinalizer(lambda: own.removeHandler(handler))
    own.addHandler(handler)
    before = set(threading.enumerate())
    with handler.lock:
        background_logs.enter_background()
        for _ in range(30):
            own.warning("a line")
        background_logs.leave_background()
        helpers = [thread for thread in set(threading.enumerate()) - before if thread.name == "kraft-log"]
    for helper in helpers:
        helper.join()
    assert 0 < len(helpers) <= 8
