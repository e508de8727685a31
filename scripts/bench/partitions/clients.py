"""The two Python clients that write keyed records of 1 KiB with `acks=all`, and one run of either."""

import random
import selectors
import time
from collections import Counter, deque
from collections.abc import Callable, Sequence
from functools import cache, partial
from pathlib import Path
from typing import Final, NamedTuple

from confluent_kafka import KafkaError, Message, Producer

from scripts.bench.kafka_producer import PRODUCE_VERSION, TIMEOUT_MS, KafkaConnection, Leaders, check
from scripts.bench.nodes import TICKS_PER_S, Node
from wire.messages import ApiKey
from wire.messages.produce import PartitionProduceData, ProduceRequest, TopicProduceData
from wire.record_batch import build_batch

VALUE: Final = random.Random(0).randbytes(1024)  # noqa: S311 - the same in every run
RECORDS_IN_FLIGHT_MAX: Final = 5_000
REQUESTS_IN_FLIGHT_MAX: Final = 5
LINGER_S: Final = 0.001


class LibraryClient:
    """librdkafka. `latencies_s` gets the latency of each acknowledged record."""

    def __init__(self, port: int, topic: str) -> None:
        self.latencies_s: list[float] = []
        self._topic = topic
        self._keys = random.Random(0)  # noqa: S311 - the same in every run
        self._producer = Producer(
            {"bootstrap.servers": f"127.0.0.1:{port}", "enable.idempotence": True, "linger.ms": 1000 * LINGER_S}
        )

    def write(self, due_s: float) -> None:
        self._producer.produce(self._topic, VALUE, self._keys.randbytes(8), on_delivery=partial(self._on_answer, due_s))

    def _on_answer(self, due_s: float, error: KafkaError | None, _: Message) -> None:
        if error is not None:
            raise SystemExit(f"bench: a record was not written: {error}")
        self.latencies_s.append(time.perf_counter() - due_s)

    def poll(self, timeout_s: float) -> None:
        self._producer.poll(max(timeout_s, 0.001))  # the library counts whole milliseconds, and would not wait at all

    def close(self) -> None:
        self._producer.close()


class GatheringClient:
    """Sends all records that wait for a broker in one request, with a batch for each partition."""

    def __init__(self, port: int, topic: str) -> None:
        self.latencies_s: list[float] = []
        leaders = Leaders(("127.0.0.1", port), topic)
        self._topic_id = leaders.topic_id
        self._selector = selectors.DefaultSelector()
        self._partitions: list[tuple[int, KafkaConnection]] = []
        self._waiting: dict[KafkaConnection, list[tuple[int, float]]] = {}
        """For each broker, the partition and the due time of each record that is not sent yet."""
        self._sent: dict[KafkaConnection, deque[list[tuple[int, float]]]] = {}
        self._choice = random.Random(0).choice  # noqa: S311 - the same in every run
        for address, partitions in leaders.partitions.items():
            connection = KafkaConnection(*address)
            self._selector.register(connection.socket, selectors.EVENT_READ, connection)
            self._partitions += [(partition, connection) for partition in partitions]
            self._waiting[connection] = []
            self._sent[connection] = deque()

    def write(self, due_s: float) -> None:
        partition, connection = self._choice(self._partitions)
        self._waiting[connection].append((partition, due_s))

    def poll(self, timeout_s: float) -> None:
        for connection, records in self._waiting.items():
            has_lingered = bool(records) and time.perf_counter() - records[0][1] >= LINGER_S
            if has_lingered and len(self._sent[connection]) < REQUESTS_IN_FLIGHT_MAX:
                counts = Counter(partition for partition, _ in records)
                data = [PartitionProduceData(partition, _batch(count)) for partition, count in counts.items()]
                topics = [TopicProduceData(topic_id=self._topic_id, partition_data=data)]
                connection.send(ApiKey.PRODUCE, PRODUCE_VERSION, ProduceRequest(None, -1, TIMEOUT_MS, topics))
                self._sent[connection].append(records)
                self._waiting[connection] = []
        for key, _ in self._selector.select(min(timeout_s, LINGER_S)):
            for answer in key.data.receive():
                check(answer)
                now_s = time.perf_counter()
                self.latencies_s += [now_s - due_s for _, due_s in self._sent[key.data].popleft()]

    def close(self) -> None:
        self._selector.close()
        for connection in self._waiting:
            connection.socket.close()


@cache
def _batch(records_count: int) -> bytes:
    return bytes(build_batch([(bytes(8), VALUE, (), time.time_ns() // 1_000_000)] * records_count))


Client = LibraryClient | GatheringClient


class Figures(NamedTuple):
    """Of one run."""

    p50_ms: float
    p99_ms: float
    per_s: float
    cpu_us: float
    machine_us: float


def run(
    nodes: Sequence[Node],
    client: Client,
    *,
    per_s: int | None,
    seconds: float,
    is_over: Callable[[], bool] | None = None,
) -> Figures:
    """Write for so long or until `is_over`, and wait for all answers."""
    latencies_s = client.latencies_s
    latencies_s.clear()
    cpu_s = sum(node.cpu_seconds() for node in nodes)
    machine_s = _machine_seconds()
    began_s = time.perf_counter()
    count = 0
    while (now_s := time.perf_counter()) < began_s + seconds and not (is_over and count and is_over()):
        due_s = now_s if per_s is None else began_s + count / per_s
        if due_s <= now_s and count - len(latencies_s) < RECORDS_IN_FLIGHT_MAX:
            client.write(due_s)
            count += 1
        else:
            client.poll(due_s - now_s if due_s > now_s else LINGER_S)
    while len(latencies_s) < count:
        client.poll(LINGER_S)
    took_s = time.perf_counter() - began_s
    latencies_s.sort()
    return Figures(
        p50_ms=1000 * latencies_s[count // 2],
        p99_ms=1000 * latencies_s[count * 99 // 100],
        per_s=count / took_s,
        cpu_us=1e6 * (sum(node.cpu_seconds() for node in nodes) - cpu_s) / count,
        machine_us=1e6 * (_machine_seconds() - machine_s) / count,
    )


def _machine_seconds() -> float:
    """Return how long all cores together have worked since the machine started."""
    user, nice, system, _, _, interrupts, soft = map(int, Path("/proc/stat").read_text(encoding="utf-8").split()[1:8])
    return (user + nice + system + interrupts + soft) / TICKS_PER_S
