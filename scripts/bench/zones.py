"""How much later a consumer gets a record from the follower in its rack than a consumer of the leader (KIP-392).

Three nodes are in three racks, and one record a second is written with acks=all. Both consumers wait in a fetch. The
delay counts from the sending of the record to its arrival at the consumer. All of them share this machine.
"""

import statistics
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from typing import Final
from uuid import UUID

from scripts.bench.kafka_producer import PRODUCE_VERSION, KafkaConnection, Leaders, check, produce_request
from scripts.bench.nodes import Cluster, cluster
from scripts.bench.raw_http import create_topic
from scripts.bench.replication import batch_of, kafka_port, quantile_ms
from scripts.bench.report import bound, parser, show
from wire.messages import ApiKey
from wire.messages.fetch import FetchPartition, FetchRequest, FetchResponse, FetchTopic

FETCH_VERSION: Final = 17
LATER_MS_MAX: Final = 15.0
WARM_UP_RECORDS: Final = 2
WAIT_MS: Final = 10_000


def give_racks(made: Cluster) -> None:
    """Restart the cluster with each node in a rack that is named after its Kafka port."""
    directories = [node.directory for node in made.nodes]
    made.stop()
    for directory in directories:
        rack = kafka_port(directory)
        with (directory / "server.properties").open("a", encoding="utf-8") as file:
            file.write(f"\nbroker.rack={rack}\n")
    made.start()


def arrival_s(connection: KafkaConnection, topic_id: UUID, offset: int, rack: str) -> float:
    """Wait for the record at `offset`, and return when it has arrived."""
    topics = [FetchTopic(topic_id=topic_id, partitions=[FetchPartition(fetch_offset=offset, partition_max_bytes=4096)])]
    request = FetchRequest(max_wait_ms=WAIT_MS, min_bytes=1, topics=topics, rack_id=rack)
    response = connection.ask(ApiKey.FETCH, FETCH_VERSION, request)
    assert isinstance(response, FetchResponse), response
    if not (data := response.responses[0].partitions[0]).records:
        raise SystemExit(f"bench: the node in rack {rack} has not served offset {offset}: {data}")
    return time.perf_counter()


def measure(made: Cluster, records_count: int) -> dict[str, list[float]]:
    """Return the delays of the leader's and the follower's consumer."""
    ports = [kafka_port(node.directory) for node in made.nodes]
    leaders = Leaders(("127.0.0.1", ports[0]), "zones")
    ((_, leader_port),) = leaders.partitions
    sides = {"leader": leader_port, "follower": next(port for port in ports if port != leader_port)}
    delays_s: dict[str, list[float]] = {name: [] for name in sides}
    write = produce_request(leaders.topic_id, [0], batch_of(1024), -1)
    with ExitStack() as stack, ThreadPoolExecutor(len(sides)) as threads:
        producer = stack.enter_context(KafkaConnection("127.0.0.1", leader_port))
        consumers = {name: stack.enter_context(KafkaConnection("127.0.0.1", port)) for name, port in sides.items()}
        for _ in range(WARM_UP_RECORDS):  # a follower serves only after its first round
            check(producer.ask(ApiKey.PRODUCE, PRODUCE_VERSION, write))
        for offset in range(WARM_UP_RECORDS, WARM_UP_RECORDS + records_count):
            arrivals = {
                name: threads.submit(arrival_s, consumers[name], leaders.topic_id, offset, str(port))
                for name, port in sides.items()
            }
            time.sleep(1)
            sent_s = time.perf_counter()
            check(producer.ask(ApiKey.PRODUCE, PRODUCE_VERSION, write))
            for name, arrival in arrivals.items():
                delays_s[name].append(arrival.result() - sent_s)
    return delays_s


def main() -> None:
    options = parser(__doc__ or "")
    options.add_argument("--records", type=int, default=30)
    chosen = options.parse_args()
    with cluster(3, directory=chosen.directory) as made:
        give_racks(made)
        with made.nodes[0].connect() as connection:
            create_topic(connection, "zones", partitions=1, replication_factor=3)
        delays_s = measure(made, chosen.records)
    later_ms = 1000 * statistics.median(far - near for near, far in zip(*delays_s.values(), strict=True))
    rows = [
        {
            "consumer of the": name,
            "p50 ms": quantile_ms(values, 0.5),
            "max ms": 1000 * max(values),
            "later ms (median)": later_ms if name == "follower" else None,
            "bound": bound(later_ms, at_most=LATER_MS_MAX) if name == "follower" else "",
        }
        for name, values in delays_s.items()
    ]
    show("one record of 1 KiB a second, RF 3 acks=all", rows, as_json=chosen.json)


if __name__ == "__main__":
    main()
