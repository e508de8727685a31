"""The interface of the network between the nodes of one cluster.

`links.py` (proxies) and `namespaces.py` (packets) implement it, `network_choice.py` chooses. Faults apply to the
traffic between nodes, never to that of the test's clients.
"""

import re
from collections.abc import Iterable
from contextlib import AbstractContextManager
from typing import Protocol

from tests.faults.harness.cluster import Cluster, Node

Direction = tuple[int, int]
"""(source node, target node)"""
LISTENERS = ("peer.listeners", "listeners", "http.listeners")
"""The settings that name a node's three ports."""


class Network(Protocol):
    """Created before the nodes run, because they read their addresses when they start."""

    drops_packets: bool
    """Whether the kernels at both ends notice a blocked link, as on a real network. Behind a proxy they don't."""

    def know(self, nodes: Iterable[Node]) -> None:
        """Set the process of each node; called after every start, before the node opens a connection."""

    def block(self, directions: Iterable[Direction]) -> None:
        """Stop all data in these directions."""

    def reject(self, directions: Iterable[Direction]) -> None:
        """End the connections that were opened in these directions, and refuse new ones, as if the target were dead."""

    def block_port(self, directions: Iterable[Direction], listener: str, *, rejects: bool) -> None:
        """Stop the connections in these directions to one port of `LISTENERS`, with a reset or in silence."""

    def narrow(self, directions: Iterable[Direction]) -> None:
        """Lose every packet above 1,400 bytes in these directions, without a notice to its sender."""

    def lose(self, share: float) -> None:
        """Lose this share of packets, which are sent again."""

    def slow(self, delay_s: float, bytes_per_s: float = 0.0) -> None:
        """Delay data by up to about `delay_s`, and limit its rate."""

    def reset(self, directions: Iterable[Direction]) -> None:
        """End every connection that was opened in these directions; data in transit is lost."""

    def heal(self) -> None:
        """End all faults."""

    def newcomer(self, cluster: Cluster) -> AbstractContextManager[int]:
        """A broker joins, which all nodes can reach, and is drained and removed at the end; yields its id."""

    def close(self) -> None:
        """Remove the network; nodes that still use it are disconnected."""


def setting(node: Node, key: str) -> str:
    found = re.search(rf"^{re.escape(key)}=(.*)$", node.config_file.read_text(encoding="utf-8"), re.MULTILINE)
    assert found, f"{node.config_file} has no {key}"
    return found[1]


def put_settings(node: Node, settings: dict[str, str]) -> None:
    """Set these keys in the node's file."""
    lines = node.config_file.read_text(encoding="utf-8").splitlines()
    kept = [line for line in lines if line.partition("=")[0] not in settings]
    node.config_file.write_text("\n".join([*kept, *(f"{k}={v}" for k, v in settings.items()), ""]), encoding="utf-8")
