"""A stream sends each record once, resumes exactly, outlives its leaders, and says why it ends."""

import asyncio
import socket
from contextlib import asynccontextmanager

import aiohttp
import msgspec
import pytest

from api.http.protocol.errors import ApiError
from api.http.reads import tails
from api.http.reads.batch_records import ANSWER_WEIGHT_MAX
from api.http.reads.leader_reads import Batches
from api.http.reads.record_rendering import FetchedRecord
from api.http.streams import search, stream
from api.http.streams.events import StreamEvent
from broker.search.record_filter import RecordFilter
from metadata.requests import CreatePartitionsRequest
from tests.api.http.conftest import waits_for_leaders
from tests.api.http.harness.event_streams import NDJSON, SSE, TOPIC, Events
from tests.waiting import until
from wire.record_batch import Compression, build_batch
from wire.records import RUN_HEADERS_MAX


async def send(api, *values: bytes, partition: int = 0, key: bytes | None = None, **options) -> None:
    """One batch of these values."""
    batch = build_batch([(key, value, (), 1000 + n) for n, value in enumerate(values)], **options)
    await send_batch(api, batch, partition)


async def send_batch(api, batch, partition: int = 0) -> None:
    headers = {"Content-Type": "application/vnd.kafka.recordbatch"}
    answer = await api("POST", f"{TOPIC}/partitions/{partition}/records", data=bytes(batch), headers=headers)
    assert answer.status == 200, answer


@asynccontextmanager
async def stream_of(api, query: str = "", *, subpath: str = "", node: int = 1, **headers: str):
    url = api.cluster.url(f"{TOPIC}{subpath}/records:stream?{query}", node=node)
    async with api.cluster.client.get(url, headers=SSE | headers) as response:
        assert response.status == 200, await response.text()
        yield await Events(response).begun()


async def test_records_come_as_in_a_fetch_and_as_they_are_written(api):
    await api.topic()
    await send(api, b"before")
    async with stream_of(api) as events:
        await send(api, b"a", b"b", key=b"k")
        found = [await events.next() for _ in range(2)]
        assert [record for _, record in found] == (await api.fetch(query="offset=1")).body["records"]
        await send(api, b"c")
        assert await events.values(1) == ["c"]
        assert events.last_id == "4"


@pytest.mark.sampled(2)
@pytest.mark.parametrize(
    ("query", "values"),
    [("offset=earliest", "abc"), ("offset=1", "bc"), ("timestamp=1002", "c"), ("offset=latest", ""), ("", "")],
)
async def test_a_stream_begins_where_it_is_asked_to(api, query, values):
    await api.topic()
    await send(api, b"a", b"b", b"c")
    answer = await api("GET", f"{TOPIC}/records:stream?timeout=0&{query}", headers=NDJSON)
    start, *records, end = answer.body
    assert [record["value"]["data"] for record in records] == list(values)
    assert (start, end["id"], end["reason"]) == ({"event": "start", "id": str(3 - len(values))}, "3", "finished")


@pytest.mark.ci
async def test_a_stream_resumes_exactly_where_it_was_interrupted_in_all_partitions(two_nodes):
    """At every event, at any node: no record is lost, none comes twice."""
    api = two_nodes
    await api.topic(partitions=3)
    sent = {f"{p}.{n}" for p in range(3) for n in range(4)}
    for p in range(3):
        await send(api, *(f"{p}.{n}".encode() for n in range(4)), partition=p)
    found, last_id = [], {}
    for step in range(len(sent)):
        async with stream_of(api, "offset=earliest", node=1 + step % 2, **last_id) as events:
            found += await events.values(1)
            last_id = {"Last-Event-ID": events.last_id}
    assert sorted(found) == sorted(sent)
    async with stream_of(api, **last_id):
        pass
    await send(api, b"late", partition=2)
    async with stream_of(api, "offset=earliest", **last_id) as events:
        assert await events.values(1) == ["late"]


async def test_a_client_that_has_got_nothing_yet_resumes_too(api):
    await api.topic()
    async with stream_of(api) as events:
        pass
    await send(api, b"meanwhile")
    async with stream_of(api, **{"Last-Event-ID": events.last_id}) as events:
        assert await events.values(1) == ["meanwhile"]


async def test_a_stream_resumes_at_the_id_in_the_query_unless_the_header_has_one(api):
    await api.topic()
    await send(api, b"a", b"b", b"c")
    async with stream_of(api, "offset=earliest&lastEventId=1") as events:
        assert await events.values(1) == ["b"]
    async with stream_of(api, "lastEventId=1", **{"Last-Event-ID": "2"}) as events:
        assert await events.values(1) == ["c"]
    assert "twice" in (await api("GET", f"{TOPIC}/records:stream?lastEventId=1&lastEventId=2")).body["message"]


@waits_for_leaders
async def test_a_leader_change_does_not_end_a_stream(cluster, two_nodes):
    api = two_nodes
    await cluster.add_node()
    await api.replicated("t", [[1, 2]])
    async with stream_of(api, node=3) as events:
        await send(api, b"a")
        assert await events.values(1) == ["a"]
        cluster.fence(1)
        await cluster.listeners[0].stop()
        batch = bytes(build_batch([(None, b"b", (), 1)]))
        headers = {"Content-Type": "application/vnd.kafka.recordbatch"}
        assert (await api("POST", f"{TOPIC}/partitions/0/records", node=2, data=batch, headers=headers)).status == 200
        assert await events.values(1) == ["b"]


async def test_new_partitions_join_the_stream_of_their_topic(api):
    await api.topic()
    async with stream_of(api) as events:
        api.cluster.ask(CreatePartitionsRequest(name="t", partitions_count=2))
        await send(api, b"new", partition=1)
        await send(api, b"old")
        assert set(await events.values(2)) == {"new", "old"}
        assert events.last_id == "1,1"


async def test_a_stream_of_a_deleted_topic_ends_and_says_so(api, monkeypatch):
    monkeypatch.setattr(tails, "WAIT_MS", 50)
    await api.topic()
    async with stream_of(api) as events:
        await send(api, b"a")
        await events.next()
        assert (await api("DELETE", TOPIC)).status == 204
        name, end = await events.next()
        assert (name, end["reason"], end["error_code"]) == ("end", "error", 40401)
        assert events.last_id == "earliest", "a browser resumes there, and must skip nothing of a new topic (S17)"


async def test_s17_a_stream_that_names_its_topics_id_does_not_resume_in_a_recreated_topic(api):
    await api.topic()
    async with stream_of(api) as events:
        resumed = f"{TOPIC}/records:stream?offset=0&timeout=0&topic_id={events.response.headers['Topic-Id']}"
    assert (await api("HEAD", resumed)).status == 200
    assert (await api("DELETE", TOPIC)).status == 204
    await api.topic()
    assert (await api("GET", resumed)).body["error_code"] == 40401


@pytest.mark.parametrize("is_in_header", [True, False])
async def test_s17_a_stream_that_resumes_in_a_recreated_topic_reports_a_gap_and_starts_again(api, is_in_header):
    await api.topic()
    async with stream_of(api) as events:
        await send(api, b"old", b"old")
        await events.values(2)
    query = "" if is_in_header else f"offset={events.event_id}"
    headers = {"Last-Event-ID": events.event_id} if is_in_header else {}
    async with stream_of(api, query, **headers) as resumed:
        await send(api, b"same topic")
        assert await resumed.values(1) == ["same topic"]
    assert (await api("DELETE", TOPIC)).status == 204
    await api.topic()
    await send(api, b"a", b"b", b"c")
    async with stream_of(api, query, **headers) as resumed:
        name, gap = await resumed.next()
        assert (name, gap["error_code"]) == ("gap", 40401)
        assert await resumed.values(3) == ["a", "b", "c"]


async def test_a_stopping_node_ends_its_streams(api):
    await api.topic()
    async with stream_of(api) as events:
        api.cluster.context(1).drain()
        assert await events.next() == ("end", {"reason": "node stops"})
        assert await events.response.content.read() == b""


@pytest.mark.plants_bug
async def test_no_second_answer_follows_in_a_stream_that_fails(api, monkeypatch):
    """A bug closes the connection, so that the client sees that the stream is not complete."""

    async def read(*_):
        raise ValueError("a bug")

    monkeypatch.setattr("api.http.streams.stream.StreamReader.read", read)
    await api.topic()
    async with stream_of(api) as events:
        with pytest.raises(aiohttp.ClientPayloadError):
            assert await events.response.content.read()


@pytest.mark.ci
async def test_a_search_ends_soon_after_its_reader_has_left(api, monkeypatch):
    monkeypatch.setattr(stream, "SLICE_BYTES", 1)
    monkeypatch.setattr(stream, "PROGRESS_S", 1000)
    await api.topic()
    for _ in range(300):
        await send(api, b"hay")
    searched = []
    find = stream.batches_to_parse

    async def batches_to_parse(*query):
        searched.append(query)
        await asyncio.sleep(0.01)
        return await find(*query)

    monkeypatch.setattr(stream, "batches_to_parse", batches_to_parse)
    async with stream_of(api, "offset=0&contains=needle"):
        await until(lambda: searched)
    await until(lambda: not api.cluster.listeners[0]._count.total, timeout_s=1 + 9)
    seen = len(searched)
    await asyncio.sleep(0.1)  # sleeps: several slices would be searched meanwhile
    assert len(searched) <= seen + 1 < 300


@pytest.mark.ci
async def test_other_work_comes_between_while_a_search_looks_at_records_that_nearly_match(api, monkeypatch):
    await api.topic()
    await send(api, *[b'{"a":"needle"}'] * 5000)
    loop, matches = asyncio.get_running_loop(), RecordFilter.matches
    in_a_row = [0]

    def count(wanted, record):
        if not in_a_row[-1]:
            loop.call_soon(in_a_row.append, 0)
        in_a_row[-1] += 1
        return matches(wanted, record)

    monkeypatch.setattr(RecordFilter, "matches", count)
    answer = await api("GET", f"{TOPIC}/records:stream?offset=0&timeout=0&json=a.a:needle", headers=NDJSON)
    assert [line["event"] for line in answer.body if line["event"] != "progress"] == ["start", "end"]
    assert sum(in_a_row) == 5000
    assert max(in_a_row) <= 2000


async def test_a_gap_is_shown(api):
    """Records that are gone, or that this disk has lost, leave a stream neither silent nor stuck."""
    await api.topic()
    for value in (b"a", b"b", b"c", b"d"):
        await send(api, value)
    api.cluster.log("t").log_start_offset = 1
    api.cluster.log("t").damaged = (2, 3)
    async with stream_of(api, **{"Last-Event-ID": "0"}) as events:
        name, gap = await events.next()
        assert (name, gap["partition_id"], gap["next_offset"], gap["error_code"]) == ("gap", 0, 1, 41601)
        assert await events.values(1) == ["b"]
        name, gap = await events.next()
        assert (name, gap["next_offset"], gap["error_code"]) == ("gap", 3, 50002)
        assert await events.values(1) == ["d"]


@pytest.mark.parametrize("headers", [SSE, NDJSON])
async def test_json_over_several_lines_stays_in_its_event(api, headers):
    """Otherwise a record could forge events."""
    await api.topic()
    await send(api, b'{"a":\r\n\n1}', b"no json", b'"b"')
    answer = await api("GET", f"{TOPIC}/records:stream?offset=0&format=json&timeout=0", headers=headers)
    text = answer.body if isinstance(answer.body, bytes) else None
    if text is None:
        _, first, gap, last, _ = answer.body
        assert (
            first["value"]["data"], gap["event"], gap["next_offset"], last["value"]["data"]
        ) == ({"a": 1}, "gap", 2, "b")  # fmt: skip
    else:
        assert text.count(b"\n\n") == 5
    lines = await api("GET", f"{TOPIC}/partitions/0/records?offset=0&format=json", headers=NDJSON)
    first = lines.body[0] if isinstance(lines.body, list) else lines.body
    assert first["value"]["data"] == {"a": 1}


async def test_an_idle_stream_shows_that_it_lives(api, monkeypatch):
    monkeypatch.setattr(stream, "HEARTBEAT_S", 0.05)
    await api.topic()
    async with stream_of(api) as events, asyncio.timeout(20):
        for _ in range(3):
            events.last_id = None
            assert (await events.next_of_any_kind(), events.last_id) == (("heartbeat", {}), "0")


@pytest.mark.ci
async def test_a_slow_reader_is_waited_for(api, monkeypatch):
    """What it has not read stays in the log, and is not read from there."""
    await api.topic()
    for _ in range(100):
        await send(api, b"x" * 400_000)
    reads = []
    read = type(api.cluster.nodes[0].replica(api.cluster.image.topic("t").topic_id, 0)).fetch_now

    def fetch_now(replica, offset, **limits):
        reads.append(offset)
        return read(replica, offset, **limits)

    monkeypatch.setattr("tests.api.http.harness.fake_node.FakeReplica.fetch_now", fetch_now)
    async with stream_of(api, "offset=0") as events:
        seen = -1
        while seen != len(reads):  # until it reads no more
            seen = len(reads)
            await asyncio.sleep(0.2)
        assert 0 < max(reads) < 60
        assert len(await events.values(100)) == 100


@pytest.mark.ci
async def test_a_stopping_node_does_not_wait_for_a_client_that_reads_nothing(api):
    await api.topic()
    for _ in range(40):
        await send(api, b"x" * 400_000)
    with socket.create_connection(("127.0.0.1", api.cluster.listeners[0].port)) as connection:
        connection.sendall(f"GET {TOPIC}/records:stream?offset=0 HTTP/1.1\r\nHost: test\r\n\r\n".encode())
        await until(lambda: api.cluster.context(1)._polls)
        async with asyncio.timeout(20):
            await api.cluster.listeners[0].drain(60)


@pytest.mark.ci
async def test_more_partitions_than_connections_to_their_leader(two_nodes, monkeypatch):
    """They take turns."""
    monkeypatch.setattr(tails, "REMOTE_WAIT_MS", 50)
    api = two_nodes
    api.cluster.apps[0][tails.TAILS]._remote_slots = asyncio.Semaphore(1)
    await api.replicated("t", [[2]] * 4)
    async with stream_of(api) as events:
        for step in range(3):
            for partition in range(4):
                await send(api, b"%d.%d" % (step, partition), partition=partition)
                assert await events.values(1) == [f"{step}.{partition}"]


async def test_a_wait_that_fails_costs_a_pause_and_no_record(api, monkeypatch):
    failed_s = []

    async def fail(*_, **__):
        failed_s.append(asyncio.get_running_loop().time())
        raise ApiError(403, 40301, "refused")

    monkeypatch.setattr(tails, "fetch_batches", fail)
    await api.topic()
    async with stream_of(api) as events:
        await send(api, b"a")
        assert await events.values(1) == ["a"]
        await until(lambda: len(failed_s) > 3)
        assert failed_s[3] - failed_s[0] >= 3 * tails.FAILED_PAUSE_S


@pytest.mark.ci
async def test_streams_share_their_waits_and_leave_none_behind(two_nodes):
    api = two_nodes
    await api.topic(partitions=2)
    waits = api.cluster.apps[0][tails.TAILS]._waits
    for _ in range(3):
        async with stream_of(api) as one, stream_of(api) as other:
            # The third wait is for added partitions.
            await until(lambda: [len(wait.watchers) for wait in waits.values()] == [2, 2, 2])
            await send(api, b"a", partition=1)
            assert await one.values(1) == await other.values(1) == ["a"]
        for partition in (0, 1):
            await send(api, b"b", partition=partition)
        await until(lambda: not waits)


@pytest.mark.parametrize(
    ("query", "status"),
    [
        ("offset=1,2", 400), ("offset=x", 400), ("offset=9", 416), ("offset=0&timestamp=1", 400), ("json=a", 400),
        ("contains=", 400), ("max_records=0", 400), ("more=1", 400), ("format=xml", 400), ("timeout=-1", 400),
    ],
)  # fmt: skip
async def test_a_mistake_is_refused_before_the_stream_begins(api, query, status):
    await api.topic()
    answer = await api("GET", f"{TOPIC}/records:stream?{query}")
    assert answer.status == status, answer
    assert (await api("GET", f"{TOPIC}/records:stream", headers={"Last-Event-ID": "1,1"})).status == 400
    assert (await api("GET", f"{TOPIC}/partitions/7/records:stream")).status == 404
    assert (await api("HEAD", f"{TOPIC}/records:stream")).status == 200


@pytest.mark.sampled(4)
@pytest.mark.parametrize("compression", [Compression.NONE, Compression.ZSTD])
@pytest.mark.parametrize(
    ("query", "found"),
    [
        ("contains=nee", [1, 5]), ("key=k", [2]), ("json=a.b:1.50", [3]), ("json=a.0.c:%C3%BC", [4, 5]),
        ("contains=needle&json=a.0.c:%C3%BC", [5]), ("contains=nothing", []), ("key=", []), ("header=h", []),
        ("contains=%C3%9C&ignore_case", [4, 5]), ("json=a.b>1", [3]),
    ],
)  # fmt: skip
async def test_a_search_finds_just_what_matches(two_nodes, query, found, compression):
    api = two_nodes
    await api.topic()
    values = [b"hay", b"a needle", b"hay", b'{"a": {"b": 1.50}}', b'{"a": [{"c": "\\u00fc"}]}']
    values.append('{"a": [{"c": "ü"}], "d": "needle"}'.encode())
    for n, value in enumerate(values):
        await send(api, value + b" " * 200, key=b"k" if n == 2 else b"other", compression=compression)
    for node in (1, 2):
        answer = await api("GET", f"{TOPIC}/records:stream?offset=0&timeout=0&{query}", headers=NDJSON, node=node)
        start, *records, end = answer.body
        for kind, lines in ((StreamEvent, [start, end]), (FetchedRecord, records)):
            msgspec.convert(lines, list[kind])
        assert [record["offset"] for record in records] == found
        assert (end["id"], end["searched_records"], end["remaining_records"]) == ("6", 6, 0)


@pytest.mark.sampled(1)
@pytest.mark.parametrize("query", ["", "contains=needle", "contains=needle&format=schema"])
async def test_a_batch_that_is_more_work_than_one_answer_is_sent_whole(api, query):
    """Headers count as work, so that a few hundred records are enough for three answers."""
    await api.topic()
    headers = [("h", b"")] * (ANSWER_WEIGHT_MAX // 100)
    values = [b"needle" if offset % 10 == 9 else b"hay" for offset in range(300)]
    batch = build_batch([(None, value + b" " * 500, headers, 1) for value in values], compression=Compression.GZIP)
    await send_batch(api, batch)
    await send(api, b"needle")
    answer = await api("GET", f"{TOPIC}/records:stream?offset=15&timeout=0&{query}", headers=NDJSON)
    expected = [*range(19, 300, 10), 300] if query else list(range(15, 301))
    assert [line["offset"] for line in answer.body if "event" not in line] == expected


async def test_a_search_reports_an_unreadable_record_and_goes_on_in_the_same_batch(api):
    await api.topic()
    too_many = [("", b"")] * (RUN_HEADERS_MAX + 1)
    await send_batch(api, build_batch([(None, b"needle", headers, 1) for headers in ((), too_many, ())]))
    answer = await api("GET", f"{TOPIC}/records:stream?offset=0&timeout=0&contains=needle", headers=NDJSON)
    lines = [line.get("event") or line["offset"] for line in answer.body if line.get("event") != "progress"]
    assert lines == ["start", 0, "gap", 2, "end"]


async def test_a_search_counts_records_and_not_offsets(api):
    await api.topic()
    await send(api, b"a", b"b", b"c")
    await send(api, b"x" * search.THREAD_RECORD_BYTES_MIN + b"needle")
    answer = await api("GET", f"{TOPIC}/records:stream?offset=1&timeout=0&contains=needle", headers=NDJSON)
    assert (answer.body[1]["offset"], answer.body[2]["searched_records"]) == (3, 3)
    sparse = b"".join(build_batch([(None, b"v", (), 1)] * 2, base_offset=offset) for offset in (0, 100))
    assert search.count_records(Batches(sparse, 1, 102, 102, 0, 102, None, 102, committed_only=False)) == 3
