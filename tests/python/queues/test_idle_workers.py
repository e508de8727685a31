"""A job that reaches a waiting worker loses no delivery if that worker is dead (Q7)."""

import threading
from contextlib import closing

import pytest
from yarl import URL

from tests.python.harness.both_clients import configure
from tests.python.harness.watching_proxy import WatchingProxy
from tests.waiting import wait_until


@pytest.fixture
def proxy(kraft_cluster, kraft_client, topic):
    """A proxy that sends the job "idle" when the worker waits. A worker asks for its very first job alone."""
    kraft_client.send(topic, "first")

    def send_job(exchange):
        if waiting_acquires(proxy) == [exchange]:
            wait_until(lambda: kraft_client.api.get_share_group(topic)["lag"] == 0)
            kraft_client.send(topic, "idle")

    with closing(WatchingProxy(URL(kraft_cluster.http_url).port)) as proxy:
        proxy.on_request = send_job
        yield proxy


def waiting_acquires(proxy):
    return [exchange for exchange in proxy.exchanges if "timeout" in exchange.request]


def has_idle_job(exchange):
    return [record["offset"] for record in (exchange.response or {}).get("records", [])] == [1]


@pytest.mark.ci
@pytest.mark.parametrize("connect", ["blocking"], indirect=True)
def test_a_worker_that_falls_silent_while_it_waits_costs_a_job_no_delivery(connect, proxy, kraft_client, topic):
    configure(kraft_client, topic, share_record_lock_duration_ms=1000, share_retry_delays_ms=0)
    stop = threading.Event()
    delivery_counts = []

    def hold_until_another_worker_has_the_job(exchange):
        if has_idle_job(exchange):
            try:
                taken = kraft_client.api.acquire_share_group_records(topic, {"topics": [topic], "timeout": 8000})
                delivery_counts.extend(record["delivery_count"] for record in taken["records"])
            finally:
                stop.set()

    proxy.on_response = hold_until_another_worker_has_the_job
    assert connect(proxy.address).work(topic, print, group=topic, stop=stop).accepted == 1
    assert delivery_counts == [1]
