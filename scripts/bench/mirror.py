"""How fast `kraft mirror` copies, how far it lags, and what it costs: busy, and idle with many partitions.

The source is one node of Kraft, or with `--kafka` of Apache Kafka; the target is one node, with one replica. All three
share the machine. Records come in batches of 16 KiB from an idempotent producer, so each batch needs a new CRC. Lag is
the time from a record's creation until a reader of the target has it, in one of the partitions.
"""

import contextlib
import os
import statistics
import subprocess
import threading
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic, OffsetSpec  # type: ignore[attr-defined]  # it has no __all__

from scripts.bench.backup import MB_PER_S_MIN, MEMORY_MIB_MAX, measure, peak_mib
from scripts.bench.nodes import KRAFT, Node, cluster
from scripts.bench.peers.kafka_servers import kafka, kraft
from scripts.bench.replication import kafka_port
from scripts.bench.report import bound, parser, show

VALUE: Final = os.urandom(8000)
"""Two fill a batch."""
LAG_S_MAX: Final = 1
IDLE_PERCENT_MAX: Final = 2
STEADY_MB_PER_S: Final = 10
STEADY_S: Final = 15
IDLE_S: Final = 12


class Bench:
    def __init__(self, source: str, target: Node) -> None:
        self._source = source
        self._target = target
        self._admin = AdminClient({"bootstrap.servers": source, "log_level": 0})
        settings = {"bootstrap.servers": source, "enable.idempotence": True, "batch.size": 16_384, "linger.ms": 20}
        self._producer = Producer(settings | {"queue.buffering.max.kbytes": 65_536, "log_level": 0})

    def fill(self, topic: str, *, partitions: int, size_bytes: int) -> None:
        self._admin.create_topics([NewTopic(topic, partitions, 1)])[topic].result()
        deadline_s = time.monotonic() + 60
        while not self._is_led(topic):
            if time.monotonic() > deadline_s:
                raise SystemExit(f"bench: the source has no leaders for {topic} after a minute")
            time.sleep(0.1)
        for number in range(size_bytes // len(VALUE)):
            self._send(topic, number // 2 % partitions)
        self._producer.flush()

    def _is_led(self, topic: str) -> bool:
        """Kafka names the leaders of a new topic before they take writes."""
        partitions = [TopicPartition(topic, index) for index in self._admin.list_topics(topic).topics[topic].partitions]
        latest: OffsetSpec = OffsetSpec.latest()  # type: ignore[no-untyped-call]  # untyped library
        answers = self._admin.list_offsets(dict.fromkeys(partitions, latest)).values() if partitions else ()
        return bool(answers) and not any(answer.exception() for answer in answers)

    def _send(self, topic: str, partition: int) -> None:
        while len(self._producer) > 500:
            self._producer.poll(0.002)
        self._producer.produce(topic, VALUE, partition=partition)

    def backlog(self, partitions: int, size_bytes: int) -> dict[str, object]:
        topic = f"backlog-{partitions}"
        self.fill(topic, partitions=partitions, size_bytes=size_bytes)
        arguments = ["mirror", "--from", self._source, "--topics", topic, "--once", "-q"]
        row = measure(self._target, f"--once, {partitions:,} partitions", arguments, size_bytes)
        return row if partitions < 100 else row | {"bound": None}

    @contextlib.contextmanager
    def _running(self, topic: str) -> Iterator[Node]:
        """The mirror's process, once it has caught up."""
        command = [KRAFT, "mirror", "--from", self._source, "--topics", topic, "-b", f"127.0.0.1:{self._target.port}"]
        with subprocess.Popen([*command, "--format", "ndjson", "-q"], stdout=subprocess.PIPE, text=True) as process:
            try:
                assert process.stdout is not None
                next(line for line in process.stdout if '"lag": 0,' in line and '"topics_count": 1' in line)
                yield Node(0, process.pid, 0, Path())
            finally:
                process.kill()

    def steady(self, partitions: int) -> dict[str, object]:
        self.fill("steady", partitions=partitions, size_bytes=2 * partitions * len(VALUE))
        with self._running("steady") as mirror:
            before_s = mirror.cpu_seconds()
            lags_s = list[float]()
            reader = threading.Thread(target=self._read, args=(lags_s, time.monotonic() + STEADY_S + 2))
            reader.start()
            rate = self.send_steadily(partitions)
            percent = 100 * (mirror.cpu_seconds() - before_s) / STEADY_S
            reader.join()
            worst_s = statistics.quantiles(lags_s, n=100)[-1]
            lags = {"median lag s": statistics.median(lags_s), "p99 lag s": worst_s}
            row = {"load": f"{rate:.1f} MB/s, {partitions} partitions", "% of a core": percent, **lags}
            return row | {"bound": bound(worst_s, at_most=LAG_S_MAX), "MiB": peak_mib(mirror)}

    def send_steadily(self, partitions: int) -> float:
        """Returns the MB/s that the source took, which is less than was meant on a busy machine."""
        began_s = time.monotonic()
        number = 0
        while (passed_s := time.monotonic() - began_s) < STEADY_S:
            if number * len(VALUE) > passed_s * STEADY_MB_PER_S * 1e6:
                self._producer.poll(0)
                time.sleep(0.005)
            else:
                self._send("steady", number // 2 % partitions)
                number += 1
        self._producer.poll(0)
        rate = (number - len(self._producer)) * len(VALUE) / 1e6 / STEADY_S
        self._producer.flush()
        return rate

    def _read(self, lags_s: list[float], until_s: float) -> None:
        servers = f"127.0.0.1:{kafka_port(self._target.directory)}"
        with contextlib.closing(Consumer({"bootstrap.servers": servers, "group.id": "lag"})) as consumer:
            consumer.assign([TopicPartition("steady", 0, 2)])
            while time.monotonic() < until_s:
                if (record := consumer.poll(0.1)) is not None and record.error() is None:
                    lags_s.append(time.time() - record.timestamp()[1] / 1000)

    def idle(self, partitions: int) -> dict[str, object]:
        with self._running(f"backlog-{partitions}") as mirror:
            before_s = mirror.cpu_seconds()
            time.sleep(IDLE_S)
            percent = 100 * (mirror.cpu_seconds() - before_s) / IDLE_S
            row = {"load": f"none, {partitions:,} partitions", "% of a core": percent, "median lag s": None}
            return row | {"p99 lag s": None, "bound": bound(percent, at_most=IDLE_PERCENT_MAX), "MiB": peak_mib(mirror)}


def main() -> None:
    options = parser(__doc__ or "")
    options.add_argument("--megabytes", type=int, default=1000, help="of each backlog")
    options.add_argument("--kafka", action="store_true", help="Apache Kafka as the source")
    chosen = options.parse_args()
    with cluster(1, directory=chosen.directory) as made:
        (folder := made.directory / "source").mkdir()
        with (kafka if chosen.kafka else kraft)(folder, nodes=1) as source:
            bench = Bench(f"127.0.0.1:{source.port}", made.nodes[0])
            steady = bench.steady(100)
            backlogs = [bench.backlog(partitions, chosen.megabytes * 10**6) for partitions in (1, 1000)]
            title = f"a backlog in {source.name} (at least {MB_PER_S_MIN} MB/s, at most {MEMORY_MIB_MAX} MiB)"
            show(title, backlogs, as_json=chosen.json)
            show(f"following {source.name}", [steady, bench.idle(1000)], as_json=chosen.json)


if __name__ == "__main__":
    main()
