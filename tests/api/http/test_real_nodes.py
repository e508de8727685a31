"""The HTTP API of real nodes: three of them in this process, with a quorum, log directories and syncs."""

import asyncio
import threading

import pytest

from api.http.settings import HttpSettings
from logstore.log.log_sync import LogSync
from tests.api.http.conftest import Api
from tests.clusters import RealCluster
from tests.waiting import until

SIZE = 3


@pytest.fixture
async def real(tmp_path):
    # on a busy machine new topics and leaders take a while to reach all nodes
    long_waits = HttpSettings(unknown_topic_wait_s=2.0, fetch_timeout_s=10.0, drain_kept_s=3.0)
    async with RealCluster(tmp_path, SIZE, http=long_waits) as cluster:
        yield Api(cluster)


@pytest.mark.ci
async def test_any_node_takes_any_request(real):
    api = real
    created = await api("POST", "/v3/clusters/-/topics", node=2, json={"topic_name": "t", "partitions_count": 6})
    assert created.status == 201, created
    sent = {}
    for node in range(1, SIZE + 1):  # at once: the other nodes may not even know the topic yet
        entries = [
            {"id": f"{node}.{i}", "partition_id": i % 6, "value": {"type": "STRING", "data": f"{node}.{i}"}}
            for i in range(600)
        ]
        answer = await api("POST", "/v3/clusters/-/topics/t/records:batch", node=node, json={"entries": entries})
        assert (answer.status, answer.body["failures"]) == (207, [])
        sent |= {(s["partition_id"], s["offset"]): s["id"] for s in answer.body["successes"]}
    assert len(sent) == SIZE * 600
    for node in range(1, SIZE + 1):
        found = {}
        for partition in range(6):
            answer = await api.fetch("t", partition, node=node)
            found |= {(partition, r["offset"]): r["value"]["data"] for r in answer.body["records"]}
        assert found == sent
    leaders = {p["leader_id"] for p in (await api("GET", "/v3/clusters/-/topics/t/partitions")).body["data"]}
    assert leaders == {1, 2, 3}
    assert (await api.fetch("t", 0, "offset=99999")).status == 416
    quorum = (await api("GET", "/v3/clusters/-/quorum")).body
    assert len(quorum["voters"]) == SIZE
    assert (await api("GET", "/v3/clusters/-/health", node=3)).body["healthy"]
    assert (await api("DELETE", "/v3/clusters/-/topics/t", node=3)).status == 204
    assert (await api.fetch("t", 0, node=3)).status == 404


async def test_an_acknowledged_record_counts_for_the_next_request(real, monkeypatch):
    """With acks=1 and a slow disk: by offset, from either end, of one partition and of all, at any node."""
    sync = LogSync.run

    def run(one):
        threading.Event().wait(0.05)
        sync(one)

    api = real
    await api.replicated("t", [[1]])
    await until(lambda: all(node.image.topic("t") for node in api.cluster.running_nodes))
    monkeypatch.setattr(LogSync, "run", run)
    path = "/v3/clusters/-/topics/t/partitions"
    asks = {
        "/0/offset": lambda body: body["latest_offset"],
        "/0/records?offset=latest": lambda body: body["next_offset"],
        "/0/records?max_bytes=0": lambda body: body["high_watermark"],
        "/0": lambda body: body["high_watermark"],
        "": lambda body: body["data"][0]["high_watermark"],
    }
    for node in (1, 2):
        for query, end in asks.items():
            sent = await api("POST", path + "/0/records?acks=1", json={"value": {"type": "STRING", "data": "v"}})
            assert (query, end((await api("GET", path + query, node=node)).body)) == (query, sent.body["offset"] + 1)
        sent = await api("POST", path + "/0/records?acks=1", json={"value": {"type": "STRING", "data": "v"}})
        assert len((await api.fetch("t", 0, f"offset={sent.body['offset']}", node=node)).body["records"]) == 1


@pytest.mark.ci
async def test_any_node_trims_a_topic_in_all_of_its_replicas(real):
    api, cluster = real, real.cluster
    await api.replicated("t", [[1, 2, 3]], min_insync_replicas="2")
    await until(lambda: all(node.image.topic("t") for node in cluster.running_nodes))
    path = "/v3/clusters/-/topics/t/partitions/0/records"
    for _ in range(5):
        assert (await api("POST", path, json={"value": {"type": "STRING", "data": "v"}})).status == 200
    for node, before, begins_at in ((1, 2, 2), (2, 3, 3), (3, 1, 3), (3, None, 5)):
        answer = await api("POST", path + ":trim", node=node, json={"before_offset": before})
        assert (
            answer.status,
            *(answer.body[key] for key in ("topic_name", "partition_id", "log_start_offset", "high_watermark")),
        ) == (200, "t", 0, begins_at, 5)
        key = (cluster.running_nodes[0].image.topic("t").topic_id, 0)
        assert [one.replica(*key).log.log_start_offset for one in cluster.running_nodes] == [begins_at] * SIZE
    beyond = await api("POST", path + ":trim", node=2, json={"before_offset": 6})
    assert (beyond.status, beyond.body["earliest_offset"], beyond.body["latest_offset"]) == (416, 5, 5)
    for wrong in ({}, {"before_offset": -1}, {"before_offset": "1"}, {"before_offset": 1, "more": 1}):
        assert (await api("POST", path + ":trim", json=wrong)).status == 400
    assert (await api("POST", path.replace("/0/", "/7/") + ":trim", json={"before_offset": 1})).status == 404


@pytest.mark.ci
async def test_a_leader_that_stops_fails_no_request_and_its_successor_knows_what_it_had(real):
    """No answer but success for plain writes through all nodes; S13 across the change of the leader."""
    api, cluster = real, real.cluster
    await api.replicated("t", [[1, 2, 3], [2, 3, 1]], min_insync_replicas="2")
    await until(lambda: all(node.image.topic("t") for node in cluster.running_nodes))
    path = "/v3/clusters/-/topics/t/partitions/0/records"
    producer = (await api("POST", "/v3/clusters/-/producers", node=2)).body
    stamp = {"Producer-Id": str(producer["producer_id"]), "Producer-Epoch": "0", "Producer-Seq": "0"}
    first = await api("POST", path, node=1, json={}, headers=stamp)
    assert first.status == 200, first.body
    written: dict[int, str] = {}
    gone = asyncio.Event()

    async def write(node: int) -> None:
        """Until the leader has gone, and ten records longer."""
        left = 10
        while left:
            text = f"{node}.{len(written)}"
            answer = await api("POST", path, node=node, json={"value": {"type": "STRING", "data": text}})
            assert answer.status == 200, answer.body
            assert answer.body["offset"] not in written
            written[answer.body["offset"]] = text
            left -= gone.is_set()

    async def leave() -> None:
        await until(lambda: len(written) > 20)
        await cluster.members[1].leave()
        gone.set()

    await asyncio.gather(write(2), write(3), write(2), write(3), leave())
    again = await api("POST", path, node=3, json={}, headers=stamp)
    assert (again.status, again.body["offset"], again.body["duplicate"]) == (200, first.body["offset"], True)
    assert again.headers["X-Leader-Id"] in ("2", "3")
    fetched = []
    while page := (await api.fetch("t", 0, f"offset={len(fetched)}", node=2)).body["records"]:
        fetched += page  # a fast machine writes more records than one response may have
    found = {r["offset"]: r["value"]["data"] for r in fetched if r["value"] is not None}
    assert found == written, "each once, at the offset of its receipt"
    (partition,) = (await api("GET", "/v3/clusters/-/partitions?state=under-replicated&limit=1", node=3)).body["data"]
    assert sorted({*partition["replica_ids"]} - {*partition["in_sync_replica_ids"]}) == [1]
    assert not (await api("GET", "/v3/clusters/-/health", node=2)).body["healthy"]
