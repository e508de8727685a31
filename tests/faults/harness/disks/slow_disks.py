"""What the campaigns need to know of a node whose disk is slow for long enough that it gives up what it has (L4)."""

import contextlib
import re

from tests.faults.harness.clients.client import DoubtfulError, NotSentError
from tests.faults.harness.cluster import Node

SYNC_S = 1.5
LEFT_WITHIN_S = 60.0
FIRST_WAIT_S = 10


def health_text(node: Node) -> str:
    """The reasons and notices of the node's health; empty if it does not answer."""
    with contextlib.suppress(AssertionError, NotSentError, DoubtfulError), node.client(timeout_s=2) as client:
        health = client.get("/v3/clusters/-/health").json()
        return "\n".join((*health.get("reasons", ()), *health.get("notices", ())))
    return ""


def has_left(slow: Node, *, asked: Node) -> bool:
    """Whether health names the disk, and partitions go on without it."""
    text = health_text(asked)
    return f"the disk of node {slow.node_id} is slow" in text and f"brokers [{slow.node_id}] stay out" in text


def waits_long(slow: Node) -> bool:
    """Whether the node has had a relapse, and so waits for its return longer than a campaign can."""
    wait = re.search(rf"the disk of node {slow.node_id} was slow.* stays fast for (\d+) s", health_text(slow))
    return wait is not None and int(wait[1]) > FIRST_WAIT_S
