"""Runs each node of a cluster in a memory cgroup of version 1 or 2, without swap, as a container does (Linux only).

A node starts inside its cgroup, because it reads its limit only once.
"""

import os
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from time import monotonic, sleep
from typing import Final

from scripts.bench.nodes import KRAFT, START_S_MAX, Cluster, Node, wait_until_ready
from scripts.bench.overload.cpu_limits import find_cgroups
from scripts.bench.sizing.costs import Figure, peak_bytes

ADVICE: Final = "Run it as root, or with: systemd-run --user --scope -p Delegate=memory COMMAND"


class LimitedCluster(Cluster):
    """A cluster whose nodes are children of this process, each in its own cgroup. `nodes` has the running ones."""

    def __init__(self, directory: Path, cgroups: list[Path]) -> None:
        super().__init__(directory, len(cgroups))
        self._cgroups = cgroups
        self._processes: dict[Node, subprocess.Popen[bytes]] = {}
        self._peak_bytes = 0

    def start_nodes(self, stopped: list[Node]) -> None:
        """Start these nodes again in their cgroups, and wait until all nodes are ready."""
        for node in stopped:
            members = self._cgroups[node.node_id - 1] / "cgroup.procs"
            words = ["sh", "-c", 'echo $$ > "$0" && exec "$@"', str(members), KRAFT, "node", "-c", "server.properties"]
            with (node.directory / "kraft.log").open("ab") as log:
                process = subprocess.Popen(words, stdout=log, stderr=log, cwd=node.directory, start_new_session=True)
            self._processes[Node(node.node_id, process.pid, node.port, node.directory)] = process
        self.nodes = sorted(self._processes, key=lambda node: node.node_id)
        for node in self.nodes:
            wait_until_ready(node, node.is_running)

    def stop_node(self, node: Node) -> None:
        """Stop a node as an operator does."""
        self.peak_bytes()
        self._processes[node].terminate()
        if code := self._processes[node].wait(START_S_MAX):
            sys.exit(f"bench: node {node.node_id} has stopped with exit code {code}")
        del self._processes[node]
        self.nodes.remove(node)

    def restart_with(self, settings: dict[str, object]) -> None:
        """Restart the first node with these settings in its file."""
        self.stop_node(node := self.nodes[0])
        file = node.directory / "server.properties"
        lines = [line for line in file.read_text().splitlines() if line.partition("=")[0] not in settings]
        file.write_text("\n".join([*lines, *(f"{key}={value}" for key, value in settings.items())]))
        self.start_nodes([node])

    def check_alive(self) -> None:
        """End the bench if a node has ended by itself. The exit code -9 means that the kernel has killed the node."""
        for node, process in self._processes.items():
            if (code := process.poll()) is not None:
                sys.exit(f"bench: node {node.node_id} has ended with exit code {code}")

    def peak_bytes(self) -> int:
        """Return the most resident memory that any node has had so far."""
        self.check_alive()
        self._peak_bytes = max([self._peak_bytes, *map(peak_bytes, self.nodes)])
        return self._peak_bytes

    def close(self) -> None:
        self.kill_all()
        for process in self._processes.values():
            process.kill()
            process.wait()


Load = Callable[[LimitedCluster], Iterator[Figure]]
"""Puts a load on the cluster and yields its figures. It raises unless the load ends or gets a clear refusal."""


def kafka_port(node: Node) -> int:
    properties = (node.directory / "server.properties").read_text(encoding="utf-8")
    return int(properties.partition("\nlisteners=")[2].split()[0].rpartition(":")[2])


@contextmanager
def limited_cluster(nodes: int, memory_bytes: int, directory: str | None = None) -> Iterator[LimitedCluster]:
    """Start a cluster whose nodes have `memory_bytes` each. End the bench after the block if a node was killed."""
    with ExitStack() as stack:
        path = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="kraft-bench-", dir=directory)))
        made = LimitedCluster(path, [stack.enter_context(_cgroup(memory_bytes)) for _ in range(nodes)])
        stack.callback(made.close)
        made.start()
        formed = made.nodes
        made.stop()
        stack.callback(made.check_alive)
        made.start_nodes(formed)
        yield made


@contextmanager
def _cgroup(memory_bytes: int) -> Iterator[Path]:
    _, parents = find_cgroups(Path("/proc/self/mounts").read_text(), Path("/proc/self/cgroup").read_text(), "memory")
    if (parent := next((folder for folder in parents if os.access(folder, os.W_OK)), None)) is None:
        sys.exit(f"bench: can't limit the nodes, because no cgroup with a memory controller is writable. {ADVICE}")
    folder = Path(tempfile.mkdtemp(prefix="kraft-bench-", dir=parent))
    try:
        is_version_2 = (folder / "memory.max").exists()
        (folder / ("memory.max" if is_version_2 else "memory.limit_in_bytes")).write_text(str(memory_bytes))
        with suppress(OSError):  # a kernel without swap lacks the file
            (folder / ("memory.swap.max" if is_version_2 else "memory.swappiness")).write_text("0")
        yield folder
    finally:
        deadline_s = monotonic() + 10  # the children of a killed node end a moment later
        while (folder / "cgroup.procs").read_text() and monotonic() < deadline_s:
            sleep(0.05)
        folder.rmdir()
