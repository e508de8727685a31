"""Transactions in a cluster with TLS, logins and access control: brokers verify and end them over their own listener.

The user has only the rights that an application needs.
"""

import contextlib
import json
import os
import signal
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
from confluent_kafka import Consumer, KafkaError, KafkaException, Producer, TopicPartition

from cli.local.node_process import process_identity
from tests.cli.harness.real_cluster import SecureCluster
from tests.faults.harness.cluster import OPERATION_S
from tests.programs import skip_without
from tests.waiting import wait_until

PARTITIONS = range(3)
AS_APP = ("--user", "app", "--password-file", "password")


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[SecureCluster]:
    skip_without("curl")
    cluster = SecureCluster(tmp_path)
    cluster.run("up", "-n", "3", "--secure", "--host", "localhost", "--any-port", "-q")
    try:
        (tmp_path / "password").write_text("secret\n")
        cluster.run("user", "create", "app", "--new-password-file", "password")
        cluster.run("acl", "grant", "app", "write", "out", "--transactional-id", "app-*")
        cluster.run("acl", "grant", "app", "read", "in", "out", "-g", "app")
        for topic in ("in", "out"):
            cluster.run("topic", "create", topic, "-p", str(len(PARTITIONS)))
        (tmp_path / "curl.conf").write_text(cluster.settings("curl", *AS_APP))
        yield cluster
    finally:
        cluster.run("down", "--timeout", "60")


def start_producer(settings: dict[str, Any]) -> Producer:
    producer = Producer(settings | {"transactional.id": "app-1", "transaction.timeout.ms": 300_000})
    producer.init_transactions(OPERATION_S)
    return producer


def begin(producer: Producer, consumer: Consumer, value: str, offset: int) -> None:
    producer.begin_transaction()
    for partition in PARTITIONS:
        producer.produce("out", value, partition=partition)
    offsets = [TopicPartition("in", 0, offset)]
    producer.send_offsets_to_transaction(offsets, consumer.consumer_group_metadata(), OPERATION_S)
    assert producer.flush(OPERATION_S) == 0


def post(cluster: SecureCluster, node: dict[str, Any], value: str, *topics: str) -> dict[str, Any]:
    content = {"type": "STRING", "data": value}
    entries = [{"topic_name": topic, "partition_id": at, "value": content} for topic in topics for at in PARTITIONS]
    body = json.dumps({"atomic": True, "writer": value, "sequence": 1, "entries": entries})
    url = f"https://localhost:{node['http_port']}/v3/clusters/-/records:batch"
    curl = ["curl", "-s", "-K", cluster.folder / "curl.conf", url, "-H", "Content-Type: application/json", "-d", body]
    return json.loads(subprocess.run(curl, capture_output=True, check=True).stdout)


def refusal_of(step: Callable[[float], None]) -> int:
    with pytest.raises(KafkaException) as refused:
        step(OPERATION_S)
    return refused.value.args[0].code()


def read_up_to(consumer: Consumer, partition: int, last: str) -> list[str]:
    consumer.assign([TopicPartition("out", partition, 0)])
    values: list[str] = []
    while last not in values:
        message = consumer.poll(OPERATION_S)
        assert message is not None, values
        assert message.error() is None
        values.append(message.value().decode())
    return values


@pytest.mark.timeout(600)
@pytest.mark.regression
def test_a_user_commits_what_is_allowed_while_each_node_is_killed_once(cluster: SecureCluster):
    settings = dict(line.split("=", 1) for line in cluster.settings("librdkafka", *AS_APP).splitlines())
    settings |= {"log_level": 0, "reconnect.backoff.max.ms": 500}
    assert settings["sasl.username"] == "app"
    foreign = Producer(settings | {"transactional.id": "other"})
    assert refusal_of(foreign.init_transactions) == KafkaError.TRANSACTIONAL_ID_AUTHORIZATION_FAILED
    producer = start_producer(settings)
    with contextlib.closing(Consumer(settings | {"group.id": "app", "enable.auto.commit": False})) as consumer:
        for number, node in enumerate(json.loads(cluster.run("status", "--format", "json"))["nodes"], 1):
            begin(producer, consumer, f"committed-{number}", number)
            os.kill(node["pid"], signal.SIGKILL)
            producer.commit_transaction(OPERATION_S)
            producer = start_producer(settings)  # the last one may hang: see `LibrdkafkaProducer.send_offset`
            begin(producer, consumer, "aborted", 100)
            producer.abort_transaction(OPERATION_S)
            wait_until(lambda node=node: process_identity(node["pid"]) is None, "the node is gone")
            cluster.run("up", "-q")

        begin(producer, consumer, "partly forbidden", 200)
        producer.produce("in", "forbidden", partition=0)
        assert refusal_of(producer.commit_transaction) == KafkaError.TOPIC_AUTHORIZATION_FAILED
        producer.abort_transaction(OPERATION_S)
        assert post(cluster, cluster.nodes[0], "forbidden", "out", "in")["error_code"] == 40301
        assert [post(cluster, node, "batch", "out")["duplicate"] for node in cluster.nodes] == [False, True, True]
        post(cluster, cluster.nodes[0], "last", "out")

        for partition in PARTITIONS:
            expected = ["committed-1", "committed-2", "committed-3", "batch", "last"]
            assert read_up_to(consumer, partition, "last") == expected
        assert [one.offset for one in consumer.committed([TopicPartition("in", 0)], OPERATION_S)] == [3]
