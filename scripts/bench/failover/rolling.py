"""What consumer groups notice of a rolling restart: records that come twice or out of order, and pauses.

Each row has a group with its coordinator on each node, and each group has two members. In the rows where members come
and go, the second member is replaced every few seconds, and also just when a node is asked to stop.
"""

import contextlib
import random
import signal
import threading
import time
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any, Final

from confluent_kafka import Consumer

from kraft_log import Client, KraftError
from scripts.bench.failover import clients
from scripts.bench.failover.kills import client_settings, create_topics, settle
from scripts.bench.failover.workload import PACE_S, Workload
from scripts.bench.nodes import cluster
from scripts.bench.replication import kafka_port
from scripts.bench.report import bound

STEADY_PAUSE_S_MAX: Final = 2.0
PAUSE_S_MAX: Final = 14.0
"""Less than any of these members' sessions, so a group that waits for a member that has left exceeds it."""
STAY_S: Final = 4.0, 8.0


class Ledger:
    """Counts what the members of one group process."""

    def __init__(self, workload: Workload, row: str) -> None:
        self.counts = dict.fromkeys(("records", "twice", "out of order", "errors"), 0)
        self._successes = [workload.add(row) for _ in range(3)]
        self._ends = [0, 0, 0]
        self._mutex = threading.Lock()

    def note(self, partition: int, offset: int) -> None:
        with self._mutex:
            end = self._ends[partition]
            self.counts["records"] += 1
            self.counts["twice"] += offset < end
            self.counts["out of order"] += offset > end
            self._ends[partition] = max(end, offset + 1)
            self._successes[partition]()


Member = Callable[[str, Ledger, Callable[[], bool]], None]
"""Reads as a member of a group for as long as the function returns True, and then leaves."""


def _python_member(servers: list[str], group: str, ledger: Ledger, stays: Callable[[], bool]) -> None:
    try:
        with Client(servers) as kraft, kraft.consume(clients.TOPIC, group=group) as records:
            while not records.is_stopped:
                if not stays():
                    records.stop()  # as a handler of SIGTERM does
                if (record := records.poll(0.2)) is not None:
                    ledger.note(record.partition, record.offset)
    except KraftError:
        ledger.counts["errors"] += 1


def _kafka_member(settings: dict[str, Any], group: str, ledger: Ledger, stays: Callable[[], bool]) -> None:
    with contextlib.closing(Consumer(settings | {"group.id": group, "auto.offset.reset": "earliest"})) as consumer:
        consumer.subscribe([clients.TOPIC])
        while stays():
            for record in consumer.consume(1000, PACE_S):
                if record.error() is None:
                    ledger.note(record.partition() or 0, record.offset() or 0)


def _come_and_go(workload: Workload, member: Member, group: str, ledger: Ledger, stops_s: list[float]) -> None:
    """Run one member after another. `stops_s` has the times at which nodes were asked to stop."""

    def stays(began_s: float, stay_s: float) -> bool:
        return workload.goes_on(after_s=0) and stops_s[-1] < began_s and time.perf_counter() < began_s + stay_s

    chance = random.Random(group)  # noqa: S311 - no secret
    while workload.goes_on(after_s=chance.uniform(0, 1)):
        member(group, ledger, partial(stays, time.perf_counter(), chance.uniform(*STAY_S)))


def measure(rounds: int, *, directory: str | None, settings: Sequence[str]) -> list[dict[str, object]]:
    """Stop and start each of three nodes `rounds` times, and return the rows of the results."""
    with cluster(3, directory=directory, settings=settings) as made, Workload() as workload:
        client = client_settings([kafka_port(node.directory) for node in made.nodes])
        create_topics(client)
        python = partial(_python_member, [f"127.0.0.1:{node.port}" for node in made.nodes])
        kinds: dict[str, tuple[Member, bool]] = {
            "Python, members stay": (python, True),
            "Python, members come and go": (python, False),
            "librdkafka, members stay": (partial(_kafka_member, client), True),
            "librdkafka, members come and go": (partial(_kafka_member, client), False),
        }
        ledgers: dict[str, list[Ledger]] = {row: [] for row in kinds}
        stops_s = [0.0]
        coordinators = clients.offsets_topic(client)
        for index, (row, (member, is_steady)) in enumerate(kinds.items()):
            for group in clients.one_for_each_node(f"rolling-{index}", coordinators):
                ledgers[row].append(ledger := Ledger(workload, row))
                steady = partial(member, group, ledger, partial(workload.goes_on, after_s=0))
                workload.start(steady)
                workload.start(steady if is_steady else partial(_come_and_go, workload, member, group, ledger, stops_s))
        clients.start_producers(workload, client)
        workload.wait_until_steady(for_s=STAY_S[1])  # the first rebalances are over then
        for restart in range(3 * rounds):
            stops_s.append(time.perf_counter())
            made.signal(signal.SIGTERM, [made.nodes[restart % 3]])
            made.start()
            settle(client)
            workload.wait_until_steady(for_s=STAY_S[0])
        pauses_s = workload.pauses_s(since_s=stops_s[1])
        return [
            _row(row, ledgers[row], pauses_s[row], is_steady=is_steady, is_python=member is python)
            for row, (member, is_steady) in kinds.items()
        ]


def _row(name: str, ledgers: list[Ledger], pause_s: float, *, is_steady: bool, is_python: bool) -> dict[str, object]:
    counts = {key: sum(ledger.counts[key] for ledger in ledgers) for key in ledgers[0].counts}
    return {
        "group": name,
        **counts,
        "bound": bound(sum(counts.values()) - counts["records"], at_most=0) if is_python else None,
        "longest pause s": pause_s,
        "pause bound": bound(pause_s, at_most=STEADY_PAUSE_S_MAX if is_steady and is_python else PAUSE_S_MAX),
    }
