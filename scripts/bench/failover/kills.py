"""Kills the nodes of Kraft or Kafka in turn, and returns the pauses of the clients at each kill."""

import contextlib
import signal
import subprocess
import tempfile
import time
from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Any, Final

from confluent_kafka import ElectionType, KafkaException
from confluent_kafka.admin import AdminClient
from confluent_kafka.cimpl import NewTopic

from scripts.bench.failover import clients
from scripts.bench.failover.workload import TIMEOUT_S, Workload
from scripts.bench.nodes import cluster
from scripts.bench.peers import kafka_servers
from scripts.bench.peers.comparison import Measured, Side, jit_share, warm_up
from scripts.bench.peers.processes import Server, running
from scripts.bench.peers.pump import fail
from scripts.bench.replication import kafka_port

Pauses = dict[str, list[float]]
"""For each row, the pause at each kill."""
SAMPLED_PARTITIONS: Final = 12
QUICK_COMPILER: Final = "-XX:TieredStopAtLevel=1"
"""Each kill is followed by the start of a new JVM, whose optimizing compiler would be busy for many minutes."""
WARM_UP_S_MAX: Final = 90


def kill_in_turn(
    workload: Workload, rounds: int, *, kill: Callable[[int], None], restore: Callable[[], None]
) -> Pauses:
    """`kill` gets the index of a node. `restore` starts it again, and returns when it has caught up."""
    pauses: Pauses = defaultdict(list)
    for round_number in range(rounds):
        if round_number:
            restore()
        workload.survivor = (round_number + 1) % 3
        workload.wait_until_steady(for_s=0.5)
        killed_s = time.perf_counter()
        kill(round_number % 3)
        workload.wait_until_steady(for_s=0.7)  # a client may pause a second time
        for row, pause_s in workload.pauses_s(since_s=killed_s).items():
            pauses[row].append(pause_s)
    return pauses


def client_settings(ports: Sequence[int]) -> dict[str, Any]:
    return {"bootstrap.servers": ",".join(f"127.0.0.1:{port}" for port in ports), "log_level": 0}


def create_topics(settings: dict[str, Any], *, other_partitions: int = 3) -> None:
    admin = AdminClient(settings)
    partitions = {clients.TOPIC: 3, clients.QUIET_TOPIC: 1, clients.OTHER_TOPIC: other_partitions}
    topics = [NewTopic(name, count, 3) for name, count in partitions.items()]
    for creation in admin.create_topics(topics, request_timeout=TIMEOUT_S, operation_timeout=TIMEOUT_S).values():
        creation.result()
    settle(settings)


def settle(settings: dict[str, Any]) -> None:
    """Return when all replicas are in sync and the preferred ones lead, so that each kill hits a leader."""
    admin = AdminClient(settings)
    deadline_s = time.monotonic() + TIMEOUT_S
    while time.monotonic() < deadline_s:
        with contextlib.suppress(KafkaException):
            topics = admin.list_topics(timeout=10).topics
            partitions = [partition for topic in topics.values() for partition in topic.partitions.values()]
            if clients.OTHER_TOPIC in topics and all(len(partition.isrs) == 3 for partition in partitions):
                if all(partition.leader == partition.replicas[0] for partition in partitions):
                    return
                admin.elect_leaders(ElectionType.PREFERRED).result()
        time.sleep(0.2)
    fail(f"the replicas are not in sync within {TIMEOUT_S:g} s")


def of_kraft(rounds: int, *, directory: str | None, settings: Sequence[str], partitions: int | None = None) -> Pauses:
    """With `partitions` there are only writers over HTTP, to a sample from all over a topic of that size."""
    with cluster(3, directory=directory, settings=settings) as made, Workload() as workload:
        client = client_settings([kafka_port(node.directory) for node in made.nodes])
        create_topics(client, other_partitions=partitions or 3)
        sample = range(3) if partitions is None else _sample(partitions)
        clients.start_http(workload, [node.port for node in made.nodes], sample)
        if partitions is None:
            clients.start_producers(workload, client)
            clients.start_coordinated(workload, client)

        def restore() -> None:
            made.start()
            settle(client)

        return kill_in_turn(
            workload, rounds, kill=lambda index: made.signal(signal.SIGKILL, [made.nodes[index]]), restore=restore
        )


def _sample(partitions: int) -> list[int]:
    """Runs of three neighbours, which have different leaders, from the first partitions to the last."""
    runs = SAMPLED_PARTITIONS // 3
    return sorted({run * (partitions - 3) // (runs - 1) + offset for run in range(runs) for offset in range(3)})


class Servers:
    """Three processes of another system, each of which can be killed and started again."""

    def __init__(self, stack: contextlib.ExitStack, commands: Sequence[Sequence[str]], folders: Sequence[Path]) -> None:
        self._stack = stack
        self._commands = commands
        self._folders = folders
        self._processes = [self._start(index) for index in range(3)]

    def _start(self, index: int) -> subprocess.Popen[bytes]:
        return self._stack.enter_context(running(self._commands[index], self._folders[index]))

    def kill(self, index: int) -> None:
        self._processes[index].kill()
        self._processes[index].wait()

    def pids(self) -> list[int]:
        return [process.pid for process in self._processes]

    def start_killed(self) -> None:
        for index, process in enumerate(self._processes):
            if process.poll() is not None:
                self._processes[index] = self._start(index)


@contextlib.contextmanager
def scratch(directory: str | None) -> Iterator[tuple[Path, contextlib.ExitStack]]:
    """A temporary folder, and a stack for the servers that must end before it is removed."""
    with tempfile.TemporaryDirectory(prefix="kraft-bench-", dir=directory) as folder, contextlib.ExitStack() as stack:
        yield Path(folder), stack


def _wait(seconds: float) -> Measured:
    time.sleep(seconds)
    return Measured(0)


def of_kafka(rounds: int, *, directory: str | None, warm_up_s: float = WARM_UP_S_MAX) -> tuple[Pauses, float]:
    """Return the pauses, and the highest share of their CPU time that the JVMs spent on compiling before a kill."""
    jit_shares = []
    with scratch(directory) as (folder, stack), Workload() as workload:
        folders, ports, command = kafka_servers.prepared_kafka(folder, QUICK_COMPILER, nodes=3)
        servers = Servers(stack, [command] * 3, folders)
        client = client_settings(ports)
        admin = AdminClient(client)
        deadline_s = time.monotonic() + TIMEOUT_S
        while len(admin.list_topics(timeout=TIMEOUT_S).brokers) < 3 and time.monotonic() < deadline_s:
            time.sleep(0.2)
        create_topics(client)
        clients.start_producers(workload, client)
        clients.start_coordinated(workload, client)

        def wait_until_warm() -> None:
            workload.wait_until_steady(for_s=0)
            kafka = Server(name="Kafka", version="", pids=servers.pids(), port=ports[0])
            jit_shares.append(jit_share(warm_up(Side(server=kafka, run=_wait), 1, warm_up_s)))

        def restore() -> None:
            servers.start_killed()
            settle(client)
            wait_until_warm()

        settle(client)
        wait_until_warm()
        return kill_in_turn(workload, rounds, kill=servers.kill, restore=restore), max(jit_shares)
