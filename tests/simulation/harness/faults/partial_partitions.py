"""Faults of the network that leave a majority of the nodes connected: a blocked port or link, or an isolated node.

None of them stops a client from reaching any node. Each one either drops packets silently or rejects connections, as
firewalls do. A fault lasts from its `begin` until its `end`, or until the cluster is healed.
"""

from collections.abc import Callable
from itertools import product
from random import Random
from typing import TYPE_CHECKING, Final, NamedTuple

from tests.simulation.harness.faults import refusals
from tests.simulation.harness.machines.process import http_port_of, peer_port_of, port_of

if TYPE_CHECKING:
    from tests.simulation.harness.machines.cluster import SimulatedCluster

PORTS: Final[dict[str, Callable[[int], int]]] = {"kafka": port_of, "http": http_port_of, "peer": peer_port_of}
"""A node's ports by name. Followers and calls between brokers use the Kafka port. Only whole clusters have the rest."""


class BlockedPort(NamedTuple):
    """One kind of port is blocked between one node and all other nodes, in one direction."""

    node_id: int
    port: str
    is_inbound: bool
    """True if the others can't reach this node's port. False if this node can't reach that port of the others."""
    rejects: bool

    def begin(self, cluster: "SimulatedCluster") -> None:
        for source, port in self._rules(cluster):
            cluster.network.block_port(source, port, rejects=self.rejects)

    def end(self, cluster: "SimulatedCluster") -> None:
        for source, port in self._rules(cluster):
            cluster.network.unblock_port(source, port)

    def _rules(self, cluster: "SimulatedCluster") -> list[tuple[int, int]]:
        others, port_of_node = [other for other in cluster.node_ids if other != self.node_id], PORTS[self.port]
        if self.is_inbound:
            return [(other, port_of_node(self.node_id)) for other in others]
        return [(self.node_id, port_of_node(other)) for other in others]


class BlockedLinks(NamedTuple):
    """All ports are blocked between one node and some other nodes, in both directions."""

    node_id: int
    other_ids: tuple[int, ...]
    rejects: bool

    def begin(self, cluster: "SimulatedCluster") -> None:
        if self.rejects:
            refusals.reject(cluster, self._links())
        else:
            for link in self._links():
                cluster.network.block(*link)

    def end(self, cluster: "SimulatedCluster") -> None:
        if self.rejects:
            refusals.accept(cluster, self._links())
        else:
            for link in self._links():
                cluster.network.unblock(*link)

    def _links(self) -> list[refusals.Link]:
        return [link for other in self.other_ids for link in ((self.node_id, other), (other, self.node_id))]


class OnlyQuorum(NamedTuple):
    """A firewall lets only the quorum's connections pass between one node and the others, so the node is not fenced."""

    node_id: int
    rejects: bool

    def begin(self, cluster: "SimulatedCluster") -> None:
        for blocked in self._blocked_ports():
            blocked.begin(cluster)

    def end(self, cluster: "SimulatedCluster") -> None:
        for blocked in self._blocked_ports():
            blocked.end(cluster)

    def _blocked_ports(self) -> list[BlockedPort]:
        ways = product(("kafka", "http"), (True, False))
        return [BlockedPort(self.node_id, port, is_inbound, self.rejects) for port, is_inbound in ways]


PartialPartition = BlockedPort | BlockedLinks | OnlyQuorum


def draw_blocked_port(cluster: "SimulatedCluster", rng: Random, ports: tuple[str, ...] = ("kafka",)) -> BlockedPort:
    return BlockedPort(rng.choice(cluster.node_ids), rng.choice(ports), rng.random() < 0.5, rng.random() < 0.5)


def draw_link_beside(controller_id: int | None, cluster: "SimulatedCluster", rng: Random) -> BlockedLinks | None:
    """Draw the link between two nodes of which neither is the controller; None if the cluster is too small."""
    others = [node_id for node_id in cluster.node_ids if node_id != controller_id]
    if len(others) < 2:
        return None
    node_id, other_id = rng.sample(others, 2)
    return BlockedLinks(node_id, (other_id,), rng.random() < 0.5)
