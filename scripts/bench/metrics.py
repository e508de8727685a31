"""What `/metrics` costs: a scrape of 2,000 partitions, and the counting beside a produce.

A group has committed an offset in each partition, and scrapes ask for gzip, as those of Prometheus do.
While a scrape runs, another connection asks for `/healthz` again and again: its longest wait shows how long the node's
loop is held. The counting is timed here, with the node's own code, and set against the CPU that the node's loop spends
on a produce of one small batch in the same run; larger requests cost more and are counted alike.
"""

import statistics
import sys
import threading
import time
from typing import TYPE_CHECKING, Final

from broker.metrics import BrokerCounts
from logstore.log_answers import AppendResult
from scripts.bench.access import loop_cpu_s
from scripts.bench.kafka_producer import PRODUCE_VERSION, KafkaConnection, Leaders, produce_request
from scripts.bench.nodes import Node, cluster
from scripts.bench.raw_http import encode_request, expect
from scripts.bench.replication import batch_of, kafka_port
from scripts.bench.report import bound, parser, show
from scripts.bench.startup import make_partitions
from wire.answer_errors import error_codes
from wire.messages import ApiKey
from wire.messages.produce import PartitionProduceResponse, ProduceResponse, TopicProduceResponse
from wire.schema import NO_UUID

if TYPE_CHECKING:
    from kraft_log.api_types import OffsetToCommit

PARTITIONS: Final = 2_000
SCRAPES: Final = 30
ROUNDS: Final = 5
SCRAPE_MS_MAX: Final = 50
HELD_MS_MAX: Final = 5
PRODUCES: Final = 20_000
SHARE_MAX: Final = 0.01
SWITCH_INTERVAL_S: Final = 0.0001
"""By default one of this process's threads may keep the other from its answer for 5 ms."""
SCRAPE_INTERVAL_S: Final = 15
"""As Prometheus is mostly set."""
PLAIN: Final = encode_request("GET", "/metrics")
GZIPPED: Final = PLAIN.replace(b"\r\n\r\n", b"\r\nAccept-Encoding: gzip\r\n\r\n")
LIVENESS: Final = encode_request("GET", "/healthz")
LAGS_S_MAX: Final = 60


def commit_all(node: Node) -> None:
    """Commit an offset in each partition, and wait until scrapes have the lags."""
    offsets: list[OffsetToCommit] = [
        {"topic_name": f"many-{n // 100}", "partition_id": n % 100, "offset": 0} for n in range(PARTITIONS)
    ]
    with node.connect() as connection:
        connection.client.api.commit_consumer_group_offsets("bench", {"offsets": offsets})
        deadline_s = time.monotonic() + LAGS_S_MAX
        while bytes(connection.ask(PLAIN).body).count(b"\nkafka_consumergroup_lag{") < PARTITIONS:
            if time.monotonic() > deadline_s:
                sys.exit(f"bench: /metrics lacks lags after {LAGS_S_MAX} s")
            time.sleep(0.1)


def scrape(node: Node) -> tuple[float, float]:
    """Return the milliseconds of a scrape, and the CPU seconds of the node's loop."""
    with node.connect() as connection:
        before_s = loop_cpu_s(node)
        began_s = time.perf_counter()
        expect(connection.ask(GZIPPED), 200)
        return 1000 * (time.perf_counter() - began_s), loop_cpu_s(node) - before_s


def longest_wait_ms(node: Node, request: bytes) -> float:
    """Return the longest wait of small requests on another connection while the node answers `request`."""
    sys.setswitchinterval(SWITCH_INTERVAL_S)
    waits: list[float] = []
    is_over = threading.Event()

    def watch() -> None:
        with node.connect() as connection:
            while not is_over.is_set():
                began_s = time.perf_counter()
                expect(connection.ask(LIVENESS), 200)
                waits.append(1000 * (time.perf_counter() - began_s))

    watcher = threading.Thread(target=watch)
    watcher.start()
    with node.connect() as connection:
        for _ in range(10):
            expect(connection.ask(request), 200)
    is_over.set()
    watcher.join()
    return max(waits)


def counting_s() -> float:
    """The time to count one produce."""
    counts = BrokerCounts()
    topic = counts.topic("t")
    appended = AppendResult(0, 0, 100, -1)
    answer = ProduceResponse([TopicProduceResponse("t", NO_UUID, [PartitionProduceResponse(0, 0, 5, -1, 0)])])

    def seconds(*, counts_too: bool) -> float:
        began_s = time.thread_time()
        for _ in range(PRODUCES):
            if counts_too:
                request_s = time.perf_counter()
                topic.on_append(appended)
                if codes := error_codes(answer):
                    counts.on_errors(ApiKey.PRODUCE, codes)
                counts.on_answer(ApiKey.PRODUCE, request_s)
        return time.thread_time() - began_s

    rounds = [seconds(counts_too=True) - seconds(counts_too=False) for _ in range(9)]
    return statistics.median(rounds) / PRODUCES


def produce_cpu_s(node: Node) -> float:
    """The CPU time of the node's loop for one produce."""
    address = "127.0.0.1", kafka_port(node.directory)
    request = produce_request(Leaders(address, "many-0").topic_id, [0], batch_of(100), 1)
    with KafkaConnection(*address) as connection:
        before_s = loop_cpu_s(node)
        for _ in range(PRODUCES):
            connection.ask(ApiKey.PRODUCE, PRODUCE_VERSION, request)
        return (loop_cpu_s(node) - before_s) / PRODUCES


def main() -> None:
    chosen = parser(__doc__).parse_args()
    with cluster(directory=chosen.directory) as made:
        node = made.nodes[0]
        make_partitions(node, PARTITIONS)
        commit_all(node)
        scrapes = [scrape(node) for _ in range(SCRAPES)]
        held_ms, plain_ms, idle_ms = (
            statistics.median(longest_wait_ms(node, request) for _ in range(ROUNDS))
            for request in (GZIPPED, PLAIN, LIVENESS)
        )
        produce_s = produce_cpu_s(node)
        share = counting_s() / produce_s
    scrape_ms, cpu_s = (statistics.median(column) for column in zip(*scrapes, strict=True))
    rows = [
        row(f"scrape of {PARTITIONS:,} partitions, ms", scrape_ms, SCRAPE_MS_MAX),
        row("its CPU, of one core with a scrape every 15 s", cpu_s / SCRAPE_INTERVAL_S),
        row("longest wait of other requests during scrapes, ms", held_ms, HELD_MS_MAX),
        row("the same without gzip, ms", plain_ms, HELD_MS_MAX),
        row("the same without scrapes, ms", idle_ms),
        row("CPU of a produce, us", 1e6 * produce_s),
        row("counting, share of that", share),
        row("counting and scrapes, share of a busy node's CPU", share + cpu_s / SCRAPE_INTERVAL_S, SHARE_MAX),
    ]
    show("What /metrics costs", rows, as_json=chosen.json)


def row(what: str, measured: float, at_most: float | None = None) -> dict[str, object]:
    return {
        "what": what,
        "median": measured,
        "bound": None if at_most is None else bound(measured, at_most=at_most),
    }


if __name__ == "__main__":
    main()
