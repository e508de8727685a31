"""Real clients and a cluster's store: more records than the disks hold, and a cluster that is lost whole."""

import base64
import contextlib
import random
import shutil
import threading

import pytest
from confluent_kafka import Consumer, Producer

from tests.clients.calls import read
from tests.faults.harness.cluster import Cluster
from tests.faults.harness.disks.ballast import MIB, mounted_disk
from tests.waiting import wait_until

pytestmark = [pytest.mark.long, pytest.mark.timeout(900)]

NODE_BYTES = 16 * MIB
RESERVED_BYTES = 40 * MIB
"""Of the disk that all three share: each may write 16 MiB between two checks of the free space."""
RECORD_BYTES = 64 * 1024
READ_AT_ONCE = 256
SMALL = ("log.local.retention.bytes=1MiB", "log.segment.bytes=1MiB")


def value(number):
    return random.Random(number).randbytes(RECORD_BYTES)


def producer_of(cluster):
    return Producer({"bootstrap.servers": cluster.kafka_servers, "enable.idempotence": True, "message.timeout.ms": 0})


def test_a_topic_of_ten_times_a_nodes_space_is_read_back_whole(tmp_path, clients):
    """The producer is faster than the disks are freed, so they are full again and again."""
    count = 10 * NODE_BYTES // RECORD_BYTES
    settings = (f"remote.storage.url={tmp_path / 'store'}", f"log.dir.reserved.bytes={RESERVED_BYTES}", *SMALL)
    with (
        mounted_disk(tmp_path / "disk", 3 * NODE_BYTES + RESERVED_BYTES) as disk,
        contextlib.closing(Cluster(disk / "cluster", 3, settings)) as cluster,
    ):
        cluster.kraft("topic", "create", "large", "-p", "1")
        producer, offsets = producer_of(cluster), []
        for number in range(count):
            producer.produce(
                "large", value(number), on_delivery=lambda error, one: offsets.append(error or one.offset())
            )
            if number % 8 == 7:
                assert producer.flush(120) == 0, cluster.logs()
        assert offsets == list(range(count))
        for name in ("confluent-kafka", "java"):
            client = clients.another(name, cluster.kafka_servers)
            for first in range(0, count, READ_AT_ONCE):
                found = read(client, "large", READ_AT_ONCE, offset=first, isolation="read_committed")
                wrong = [one["o"] for at, one in enumerate(found, first) if base64.b64decode(one["v"]) != value(at)]
                assert (len(found), wrong) == (READ_AT_ONCE, []), name


def consume(cluster, count):
    """The next records of the group, as (partition, offset, number); it commits them."""
    settings = {"group.id": "billing", "auto.offset.reset": "earliest", "enable.auto.commit": False}
    with contextlib.closing(Consumer({"bootstrap.servers": cluster.kafka_servers, **settings})) as consumer:
        consumer.subscribe(["orders"])
        found = consumer.consume(count, timeout=90)
        assert len(found) == count
        consumer.commit(asynchronous=False)
        return [(one.partition(), one.offset(), int(one.value()[:8])) for one in found]


def test_r5_a_group_goes_on_with_its_next_record_after_all_directories_are_deleted_under_load(tmp_path):
    store, is_lost, written = tmp_path / "store", threading.Event(), []
    settings = (f"remote.storage.url={store}", "remote.checkpoint.interval.ms=1s", *SMALL)

    def write(producer):
        def note(error, one):
            written.extend([] if error else [(one.partition(), one.offset(), int(one.value()[:8]))])

        number = 0
        while not is_lost.wait(0.002):
            producer.produce("orders", b"%08d" % number + bytes(4000), partition=number % 2, on_delivery=note)
            producer.poll(0)
            number += 1
        producer.purge()
        producer.flush(10)

    with contextlib.closing(Cluster(tmp_path / "lost", 3, settings)) as lost:
        lost.kraft("topic", "create", "orders", "-p", "2")
        writer = threading.Thread(target=write, args=(producer_of(lost),))
        writer.start()
        try:
            before = consume(lost, 1000)
            wait_until(lambda: len(written) > 3000, "more is written than the disks keep", timeout_s=120)
            safe = set(written)
            lost.kraft("backup")
            wait_until(lambda: len(written) > len(safe) + 500, "the load goes on", timeout_s=120)
            lost.close()
        finally:
            is_lost.set()
            writer.join()
    shutil.rmtree(lost.directory)

    with contextlib.closing(Cluster(tmp_path / "new", 3, settings)) as cluster:
        cluster.kraft("restore", str(store), "--take-over")
        ends = [one["high_watermark"] for one in cluster[1].ask("/v3/clusters/-/topics/orders/partitions")["data"]]
        after = consume(cluster, sum(ends) - len(before))
        assert sorted(before + after) == [(at, offset, 2 * offset + at) for at in (0, 1) for offset in range(ends[at])]
        assert safe <= {*before, *after}
        producer = producer_of(cluster)
        producer.produce("orders", b"%08d" % 7, partition=0)
        assert producer.flush(60) == 0
        assert consume(cluster, 1) == [(0, ends[0], 7)]
        cluster.kraft("backup")
