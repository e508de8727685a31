"""How a voter that lost its metadata starts again, and whether it counts in the quorum."""

from tests.faults.harness.cluster import Node

WITH_LEAVE = "--format-directory"
"""The option that `kraft node --format` passes to the process of the node."""


def counts_in_quorum(leader: Node, node: Node) -> bool:
    return all(voter["directory_ok"] for voter in leader.quorum()["voters"] if voter["node_id"] == node.node_id)
