"""Links that fail without being blocked for good: a wrong MTU (L7), and a link that comes and goes (L1)."""

import random
import time
from typing import Final

from tests.faults.harness.battlefield import Battlefield
from tests.faults.harness.checkers.history import Operation, Outcome
from tests.faults.harness.cluster import Deadline, Node
from tests.faults.harness.disks.slow_disks import health_text
from tests.faults.harness.network import partial_partitions

WRITES_WITHIN_S: Final = 20.0
LARGE_BATCH_RECORDS: Final = 100
FLAPS: Final = 5
FLAP_S: Final = 4.0


def narrow(field: Battlefield, victim: Node, chance: random.Random) -> str:
    """Lose the large packets that the victim sends, receives, or both. Return the fault's description."""
    sent = [(victim.node_id, node.node_id) for node in field.nodes if node is not victim]
    received = [(target, source) for source, target in sent]
    ways = ("from", sent), ("to", received), ("from and to", sent + received)
    # A proxy acknowledges the requests that it holds, so their sender's kernel would notice nothing.
    way, directions = chance.choice(ways if field.network.drops_packets else ways[:1])
    field.network.narrow(directions)
    return f"large packets lost {way} a node"


def write_large_batches(node: Node, topic: str, history: list[Operation]) -> None:
    """Write more than a packet to each partition through this healthy node, all within `WRITES_WITHIN_S`."""
    deadline, left = Deadline(WRITES_WITHIN_S), [row["partition_id"] for row in _partitions(node, topic)]

    def are_written() -> bool:
        values = tuple(f"{left[-1]}/large-{len(history)}/{number}" for number in range(LARGE_BATCH_RECORDS))
        with node.client() as client:
            history.append(sent := client.send_batch(topic, left[-1], values, timeout_ms=1000)[0])
        if sent.outcome is Outcome.ACKNOWLEDGED:
            left.pop()
        return not left

    deadline.wait_until(are_written, "every partition takes a large batch (L7)")


def wait_until_named(node: Node) -> None:
    Deadline(WRITES_WITHIN_S).wait_until(lambda: "large packets" in health_text(node), "health names the link (L7)")


def flap(field: Battlefield, victim: Node, topic: str, chance: random.Random, history: list[Operation]) -> None:
    """Isolate the victim again and again. In the end it must not be in sync while it is back.

    An absence counts only if it makes a write wait, so each partition gets a write during each absence.
    """
    other = next(node for node in field.nodes if node is not victim)
    for _ in range(FLAPS):
        led = [row for row in _partitions(other, topic) if row["leader_id"] != victim.node_id]
        try:
            partial_partitions.isolate(field, victim, chance, rejects=False)
            ends_s = time.monotonic() + FLAP_S
            for partition in (row["partition_id"] for row in led):
                with other.client() as client:
                    values = (f"{partition}/flap-{len(history)}",)
                    history.append(client.send_batch(topic, partition, values, timeout_ms=100)[0])
            time.sleep(max(0.0, ends_s - time.monotonic()))  # sleeps: this is the fault
        finally:
            field.network.heal()
        time.sleep(FLAP_S)  # sleeps: this is the fault
    for row in _partitions(other, topic):
        in_sync_ids = row["in_sync_replica_ids"]
        assert victim.node_id not in in_sync_ids or len(in_sync_ids) < 3, f"L1: a node that flaps is in sync: {row}"


def _partitions(node: Node, topic: str) -> list[dict]:
    return node.ask(f"/v3/clusters/-/topics/{topic}/partitions")["data"]
