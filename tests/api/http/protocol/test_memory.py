"""What clients have not read is counted, over TLS too, and neither it nor a slow reader keeps others waiting."""

import asyncio
import contextlib

import pytest

from api.http.listener import HttpListener
from api.http.protocol import sending
from tests.api.http.conftest import quick
from tests.api.slow_reader import asking, client_tls, read_slowly, send_and_leave, server_tls
from tests.waiting import until

RECORDS = "/v3/clusters/-/topics/t/partitions/0/records"
OCTETS = {"Content-Type": "application/octet-stream"}
MIB = 1 << 20


def fetching(max_bytes: int = 8 * MIB) -> bytes:
    return f"GET {RECORDS}?offset=0&max_bytes={max_bytes} HTTP/1.1\r\nHost: x\r\n\r\n".encode()


@pytest.fixture(params=["plain", "TLS"])
async def listener(request, cluster, tmp_path):
    tls = server_tls(tmp_path) if request.param == "TLS" else None
    made = HttpListener(cluster.apps[0], "127.0.0.1", 0, tls)
    await made.start()
    yield made
    await made.stop()


@pytest.fixture
def tls(request):
    return client_tls() if "TLS" in request.node.name else None


async def filled(api, megabytes: int) -> None:
    await api.topic()
    for _ in range(megabytes):
        assert (await api("POST", f"{RECORDS}", data=b"x" * 1_000_000, headers=OCTETS)).status == 200


@pytest.mark.sampled(1)
async def test_a_client_that_leaves_during_a_large_answer_causes_no_warning(api, cluster, listener, tls, caplog):
    await filled(api, 3)
    with contextlib.ExitStack() as stack:
        sock = await asyncio.to_thread(stack.enter_context, asking(listener.port, tls, fetching()[:-1]))
        await until(lambda: listener._count.total)
        send_and_leave(sock, fetching()[-1:])
    await until(lambda: not listener._count.total and not cluster.context(1).in_flight.held_bytes)
    assert [record.message for record in caplog.records if record.name == "asyncio"] == []


class TestSlowReader:
    @pytest.fixture
    def settings(self):
        return quick(response_deadline_s=2.0, header_deadline_s=60.0)

    @pytest.mark.ci
    async def test_a_client_that_reads_on_is_not_disconnected(self, api, listener, tls):
        """The deadline counts from the last byte that was taken."""
        await filled(api, 2)
        reading = asyncio.to_thread(read_slowly, listener.port, tls, fetching(), wanted_bytes=2_000_000, slow_s=3 * 2.0)
        assert await reading >= 2_000_000

    @pytest.mark.sampled(1)
    @pytest.mark.parametrize("megabytes", [1, 2])
    async def test_an_unread_answer_is_counted_and_ends_with_its_connection(
        self, api, cluster, listener, tls, megabytes
    ):
        await filled(api, megabytes)
        account = cluster.context(1).in_flight
        with contextlib.ExitStack() as stack:
            await asyncio.to_thread(stack.enter_context, asking(listener.port, tls, fetching()))
            # Until the records are read, the request has reserved more: the size of the largest response.
            await until(lambda: megabytes * 900_000 < account.answer_bytes < megabytes * 1_000_000 + 600_000)
            await until(lambda: not listener._count.total)
            await until(lambda: not account.held_bytes)


class TestFullOfAnswers:
    @pytest.fixture
    def settings(self):
        return quick(in_flight_bytes_max=8 * MIB, header_deadline_s=60.0)

    async def test_unread_answers_block_neither_writers_nor_other_readers(self, api, cluster, monkeypatch):
        """A node counts its transports' buffers only once a second, so this test has them counted before it looks."""
        monkeypatch.setattr(sending, "PRESSED_DEADLINE_S", 60.0)
        monkeypatch.setattr("api.http.reads.leader_reads.TURN_WAIT_S", 0.0)
        monkeypatch.setattr("broker.fetches.large_batches.SLOW_S", 60.0)  # slow downloads have a further budget
        counters = []

        def new_counter(*arguments, **options):
            counters.append(sending.UnsentAnswers(*arguments, **options))
            return counters[-1]

        monkeypatch.setattr("api.http.listener.UnsentAnswers", new_counter)
        await filled(api, 4)
        await api("POST", RECORDS, data=b"small", headers=OCTETS)
        account = cluster.context(1).in_flight
        with contextlib.ExitStack() as stack:
            for _ in range(20):
                sock = await asyncio.to_thread(stack.enter_context, asking(cluster.listeners[0].port, None, fetching()))
                await asyncio.to_thread(sock.recv, 1)
            assert max(counter.count() for counter in counters) < MIB // 2, "a transport has a copy of a whole response"
            assert MIB < account.answer_bytes + account.large.held_bytes < 4 * MIB
            assert (await api("GET", f"{RECORDS}?offset=4")).status == 200
            assert (await api("POST", RECORDS, data=b"y" * 1_000_000, headers=OCTETS)).status == 200
        await until(lambda: not (account.answer_bytes or account.large.held_bytes))

    @pytest.mark.ci
    async def test_a_client_that_takes_nothing_makes_way(self, api, cluster, monkeypatch):
        monkeypatch.setattr(sending, "PRESSED_DEADLINE_S", 0.5)
        monkeypatch.setattr("api.http.reads.leader_reads.TURN_WAIT_S", 60.0)
        await filled(api, 4)
        account = cluster.context(1).in_flight
        with contextlib.ExitStack() as stack:
            for _ in range(5):
                await asyncio.to_thread(stack.enter_context, asking(cluster.listeners[0].port, None, fetching()))
            await until(lambda: account.is_pressed)
            await until(lambda: not account.is_pressed)
            assert (await api("GET", f"{RECORDS}?offset=0")).status == 200


async def test_what_waits_for_its_leader_counts_as_a_body_and_as_a_batch(two_nodes):
    """Both are there until the leader has answered."""
    await two_nodes.replicated("t", [[2]])
    assert (await two_nodes("POST", RECORDS, data=b"x", headers=OCTETS)).status == 200
    cluster = two_nodes.cluster
    log = cluster.logs[cluster.image.topic_ids["t"], 0]
    async with log.grown:  # the leader does not come to its end
        writing = asyncio.create_task(two_nodes("POST", RECORDS, data=b"x" * 1_000_000, headers=OCTETS))
        await until(lambda: cluster.context(1).in_flight.held_bytes > 2_000_000)
    assert (await writing).status == 200
    assert cluster.context(1).in_flight.held_bytes == 0
