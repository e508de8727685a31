"""HTTP clients above a quota get 429 with the time after which they may go on."""

import asyncio

import pytest

from api.http.access.quotas import CLIENT_ID
from api.http.forwarding.forwarder import FORWARDED
from api.http.streams import stream
from tests.api.http.harness.quota_requests import QUOTAS, limit, write
from tests.api.http.harness.raw_connection import RawConnection
from tests.waiting import until

READS = "/v3/clusters/-/topics/t/partitions/0/records"
KIB = 1024


class Clock:
    now_ms = 1_000_000.0

    def monotonic_ms(self) -> float:
        return self.now_ms


@pytest.fixture
def clock(cluster) -> Clock:
    clock = Clock()
    for node in cluster.nodes:
        node.quota_usage._clock = clock
    return clock


async def test_a_writer_above_its_limit_is_refused_until_later(api, cluster, clock):
    await api.topic()
    await limit(api, {"client_id": None}, producer_byte_rate=KIB)
    assert (await write(api, 15 * KIB)).status == 200, "within the limit before, so it is written"
    refused = await write(api, 1)
    assert (refused.status, refused.body["error_code"], refused.body["outcome"]) == (429, 42901, "not_written")
    assert int(refused.headers["Retry-After"]) == 11, "20.1 KiB of Base64, less the 10 that it may use at once"
    assert cluster.log("t").log_end_offset == 1
    clock.now_ms += 11_000
    assert (await write(api, 1)).status == 200


async def test_a_reader_above_its_limit_is_refused_on_each_way_to_read(api, clock):
    await api.topic()
    await write(api, 20 * KIB)
    await limit(api, {"client_id": None}, consumer_byte_rate=KIB)
    assert (await api("GET", READS)).status == 200
    assert (await api("GET", READS)).status == 429
    assert (await api("GET", "/topics/t/partitions/0/records?offset=0")).status == 429
    assert (await api("POST", f"{READS}:consume", json={})).status == 429
    assert (await api("GET", "/consumers/g/instances/i/records")).status == 429
    assert (await write(api, 1)).status == 200, "writes have a limit of their own"


async def test_a_stream_above_its_limit_pauses(api, clock, monkeypatch):
    """Also if the quota is younger than the stream."""
    monkeypatch.setattr(stream, "QUOTA_POLL_INTERVAL_S", 0.01)
    await api.topic()
    url = api.cluster.url("/v3/clusters/-/topics/t/records:stream")
    async with api.cluster.client.get(url, headers={"Accept": "application/x-ndjson"}) as response:
        await response.content.readline()
        await limit(api, {"client_id": None}, consumer_byte_rate=KIB)
        await write(api, 20 * KIB)
        await write(api, 1)
        assert len(await response.content.readline()) > 20 * KIB
        following = asyncio.ensure_future(response.content.readline())
        await asyncio.wait([following], timeout=0.3)
        assert not following.done()
        clock.now_ms += 30_000
        assert b'"offset":1' in await asyncio.wait_for(following, 10)


async def test_a_search_counts_what_it_reads(api, clock, monkeypatch):
    monkeypatch.setattr(stream, "QUOTA_POLL_INTERVAL_S", 0.01)
    await api.topic()
    for _ in range(2):
        await write(api, 15 * KIB)
    await limit(api, {"client_id": None}, consumer_byte_rate=KIB)
    path = "/v3/clusters/-/topics/t/records:stream?offset=0&timeout=0&contains=none"
    searching = asyncio.ensure_future(api("GET", path, headers={"Accept": "application/x-ndjson"}))
    for _ in range(2):
        await until(lambda: api.cluster.context(1)._polls)
        assert int((await api("GET", READS)).headers["Retry-After"]) == 6, "15.1 KiB, less 10 that it may use at once"
        assert not searching.done()
        clock.now_ms += 30_000
        await asyncio.wait([searching], timeout=0.1)
    assert (await searching).body[-1]["searched_records"] == 2


async def test_each_client_id_has_its_own_share(api, clock):
    await api.topic()
    await limit(api, {"client_id": None}, producer_byte_rate=KIB)
    await write(api, 20 * KIB, headers={CLIENT_ID: "billing"})
    assert (await write(api, 1, headers={CLIENT_ID: "billing"})).status == 429
    assert (await write(api, 1, headers={CLIENT_ID: "shop"})).status == 200
    assert (await write(api, 1)).status == 200


@pytest.mark.ci
async def test_a_forwarded_write_counts_once(two_nodes, clock):
    """At the node that got it from the client."""
    api = two_nodes
    await api.topic()
    leader = api.cluster.leader_of("t", 0)
    await limit(api, {"client_id": None}, producer_byte_rate=KIB)
    other = 3 - leader
    assert (await write(api, 20 * KIB, node=other)).status == 200
    assert (await write(api, 1, node=other)).status == 429
    assert (await write(api, 1, node=leader)).status == 200


async def test_a_client_that_claims_to_be_a_node_has_its_quota(api, clock):
    await api.topic()
    await limit(api, {"client_id": None}, producer_byte_rate=KIB)
    claim = {FORWARDED: "1"}
    await write(api, 20 * KIB, headers=claim)
    assert (await write(api, 1, headers=claim)).status == 429


async def test_topics_and_partitions_are_limited_by_their_number(api, clock):
    await limit(api, {"user": None}, controller_mutation_rate=1)
    await api.topic("a", 20)
    refused = await api("POST", "/v3/clusters/-/topics", json={"topic_name": "b"})
    assert (refused.status, refused.body["error_code"], int(refused.headers["Retry-After"])) == (429, 42901, 9)
    assert (await api("DELETE", "/v3/clusters/-/topics/a")).status == 429
    assert (await api("PATCH", "/v3/clusters/-/topics/a", json={"partitions_count": 21})).status == 429
    clock.now_ms += 9_000
    assert (await api("DELETE", "/v3/clusters/-/topics/a")).status == 204


async def test_a_stream_is_read_more_slowly(api, cluster, clock):
    await api.topic()
    await limit(api, {"client_id": None}, producer_byte_rate=10 * KIB)
    record = b'{"value": {"type": "STRING", "data": "%s"}}' % (b"a" * 52 * KIB)
    path, now_s = "/v3/clusters/-/topics/t/records", asyncio.get_running_loop().time
    async with RawConnection(cluster.listeners[0].port) as connection:
        await connection.send_head("POST", path, "Transfer-Encoding: chunked", "Content-Type: application/json")
        await connection.send_chunk(record)
        assert (await connection.read_head()).status == 200
        await connection.read_chunk()
        times_s = []
        for _ in range(2):
            await connection.send_chunk(record)
            assert b'"error_code":200' in await connection.read_chunk()
            times_s.append(now_s())
        assert times_s[1] - times_s[0] >= 0.3, "104 KiB after the second record, and 100 may be used at once"
        await connection.send_chunk(b"")
        assert await connection.read_chunk() == b"", "the end does not wait"


async def test_a_new_or_lower_default_quota_is_a_consequence(api):
    async def warnings(user, rate):
        body = {"data": [{"entity": {"user": user}, "limits": {"producer_byte_rate": rate}}]}
        changes = [{"method": "POST", "path": "/v3/clusters/-/quotas:alter", "body": body}]
        answer = await api("POST", "/v3/clusters/-/changes:preview", json={"changes": changes})
        return [consequence["sentence"] for consequence in answer.body["consequences"]]

    (warning,) = await warnings(None, 1)
    assert warning.endswith("It slows them down to a producer_byte_rate of 1 at each node.")
    await limit(api, {"user": None}, producer_byte_rate=KIB)
    assert len(await warnings(None, KIB - 1)) == 1
    assert await warnings(None, 2 * KIB) == []
    assert await warnings("alice", 1) == []


async def test_quotas_are_listed_changed_and_removed(api):
    await limit(api, {"user": "ann", "client_id": None}, producer_byte_rate=5, request_percentage=1.5)
    await limit(api, {"user": "ann", "client_id": None}, producer_byte_rate=6)
    await limit(api, {"ip": "::0001"}, connection_creation_rate=7)
    listed = (await api("GET", QUOTAS)).body
    assert [(one["entity"], one["limits"]) for one in listed["data"]] == [
        ({"user": "ann", "client_id": None}, {"producer_byte_rate": 6, "request_percentage": 1.5}),
        ({"ip": "::1"}, {"connection_creation_rate": 7}),
    ]
    await limit(api, {"ip": "::1"}, connection_creation_rate=None)
    assert len((await api("GET", QUOTAS)).body["data"]) == 1


@pytest.mark.sampled(2)
@pytest.mark.parametrize(
    ("entity", "limits", "named"),
    [
        ({}, {"producer_byte_rate": 1}, "user"),
        ({"user": ""}, {"producer_byte_rate": 1}, "user"),
        ({"user": "a"}, {"producer_byte_rate": 0}, "producer_byte_rate"),
        ({"user": "a"}, {"connection_creation_rate": 1}, "connection_creation_rate"),
        ({"user": "a"}, {"bytes": 1}, "bytes"),
        ({"ip": "here"}, {"connection_creation_rate": 1}, "here"),
        ({"group": "g"}, {}, "group"),
    ],
)
async def test_an_impossible_quota_is_refused_with_its_reason(api, entity, limits, named):
    answer = await api("POST", f"{QUOTAS}:alter", json={"data": [{"entity": entity, "limits": limits}]})
    assert answer.status == 400
    assert named in answer.body["message"]
    assert (await api("GET", QUOTAS)).body["data"] == []
