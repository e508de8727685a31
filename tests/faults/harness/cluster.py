"""Real nodes in real processes, which tests kill, pause and restart by pid.

`close` kills every process that was started, paused ones too. Clusters are formed with `kraft up --any-port`. A pid
that no longer belongs to the node gets no signal. Logs stay in each node's folder, which pytest keeps; their last lines
are shown when a test fails.
"""

import contextlib
import http.client
import json
import os
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from cli.local import node_process
from tests.faults.harness.clients.client import Client, DoubtfulError, NotSentError
from tests.ports import claim_cluster_ports
from tests.waiting import wait_until

KRAFT = Path(sys.executable).parent / "kraft"
LOOPBACK = "127.0.0.1"
READY_S = 30.0
HEALED_S = 30.0
"""L1: the time limit for healing after a fault, including process starts."""
OPERATION_S = 60.0
POLL_S = 0.02
LOG_TAIL_LINES = 25


@dataclass(frozen=True, slots=True)
class Deadline:
    """One time limit for several waits, `within_s` seconds after it was created."""

    within_s: float
    began_s: float = field(default_factory=time.monotonic)

    @property
    def passed_s(self) -> float:
        return time.monotonic() - self.began_s

    def wait_until(self, condition: Callable[[], object], what: str) -> None:
        left_s = max(0.0, self.within_s - self.passed_s)
        wait_until(condition, f"{what} (within {self.within_s:g} s for all)", timeout_s=left_s)
        assert self.passed_s <= self.within_s, f"later than {self.within_s:g} s, after {self.passed_s:.1f} s: {what}"


class Node:
    """One node; its process may be restarted several times."""

    def __init__(self, node_id: int, directory: Path, port: int, pid: int, *, kafka_port: int | None = None) -> None:
        self.node_id = node_id
        self.directory = directory
        self.host = LOOPBACK
        self.port = port
        self.kafka_port = kafka_port
        self.pid = pid
        self.headers: dict[str, str] = {}
        """Additional headers of all HTTP requests to it, from now on."""
        self.environment: dict[str, str] = {}
        """Additional environment variables for the next starts."""
        self.within: tuple[str, ...] = ()
        """The command through which the next processes are started; it becomes the node, so the pid is the node's."""
        self._child: subprocess.Popen[bytes] | None = None

    @property
    def config_file(self) -> Path:
        return self.directory / "server.properties"

    @property
    def log_file(self) -> Path:
        return self.directory / "kraft.log"

    def client(self, *, timeout_s: float = 10.0) -> Client:
        return Client(self.host, self.port, timeout_s=timeout_s, headers=self.headers)

    def is_running(self) -> bool:
        """Whether its process exists, which may still hold files and ports."""
        if self._child is not None:
            return self._child.poll() is None
        identity = node_process.process_identity(self.pid)
        return identity is not None and (not identity.arguments or identity.names(self.config_file))

    def signal(self, number: signal.Signals) -> None:
        if self.is_running():
            with contextlib.suppress(ProcessLookupError):
                os.kill(self.pid, number)

    def kill(self) -> None:
        """kill -9, and wait until the process has ended."""
        self.signal(signal.SIGKILL)
        wait_until(lambda: not self.is_running(), f"node {self.node_id} is gone", timeout_s=60)
        if self._child is not None:
            self._child.wait()

    def start(self, *arguments: str) -> None:
        """Start it again as `kraft up` does, without waiting."""
        self._run(sys.executable, "-P", "-m", "kraft_bundle.server", "-c", str(self.config_file), *arguments)

    def join(self, servers: str, settings: Iterable[str]) -> None:
        """Start it for the first time, as a broker that joins a running cluster, without waiting."""
        options = [option for setting in settings for option in ("--set", setting)]
        self._run(str(KRAFT), "node", "-c", str(self.config_file), "--join", servers, *options)

    def _run(self, *command: str) -> None:
        assert not self.is_running(), f"node {self.node_id} runs already"
        with self.log_file.open("ab") as log:
            self._child = subprocess.Popen(
                [*self.within, *command],
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                cwd=self.directory,
                env={**os.environ, **self.environment},
                start_new_session=True,
            )
        self.pid = self._child.pid
        started = Path(f"/proc/{self.pid}/stat").read_text(encoding="utf-8").rpartition(")")[2].split()[19]
        (self.directory / "pid").write_text(f"{self.pid} {started}\n", encoding="ascii")

    def wait_ready(self, deadline: Deadline | None = None) -> None:
        deadline = deadline or Deadline(READY_S)
        deadline.wait_until(lambda: self.is_ready() or not self.is_running(), f"node {self.node_id} is ready")
        assert self.is_running(), f"node {self.node_id} died instead of getting ready:\n{self.log_tail()}"

    def is_ready(self) -> bool:
        try:
            with self.client(timeout_s=2) as client:
                return client.get("/readyz").status == 200
        except (NotSentError, DoubtfulError):
            return False

    def exit_code(self, timeout_s: float = READY_S) -> int:
        """Wait until the node stops by itself."""
        assert self._child is not None, "only of a node that this test started"
        return self._child.wait(timeout_s)

    def ask(self, path: str, *, timeout_s: float = 5.0) -> dict[str, Any]:
        with self.client(timeout_s=timeout_s) as client:
            answer = client.get(path)
        assert answer.status == 200, (path, answer.status, answer.body[:500])
        body: dict[str, Any] = answer.json()
        return body

    def quorum(self) -> dict[str, Any]:
        return self.ask("/v3/clusters/-/quorum")

    def log_tail(self) -> str:
        lines = self.log_file.read_text(encoding="utf-8", errors="replace").splitlines()
        return "\n".join(lines[-LOG_TAIL_LINES:])


class Cluster:
    """Nodes on this machine, formed in an empty `directory`."""

    def __init__(self, directory: Path, nodes: int, settings: Iterable[str] = (), *, secure: bool = False) -> None:
        self.directory = directory
        self.settings = tuple(settings)
        """The settings of every node, besides its addresses."""
        self.nodes: dict[int, Node] = {}
        self.login: tuple[str, ...] = ()
        """The options with which `kraft` logs in."""
        command = [str(KRAFT), "up", "-n", str(nodes), "--any-port", "--data-dir", str(directory), "--format", "json"]
        command += ["--secure", "--host", "localhost"] if secure else []
        command += [option for setting in self.settings for option in ("--set", setting)]
        try:
            answer = subprocess.run(command, capture_output=True, text=True, check=False, timeout=OPERATION_S + 15)
            assert answer.returncode == 0, answer.stderr
        except BaseException:
            # The caller gets no object that it could close.
            for pid_file in directory.glob("node-*/pid"):
                with contextlib.suppress(ValueError, IndexError):  # an empty file
                    Node(0, pid_file.parent, 0, int(pid_file.read_text(encoding="ascii").split()[0])).kill()
            raise
        for node in json.loads(answer.stdout)["nodes"]:
            node_id, port = node["node_id"], int(node["http"].rsplit(":", 1)[1])
            kafka_port = int(node["kafka"].rsplit(":", 1)[1]) if node["kafka"] else None
            self.nodes[node_id] = Node(node_id, directory / f"node-{node_id}", port, node["pid"], kafka_port=kafka_port)
        claim_cluster_ports(directory)

    def __getitem__(self, node_id: int) -> Node:
        return self.nodes[node_id]

    @property
    def servers(self) -> str:
        """The addresses for `kraft -b`."""
        return ",".join(f"{node.host}:{node.port}" for node in self.nodes.values())

    @property
    def kafka_servers(self) -> str:
        """The addresses for Kafka clients."""
        return kafka_servers(self.nodes.values())

    def kraft(self, *arguments: str, timeout_s: float = OPERATION_S, servers: str = "") -> str:
        """Run the command line, as an operator does; returns what it prints. By default it may ask any node."""
        options = ["-b", servers or self.servers, "--yes", "--timeout", str(int(timeout_s))]
        command = [str(KRAFT), *options, *self.login, *arguments]
        answer = subprocess.run(command, capture_output=True, text=True, check=False, timeout=timeout_s + 15)
        assert answer.returncode == 0, f"kraft {' '.join(arguments)}: {answer.returncode}: {answer.stderr}"
        if "up" in arguments:
            claim_cluster_ports(self.directory)  # those of added nodes
        return answer.stdout

    def wait_ready(self, deadline: Deadline | None = None) -> None:
        """Wait until all nodes are ready; without a common deadline each has its own."""
        for node in self.nodes.values():
            node.wait_ready(deadline)

    def is_well(self, topic: str, partitions: int) -> bool:
        """L1 without the writes: every node is ready, and sees a leader for each partition and all replicas in sync."""
        path = f"/v3/clusters/-/topics/{topic}/partitions"
        if not all(node.is_ready() for node in self.nodes.values()):
            return False
        with contextlib.suppress(AssertionError, NotSentError, DoubtfulError, KeyError):
            for node in self.nodes.values():
                for partition in range(partitions):
                    replicas = node.ask(f"{path}/{partition}/replicas")["data"]
                    is_led = sum(replica["is_leader"] for replica in replicas) == 1
                    if not is_led or not all(replica["is_in_sync"] for replica in replicas):
                        return False
            return True
        return False

    def wait_well(self, topic: str, partitions: int, deadline: Deadline | None = None) -> None:
        deadline = deadline or Deadline(HEALED_S)
        deadline.wait_until(lambda: self.is_well(topic, partitions), f"{topic} is whole again (L1)")

    def restart_dead(self) -> None:
        for node in self.nodes.values():
            if not node.is_running():
                node.start()
        self.wait_ready()

    def quorum_leader(self, *, among: Iterable[int] | None = None) -> Node:
        """The quorum's leader, once these nodes agree on it."""
        asked = [self.nodes[node_id] for node_id in (among or self.nodes)]

        named: set[int | None] = set()

        def is_agreed() -> bool:
            named.clear()
            with contextlib.suppress(AssertionError, NotSentError, DoubtfulError):
                named.update([node.quorum()["leader_id"] for node in asked])
            return len(named) == 1 and None not in named

        wait_until(is_agreed, "one leader of the quorum")
        return self.nodes[next(iter(named))]

    def leader_of(self, topic: str, partition: int) -> Node:
        """The partition's leader, according to the first node that knows one."""
        path, led_by = f"/v3/clusters/-/topics/{topic}/partitions/{partition}", []

        def is_led() -> bool:
            for node in self.nodes.values():
                with contextlib.suppress(AssertionError, NotSentError, DoubtfulError, http.client.HTTPException):
                    if (leader_id := node.ask(path)["leader_id"]) is not None:
                        led_by.append(self.nodes[leader_id])
                        return True
            return False

        wait_until(is_led, f"{topic}-{partition} has a leader")
        return led_by[0]

    def close(self) -> None:
        for node in self.nodes.values():
            node.signal(signal.SIGCONT)
        for node in self.nodes.values():
            node.kill()

    def logs(self) -> str:
        return "\n\n".join(f"--- {node.log_file}\n{node.log_tail()}" for node in self.nodes.values())


def kafka_servers(nodes: Iterable[Node]) -> str:
    return ",".join(f"{node.host}:{node.kafka_port}" for node in nodes if node.kafka_port is not None)
