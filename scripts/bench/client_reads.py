"""How fast the Python clients read a backlog, beside aiokafka's consumer on the same node. All readers take turns."""

import asyncio
import statistics
import time
from functools import partial
from typing import Final

from aiokafka import AIOKafkaConsumer, TopicPartition

from kraft_log import AsyncClient, Client
from scripts.bench.nodes import Node
from scripts.bench.replication import kafka_port
from scripts.bench.report import bound

TOPIC: Final = "client-reads"
VALUE: Final = b"x" * 100
RECORDS: Final = 200_000
RATIO_MIN: Final = 1.6
"""The bound for the rate of `AsyncClient.read`, relative to aiokafka's."""


def measure(node: Node, *, rounds: int) -> list[dict[str, object]]:
    """Return a line for each way to read. Its ratio is the median of the rounds' ratios."""
    with Client(f"127.0.0.1:{node.port}") as blocking:
        blocking.create_topic(TOPIC, partitions=1)
        blocking.send_many(TOPIC, [VALUE] * RECORDS)
        rates = asyncio.run(_alternate(node, blocking, rounds))
    theirs = rates.pop("aiokafka")
    lines: list[dict[str, object]] = []
    for name, ours in rates.items():
        ratio = statistics.median(our / their for our, their in zip(ours, theirs, strict=True))
        lines.append(
            {
                "reader": name,
                "records_per_s": statistics.median(ours),
                "aiokafka": statistics.median(theirs),
                "ratio": ratio,
                "bound": bound(ratio, at_least=RATIO_MIN) if name == "AsyncClient.read" else None,
            }
        )
    return lines


async def _alternate(node: Node, blocking: Client, rounds: int) -> dict[str, list[float]]:
    rates: dict[str, list[float]] = {}
    kafka = f"127.0.0.1:{kafka_port(node.directory)}"
    async with AsyncClient(f"127.0.0.1:{node.port}") as kraft:
        for number in range(rounds + 1):
            # Each round has a new consumer, because a fetch that still waits at the log's end would delay its start.
            async with AIOKafkaConsumer(bootstrap_servers=kafka, auto_offset_reset="earliest") as consumer:
                readers = {
                    "AsyncClient.read": partial(_read, kraft, follow=False),
                    "AsyncClient.read(follow=True)": partial(_read, kraft, follow=True),
                    "Client.read": partial(asyncio.to_thread, _read_blocking, blocking),
                    "aiokafka": partial(_read_with_aiokafka, consumer),
                }
                for name, read in readers.items():
                    began_s = time.perf_counter()
                    await read()
                    if number:  # the first round warms up
                        rates.setdefault(name, []).append(RECORDS / (time.perf_counter() - began_s))
    return rates


async def _read(kraft: AsyncClient, *, follow: bool) -> None:
    left_bytes = RECORDS * len(VALUE)
    async for record in kraft.read(TOPIC, follow=follow):
        if not (left_bytes := left_bytes - len(record.value or b"")):
            return
    raise SystemExit(f"bench: the read has ended {left_bytes} bytes early")


def _read_blocking(kraft: Client) -> None:
    if sum(len(record.value or b"") for record in kraft.read(TOPIC)) != RECORDS * len(VALUE):
        raise SystemExit("bench: the read has ended early")


async def _read_with_aiokafka(consumer: AIOKafkaConsumer) -> None:
    """Read with `getmany`, which is aiokafka's faster way."""
    consumer.assign([TopicPartition(TOPIC, 0)])
    left_bytes = RECORDS * len(VALUE)
    while left_bytes:
        for records in (await consumer.getmany(timeout_ms=1000)).values():
            left_bytes -= sum(len(record.value) for record in records)
