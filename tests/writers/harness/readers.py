"""The ways to read a whole partition 0, besides `Nodes.read`. Each returns a list of `Stored`."""

import json

import kraft_log
from tests.writers.harness.nodes import C, stored_of
from tests.writers.harness.records import Stored
from tests.writers.harness.writers import SILENT


def _stream(nodes, topic, query=""):
    path = f"{C}/topics/{topic}/records:stream?offset=earliest&timeout=0&format=binary{query}"
    _, text = nodes.send("GET", path, headers={"Accept": "application/x-ndjson"})
    documents = map(json.loads, filter(None, text.splitlines()))
    return [stored_of(document) for document in documents if "event" not in document]


def _search(nodes, topic):
    return _stream(nodes, topic, "&contains=@r")


def _kafka(nodes, topic):
    from confluent_kafka import OFFSET_BEGINNING, Consumer, TopicPartition  # noqa: PLC0415 - only long tests need it

    settings = {"bootstrap.servers": nodes.brokers, "group.id": "unused", "enable.auto.commit": False}
    consumer = Consumer(settings | {"enable.partition.eof": True, "fetch.wait.max.ms": 50}, logger=SILENT)
    consumer.assign([TopicPartition(topic, 0, OFFSET_BEGINNING)])
    found = []
    while (message := consumer.poll(60)) is not None and not message.error():
        found.append(Stored(message.offset(), message.key(), message.value(), tuple(message.headers() or ())))
    consumer.close()
    return found


def _worker(nodes, topic):
    found = []

    def handle(job):
        found.append(Stored(job.offset, job.key, job.value, tuple(job.headers.items())))

    with kraft_log.Client(nodes.servers[0]) as client:
        client.work(topic, handle, group=f"reader.{topic}", drain=True, concurrency=32)
    return sorted(found)


def _command(nodes, topic):
    text = nodes.run("consume", topic, "--from-beginning", "-f", "%o %K %V;%k%v")
    found = []
    at = 0
    while at < len(text):
        key_at = text.index(b";", at) + 1
        offset, key_size, value_size = map(int, text[at : key_at - 1].split())
        value_at = key_at + max(key_size, 0)
        at = value_at + max(value_size, 0)
        key = None if key_size < 0 else text[key_at:value_at]
        found.append(Stored(offset, key, None if value_size < 0 else text[value_at:at], None))
    return found


READERS = {"stream": _stream, "search": _search, "kafka": _kafka, "worker": _worker, "consume": _command}


def are_same(found, wanted):
    """Whether two readers have seen the same records, as far as the first one shows them."""
    pairs = zip(found, wanted, strict=False)
    return len(found) == len(wanted) and all(a[:3] == b[:3] and a.headers in (None, b.headers) for a, b in pairs)
