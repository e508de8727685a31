"""Any node accepts any request: the leader gets it once, or the answer says that the outcome is unknown (S15)."""

import asyncio
import re
from collections.abc import AsyncIterator

import msgspec
import pytest

from api.http.forwarding.forwarder import forwarder_of
from api.http.settings import HttpSettings
from broker.errors import OutcomeUnknownError
from tests.api.http.conftest import Api, quick, waits_for_leaders
from tests.waiting import until
from wire.errors import ErrorCode, RefusedError
from wire.record_batch import build_batch, iterate_batches

RECORDS = "/v3/clusters/-/topics/t/records"
CONSUME = "/v3/clusters/-/topics/t/partitions/-/records:consume"


@pytest.fixture
async def led_by_two(two_nodes: Api) -> Api:
    """Topic t with two partitions; requests go to node 1. Partition `there` is led by node 2."""
    await two_nodes.topic(partitions=2)
    two_nodes.there = two_nodes.cluster.led_by("t", 2)
    two_nodes.here = two_nodes.cluster.led_by("t", 1)
    return two_nodes


async def test_a_record_for_another_nodes_partition_is_written_there(led_by_two):
    api = led_by_two
    record = {"partition_id": api.there, "key": {"type": "STRING", "data": "k"}, "timestamp": 5}
    answer = await api("POST", RECORDS, json=record)
    assert (answer.status, *(answer.body[n] for n in ("partition_id", "offset", "timestamp"))) == (200, api.there, 0, 5)
    assert (answer.headers["X-Leader-Id"], answer.headers["X-Leader-Url"]) == ("2", api.cluster.url("", node=2))
    assert [stored.key for stored in api.cluster.records("t", api.there)] == [b"k"]
    assert (await api("POST", RECORDS, json=record)).body["offset"] == 1


async def test_one_request_reaches_partitions_of_both_nodes(led_by_two):
    api = led_by_two
    entries = [{"id": str(i), "partition_id": i % 2, "value": {"type": "STRING", "data": str(i)}} for i in range(100)]
    answer = await api("POST", "/v3/clusters/-/topics/t/records:batch", json={"entries": entries})
    assert (answer.status, answer.body["failures"]) == (207, [])
    assert [(s["partition_id"], s["offset"]) for s in answer.body["successes"]] == [(i % 2, i // 2) for i in range(100)]
    for partition in range(2):
        expected = [str(i).encode() for i in range(partition, 100, 2)]
        assert [record.value for record in api.cluster.records("t", partition)] == expected


async def test_the_leader_and_a_forwarding_node_answer_the_same(led_by_two):
    api = led_by_two
    for value in ("a", "b"):
        await api("POST", RECORDS, json={"partition_id": api.there, "value": {"type": "STRING", "data": value}})
    partition = f"/v3/clusters/-/topics/t/partitions/{api.there}"
    for path in (
        f"{partition}/records?offset=1",
        f"{partition}/records?timestamp=0",
        f"{partition}/records?offset=earliest&max_records=1",
        f"{partition}/offset?timestamp=0",
        f"/topics/t/partitions/{api.there}/offsets",
    ):
        first, second = await api("GET", path), await api("GET", path, node=2)
        assert (first.status, second.status) == (200, 200), path
        for body in (first.body, second.body):
            if isinstance(body, dict):
                body.pop("metadata", None)  # links begin where the client asked
        assert second.body == first.body, path
        assert (first.headers["X-Leader-Id"], second.headers["X-Leader-Id"]) == ("2", "2"), path
    answer = await api("GET", f"{partition}/records?offset=99")
    assert (answer.status, *(answer.body[name] for name in ("error_code", "earliest_offset", "latest_offset"))) == (
        416,
        41601,
        0,
        2,
    )


async def test_batches_pass_through_both_ways(led_by_two):
    api = led_by_two
    path = f"/v3/clusters/-/topics/t/partitions/{api.there}/records"
    kind = "application/vnd.kafka.recordbatch"
    batch = build_batch([(None, b"x" * 100_000, (), 7)] * 3)
    answer = await api("POST", path, data=bytes(batch), headers={"Content-Type": kind})
    assert (answer.status, answer.body["base_offset"], answer.body["last_offset"]) == (200, 0, 2)
    answer = await api("GET", path + "?offset=0", headers={"Accept": kind})
    assert [found.record_count for found in iterate_batches(answer.body)] == [3]


async def test_a_long_poll_waits_at_the_leader(led_by_two):
    api = led_by_two
    waiting = asyncio.create_task(api.fetch(partition=api.there, query="offset=0&timeout=20000"))
    await asyncio.wait([waiting], timeout=0.05)
    assert not waiting.done()
    await api("POST", RECORDS, json={"partition_id": api.there}, node=2)
    answer = await asyncio.wait_for(waiting, 30)
    assert len(answer.body["records"]) == 1


async def test_a_description_knows_the_offsets_of_every_leader(led_by_two):
    api = led_by_two
    await api("POST", RECORDS, json={"partition_id": api.there})
    await api("POST", RECORDS, json={"partition_id": api.here})
    listed = (await api("GET", "/v3/clusters/-/topics/t/partitions")).body["data"]
    assert [partition["high_watermark"] for partition in listed] == [1, 1]
    await api.cluster.listeners[1].stop()
    listed = (await api("GET", "/v3/clusters/-/topics/t/partitions")).body["data"]
    assert {p["partition_id"]: p["high_watermark"] for p in listed} == {api.there: None, api.here: 1}


async def test_a_client_that_prefers_a_redirect_is_redirected_to_the_leader(led_by_two):
    api = led_by_two
    path = f"/v3/clusters/-/topics/t/partitions/{api.there}/records?offset=0&redirect=1&max_records=5"
    answer = await api("GET", path)
    assert answer.status == 307
    assert answer.headers["Location"] == api.cluster.url(path.replace("&redirect=1", ""), node=2)
    assert (await api("GET", path, node=2)).status == 200, "the leader itself answers"
    answer = await api("POST", RECORDS + "?redirect=1", json={"partition_id": api.there})
    assert (answer.status, answer.headers["X-Leader-Id"]) == (307, "2")
    assert api.cluster.records("t", api.there) == []
    assert (await api("POST", RECORDS + "?redirect=1", json={"partition_id": api.here})).status == 200
    for method, path in (
        ("GET", f"/v3/clusters/-/topics/t/partitions/{api.there}/offset"),
        ("POST", f"/topics/t/partitions/{api.there}"),
    ):
        assert (await api(method, path + "?redirect=true")).status == 307
    for media_type in ("application/octet-stream", "application/vnd.kafka.recordbatch"):
        write = {"data": build_batch([(None, b"v", (), 1)]), "headers": {"Content-Type": media_type}}
        refusal = await api("POST", RECORDS + "?partition_id=70", **write)
        redirected = await api("POST", RECORDS + "?partition_id=70&redirect=true", **write)
        assert (redirected.status, redirected.body) == (404, refusal.body), "a missing partition has no leader"


# -- S15: a produce reaches the leader at most once --------------------------------------------------------------------


@pytest.mark.plants_bug
async def test_a_refusal_of_the_leader_is_passed_on(led_by_two):
    api = led_by_two
    leader = api.cluster.nodes[1]
    leader.append_failures = [
        RefusedError(ErrorCode.NOT_ENOUGH_REPLICAS, "too few replicas"),
        OutcomeUnknownError(ErrorCode.REQUEST_TIMED_OUT, "who knows"),
        AssertionError("a bug"),
    ]
    outcomes = []
    for _ in range(3):
        answer = await api("POST", RECORDS, json={"partition_id": api.there})
        outcomes.append((answer.status, answer.body["error_code"], answer.body["outcome"]))
    assert outcomes == [(503, 50003, "not_written"), (503, 50003, "unknown"), (500, 500, "unknown")]
    conflict = await api("POST", RECORDS + "?expected_offset=7", json={"partition_id": api.there})
    assert (conflict.status, conflict.body["log_end_offset"]) == (412, 1), "what was in doubt had been written"


async def test_a_leader_that_cannot_be_reached_got_nothing(led_by_two):
    api = led_by_two
    await api.cluster.listeners[1].stop()
    answer = await api("POST", RECORDS, json={"partition_id": api.there})
    assert (answer.status, answer.body["error_code"], answer.body["outcome"]) == (503, 50003, "not_written")
    assert answer.headers["Retry-After"] == "1"
    assert (await api.fetch(partition=api.there)).status == 503


async def test_a_connection_that_breaks_after_the_records_left_is_unknown_and_not_tried_again(led_by_two):
    api = led_by_two
    heads = []

    async def swallow(reader, writer):
        heads.append(await reader.readuntil(b"\r\n\r\n"))
        writer.close()

    port = api.cluster.listeners[1].port
    await api.cluster.listeners[1].stop()
    server = await asyncio.start_server(swallow, "127.0.0.1", port)
    async with server:
        answer = await api("POST", RECORDS, json={"partition_id": api.there})
    assert (answer.status, answer.body["error_code"], answer.body["outcome"]) == (503, 50003, "unknown")
    assert len(heads) == 1


async def test_a_leader_that_answers_nothing_is_unknown_at_the_timeout(led_by_two, monkeypatch):
    api = led_by_two
    monkeypatch.setattr("api.http.forwarding.forwarder.GRACE_S", 0.05)

    async def silent(reader, writer):
        await reader.read()
        writer.close()

    port = api.cluster.listeners[1].port
    await api.cluster.listeners[1].stop()
    server = await asyncio.start_server(silent, "127.0.0.1", port)
    async with server:
        answer = await api("POST", RECORDS + "?timeout=50", json={"partition_id": api.there})
    assert (answer.status, answer.body["outcome"]) == (503, "unknown")


async def test_a_node_that_does_not_lead_passes_nothing_on_twice(led_by_two):
    api = led_by_two
    headers = {"Kraft-Forwarded": "2", "Content-Type": "application/vnd.kafka.recordbatch"}
    path = f"/v3/clusters/-/topics/t/partitions/{api.there}/records"
    batch = bytes(build_batch([(None, b"x", (), 7)]))
    answer = await api("POST", path, data=batch, headers=headers)
    assert (answer.status, answer.body["stale_route"], answer.body["outcome"]) == (503, True, "not_written")
    assert api.cluster.records("t", api.there) == []


@waits_for_leaders
async def test_a_leader_that_learns_of_it_a_moment_later_is_asked_again(led_by_two):
    api = led_by_two
    leader = api.cluster.nodes[1]
    leader.replica_failures = [RefusedError(ErrorCode.NOT_LEADER_OR_FOLLOWER, "not yet")] * 3
    assert (await api("POST", RECORDS, json={"partition_id": api.there})).status == 200
    leader.replica_failures = [RefusedError(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, "not yet")] * 3
    assert (await api.fetch(partition=api.there)).status == 200
    assert len(api.cluster.records("t", api.there)) == 1


async def test_records_for_a_topic_of_the_same_name_but_another_id_are_not_taken(led_by_two):
    """S17: the topic was deleted and made again between two nodes."""
    api = led_by_two
    headers = {
        "Kraft-Forwarded": "1",
        "Kraft-Topic-Id": "AAAAAAAAAAAAAAAAAAAAAA",
        "Content-Type": "application/vnd.kafka.recordbatch",
    }
    path = f"/v3/clusters/-/topics/t/partitions/{api.there}/records"
    batch = bytes(build_batch([(None, b"x", (), 7)]))
    answer = await api("POST", path, data=batch, headers=headers, node=2)
    assert (answer.status, answer.body["outcome"]) == (503, "not_written")
    assert api.cluster.records("t", api.there) == []


async def test_the_way_to_others_is_made_only_when_needed(api):
    await api.topic()
    await api("POST", RECORDS, json={})
    assert forwarder_of(api.cluster.context(1))._session is None


class TestSmallBody:
    @pytest.fixture
    def settings(self) -> HttpSettings:
        return quick(body_bytes_max=20_000)

    @pytest.mark.ci
    async def test_what_one_node_took_the_leader_takes_too(self, led_by_two):
        """The same records are larger as batches than as lines of NDJSON."""
        api = led_by_two
        headers = {"Content-Type": "application/x-ndjson"}
        path = f"{RECORDS}?partition_id={api.there}"
        answer = await api("POST", path, data=b"1\n" * 9000, headers=headers)
        assert answer.status == 200, answer.body
        assert len(api.cluster.records("t", api.there)) == 9000
        assert msgspec.json.encode(answer.body)


# -- L1: everything is answered by its own timeout ---------------------------------------------------------------------


@pytest.fixture
async def silent_leader(led_by_two: Api) -> AsyncIterator[Api]:
    """Node 2 takes connections and says nothing, as a paused process does."""
    writers = []

    async def silent(reader, writer):
        writers.append(writer)
        await reader.read(-1)
        writer.close()

    port = led_by_two.cluster.listeners[1].port
    await led_by_two.cluster.listeners[1].stop()
    async with await asyncio.start_server(silent, "127.0.0.1", port):
        yield led_by_two
    await forwarder_of(led_by_two.cluster.context(1)).close()
    await asyncio.gather(*(writer.wait_closed() for writer in writers), return_exceptions=True)


class TestSlowLeader:
    @pytest.fixture
    def settings(self) -> HttpSettings:
        return quick(fetch_timeout_s=0.4)

    @pytest.mark.sampled(1)
    @pytest.mark.parametrize("timeout_ms", [0, 300])
    async def test_a_fetch_is_answered_by_its_timeout(self, silent_leader, timeout_ms):
        api = silent_leader
        loop = asyncio.get_running_loop()
        offsets = [{"partition_id": api.there, "offset": 0}]
        for asked in (
            api.fetch(partition=api.there, query=f"offset=0&timeout={timeout_ms}"),
            api("GET", f"/topics/t/partitions/{api.there}/records?offset=0&timeout={timeout_ms}"),
            api("POST", f"{CONSUME}?timeout={timeout_ms}", json={"offsets": offsets}),
            api("GET", f"/v3/clusters/-/topics/t/partitions/{api.there}/offset"),
        ):
            began_s = loop.time()
            answer = await asked
            assert loop.time() - began_s < timeout_ms / 1000 + 10
            assert (answer.status, answer.body["error_code"]) == (503, 50003)
            assert re.match(r"broker 2 at \S+ did not respond within", answer.body["message"])


class TestSlowLink:
    @pytest.fixture
    def settings(self) -> HttpSettings:
        return quick(fetch_timeout_s=2.0)

    async def test_an_answer_that_has_begun_may_take_longer_than_the_timeout(self, led_by_two):
        """A large fetch over a slow link makes progress instead of failing for ever."""
        api = led_by_two
        batch = bytes(build_batch([(None, b"x", (), 7)]))
        pieces = [batch[start : start + 10] for start in range(0, len(batch), 10)]

        closed = asyncio.Event()

        async def slow(reader, writer):
            await reader.readuntil(b"\r\n\r\n")
            numbers = {"Stream-Start-Offset": 0, "Stream-Next-Offset": 1, "High-Watermark": 1}
            numbers |= {
                "Log-Start-Offset": 0,
                "Log-End-Offset": 1,
                "Last-Stable-Offset": 1,
                "Content-Length": len(batch),
            }
            head = "".join(f"{name}: {number}\r\n" for name, number in numbers.items())
            writer.write(f"HTTP/1.1 200 OK\r\n{head}\r\n".encode())
            for piece in pieces:
                writer.write(piece)
                await asyncio.sleep(3.0 / len(pieces))  # sleeps: the slow link
            writer.close()
            await writer.wait_closed()
            closed.set()

        port = api.cluster.listeners[1].port
        await api.cluster.listeners[1].stop()
        async with await asyncio.start_server(slow, "127.0.0.1", port):
            answer = await api.fetch(partition=api.there)
            await closed.wait()
        assert (answer.status, len(answer.body["records"])) == (200, 1)


async def test_a_node_that_refuses_a_connection_is_named_without_a_librarys_words(led_by_two):
    api = led_by_two
    port = api.cluster.listeners[1].port
    await api.cluster.listeners[1].stop()
    for answer in (
        await api("POST", RECORDS, json={"partition_id": api.there}),
        await api.fetch(partition=api.there),
    ):
        assert answer.body["message"] == f"broker 2 at 127.0.0.1:{port} refused the connection"


async def test_a_fetch_that_is_cancelled_in_the_leaders_answer_releases_its_bytes_once(led_by_two):
    """Another partition has records first, so the request ends before its fetch from the other node does."""
    api, closed = led_by_two, asyncio.Event()
    account = api.cluster.context(1).in_flight

    async def stalls(reader, writer):
        names = ("Stream-Start-Offset", "Stream-Next-Offset", "High-Watermark", "Log-Start-Offset", "Log-End-Offset")
        head = "".join(f"{name}: 0\r\n" for name in (*names, "Last-Stable-Offset"))
        for length in (0, 50_000):  # the first fetch finds nothing, and the second one waits
            await reader.readuntil(b"\r\n\r\n")
            writer.write(f"HTTP/1.1 200 OK\r\n{head}Content-Length: {length}\r\n\r\n".encode())
        await reader.read()
        writer.close()
        await writer.wait_closed()
        closed.set()

    port = api.cluster.listeners[1].port
    await api.cluster.listeners[1].stop()
    async with await asyncio.start_server(stalls, "127.0.0.1", port):
        consuming = asyncio.ensure_future(api("POST", f"{CONSUME}?timeout=30000", json={"from_beginning": True}))
        await until(lambda: account.answer_bytes == 50_000)
        await api("POST", RECORDS, json={"partition_id": api.here})
        assert (await consuming).status == 200
        await closed.wait()
    assert (account.held_bytes, account.answer_bytes) == (0, 0)
