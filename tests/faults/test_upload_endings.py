"""Senders that wait 5 s for a socket, and then retry, reach 200 with bodies of up to 16 MiB (P6).

Each test reports the records that were stored for each line as the property `records_per_line`.
"""

import contextlib
import http.client
import json
import time
from collections import Counter
from collections.abc import Iterable
from concurrent.futures import ThreadPoolExecutor
from functools import partial

import pytest

from tests.faults.conftest import Form
from tests.faults.harness.clients.floods import flooding, is_overloaded
from tests.faults.harness.cluster import Cluster, Node
from tests.waiting import wait_until

pytestmark = [pytest.mark.long, pytest.mark.timeout(400)]
MIB = 1024 * 1024
LINE = b"x" * 127 + b"\n"
SIZES = [MIB // 8, MIB, 3 * MIB, 8 * MIB, 16 * MIB]
TOPIC_PATH = "/v3/clusters/-/topics/web"
PARTITIONS = 3
"""So three nodes forward parts to each other."""
TIMEOUT_S = 5
DEADLINE_S = 200
OVERLOAD_S = 15


def send_once(node: Node, body: bytes) -> str:
    """Return "stored", the outcome of a 503, or the name of the connection's error."""
    with contextlib.closing(http.client.HTTPConnection(node.host, node.port, timeout=TIMEOUT_S)) as connection:
        try:
            connection.request("POST", f"{TOPIC_PATH}/lines", body)
            response = connection.getresponse()
            content = json.load(response)
        except OSError as error:
            return type(error).__name__
    assert response.status in {200, 503}
    return "stored" if response.status == 200 else content.get("outcome", "not_written")


def send_until_200(node: Node, size_bytes: int) -> Counter[str]:
    """Return how the attempts ended."""
    body = LINE * (size_bytes // len(LINE))
    deadline_s = time.monotonic() + DEADLINE_S
    endings = Counter([send_once(node, body)])
    while not endings["stored"]:
        assert time.monotonic() < deadline_s, f"a body of {size_bytes} bytes got no 200: {endings}"
        time.sleep(1)  # sleeps: as a shipper does between its attempts
        endings[send_once(node, body)] += 1
    return endings


def with_topic(cluster: Cluster) -> Cluster:
    cluster.kraft("topic", "create", "web", "-p", str(PARTITIONS))
    cluster.wait_well("web", PARTITIONS)
    return cluster


@pytest.fixture
def check(record_property):
    """`check(node, sizes, endings)` demands that only a sender's own timeout has repeated lines."""

    def check_records(node: Node, sizes: list[int], endings: Iterable[Counter[str]]) -> Counter[str]:
        by_sender = list(endings)
        total = sum(by_sender, Counter())
        timed_out_bytes = sum(size * ended["TimeoutError"] for size, ended in zip(sizes, by_sender, strict=True))
        ends = [node.ask(f"{TOPIC_PATH}/partitions/{index}/offset")["latest_offset"] for index in range(PARTITIONS)]
        ratio = sum(ends) * len(LINE) / sum(sizes)
        record_property("endings", dict(total))
        record_property("records_per_line", ratio)
        assert total["unknown"] == 0
        assert 1 <= ratio <= (sum(sizes) + timed_out_bytes) / sum(sizes)
        return total

    return check_records


def test_senders_reach_200_under_a_quota(form: Form, check):
    cluster = with_topic(form(1))
    cluster.kraft("quota", "set", "--default", "--write", "200kB/s")
    endings = check(cluster[1], SIZES, (send_until_200(cluster[1], size_bytes) for size_bytes in SIZES))
    assert endings["not_written"] > 0, "the quota has refused a request"
    assert endings["TimeoutError"] == 0


def test_senders_reach_200_after_a_passing_overload(form: Form, check):
    cluster = with_topic(form(3))
    nodes = list(cluster.nodes.values())
    with ThreadPoolExecutor(len(SIZES)) as senders:
        with flooding(nodes, acks="all"):
            wait_until(lambda: is_overloaded(nodes), "the flood overloads a node")
            endings = senders.map(partial(send_until_200, cluster[1]), SIZES)
            time.sleep(OVERLOAD_S)  # sleeps: the overload's length is the fault
        check(cluster[1], SIZES, endings)


@pytest.mark.parametrize("nodes", [1, 3])
def test_senders_reach_200_with_a_small_budget(form: Form, check, nodes):
    cluster = with_topic(form(nodes, f"queued.max.request.bytes={32 * MIB}"))
    sizes = [*SIZES, *[3 * MIB] * 20]
    receivers = [cluster[1 + number % nodes] for number in range(len(sizes))]
    with ThreadPoolExecutor(len(sizes)) as senders:
        check(cluster[1], sizes, senders.map(send_until_200, receivers, sizes))
