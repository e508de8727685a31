"""A browser gives a stream up at any status but 200, so it gets none for what passes."""

import asyncio
import contextlib
import socket

import pytest

from api.http.protocol.errors import ApiError
from api.http.streams import positions
from tests.api.http.conftest import quick
from tests.api.http.harness.event_streams import NDJSON, SSE, TOPIC, Events
from tests.api.http.harness.quota_requests import limit, write
from tests.api.http.harness.raw_connection import RawConnection
from tests.waiting import until

STREAM = f"{TOPIC}/records:stream"


async def check_asked_to_try_again(api, status: int) -> int:
    """Returns after how many seconds."""
    headers = SSE | {"Last-Event-ID": "0"}
    async with api.cluster.client.get(api.cluster.url(STREAM), headers=headers) as response:
        assert (response.status, response.content_type) == (200, "text/event-stream")
        retry = await response.content.readline()
        events = Events(response)
        name, end = await events.next()
        assert (name, end["reason"], events.last_id, await response.content.read()) == ("end", "try again", "0", b"")
    async with api.cluster.client.get(api.cluster.url(f"{STREAM}?lastEventId=0"), headers=SSE) as response:
        assert b"\nid: 0\n" in await response.read(), "an empty id would make the library forget its position"
    for other in (NDJSON, {"Accept": "*/*"}):
        refused = await api("GET", STREAM, headers=other)
        assert (refused.status, end["error_code"]) == (status, refused.body["error_code"])
    return int(retry.removeprefix(b"retry: ")) // 1000


@pytest.mark.parametrize("status", [429, 503, 507])
async def test_a_browser_tries_again_while_no_partition_can_be_read(api, monkeypatch, status):
    async def fail(*_, **__):
        raise ApiError(status, 50003, "not now")

    monkeypatch.setattr(positions, "fetch_batches", fail)
    await api.topic()
    assert await check_asked_to_try_again(api, status) == 1


async def test_a_browser_above_its_quota_learns_how_long_to_wait(api):
    await api.topic()
    await write(api, 100_000)
    await limit(api, {"client_id": None}, consumer_byte_rate=1000)
    await api.fetch()
    assert await check_asked_to_try_again(api, 429) > 60
    assert (await api("GET", f"{TOPIC}/partitions/0/records", headers=SSE)).status == 429, "only streams"


async def test_a_mistake_ends_the_stream_for_good(api):
    await api.topic()
    assert (await api("GET", f"{STREAM}?json=a", headers=SSE)).status == 400
    assert (await api("GET", f"{TOPIC}/partitions/7/records:stream", headers=SSE)).status == 404


class TestTooManyConnections:
    @pytest.fixture
    def settings(self):
        return quick(connections_per_address_max=1)

    @pytest.mark.parametrize(("accept", "answer"), [("text/event-stream", b"HTTP/1.1 200"), ("*/*", b"HTTP/1.1 429")])
    async def test_a_browser_gets_a_stream_that_ends_so_that_it_reconnects(self, cluster, accept, answer):
        listener = cluster.listeners[0]
        async with RawConnection(listener.port):
            await until(lambda: listener._count.total)
            async with RawConnection(listener.port) as overflow:
                await overflow.send_head("GET", STREAM, f"Accept: {accept}")
                assert (await overflow.reader.read())[:12] == answer

    async def test_browsers_that_are_evicted_before_their_requests_are_read_get_no_429(self, cluster, monkeypatch):
        listener, loop = cluster.listeners[0], asyncio.get_running_loop()
        async with RawConnection(listener.port):
            await until(lambda: listener._count.total)
            monkeypatch.setattr("api.connection_count.UNIDENTIFIED_MAX", 1)
            with contextlib.ExitStack() as stack:
                silent, browser, _ = (
                    stack.enter_context(socket.create_connection(("127.0.0.1", listener.port))) for _ in range(3)
                )
                browser.send(f"GET {STREAM} HTTP/1.1\r\nHost: localhost\r\nAccept: text/event-stream\r\n\r\n".encode())
                for client, expected in ((silent, b""), (browser, b"HTTP/1.1 200")):
                    client.settimeout(0)
                    assert await loop.sock_recv(client, 12) == expected
