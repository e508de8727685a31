"""An ordinary load from Java's clients: four producers write keyed records to one topic, and two groups read them.

Each producer sends one request to each node in a tick, with records for several partitions. A load with larger
requests has longer ticks, so that the records a second stay the same.
"""

import os
import statistics
import subprocess
import sys
from collections import defaultdict
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from scripts.bench.peers.kafka_servers import CLIENT_OPTIONS, JARS
from scripts.bench.peers.processes import Server
from scripts.bench.peers.pump import Work, fail
from scripts.bench.peers.secure_loads import NODES, own_topic

JAVA_SOURCE: Final = Path(__file__).with_name("MixedLoad.java")
PARTITIONS: Final = 48
PRODUCER_RECORDS_PER_S: Final = 480
SIZE_TOLERANCE: Final = 0.3
"""How far the mean records of a request may be from the wanted number. Commits and retries add requests."""


class Clients:
    """The JVM of `MixedLoad.java`, whose clients stay connected to one cluster."""

    def __init__(self, process: "subprocess.Popen[str]", server: Server) -> None:
        self._process = process
        self._server = server
        self._mean_records: dict[int, list[float]] = defaultdict(list)
        """For each wanted size of a request, the mean size in each paced run."""

    def run(self, *, request_records: int, is_paced: bool, seconds: float) -> Work:
        """Return the records that were written and that both groups have read. Without a pace, no tick waits."""
        assert self._process.stdout is not None
        tick_records = NODES * request_records
        tick_s = tick_records / PRODUCER_RECORDS_PER_S if is_paced else 0
        print(seconds, tick_s, tick_records, file=self._process.stdin, flush=True)
        line = self._process.stdout.readline().strip()
        try:
            records, requests, took_s = map(float, line.split())
        except ValueError:
            fail(f"Java's clients of {self._server.name}: {line or 'they have ended; they need a JDK, not only a JRE'}")
        if is_paced:
            self._mean_records[request_records].append(records / requests)
        return Work(records, took_s)

    def check_sizes(self) -> None:
        """End the bench unless the requests of most runs had the wanted size."""
        for wanted, means in self._mean_records.items():
            found = statistics.median(means)
            print(f"bench: the requests to {self._server.name} had {found:.1f} records", file=sys.stderr)
            if abs(found / wanted - 1) > SIZE_TOLERANCE:
                fail(f"they should have had {wanted} records, so the producers have retried often")


@contextmanager
def clients(server: Server, topic: str, *, has_transactions: bool) -> Iterator[Clients]:
    """Create the topic on a secure cluster, and start its clients. With transactions, one producer uses them."""
    java = [os.environ.get("JAVA", "java"), *CLIENT_OPTIONS, "-cp", f"{JARS}/*", str(JAVA_SOURCE)]
    command = [*java, str(server.port), str(server.authority), topic, str(has_transactions)]
    with (
        own_topic(server, topic, partitions=PARTITIONS, configs={}) as password,
        subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process,
    ):
        try:
            print(password, file=process.stdin, flush=True)
            started = Clients(process, server)
            started.run(request_records=8, is_paced=False, seconds=1)  # creates the internal topics, and the files
            yield started
            started.check_sizes()
        finally:
            process.kill()
