"""A cluster of real nodes as the source or the target of a copy: write any history, and read what a client sees."""

import asyncio
import contextlib
import os
import time

from api.http.settings import HttpSettings
from broker.replication.replica import ACKS_ALL
from tests.clusters import RealCluster
from tests.waiting import until
from wire.markers import Marker
from wire.record_batch import Compression, build_batch

SETTINGS = ("offsets.topic.num.partitions=3", "transaction.state.log.num.partitions=1")


@contextlib.asynccontextmanager
async def running_site(folder, size=1, settings=(), http=None, **more):
    folder.mkdir(exist_ok=True)
    http = http or HttpSettings(unknown_topic_wait_s=0.05, leader_wait_s=1.0)
    async with RealCluster(folder, size, (*SETTINGS, *settings), http=http, **more) as cluster:
        yield Site(cluster)


@contextlib.asynccontextmanager
async def open_transaction(site, transactional_id, name="t"):
    """A Kafka producer whose transaction has written one record to partition 0."""
    from confluent_kafka import Producer  # noqa: PLC0415 - few tests need it

    address = f"127.0.0.1:{site.cluster.nodes[0].clients.port}"
    settings = {"bootstrap.servers": address, "transactional.id": transactional_id, "retry.backoff.ms": 10}
    producer = Producer(settings | {"log_level": 0})

    def begin():
        producer.init_transactions(60)
        producer.begin_transaction()
        producer.list_topics(name, 60)
        producer.produce(name, b"open", partition=0)
        assert producer.flush(60) == 0

    try:
        await asyncio.to_thread(begin)
        yield producer
    finally:
        await asyncio.to_thread(producer.close)


def records(*values, key=None, age_ms=0):
    now_ms = time.time_ns() // 1_000_000 - age_ms
    return [(key, value, [("h", b"%d" % index)], now_ms - index) for index, value in enumerate(values)]


async def truncate(source, kept):
    """Keep so many of the five batches of t-0, which have one size."""
    await source.cluster.members[1].stop()
    (segment,) = source.cluster.directories[1].glob("**/t-0*/*.log")
    os.truncate(segment, segment.stat().st_size // 5 * kept)
    for file in [*source.cluster.directories[1].glob("**/*checkpoint*"), *segment.parent.glob("*index")]:
        file.unlink()
    await source.start_again()


class Site:
    def __init__(self, cluster):
        self.cluster = cluster
        self.create = cluster.create
        self._sequences = {}

    @property
    def node(self):
        return self.cluster.running_nodes[0]

    @property
    def servers(self):
        return ",".join(f"127.0.0.1:{one.http.port}" for one in self.cluster.nodes if one.is_up)

    @property
    def topic_names(self):
        return sorted(name for name in self.node.image.topic_ids if not name.startswith("__"))

    def replica(self, name="t", partition=0):
        topic = self.node.image.topic(name)
        return self.cluster.leader(topic, partition).node.replica(topic.topic_id, partition)

    async def start_again(self):
        """The only node, after it was stopped."""
        started = await self.cluster.start_node(1)
        await until(
            lambda: (
                started.is_ready
                and self.node.replicas()
                and all(one.knows_high_watermark for one in self.node.replicas())
            )
        )

    async def http(self, method, path, *, status=None, node=None, **options):
        url = self.cluster.url(f"/v3/clusters/-{path}", node=node or self.node.broker_id)
        async with self.cluster.client.request(method, url, **options) as answer:
            body = await answer.json() if answer.content_type == "application/json" else await answer.read()
            assert answer.status == status if status else answer.status < 300, (answer.status, body)
            return body

    async def write(self, fields, name="t", partition=0, *, producer_id=None, compression=Compression.NONE):
        """One batch; with a producer, in its transaction."""
        stamp = {}
        if producer_id is not None:
            sequence = self._sequences.get((name, partition, producer_id), 0)
            self._sequences[name, partition, producer_id] = sequence + len(fields)
            stamp = {"producer_id": producer_id, "producer_epoch": 0, "base_sequence": sequence}
        batch = build_batch(fields, compression=compression, is_transactional=bool(stamp), **stamp)
        await self.replica(name, partition).append(batch, acks=ACKS_ALL, timeout_ms=60_000, in_transaction=True)

    async def fill(self, count, name="t", partition=0):
        replica = self.replica(name, partition)
        for _ in range(count):
            replica.append_now(build_batch(records(b"%0100d" % replica.log.log_end_offset)), acks=ACKS_ALL)
        await until(lambda: replica.high_watermark == replica.log.log_end_offset)

    async def end(self, producer_id, name="t", partition=0, *, commits):
        replica = self.replica(name, partition)
        offset = replica.append_marker(Marker(producer_id, 0, commits, 0)).last_offset
        await until(lambda: replica.high_watermark > offset)

    async def read(self, name="t", partition=0, isolation="read_committed"):
        """The start, the end, and offset, key, value, headers and time of each record."""
        found, offset = [], "earliest"
        while True:
            query = f"offset={offset}&isolation={isolation}&format=binary"
            page = await self.http("GET", f"/topics/{name}/partitions/{partition}/records?{query}")
            found += page["records"]
            offset = page["next_offset"]
            if offset >= page["last_stable_offset"]:
                return page["log_start_offset"], offset, found

    async def commit(self, group, offset, name="t", partition=0, **more):
        one = {"topic_name": name, "partition_id": partition, "offset": offset, **more}
        await self.http("POST", f"/consumer-groups/{group}/offsets:commit", json={"offsets": [one]})

    async def offsets(self):
        """(offset, metadata, leader epoch) by group, topic and partition."""
        return {
            (row["consumer_group_id"], row["topic_name"], row["partition_id"]): (
                row["offset"],
                row["metadata_text"],
                row["leader_epoch"],
            )
            for group in (await self.http("GET", "/consumer-groups"))["data"]
            for row in (await self.http("GET", f"/consumer-groups/{group['consumer_group_id']}/offsets"))["data"]
        }
