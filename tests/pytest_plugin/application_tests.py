"""Tests of another project, which has Kraft installed and packages with the same names; test_plugin.py runs them."""

import json
import sys
import urllib.request
from datetime import timedelta

import pytest
from aiokafka import AIOKafkaProducer
from confluent_kafka import Producer
from kafka import KafkaConsumer, KafkaProducer

import api  # the project's own


@pytest.fixture(scope="module")
def producer(bootstrap_servers):
    with_kafka_python = KafkaProducer(bootstrap_servers=bootstrap_servers)
    yield with_kafka_python
    with_kafka_python.close()


def test_kafka_python(producer, kraft_topic, bootstrap_servers):
    producer.send(kraft_topic, b"hello").get(10)
    consumer = KafkaConsumer(kraft_topic, bootstrap_servers=bootstrap_servers, auto_offset_reset="earliest")
    assert next(consumer).value == b"hello"
    consumer.close()


async def test_aiokafka(bootstrap_servers, kraft_topic):
    async with AIOKafkaProducer(bootstrap_servers=bootstrap_servers) as producer:
        assert (await producer.send_and_wait(kraft_topic, b"hello")).offset == 0


def test_confluent_kafka_sees_an_error_that_it_must_not_retry(kraft_cluster, kraft_topic):
    outcomes = []
    producer = Producer({"bootstrap.servers": kraft_cluster.bootstrap_servers})
    kraft_cluster.fail_next("produce", "RECORD_LIST_TOO_LARGE")
    for _ in range(2):
        producer.produce(kraft_topic, b"hello", on_delivery=lambda error, _: outcomes.append(error and error.name()))
        producer.flush(10)
    assert outcomes == ["RECORD_LIST_TOO_LARGE", None]


def write(http_url, topic):
    body = json.dumps({"value": {"type": "STRING", "data": "hello"}}).encode()
    headers = {"Content-Type": "application/json"}
    request = urllib.request.Request(f"{http_url}/v3/clusters/-/topics/{topic}/records", body, headers)
    with urllib.request.urlopen(request, timeout=10) as answer:
        return json.load(answer)["offset"]


@pytest.mark.kraft(nodes=3)
def test_http_on_three_nodes(http_url, kraft_topic, kraft_cluster):
    assert write(http_url, kraft_topic) == 0
    assert len(kraft_cluster.nodes) == 3
    kraft_cluster.kill(2)
    kraft_cluster.pause(3)


@pytest.mark.kraft(nodes=3)
def test_what_the_last_test_broke_is_mended(http_url, kraft_topic, kraft_cluster):
    assert write(http_url, kraft_topic) == 0
    kraft_cluster.move_time(timedelta(days=8))


def test_the_project_keeps_its_own_packages():
    assert api.OWNER == "the other project"
    assert not {"cli", "broker", "metadata"} & set(sys.modules)
