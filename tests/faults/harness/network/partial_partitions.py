"""Faults of the network that leave a majority of the nodes connected: a blocked port or link, or an isolated node.

Each function begins a fault that lasts until the network is healed, and returns its description. Clients still reach
every node. With `rejects` a firewall rejects connections, and otherwise it drops packets.
"""

import random

from tests.faults.harness.battlefield import Battlefield
from tests.faults.harness.cluster import Node
from tests.faults.harness.network.network import LISTENERS


def block_port(field: Battlefield, victim: Node, chance: random.Random, *, rejects: bool) -> str:
    """Block one port of the victim for the other nodes, or that port of the other nodes for the victim."""
    listener, is_inbound = chance.choice(LISTENERS), chance.random() < 0.5
    towards = [(node.node_id, victim.node_id) for node in field.nodes if node is not victim]
    directions = towards if is_inbound else [(target, source) for source, target in towards]
    field.network.block_port(directions, listener, rejects=rejects)
    return f"port of {listener} blocked {'inbound' if is_inbound else 'outbound'}"


def block_side_link(field: Battlefield, victim: Node, chance: random.Random, *, rejects: bool) -> str:
    """Block the link between two nodes that are not the controller; the victim is one of them unless it is."""
    controller = field.cluster.quorum_leader(among=[node.node_id for node in field.nodes if node is not victim])
    others = [node for node in field.nodes if node is not controller]
    node, other = sorted(chance.sample(others, len(others)), key=lambda node: node is not victim)[:2]
    _block_links(field, node, [other], rejects=rejects)
    return "link beside the controller cut"


def isolate(field: Battlefield, victim: Node, _: random.Random, *, rejects: bool) -> str:
    """Isolate the victim from all other nodes."""
    _block_links(field, victim, [node for node in field.nodes if node is not victim], rejects=rejects)
    return "node cut off"


def _block_links(field: Battlefield, node: Node, others: list[Node], *, rejects: bool) -> None:
    there = [(node.node_id, other.node_id) for other in others]
    (field.network.reject if rejects else field.network.block)(
        [*there, *((target, source) for source, target in there)]
    )
