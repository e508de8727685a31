"""The network between the nodes of one cluster, made of proxies: for machines without network namespaces.

It runs the proxies (`link_proxy.py`), and changes the nodes' files so that every address advertised to other nodes
leads through a proxy. Nodes read these addresses when they start, so none may be running yet.
"""

import contextlib
import json
import subprocess
import sys
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any

from cli.local.ports import free_ports
from tests.faults.harness.cluster import Cluster, Node
from tests.faults.harness.network.network import Direction, put_settings, setting

PROJECT = Path(__file__).resolve().parents[4]


class Links:
    """Proxies in front of each node's peer, Kafka and HTTP listeners; test clients bypass them."""

    drops_packets = False

    def __init__(self, cluster: Cluster, seed: int) -> None:
        assert not any(node.is_running() for node in cluster.nodes.values()), "addresses are read at a start"
        self._process = subprocess.Popen(
            [sys.executable, "-m", "tests.faults.harness.network.link_proxy", str(seed)],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            cwd=PROJECT,
            text=True,
            start_new_session=True,  # an interrupt is for the test, which ends this by closing its input
        )
        self._weather: dict[str, Any] = {}
        self._ports: dict[tuple[int, str], int] = {}
        """The port of each node's listeners, behind the proxies."""
        self._peer_ports: dict[int, int] = {}
        """The proxy's port in front of each node's peer listener."""
        voters = []
        for node, hidden_port in zip(cluster.nodes.values(), free_ports(len(cluster.nodes)), strict=True):
            # Voters dial the addresses that their log has. So the proxy takes over that port, and the node moves.
            known_port = self._peer_ports[node.node_id] = int(setting(node, "peer.listeners").rsplit(":", 1)[1])
            put_settings(node, {"peer.listeners": f"127.0.0.1:{hidden_port}"})
            peer = self._laid_before(node, "peer.listeners", at_port=known_port)
            put_settings(node, {"advertised.peer.listeners": peer})
            voters.append(f"{node.node_id}@{peer}")
        for node in cluster.nodes.values():
            kafka, http = self._laid_before(node, "listeners"), self._laid_before(node, "http.listeners")
            settings = {
                "controller.quorum.voters": ",".join(voters),
                "advertised.listeners": f"PLAINTEXT://{kafka}",
                "advertised.http.listeners": f"http://{http}",
            }
            put_settings(node, settings)

    def know(self, nodes: Iterable[Node]) -> None:
        self._order({"nodes": {str(node.node_id): node.pid for node in nodes}})

    def block(self, directions: Iterable[Direction]) -> None:
        self._set(cut=sorted(directions))

    def reject(self, directions: Iterable[Direction]) -> None:
        """A port can't refuse one caller only. So a peer port refuses if all other nodes are rejected by its node, and
        any other connection in these directions is reset at once.
        """
        rejected, ports = sorted(directions), self._peer_ports
        targets = [target for _, target in rejected]
        closed = [port for node_id, port in ports.items() if targets.count(node_id) == len(ports) - 1]
        self._set(rejected=rejected, closed=closed)
        self.reset(rejected)

    def block_port(self, directions: Iterable[Direction], listener: str, *, rejects: bool) -> None:
        blocked = [(source, self._ports[target, listener]) for source, target in sorted(directions)]
        self._set(**{"rejected_ports" if rejects else "cut_ports": blocked})

    def narrow(self, directions: Iterable[Direction]) -> None:
        self._set(narrow=sorted(directions))

    def lose(self, share: float) -> None:
        self._set(loss=share)

    def slow(self, delay_s: float, bytes_per_s: float = 0.0) -> None:
        self._set(delay_s=delay_s, bytes_per_s=bytes_per_s)

    def reset(self, directions: Iterable[Direction]) -> None:
        self._order({"reset": sorted(directions)})

    def heal(self) -> None:
        self._weather = {}
        self._order({"weather": {}})

    @contextlib.contextmanager
    def newcomer(self, cluster: Cluster) -> Iterator[int]:
        """Start another broker on this machine. It has no proxy, and reaches the other nodes through theirs."""
        node_id, folder = 1 + max(cluster.nodes), str(cluster.directory)
        cluster.kraft("up", "--add", "1", "--any-port", "--data-dir", folder)
        try:
            yield node_id
        finally:
            cluster.kraft("down", "--data-dir", folder, "--node", str(node_id), "--remove")

    def close(self) -> None:
        with contextlib.suppress(OSError):
            self._process.communicate(timeout=5)

    def _laid_before(self, node: Node, listener: str, at_port: int = 0) -> str:
        port = self._ports[node.node_id, listener] = int(setting(node, listener).rsplit(":", 1)[1])
        return f"127.0.0.1:{self._order({'listen': node.node_id, 'to': port, 'at': at_port})}"

    def _set(self, **weather: Any) -> None:
        self._weather |= weather
        self._order({"weather": self._weather})

    def _order(self, order: dict[str, Any]) -> Any:
        assert self._process.stdin is not None
        assert self._process.stdout is not None
        self._process.stdin.write(json.dumps(order) + "\n")
        self._process.stdin.flush()
        answer = self._process.stdout.readline()
        assert answer, "the proxies between the nodes have died"
        return json.loads(answer)
