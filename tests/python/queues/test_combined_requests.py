"""A queue keeps its promises to a one-slot worker that accepts a job and gets the next in one request (Q7, Q8)."""

import logging
import threading
from contextlib import closing

import pytest
from yarl import URL

from kraft_log.core.queues import job_locks
from kraft_log.core.queues.ref_texts import written_ref
from tests.python.harness.both_clients import configure
from tests.python.harness.watching_proxy import WatchingProxy
from tests.waiting import wait_until


@pytest.fixture(autouse=True)
def patient_worker(monkeypatch):
    """On a slow machine, an accept would otherwise leave in a request of its own, and a delayed request time out."""
    monkeypatch.setattr(job_locks, "ACCEPT_WAIT_S", 60)
    monkeypatch.setattr(job_locks, "ATTEMPT_S_MIN", job_locks.ATTEMPT_S_MAX)


@pytest.fixture
def proxy(kraft_cluster):
    with closing(WatchingProxy(URL(kraft_cluster.http_url).port)) as proxy:
        yield proxy


def work_until(last_text, kraft, topics, **actions):
    """Run a worker that calls the action named after a job's text. Return the texts and the count of accepted jobs."""
    stop, texts = threading.Event(), []

    def handle(job):
        texts.append(job.text)
        if job.text == last_text or len(texts) > 10:
            stop.set()
        assert job.delivery_count == 1
        if job.text in actions:
            actions[job.text](job)

    counts = kraft.work(topics, handle, group=topics[0], stop=stop)
    return "".join(texts), counts.accepted


def texts_in(exchange):
    return "".join(record["value"]["data"] for record in exchange.response.get("records", []))


def is_combined(exchange):
    return exchange.route.endswith(":acquire") and "accept" in exchange.request


def renewed_by_acquires(proxy):
    """Return the texts of the jobs that have come, with their locks renewed, in a request that has accepted a job."""
    return "".join(
        texts_in(exchange)
        for exchange in proxy.exchanges
        if is_combined(exchange) and exchange.response and len(exchange.response["acknowledged"]["successes"]) == 2
    )


def hasten_renewals(exchange):
    """Make the worker renew these locks soon. They keep their time at the node, so a slow machine loses none."""
    exchange.response["lock_ms"] = 150


def cancel(kraft, topic, offset, text):
    return kraft.cancel_job(topic, written_ref(topic, 0, offset, text.encode()))


def test_a_cancelled_job_of_the_backlog_never_begins(connect, proxy, kraft_client, topic):
    kraft_client.send_many(topic, list("abcd"))
    outcomes = []

    def cancel_next(_):
        outcomes.append(cancel(kraft_client, topic, 2, "c"))

    assert work_until("d", connect(proxy.address), [topic], b=cancel_next) == ("abd", 3)
    assert (outcomes, renewed_by_acquires(proxy)) == (["cancelled"], "bd")


def test_a_running_job_learns_of_its_cancel_and_gets_no_retry(connect, proxy, kraft_client, topic):
    kraft_client.send_many(topic, list("abc"))
    proxy.on_response = lambda exchange: texts_in(exchange) == "b" and hasten_renewals(exchange)
    seen = []

    def fail_after_cancel(job):
        seen.append(cancel(kraft_client, topic, 1, "b"))
        wait_until(lambda: job.is_cancelled, timeout_s=20)
        seen.append("noticed")
        raise RuntimeError

    assert work_until("c", connect(proxy.address), [topic], b=fail_after_cancel) == ("abc", 2)
    assert (seen[0], renewed_by_acquires(proxy)[0]) == ("requested", "b")
    wait_until(lambda: seen[1:] == ["noticed"], timeout_s=20)  # an async worker does not wait for the job's thread
    assert kraft_client.api.get_share_group(topic)["lag"] == 0


@pytest.mark.parametrize("is_lost", [True, False], ids=["lost response", "notice in response"])
def test_a_job_that_is_cancelled_on_its_way_never_begins(connect, proxy, kraft_client, topic, is_lost):
    kraft_client.send_many(topic, list("abc"))
    outcomes = []

    def cancel_on_the_way(exchange):
        if texts_in(exchange) == "b" and not outcomes:
            outcomes.append(cancel(kraft_client, topic, 1, "b"))
            exchange.is_lost = is_lost
            # The node adds this notice if the cancel comes between its lock and its renewal, which no test can time.
            exchange.response["acknowledged"]["cancelled"] = [exchange.response["records"][0]["receipt"]]

    proxy.on_response = cancel_on_the_way
    assert work_until("c", connect(proxy.address), [topic]) == ("ac", 2)
    assert (outcomes, renewed_by_acquires(proxy)[0]) == (["requested"], "b")
    assert kraft_client.api.get_share_group(topic)["lag"] == 0


def test_urgent_jobs_overtake_the_backlog_at_once(connect, proxy, kraft_client, topic):
    urgent = f"{topic}.urgent"
    kraft_client.declare_queue(topic, topics=[topic, urgent], urgent_topics=urgent, partitions=1)
    kraft_client.send_many(topic, list("abcd"))

    def send_urgent(_):
        kraft_client.send_many(urgent, list("VWXYZ"))

    assert work_until("d", connect(proxy.address), [topic, urgent], b=send_urgent) == ("abVWXYZcd", 9)
    assert renewed_by_acquires(proxy) == "bVWXYZcd"


@pytest.mark.parametrize("connect", ["blocking"], indirect=True)  # a leader takes a second to notice a higher limit
def test_a_rate_limit_holds_back_the_next_job_but_not_the_accept(connect, proxy, kraft_client, topic):
    kraft_client.send_many(topic, list("abcd"))
    held_back = []

    def lift_limit(exchange):
        if is_combined(exchange) and not texts_in(exchange):
            group = kraft_client.api.get_share_group(topic)
            held_back.append((renewed_by_acquires(proxy), group["lag"], group["acquired_count"]))
            configure(kraft_client, topic, share_rate_limit="1000/s")

    def allow_one_more(_):
        configure(kraft_client, topic, share_rate_limit="1/h")

    proxy.on_response = lift_limit
    assert work_until("d", connect(proxy.address), [topic], b=allow_one_more) == ("abcd", 4)
    assert held_back == [("bc", 1, 0)]


@pytest.mark.parametrize("first_response", ["accept", "renewal"])
def test_an_accept_that_overtakes_a_renewal_is_no_lost_lock(
    connect, proxy, kraft_client, topic, caplog, first_response
):
    kraft_client.send_many(topic, list("abc"))
    receipts, late_renewals = [], []
    is_renewing, may_renew = threading.Event(), threading.Event()

    def warnings():
        return [record.message for record in caplog.records if "lost its lock" in record.message]

    def has_read_renewal():
        """The worker sends one acknowledge at a time, and its next comes after it has read the last response."""
        return warnings() or proxy.exchanges[-1].route.endswith(":acknowledge")

    def delay_renewal(exchange):
        if receipts and exchange.request.get("renew") == receipts:
            late_renewals.append(exchange)
            is_renewing.set()
            may_renew.wait(20)

    def on_response(exchange):
        if texts_in(exchange) == "b":
            receipts.append(exchange.response["records"][0]["receipt"])
            hasten_renewals(exchange)
        elif texts_in(exchange) == "c" and first_response == "renewal":
            may_renew.set()
            wait_until(has_read_renewal)

    proxy.on_request = delay_renewal
    proxy.on_response = on_response
    actions = {"b": lambda _: is_renewing.wait(20), "c": lambda _: may_renew.set()}
    with caplog.at_level(logging.WARNING):
        done = work_until("c", connect(proxy.address), [topic], **actions)
    assert (done, warnings()) == (("abc", 3), [])
    assert renewed_by_acquires(proxy).startswith("bc")
    assert [failure["receipt"] for failure in late_renewals[-1].response["failures"]] == receipts
