"""Kafka Streams and Kafka Connect process each input once over `kill -9` of a node and of the application (T1, T5)."""

import contextlib
import random
import threading
from collections import Counter, defaultdict
from concurrent.futures import ThreadPoolExecutor

import pytest
from confluent_kafka import Producer

from cli.local.ports import free_ports
from tests.clients.application import CONNECT, FILE_STREAM, Application, connect_settings, put_connector
from tests.waiting import wait_until

pytestmark = [pytest.mark.long, pytest.mark.timeout(900)]
TIMEOUT_S = 180
KILLS_MAX = 6
WORDS = [f"word{number}" for number in range(30)]


@contextlib.contextmanager
def feeding(write):
    """Pass 50 lines a second to `write` during the block; yields the list of them."""
    lines, stop, chance = [], threading.Event(), random.Random(1)

    def feed():
        while not stop.wait(0.02):
            lines.append(" ".join(chance.choices(WORDS, k=5)))
            write(lines[-1])

    with ThreadPoolExecutor(1) as pool:
        running = pool.submit(feed)
        try:
            yield lines
        finally:
            stop.set()
        running.result()


def kill_under_load(application, cluster, observer, output):
    """Kill a leader of the `output`; then the application, until a kill has left records that had to be aborted."""

    def wait_for_work():
        written = sum(observer.ends(output)) + 100
        wait_until(lambda: sum(observer.ends(output, stable=True)) > written, "it commits", timeout_s=TIMEOUT_S)
        wait_until(lambda: observer.has_open_transaction(output), "it is in a transaction", timeout_s=TIMEOUT_S)

    def positions(isolation):
        return {(message.partition(), message.offset()) for message in observer.read(output, isolation)}

    wait_for_work()
    cluster[observer.leaders(output)[0]].kill()
    wait_for_work()
    cluster.restart_dead()
    wait_for_work()
    for _ in range(KILLS_MAX):
        application.kill()
        stable = observer.ends(output, stable=True)
        left_open = {(number, offset) for number, offset in positions("read_uncommitted") if offset >= stable[number]}
        application.start()
        wait_for_work()
        if left_open - positions("read_committed"):
            return
    pytest.fail(f"none of {KILLS_MAX} kills interrupted a transaction")


def test_streams_counts_every_word_once(java, cluster, observer, tmp_path, whole_again):
    for topic in ("lines", "counts"):
        observer.new_topic([1, 2, 3], topic)
    settings = {
        "bootstrap.servers": cluster.kafka_servers,
        "application.id": "words",
        "processing.guarantee": "exactly_once_v2",
        "replication.factor": 3,
        "commit.interval.ms": 500,
        "statestore.cache.max.bytes": 0,  # so the output has every step of every count
        "session.timeout.ms": 10_000,
        "state.dir": tmp_path / "state",
    }
    producer = Producer(observer.settings | {"enable.idempotence": True})
    with Application([*java, "WordCount"], tmp_path, settings) as application:
        with feeding(lambda line: producer.produce("lines", line)) as lines:
            kill_under_load(application, cluster, observer, "counts")
        assert producer.flush(TIMEOUT_S) == 0
        expected = Counter(" ".join(lines).split())
        wait_until(lambda: len(observer.read("counts")) >= expected.total(), "all is counted", timeout_s=TIMEOUT_S)
        observer.wait_stable("counts")
    steps = defaultdict(list)
    for message in observer.read("counts"):
        steps[message.key().decode()].append(int.from_bytes(message.value()))
    assert steps == {word: [*range(1, count + 1)] for word, count in expected.items()}


def test_a_source_of_connect_copies_every_line_once(java, cluster, observer, tmp_path, whole_again):
    topic, source, (port,) = observer.new_topic([2]), tmp_path / "source.txt", free_ports(1)
    settings = connect_settings(port, replicas=3) | {
        "bootstrap.servers": cluster.kafka_servers,
        "exactly.once.source.support": "enabled",
        "offset.storage.partitions": 3,
        "scheduled.rebalance.max.delay.ms": 0,
    }
    connector = {
        "connector.class": f"{FILE_STREAM}SourceConnector",
        "file": str(source),
        "topic": topic,
        "exactly.once.support": "required",
        "transaction.boundary": "interval",
        "transaction.boundary.interval.ms": "2000",
    }
    with source.open("w", buffering=1) as file, Application([*java, CONNECT], tmp_path, settings) as application:
        wait_until(lambda: put_connector(port, "source", connector), "it takes the connector", timeout_s=TIMEOUT_S)
        with feeding(lambda line: file.write(f"{line}\n")) as lines:
            kill_under_load(application, cluster, observer, topic)
            wanted = len(lines)  # it commits only when more lines come
            wait_until(lambda: len(observer.read(topic)) >= wanted, "it has caught up", timeout_s=TIMEOUT_S)
    copied = [message.value().decode() for message in observer.read(topic)]
    assert copied == lines[: max(wanted, len(copied))]
