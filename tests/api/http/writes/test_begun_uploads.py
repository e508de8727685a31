"""An upload that has stored lines reaches its end under a quota and without memory, and holds few bytes (P6)."""

import asyncio
import contextlib
import io
import json

import pytest

from api.http.protocol.in_flight import HttpBytesInFlight
from api.http.protocol.pinned_aiohttp import buffered_bytes
from api.http.writes import line_bodies, lines
from tests.api.http.conftest import quick
from tests.api.http.harness.quota_requests import limit
from tests.api.http.harness.raw_connection import RawConnection
from tests.waiting import until
from wire.errors import ErrorCode, RefusedError

LINES = "/v3/clusters/-/topics/t/lines"
KIB = 1024
FIRST = b"first\n"
LINE = b"x" * 999 + b"\n"
LONG_LINE = b"x" * 900_000 + b"\n"
FULL = RefusedError(ErrorCode.THROTTLING_QUOTA_EXCEEDED, "the leader is full")
SHORT_TIMEOUT = pytest.mark.parametrize("settings", [quick(body_deadline_s=0.5)], ids=[""])


@pytest.fixture(autouse=True)
def short_polls(monkeypatch):
    monkeypatch.setattr(line_bodies, "POLL_INTERVAL_S", 0.01)


@pytest.fixture
def bodies(monkeypatch):
    """The streams of the requests' bodies, as aiohttp keeps them."""
    streams = []

    def note(request, context):
        streams.append(request.content)
        return line_bodies.LineBody(request, context)

    monkeypatch.setattr(lines, "LineBody", note)
    return streams


def stored(cluster):
    return b"".join(record.value + b"\n" for record in cluster.records("t"))


@contextlib.asynccontextmanager
async def begun_upload(cluster, rest_bytes, first=FIRST):
    """Store the first line of a body, and yield its connection when the upload waits for the rest."""
    count = len(cluster.records("t"))
    async with RawConnection(cluster.listeners[0].port) as connection:
        await connection.send_head("POST", LINES, f"Content-Length: {len(first) + rest_bytes}")
        await connection.send(first)
        await until(lambda: len(cluster.records("t")) > count)
        try:
            yield connection
        finally:
            connection.writer.transport.abort()  # a close would wait for the unsent bytes


@contextlib.contextmanager
def memory_taken(cluster, share=1.0):
    in_flight = cluster.context(1).in_flight
    taken_bytes = int(share * in_flight.bytes_max)
    in_flight.add_unchecked(taken_bytes)
    yield in_flight
    in_flight.add_unchecked(-taken_bytes)


async def response_of(connection):
    head = await connection.read_head()
    return head.status, json.loads(await connection.read_body(head))


async def set_quota(api, cluster, bytes_per_s):
    await limit(api, {"client_id": None}, producer_byte_rate=bytes_per_s)


async def test_an_upload_continues_in_small_parts_while_new_requests_are_refused(api, cluster):
    await api.topic()
    rest = LINE * 2_000
    async with begun_upload(cluster, len(rest)) as connection:
        with memory_taken(cluster) as in_flight:
            assert (await api("POST", LINES, data=b"newer")).status == 503
            await connection.send(rest)
            assert await response_of(connection) == (200, {"stored": 2_001, "left_out": 0})
    assert stored(cluster) == FIRST + rest
    assert max(map(len, cluster.log("t").batches)) < 100 * KIB
    assert in_flight.held_bytes == 0


async def test_a_whole_body_continues_when_its_later_lines_need_more_memory(api, cluster, monkeypatch):
    await api.topic()
    body = LINE * 600 + LONG_LINE
    taken = contextlib.ExitStack()
    monkeypatch.setattr(line_bodies.LineBody, "on_stored", lambda *_, **__: taken.enter_context(memory_taken(cluster)))
    with taken:
        response = await api("POST", LINES, data=io.BytesIO(body), headers={"Content-Type": "application/json"})
    assert (response.status, stored(cluster)) == (200, body)


async def test_an_unfinished_line_that_does_not_fit_is_read_when_there_is_memory(api, cluster, bodies):
    await api.topic()
    async with begun_upload(cluster, len(LONG_LINE)) as connection:
        with memory_taken(cluster):
            connection.writer.write(LONG_LINE)
            await until(lambda: bodies[0].total_bytes > 64 * KIB)
            await asyncio.sleep(0.1)  # sleeps: nothing may happen meanwhile
            assert bodies[0].total_bytes < 256 * KIB
        assert (await response_of(connection))[0] == 200
    assert stored(cluster) == FIRST + LONG_LINE


@SHORT_TIMEOUT
@pytest.mark.parametrize("full_node", ["receiver", "leader"])
async def test_an_upload_without_memory_gets_503_only_after_the_timeout(api, cluster, full_node):
    await api.topic()
    clock = asyncio.get_running_loop().time
    async with begun_upload(cluster, len(LONG_LINE)) as connection:
        if full_node == "leader":
            cluster.nodes[0].append_failures += [FULL] * 1_000
        with memory_taken(cluster, share=float(full_node == "receiver")):
            began_s = clock()
            connection.writer.write(LONG_LINE)
            status, error = await response_of(connection)
    assert clock() - began_s >= 0.5
    assert (status, error["outcome"], stored(cluster)) == (503, "unknown", FIRST)
    assert "queued.max.request.bytes" in error["message"]


async def test_an_upload_waits_for_the_memory_of_another_node_that_leads(two_nodes, cluster):
    await two_nodes.replicated("t", [[2]])
    async with begun_upload(cluster, len(LINE)) as connection:
        cluster.nodes[1].append_failures += [FULL] * 3
        await connection.send(LINE)
        assert await response_of(connection) == (200, {"stored": 2, "left_out": 0})
    assert (stored(cluster), cluster.nodes[1].append_failures) == (FIRST + LINE, [])


def test_a_leader_with_full_memory_takes_forwarded_records_up_to_an_eighth_of_its_limit():
    leader = HttpBytesInFlight(8_000)
    leader.add_unchecked(20_000)
    leader.reserve(600)
    with pytest.raises(RefusedError):
        leader.reserve(401)
    leader.release(600)
    leader.reserve(1_000)
    assert leader.held_bytes == 21_000


async def test_a_body_within_the_limit_is_charged_once_at_its_start_and_is_not_slowed(api, cluster):
    await api.topic()
    await set_quota(api, cluster, 10_000)
    rest = LINE * 2_000
    async with begun_upload(cluster, len(rest)) as connection:
        assert (await api("POST", LINES, data=b"next")).status == 503
        await connection.send(rest)
        assert await response_of(connection) == (200, {"stored": 2_001, "left_out": 0})
    assert len(cluster.log("t").batches) > 3
    refused = await api("POST", LINES, data=b"next")
    assert 180 <= int(refused.headers["Retry-After"]) <= 192, "2 MB, less the 100 kB that it may use at once"


@pytest.mark.parametrize("settings", [quick(body_bytes_max=100_000)], ids=[""])
async def test_a_slowed_upload_counts_the_little_that_it_reads_ahead_and_gives_it_up(api, cluster, bodies):
    await api.topic()
    await set_quota(api, cluster, 1_000)
    in_flight = cluster.context(1).in_flight
    first = b"x" * 90_000 + b"\n"
    rest = LINE * 2_000
    async with begun_upload(cluster, len(rest), first) as connection:
        connection.writer.write(rest)
        await until(lambda: in_flight.held_bytes == buffered_bytes(bodies[0]) > 32 * KIB)
        assert (in_flight.held_bytes <= 64 * KIB, stored(cluster)) == (True, first)
        with memory_taken(cluster, share=0.6):
            await until(lambda: len(cluster.records("t")) > 1)
        await until(lambda: in_flight.held_bytes < len(LINE))
        assert (buffered_bytes(bodies[0]), len(stored(cluster)) < 200 * KIB) == (0, True)
        await limit(api, {"client_id": None}, producer_byte_rate=100_000_000)
        assert (await response_of(connection))[0] == 200
    assert stored(cluster) == first + rest
