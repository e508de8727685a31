"""`/metrics` of three real nodes, read with Prometheus' own library and compared with what was written and read."""

import asyncio
import random
import re
from pathlib import Path
from urllib.parse import quote

import pytest
from aiohttp.http_writer import StreamWriter
from aiokafka import AIOKafkaConsumer, AIOKafkaProducer

from api.http.groups.lag_history import LAG_HISTORY
from api.http.metrics import group_series, partition_series, share_series
from api.http.metrics import scrape as scraping
from api.http.metrics.exposition import Family, labels_of
from broker.groups.lag import watch
from broker.replication import replica_role
from cli.jobs.health import METRICS as WORKER_METRICS
from runtime.tls.expiry import Lifetime
from tests.api.http.harness.queues import HttpQueue
from tests.api.http.harness.real_groups import group_cluster
from tests.api.http.harness.scrapes import Scraped
from tests.waiting import until

SIZE = 3
DOCS = Path(__file__).resolve().parents[4] / "docs" / "operate" / "monitoring"
TRAFFIC = "kafka_server_brokertopicmetrics"
REPLICAS = "kafka_server_replicamanager"
REQUESTS = "kafka_network_requestmetrics"
PRODUCE_MEDIAN = {"request": "Produce", "quantile": "0.5"}
BATCHES = {"Accept": "application/vnd.kafka.recordbatch"}
PROMETHEUS = {"Accept": "application/openmetrics-text;version=1.0.0,text/plain;version=0.0.4;q=0.5,*/*;q=0.1"}


@pytest.fixture
async def api(tmp_path, monkeypatch):
    monkeypatch.setattr(watch, "PAUSE_S", 0.05)
    async with group_cluster(tmp_path) as made:
        yield made


async def scraped_with_lags(api, count, total=None):
    """Scrape until the lags, which are gathered in the background, have so many series, and this sum if it is given."""
    async with asyncio.timeout(60):
        while True:
            found = await Scraped.all(api)
            has_total = total is None or total == found.sum("kafka_consumergroup_lag")
            if count == len(found.series("kafka_consumergroup_lag")) and has_total:
                return found
            await asyncio.sleep(0.01)  # sleeps: see above


async def test_sums_over_all_nodes_are_what_was_written_and_read(api):
    await api.ready("orders", 4, replicas=3)
    await api.ready("logs.eu", 2)
    for partition in range(4):
        await api.produce("orders", partition, *"abc"[: partition % 3 + 1])
    await api.produce("logs.eu", 1, "x", "y")
    read_bytes = 0
    for node in range(1, SIZE + 1):  # by way of other nodes too
        read_bytes += len((await api.fetch("orders", 2, node=node, headers=BATCHES)).body)
    after = await Scraped.all(api)
    written = [after.sum(f"{TRAFFIC}_messagesin_total", topic=topic) for topic in ("orders", "logs.eu", "")]
    assert written == [7, 2, 9]
    assert after.sum(f"{TRAFFIC}_bytesout_total", topic="orders") == read_bytes
    stored = [len((await api.fetch("orders", partition, headers=BATCHES)).body) for partition in range(4)]
    assert after.sum(f"{TRAFFIC}_bytesin_total", topic="orders") == sum(stored)
    for partition, end in enumerate((1, 2, 3, 1)):
        assert after.sum("kafka_topic_partition_current_offset", topic="orders", partition=str(partition)) == end
        assert after.sum("kafka_topic_partition_oldest_offset", topic="orders", partition=str(partition)) == 0
    assert [after.sum("kafka_topic_partitions", topic=topic) for topic in ("orders", "logs.eu")] == [4, 2]
    assert {name.removeprefix(f"{REPLICAS}_"): after.sum(name) for name in names_of(after, REPLICAS, but="_total")} == {
        "partitioncount": 4 * 3 + 2,
        "leadercount": 6,
        "underreplicatedpartitions": 0,
        "underminisrpartitioncount": 0,
        "offlinereplicacount": 0,
        "partitionswithlatetransactionscount": 0,
    }


def names_of(scraped, prefix, *, but):
    names = {name for samples in scraped.by_node.values() for name, _ in samples}
    return {name for name in names if name.startswith(prefix) and not name.endswith(but)}


async def test_what_describes_the_cluster_comes_from_one_node(api):
    """Dashboards sum over all nodes of a job."""
    await api.ready("orders", 6, replicas=3)
    found = await Scraped.all(api, headers=PROMETHEUS)
    assert found.sum("kafka_brokers") == SIZE
    assert found.sum("kafka_controller_kafkacontroller_activecontrollercount") == 1
    assert found.sum("kafka_controller_kafkacontroller_offlinepartitionscount") == 0
    described = {
        "kafka_topic_partitions": 1,
        "kafka_topic_partition_current_offset": 6,
        "kafka_topic_partition_oldest_offset": 6,
        "kafka_cluster_partition_atminisr": 6,
        "kafka_cluster_partition_underminisr": 6,
        "kafka_log_log_size": 6,
        "kafka_brokers": 1,
        "kafka_broker_info": SIZE,
    }
    for name, count in described.items():
        assert [len(by_node) for by_node in found.series(name).values()] == [1] * count, name


@pytest.mark.ci
async def test_a_leader_that_may_have_been_replaced_has_no_series_of_its_partitions(api, monkeypatch):
    """Otherwise there are two, for as long as it has no link to the controller."""
    await api.ready("orders", 3, replicas=3)
    assert len((await Scraped.all(api)).series("kafka_topic_partition_current_offset")) == 3
    monkeypatch.setattr(replica_role, "is_isolated", lambda _leader, context: context.broker_id == 2)
    found = (await Scraped.all(api)).series("kafka_topic_partition_current_offset")
    assert {node for by_node in found.values() for node in by_node} == {1, 3}


async def test_a_node_that_leaves_takes_no_partition_out_of_the_figures(api):
    await api.cluster.create("orders", 3, 3, min_insync_replicas="2")
    for partition in range(3):
        await api.produce("orders", partition, "a", "b")
    leaving = api.cluster.members[next(id_ for id_ in (2, 3) if not api.cluster.members[id_].node.quorum.is_leader)]
    await leaving.leave()
    others = api.cluster.running_nodes

    def are_in_sync_replicas_known():
        partitions = [node.image.topic("orders").partitions for node in others]
        return all(len(one.in_sync_replicas) == 2 for found in partitions for one in found)

    await until(are_in_sync_replicas_known)
    await api.cluster.led("orders", 3)
    await until(lambda: sum(one.is_leader for node in others for one in node.replicas()) == 3)
    for partition in range(3):
        await api.produce("orders", partition, "c")
    found = await Scraped.all(api)
    assert [
        found.sum("kafka_topic_partition_current_offset", topic="orders", partition=str(index)) for index in range(3)
    ] == [3.0] * 3
    assert found.sum("kafka_topic_partitions", topic="orders") == 3
    assert found.sum("kafka_brokers") == 2
    assert found.sum(f"{REPLICAS}_underreplicatedpartitions") == 3
    by_replicas = ("under_replicated_partition", "replicas", "in_sync_replica")
    assert [found.sum(f"kafka_topic_partition_{name}", topic="orders") for name in by_replicas] == [3, 9, 6]
    assert found.sum("kafka_cluster_partition_atminisr", topic="orders") == 3
    assert found.sum("kafka_cluster_partition_underminisr", topic="orders") == 0
    assert found.sum(f"{REPLICAS}_isrshrinks_total") >= 2
    assert found.sum("kraft_replica_dropouts_total") >= 2


async def test_lags_come_from_the_coordinators_and_any_group_name_is_readable(api):
    await api.ready("orders", 3)
    for partition in range(3):
        await api.produce("orders", partition, *"abcd")
    groups = ["billing", 'a "b" \\n\\', "zwei\nZeilen", "größe"]
    for number, group in enumerate(groups):
        assert (await api.commit(quote(group), {("orders", 0): 1, ("orders", 2): number})).status == 200
    found = await scraped_with_lags(api, 2 * len(groups))
    for number, group in enumerate(groups):
        for partition, offset in ((0, 1), (2, number)):
            labels = {"consumergroup": group, "topic": "orders", "partition": str(partition)}
            assert found.sum("kafka_consumergroup_current_offset", **labels) == offset
            assert found.sum("kafka_consumergroup_lag", **labels) == 4 - offset
            (by_node,) = [v for k, v in found.series("kafka_consumergroup_lag").items() if dict(k) == labels]
            assert list(by_node) == [api.coordinator(group)]


async def test_kafka_requests_are_counted_by_api(api):
    topic = await api.cluster.create("orders", 1, 1)
    leader = api.cluster.leader(topic)
    client = AIOKafkaProducer(bootstrap_servers=leader.address, acks="all")
    await client.start()
    try:
        for _ in range(5):
            await client.send_and_wait("orders", b"value")
    finally:
        await client.stop()
    found = await Scraped.all(api, headers=PROMETHEUS)
    assert found.sum(f"{REQUESTS}_requests_total", request="Produce") == 5
    assert found.sum(f"{TRAFFIC}_messagesin_total", topic="orders") == 5
    (times,) = [v for k, v in found.series(f"{REQUESTS}_totaltimems").items() if dict(k) == PRODUCE_MEDIAN]
    assert list(times) == [leader.node.broker_id]
    assert 0 < times[leader.node.broker_id] < 60_000


async def test_fetches_and_errors_have_the_names_that_kafka_gives_them(api):
    await api.ready("orders", 1, replicas=3)
    await api.produce("orders", 0, "a")
    client = AIOKafkaConsumer(
        "orders", bootstrap_servers=api.cluster.bootstrap, group_id="g", auto_offset_reset="earliest",
        fetch_max_wait_ms=60_000,
    )  # fmt: skip
    await client.start()
    try:
        assert (await client.getone()).value == b"a"
        waiting = asyncio.create_task(client.getone())
        leader = api.cluster.leader(api.cluster.running_nodes[0].image.topic("orders"))
        await until(lambda: leader.context.fetches.waiting_count >= SIZE)  # the consumer and the followers
        found = await Scraped.all(api, headers=PROMETHEUS)
        waiting.cancel()
    finally:
        await client.stop()
    assert found.sum(f"{REQUESTS}_errors_total", request="JoinGroup", error="MEMBER_ID_REQUIRED") == 1
    parts = [found.sum(f"{REQUESTS}_requests_total", request=f"Fetch{client}") for client in ("Consumer", "Follower")]
    assert min(parts) >= 1
    assert found.sum(f"{REQUESTS}_requests_total", request="Fetch") == sum(parts)
    assert found.sum("kafka_server_delayedoperationpurgatory_purgatorysize", delayedOperation="Fetch") >= 1
    assert found.sum("kraft_fetch_cached_partitions") == 2, "the consumer's topic and its partition"
    assert found.sum("kafka_server_socket_server_metrics_connection_count", listener="PLAINTEXT") >= 1


async def test_syncs_and_changes_of_metadata_are_timed(api):
    await api.ready("orders", 1)
    await api.produce("orders", 0, "a")
    found = await Scraped.all(api, headers=PROMETHEUS)
    for name in ("kraft_log_sync_seconds", "kraft_quorum_commit_seconds"):
        counts = [found.sum(f"{name}_bucket", le="+Inf"), found.sum(f"{name}_count")]
        assert counts[0] == counts[1] >= 1, name
        assert 0 < found.sum(f"{name}_sum") < 60 * counts[0]
    async with asyncio.timeout(30):
        while found.sum("kafka_server_raftmetrics_current_state", current_state="follower") < SIZE - 1:
            await asyncio.sleep(0.05)  # sleeps: a node is not notified when another one learns who leads
            found = await Scraped.all(api, headers=PROMETHEUS)
    assert found.sum("kafka_server_raftmetrics_current_state", current_state="leader") == 1


@pytest.mark.ci
async def test_deliveries_are_counted_by_their_leader_also_after_the_queue_has_reopened(api, monkeypatch):
    queue = await HttpQueue(api).create(*"abcd")
    jobs = await queue.acquire(3, timeout=30_000)
    await queue.acknowledge("accept", jobs[:2])
    await queue.acknowledge("reject", jobs[2:])
    described = await queue.described(dead_count=1, node=2)
    assert 0 < described["failed_per_s"] == pytest.approx(described["finished_per_s"] / 2, abs=0.001)
    coordinator = api.cluster.members[api.coordinator(queue.name)]
    await coordinator.node.shares.coordinator.watch()
    await coordinator.http._app[LAG_HISTORY].take_samples(coordinator.node.clock.wall_ms())
    (lag,) = (await api("GET", f"/v3/clusters/-/consumer-lags?group={queue.name}&seconds=60")).body["data"]
    assert 0 < lag["samples"][-1]["failed_per_s"] < lag["samples"][-1]["finished_per_s"]

    queue.at_leader().close_as_follower()
    await api.cluster.leader(queue.topic).node.shares.leader.sweep()
    await queue.acknowledge("accept", await queue.acquire(timeout=30_000))
    found, names = await Scraped.all(api, headers=PROMETHEUS), {"sharegroup": queue.name, "topic": queue.name}
    expected = {"accepted": 3, "released": 0, "rejected": 1, "lock_expired": 0, "given_back": 0}
    assert {one: found.sum("kraft_share_group_deliveries_total", outcome=one, **names) for one in expected} == expected
    assert found.sum("kraft_share_group_delivery_seconds_bucket", le="+Inf", **names) == 4
    monkeypatch.setattr(share_series, "SERIES_MAX", 0)
    assert None is (await Scraped.all(api)).sum("kraft_share_group_deliveries_total")


async def test_dashboard_and_alerts_ask_only_for_what_there_is(api):
    api.cluster.running_nodes[0].counts.certificate_lifetimes = {"peer link": [Lifetime(end_s=1, start_s=0)]}
    await api.ready("orders", 1)
    await api.produce("orders", 0, "a")
    assert (await api.commit("g", {("orders", 0): 0})).status == 200
    await api("PUT", "/v3/clusters/-/groups/q/configs/share.paused", json={"value": "true"})
    await api("POST", "/v3/clusters/-/share-groups/q/records:acquire", json={"topics": ["orders"]})
    await api.cluster.members[api.coordinator("q")].node.shares.coordinator.watch()
    for _ in range(2):
        await api.cluster.members[api.coordinator("g")].node.coordinators.lag_watch.take_round()
    found = await scraped_with_lags(api, 1)
    served = names_of(found, "", but="?")
    served |= {
        "kraft_consumer_group_stuck_partitions",
        "kraft_consumer_group_unattended_partitions",
    }  # no group is stuck
    inbox_figures = ("parked_records", "stopped_partitions", "overdue_partitions")
    served |= {f"kraft_consumer_group_inbox_{figure}" for figure in inbox_figures}  # no group is an inbox's
    served |= {f"{REQUESTS}_totaltimems", f"{REQUESTS}_errors_total"}  # no Kafka client has asked
    served |= {"kraft_store_checkpoint_age_seconds", "kraft_store_checkpoint_interval_seconds"}  # there is no store
    served |= set(WORKER_METRICS)
    for name in ("dashboard.json", "alerts.yml"):
        asked = set(re.findall(r"(?<![\w:])(?:kafka|kraft|process)_\w+", (DOCS / name).read_text()))
        assert asked - served == set(), name
        assert len(asked) >= 8


@pytest.mark.parametrize("encoding", ["identity", "gzip"])
async def test_a_large_scrape_is_sent_in_blocks(tmp_path, monkeypatch, encoding):
    """To join and send all at once holds the loop."""
    many = Family("kraft_quorum_term")
    for number in range(300):
        many.add(number, labels_of(name=random.Random(number).randbytes(500).hex()))
    monkeypatch.setattr(scraping, "quorum_families", lambda _node: [many])
    sizes = []

    def measured(write):
        def write_and_measure(writer, data=b"", **options):
            sizes.append(len(data))
            return write(writer, data, **options)

        return write_and_measure

    for name in ("write", "write_eof"):
        monkeypatch.setattr(StreamWriter, name, measured(getattr(StreamWriter, name)))
    async with group_cluster(tmp_path, size=1) as api:
        assert (await api("HEAD", "/metrics")).status == 200
        answer = await api("GET", "/metrics", headers={"Accept-Encoding": encoding} | PROMETHEUS)
    assert answer.headers.get("Content-Encoding", "identity") == encoding
    assert (answer.body.count(b"\nkraft_quorum_term{"), answer.body[-6:]) == (300, b"# EOF\n")
    assert max(sizes) < 100_000 < sum(sizes)


async def test_names_without_bound_are_summed(api, monkeypatch):
    monkeypatch.setattr(partition_series, "TOPICS_MAX", 2)
    monkeypatch.setattr(group_series, "SERIES_MAX", 0)
    for number, name in enumerate(("first", "second", "third", "fourth"), start=1):
        await api.ready(name, number)
        await api.produce(name, 0, *"abcd"[:number])
    assert (await api.commit("g", {("third", 0): 0, ("second", 0): 0})).status == 200
    found = await scraped_with_lags(api, 1, total=3 + 2)
    assert {
        topic for samples in found.by_node.values() for _, labels in samples for key, topic in labels if key == "topic"
    } == {"first", "second"}
    assert [found.sum("kafka_topic_partitions", topic=name) for name in ("first", "second", "")] == [1, 2, 3 + 4 + 6]
    assert found.sum("kafka_consumergroup_lag", consumergroup="", topic="") == 3 + 2
    assert [found.sum("kraft_groups_omitted", series=name) for name in ("lag", "members")] == [1, 0]
    assert found.sum(f"{TRAFFIC}_messagesin_total", topic="") == 1 + 2 + 3 + 4 + 2, "with the two committed offsets"
