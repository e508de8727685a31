"""Three nodes on hosts of their own, and a client that is near to all of them."""

import argparse
import json
import shutil
import ssl
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from itertools import combinations
from pathlib import Path
from typing import Any, Final

from confluent_kafka import Producer

from cli.security.authority import Authority
from tests.slow_network.network import Network
from tests.slow_network.relay import Link

NODE_IDS: Final = (1, 2, 3)
WAIT_S_MAX: Final = 90
SETTINGS: Final = (
    "cluster.id=ZmFyLW5vZGVzLWJlbmNoMQ",
    "insecure.listeners=true",
    "default.replication.factor=3",
    "min.insync.replicas=2",
    "offsets.topic.num.partitions=1",  # this and the next: all groups and all transactions have a known coordinator
    "transaction.state.log.num.partitions=1",
)


class FarCluster:
    """All timeouts have their defaults."""

    def __init__(self, network: Network, folder: Path, kraft: str, *, has_tls: bool) -> None:
        self.network = network
        self.processes: dict[int, subprocess.Popen[bytes]] = {}
        self._folder = folder
        self._kraft = kraft
        self._authority = Authority.create("bench") if has_tls else None
        self._tls = None
        if self._authority is not None:
            (folder / "ca.pem").write_bytes(self._authority.certificate)
            self._tls = ssl.create_default_context(cafile=folder / "ca.pem")
        self._opener = urllib.request.build_opener(
            urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=self._tls)
        )

    def url(self, node_id: int) -> str:
        return f"{'https' if self._tls else 'http'}://{self._address(node_id)}:8082"

    def _address(self, node_id: int) -> str:
        return self.network.address(str(node_id))

    def start(self, node_id: int) -> None:
        own = self._folder / str(node_id)
        voters = ",".join(f"{voter}@{self._address(voter)}:9093" for voter in NODE_IDS)
        settings = [*SETTINGS, f"node.id={node_id}", f"node.directory={own}", f"controller.quorum.voters={voters}"]
        settings.append(f"listeners={'SSL' if self._tls else 'PLAINTEXT'}://{self._address(node_id)}:9092")
        settings.append(f"http.listeners={self.url(node_id)}")
        if self._authority is not None:
            certificate = self._authority.certify_node(node_id, [self._address(node_id)])
            own.with_suffix(".pem").write_bytes(certificate.chain)
            own.with_suffix(".key").write_bytes(certificate.key)
            for link in ("http", "kafka", "peer"):
                settings += [f"{link}.ssl.certificate={own}.pem", f"{link}.ssl.key={own}.key"]
            settings += [f"{link}.ssl.authorities={self._folder}/ca.pem" for link in ("kafka", "peer")]
        own.with_suffix(".properties").write_text("\n".join(settings))
        command = [*self.network.inside(str(node_id)), self._kraft, "node", "-c", f"{own}.properties", "--format"]
        with own.with_suffix(".log").open("ab") as log:
            self.processes[node_id] = subprocess.Popen(command, stdout=log, stderr=log, cwd=self._folder)

    def kill(self, node_id: int) -> None:
        self.processes[node_id].kill()
        self.processes.pop(node_id).wait()

    def separate(self, round_trip_ms: float) -> None:
        for first_id, second_id in combinations(NODE_IDS, 2):
            self.network.link(str(first_id), str(second_id), Link(round_trip_ms=round_trip_ms))

    def ask(self, path: str, body: object = None, *, node_id: int = 1, method: str | None = None) -> Any:
        """Send one request to exactly this node, without a retry. Raise OSError unless it succeeds."""
        data = None if body is None else json.dumps(body).encode()
        headers = {"Content-Type": "application/json"}
        request = urllib.request.Request(f"{self.url(node_id)}/v3/clusters/-/{path}", data, headers, method=method)  # noqa: S310 - a node's URL
        with self._opener.open(request, timeout=WAIT_S_MAX) as response:
            return json.loads(response.read() or "null")

    def create(self, topic: str, *assignments: Sequence[int]) -> None:
        self.ask("topics", {"topic_name": topic, "replicas_assignments": dict(enumerate(assignments))})

    def leader_of(self, topic: str) -> int:
        return int(self.ask(f"topics/{topic}/partitions/0")["leader_id"])

    def producer(self, **settings: Any) -> Producer:
        """Return a Kafka producer with acks=all. An underscore in the name of a setting stands for a dot."""
        servers = ",".join(f"{self._address(node_id)}:9092" for node_id in NODE_IDS)
        settings = {"bootstrap_servers": servers, "linger_ms": 0, "socket_nagle_disable": True, **settings}
        if self._tls:
            settings |= {"security_protocol": "SSL", "ssl_ca_location": f"{self._folder}/ca.pem"}
            # The only listener is that for replication, which demands a certificate.
            settings |= {
                "ssl_certificate_location": f"{self._folder}/1.pem",
                "ssl_key_location": f"{self._folder}/1.key",
            }
        return Producer({name.replace("_", "."): value for name, value in settings.items()} | {"log_level": 0})

    def is_well(self) -> bool:
        with suppress(OSError):
            healths = [self.ask("health", node_id=node_id) for node_id in NODE_IDS]
            return all(health["healthy"] and health["brokers_count"] == len(NODE_IDS) for health in healths)
        return False

    def wait_well(self) -> None:
        deadline_s = time.monotonic() + WAIT_S_MAX
        while not self.is_well():
            if time.monotonic() > deadline_s or any(process.poll() is not None for process in self.processes.values()):
                sys.exit(f"bench: the cluster is not healthy:\n{(self._folder / '1.log').read_text()[-2000:]}")
            time.sleep(0.2)

    def log_lines(self, text: str) -> list[str]:
        return [line for log in self._folder.glob("*.log") for line in log.read_text().splitlines() if text in line]


@contextmanager
def far_cluster(
    options: argparse.Namespace, round_trip_ms: float = 0, *, has_tls: bool = False
) -> Iterator[FarCluster]:
    """Form a cluster, and move this thread to the client's host."""
    with (
        tempfile.TemporaryDirectory(prefix="kraft-bench-", dir=options.directory) as folder,
        Network([*map(str, NODE_IDS), "client"]) as network,
        network.entered("client"),
    ):
        kraft = str(Path(shutil.which(options.kraft) or options.kraft).absolute())
        cluster = FarCluster(network, Path(folder), kraft, has_tls=has_tls)
        cluster.separate(round_trip_ms)
        try:
            for node_id in NODE_IDS:
                cluster.start(node_id)
            cluster.wait_well()
            yield cluster
        finally:
            for node_id in list(cluster.processes):
                cluster.kill(node_id)


def led_by(node_id: int) -> list[int]:
    """Return all nodes, beginning with this one."""
    return [*NODE_IDS[node_id - 1 :], *NODE_IDS[: node_id - 1]]


def write_steadily(producer: Producer, topic: str, seconds: float, is_over: Callable[[], bool] = bool) -> list[float]:
    """Write 13 small records a second, and return the seconds of each write. A failed write takes for ever."""
    times_s: list[float] = []

    def note(error: object, message: Any) -> None:
        times_s.append(float("inf") if error else message.latency())

    end_s = (due_s := time.monotonic()) + seconds
    while due_s < end_s and not is_over():
        producer.produce(topic, b"x" * 100, on_delivery=note)
        due_s += 1 / 13  # out of step with all round trips
        while (left_s := due_s - time.monotonic()) > 0:
            producer.poll(max(left_s, 0.001))
    assert not producer.flush(WAIT_S_MAX / 3), "writes get no response"
    return times_s
