"""What transactions cost, on three nodes with three replicas, beside Apache Kafka if its jars are on the machine.

The producer is librdkafka, with records of 100 bytes for three partitions. Kraft syncs every write, Kafka none. The
servers take turns in each round, and the table has the medians of the rounds. At the end each loses a node, once.
"""

import os
import signal
import sys
import tempfile
import time
from collections import defaultdict
from contextlib import ExitStack, closing
from pathlib import Path
from statistics import median
from typing import Final

from confluent_kafka import Consumer, Producer, TopicPartition

from broker.coordination.host import key_hash
from broker.transactions.host import TRANSACTIONS_TOPIC
from scripts.bench.kafka_producer import KafkaConnection, Leaders
from scripts.bench.peers import kafka_servers
from scripts.bench.peers.kafka_loads import FETCH_VERSION, create_topic
from scripts.bench.peers.processes import AbsentError, Server
from scripts.bench.peers.pump import fail
from scripts.bench.replication import fdatasync_s
from scripts.bench.report import bound, parser, show
from wire.messages import ApiKey
from wire.messages.fetch import FetchPartition, FetchRequest, FetchResponse, FetchTopic

PARTITIONS: Final = 3
VALUE: Final = os.urandom(100)
TIMEOUT_S: Final = 60
COMMITS_PER_S: Final = 25
NOISE: Final = 1.03
"""The most that a reader may pay for `read_committed`: within the noise of the measurement."""

SMALL: Final = "records a second, 1,000 in a transaction"
LONG: Final = "transactions of 1 s, to no transactions"
VISIBLE: Final = "ms from the commit until three partitions show it, p50"
READING: Final = "time of a fetch without transactions, read_committed to not"
FAILOVER: Final = "s from kill -9 of the coordinator until three partitions show the commit"


class Load:
    """The clients of one server."""

    def __init__(self, server: Server) -> None:
        self._server = server
        for name in ("plain", "transactional", "visible"):
            create_topic(server, name, partitions=PARTITIONS, replicas=3)
        settings = {"bootstrap.servers": f"127.0.0.1:{server.port}", "delivery.report.only.error": True, "log_level": 3}
        self._plain = Producer({**settings, "enable.idempotence": True})
        self._transactional = Producer({**settings, "transactional.id": "bench"})
        self._transactional.init_transactions(TIMEOUT_S)
        self._visible_offset = 0

    def round(self, seconds: int) -> dict[str, float]:
        before = self._plain_rate(seconds)
        long = self._rate(2 * seconds, transaction_s=1)
        after = self._plain_rate(seconds)  # on both sides, since rates drift by more than transactions cost
        return {
            LONG: 2 * long / (before + after),
            SMALL: self._rate(seconds, transaction_s=0),
            VISIBLE: self._visible_ms(COMMITS_PER_S * seconds),
            READING: self._reading_ratio(),
        }

    def _plain_rate(self, seconds: float) -> float:
        began_s = time.perf_counter()
        count = _send(self._plain, "plain", seconds)
        if self._plain.flush(TIMEOUT_S):
            fail(f"{self._server.name} did not take all records")
        return count / (time.perf_counter() - began_s)

    def _rate(self, seconds: float, *, transaction_s: float) -> float:
        count = 0
        began_s = time.perf_counter()
        while time.perf_counter() - began_s < seconds:
            self._transactional.begin_transaction()
            count += _send(self._transactional, "transactional", transaction_s)
            self._transactional.commit_transaction(TIMEOUT_S)
        return count / (time.perf_counter() - began_s)

    def _visible_ms(self, count: int) -> float:
        """Each partition has a consumer that waits in a long poll."""
        leaders = Leaders(("127.0.0.1", self._server.port), "visible")
        producer = self._transactional
        found = []
        with ExitStack() as stack:
            readers = {
                partition: stack.enter_context(KafkaConnection(*address))
                for address, partitions in leaders.partitions.items()
                for partition in partitions
            }
            for _ in range(count):
                producer.begin_transaction()
                for partition, reader in readers.items():
                    producer.produce("visible", VALUE, partition=partition)
                    reader.send(ApiKey.FETCH, FETCH_VERSION, _fetch(leaders, partition, self._visible_offset, 1))
                producer.flush(TIMEOUT_S)
                time.sleep(0.5 / COMMITS_PER_S)
                began_s = time.perf_counter()
                producer.commit_transaction(TIMEOUT_S)
                for reader in readers.values():
                    _receive_records(reader)
                found.append(time.perf_counter() - began_s)
                self._visible_offset += 2  # the record and its marker
        return 1000 * median(found)

    def _reading_ratio(self) -> float:
        """Of the smallest fetch, where a fixed cost shows most."""
        topic = create_topic(self._server, f"read-{time.monotonic_ns()}")
        self._plain.produce(topic, VALUE)
        self._plain.flush(TIMEOUT_S)
        leaders = Leaders(("127.0.0.1", self._server.port), topic)
        times: tuple[list[float], list[float]] = [], []
        with KafkaConnection(*next(iter(leaders.partitions))) as reader:
            for isolation_level in (0, 1) * 2_000:
                began_s = time.perf_counter()
                reader.send(ApiKey.FETCH, FETCH_VERSION, _fetch(leaders, 0, 0, isolation_level))
                _receive_records(reader)
                times[isolation_level].append(time.perf_counter() - began_s)
        return median(times[1]) / median(times[0])

    def failover_s(self) -> float:
        """Kill the coordinator of an open transaction, which also leads a partition of it; includes clients' pauses."""
        topic = create_topic(self._server, "failover", partitions=PARTITIONS, replicas=3)
        cluster = self._plain.list_topics(timeout=TIMEOUT_S)
        shards = cluster.topics[TRANSACTIONS_TOPIC].partitions
        settings = {
            "bootstrap.servers": ",".join(f"{broker.host}:{broker.port}" for broker in cluster.brokers.values()),
            "reconnect.backoff.max.ms": 200,
            "retry.backoff.max.ms": 200,
            "log_level": 0,
        }
        producer = Producer({**settings, "transactional.id": topic})
        with closing(Consumer({**settings, "group.id": topic, "enable.auto.commit": False})) as reader:
            reader.assign([TopicPartition(topic, partition, 0) for partition in range(PARTITIONS)])
            producer.init_transactions(TIMEOUT_S)
            producer.begin_transaction()
            for partition in range(PARTITIONS):
                producer.produce(topic, VALUE, partition=partition)
            producer.flush(TIMEOUT_S)
            began_s = time.perf_counter()
            os.kill(self._server.pids[shards[key_hash(topic) % len(shards)].leader - 1], signal.SIGKILL)
            producer.commit_transaction(TIMEOUT_S)
            if sum(not message.error() for message in reader.consume(PARTITIONS, TIMEOUT_S)) < PARTITIONS:
                fail(f"{self._server.name} did not show the transaction after the loss of a node")
            return time.perf_counter() - began_s


def _send(producer: Producer, topic: str, seconds: float) -> int:
    """Send thousands of records for so long, at least one thousand; returns their number."""
    count = 0
    end_s = time.perf_counter() + seconds
    while not count or count % 1000 or time.perf_counter() < end_s:
        try:
            producer.produce(topic, VALUE, partition=count % PARTITIONS)
            count += 1
        except BufferError:  # the queue is full: the server is the slower one
            producer.poll(0.001)
    return count


def _fetch(leaders: Leaders, partition: int, offset: int, isolation_level: int) -> FetchRequest:
    wanted = FetchTopic(
        "", leaders.topic_id, [FetchPartition(partition, fetch_offset=offset, partition_max_bytes=4096)]
    )
    return FetchRequest(
        max_bytes=4096, min_bytes=1, max_wait_ms=20_000, isolation_level=isolation_level, topics=[wanted]
    )


def _receive_records(reader: KafkaConnection) -> None:
    while not (answers := reader.receive()):
        pass
    (answer,) = answers
    if not isinstance(answer, FetchResponse) or not answer.responses[0].partitions[0].records:
        fail(f"a fetch got no records: {answer}")


def _rows(found: dict[str, dict[str, list[float]]], sync_ms: float) -> list[dict[str, object]]:
    medians = {what: {name: median(values) for name, values in sides.items()} for what, sides in found.items()}
    bounds = {
        SMALL: bound(medians[SMALL]["Kraft"], at_least=round(medians[SMALL]["Kafka"]))
        if len(medians[SMALL]) > 1
        else "",
        LONG: bound(medians[LONG]["Kraft"], at_least=0.85),
        VISIBLE: bound(medians[VISIBLE]["Kraft"], at_most=round(5 * sync_ms + 5, 1)),
        READING: bound(medians[READING]["Kraft"], at_most=NOISE),
        FAILOVER: bound(medians[FAILOVER]["Kraft"], at_most=10),
    }
    return [{"what": what, **medians[what], "bound": text} for what, text in bounds.items()]


def main() -> None:
    options = parser(__doc__)
    options.add_argument("--seconds", type=int, default=3, help="of each measurement")
    options.add_argument("--rounds", type=int, default=5)
    options.add_argument("--warm-up", type=int, default=15, help="seconds of each measurement that Kafka runs before")
    options.add_argument("--alone", action="store_true", help="without Kafka")
    arguments = options.parse_args()
    found: dict[str, dict[str, list[float]]] = defaultdict(lambda: defaultdict(list))
    syncs_s: list[float] = []
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="kraft-bench-", dir=arguments.directory)))
        loads = {"Kraft": Load(stack.enter_context(kafka_servers.kraft(folder, nodes=3)))}
        try:
            if not arguments.alone:
                loads["Kafka"] = Load(stack.enter_context(kafka_servers.kafka(folder, nodes=3)))
                loads["Kafka"].round(arguments.warm_up)
        except AbsentError as absent:
            print(f"Kafka is absent. Get it {absent}", file=sys.stderr)
        stack.callback(loads.clear)  # the clients end before their servers
        loads["Kraft"].round(1)
        for _ in range(arguments.rounds):
            for name in loads:  # noqa: PLC0206 - no variable may keep a client
                os.sync()  # what Kafka has left unwritten would delay the syncs of Kraft
                for what, value in loads[name].round(arguments.seconds).items():
                    found[what][name].append(value)
            os.sync()
            syncs_s += fdatasync_s(folder, per_s=100, seconds=0.5)
        for name in loads:  # noqa: PLC0206 - as above
            found[FAILOVER][name].append(loads[name].failover_s())
    sync_ms = 1000 * median(syncs_s)
    show(f"Transactions; a bare fdatasync takes {sync_ms:.2f} ms", _rows(found, sync_ms), as_json=arguments.json)


if __name__ == "__main__":
    main()
