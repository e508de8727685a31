"""What all floods have in common: clients with a pace, the count of their work, and the check of their records."""

import asyncio
import itertools
import random
import time
from abc import ABC, abstractmethod
from collections.abc import AsyncIterator, Coroutine, Iterable, Iterator, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass, replace
from typing import ClassVar, Final

from kraft_log import Client
from scripts.bench.overload.links import HOST, HttpLink, Network, Response
from scripts.bench.raw_http import Connection, expect, produce_batches
from wire.record_batch import build_batch

CLUSTER: Final = "/v3/clusters/-"
TOPIC: Final = "flooded"
PARTITIONS: Final = 6
AGENT: Final = "flood"
"""The `User-Agent` and `client.id` of all clients of a flood, which thus are one application."""
LONG_TIMEOUT_S: Final = 30.0
"""The timeout of most clients, which is the default of Kafka's clients and of `kraft_log`."""
RETRY_AFTER_S: Final = 1.0
BACKOFF_S: Final = 0.1
VALUE: Final = b"%010d" + b"x" * 90
"""The value of a written record, which begins with the record's number."""


@dataclass(slots=True)
class Tally:
    """Counts of requests."""

    sent: int = 0
    useful: int = 0
    """Those whose client got what it had asked for, within its timeout."""
    refused: int = 0
    """Those that got a 429."""
    failed: int = 0
    """Those that timed out, lost their connection or got another error."""


class Pace:
    """When the requests of one client are due. A client that has fallen behind has a backlog, and does not wait."""

    def __init__(self, interval_s: float, first_due_s: float) -> None:
        self.interval_s = interval_s
        """The time from one request to the next. It is 0 while the capacity is measured."""
        self._due_s = first_due_s

    async def wait(self) -> None:
        """Return when the next request is due."""
        await asyncio.sleep(self._due_s - time.monotonic())
        self._due_s += self.interval_s


class Flood(ABC):
    """One kind of load. A few of its clients measure the capacity, and many of them then offer more than that."""

    unit: ClassVar[str]
    """What `Tally.useful` counts."""
    few_clients: ClassVar[tuple[int, ...]] = (48, 192)
    """The crowds that measure the capacity. A larger one can get more done, because nodes then batch their work."""
    warm_up_s: ClassVar[float] = 1.0
    many_clients: ClassVar[int]
    begins_at_once: ClassVar[bool] = False
    """Whether all clients send their first request at the same moment."""
    is_secure: ClassVar[bool] = False
    sync_delay_s: ClassVar[float] = 0.0
    """How much longer each fsync of the nodes takes."""
    topic_configs: ClassVar[dict[str, str]] = {}
    backlog: ClassVar[int] = 0
    """The records that each partition has at the start."""
    _numbers: ClassVar[Iterator[int]] = itertools.count()
    """The numbers of records. All floods share them, because several may write to the topic at once."""

    def __init__(self, network: Network) -> None:
        self.network = network
        self.target = network.target
        self.tally = Tally()
        self.last_error = ""
        self.acknowledged: list[int] = []
        """The numbers of the written records that the cluster has acknowledged."""
        self.rebalances = 0
        self.repeated_jobs = 0
        self._chance = random.Random(0)  # noqa: S311 - the same in every run

    def prepare(self, client: Client) -> None:
        """Create what the clients need, before the nodes are limited."""
        client.create_topic(TOPIC, partitions=PARTITIONS, replicas=3, configs=self.topic_configs)
        if self.backlog:
            _fill(self.target.http_ports[0], self.backlog)

    @asynccontextmanager
    async def connected(self) -> AsyncIterator[None]:
        """Run what must last from before the first request until after the flood, such as members of groups."""
        yield

    def count_clients(self, per_s: float) -> int:  # noqa: ARG002 - for subclasses
        """Return how many clients offer this rate."""
        return self.many_clients

    def count_lost(self, client: Client) -> int:
        """Return how many of the acknowledged records the topic does not have."""
        return count_lost_records(client, self.acknowledged)

    @abstractmethod
    async def run_client(self, number: int, pace: Pace) -> None:
        """Be one client, until cancelled."""

    async def measure_capacity(self, seconds: float) -> float:
        """Return the most useful work a second of a few clients that never pause. Each crowd warms up first."""
        rates = []
        for count in self.few_clients:
            async with running(self.run_client(number, Pace(0, 0)) for number in range(count)):
                await asyncio.sleep(self.warm_up_s)
                self.tally = Tally()
                began_s = time.monotonic()
                await asyncio.sleep(seconds / len(self.few_clients))
                rates.append(self.tally.useful / (time.monotonic() - began_s))
        return max(rates)

    async def offer(self, per_s: float, *, until_s: float) -> Tally:
        """Let many clients ask for this much work a second, and return what came of it. Then they disconnect."""
        count = self.count_clients(per_s)
        now_s = time.monotonic()
        spacing_s = 0 if self.begins_at_once else 1 / per_s
        self.tally = Tally()
        async with running(self.run_client(n, Pace(count / per_s, now_s + n * spacing_s)) for n in range(count)):
            await asyncio.sleep(until_s - now_s)
            return replace(self.tally)

    def _http_link(self, number: int) -> HttpLink:
        return HttpLink(self.network, self.target.http_ports[number % len(self.target.http_ports)])

    async def _attempt(self, link: HttpLink, request: bytes, timeout_s: float = LONG_TIMEOUT_S) -> Response | None:
        """Send a request once, and return its response if that is a success.

        Otherwise return None when the client may retry: at once after a timeout, and later after a 429.
        """
        self.tally.sent += 1
        try:
            response = await link.ask(request, timeout_s=timeout_s)
        except OSError as error:
            await self._fail(error, 0 if isinstance(error, TimeoutError) else BACKOFF_S)
            return None
        if response.status < 300:
            return response
        if response.status == 429:
            self.tally.refused += 1
            await asyncio.sleep(RETRY_AFTER_S * self._chance.uniform(1, 1.25))
        else:
            await self._fail(response)
        return None

    async def _fail(self, reason: object, pause_s: float = BACKOFF_S) -> None:
        self.tally.failed += 1
        self.last_error = repr(reason)[:300]
        await asyncio.sleep(pause_s)


@asynccontextmanager
async def running(coroutines: Iterable[Coroutine[None, None, object]]) -> AsyncIterator[None]:
    """Run the coroutines during the block, and then cancel them. An exception in one of them ends the block."""
    async with asyncio.TaskGroup() as group:
        tasks = [group.create_task(coroutine) for coroutine in coroutines]
        yield
        for task in tasks:
            task.cancel()


def count_lost_records(client: Client, acknowledged: Sequence[int]) -> int:
    """Return how many of the records with these numbers the topic does not have.

    A record with `acks=1` is readable only when the followers have it, so this first waits for them.
    """
    if not acknowledged:
        return 0
    deadline_s = time.monotonic() + 2 * LONG_TIMEOUT_S
    while any(
        partition["high_watermark"] != partition["log_end_offset"]
        for partition in client.api.list_partitions(TOPIC)["data"]
    ):
        if time.monotonic() > deadline_s:
            raise TimeoutError(f"the followers of {TOPIC} do not catch up, although the flood is over")
        time.sleep(BACKOFF_S)
    return len({VALUE % number for number in acknowledged}.difference(record.value for record in client.read(TOPIC)))


def _fill(http_port: int, records: int) -> None:
    """Write so many small records to each partition, in batches of 100. `records` is a multiple of 10,000."""
    now_ms = time.time_ns() // 1_000_000
    batch = bytes(build_batch([(None, b'{"order":%d,"item":"green tea"}' % n, (), now_ms) for n in range(100)]))
    with Connection(HOST, http_port) as connection:
        for partition in list(range(PARTITIONS)) * (records // 10_000):
            expect(connection.ask(produce_batches(TOPIC, partition, batch * 100, acks="all")), 200)
