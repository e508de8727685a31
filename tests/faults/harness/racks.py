"""Puts each node into its own rack, and reads from its metrics what it has served to consumers."""

from collections.abc import Iterable

from tests.faults.harness.cluster import Cluster, Node
from tests.faults.harness.network.network import put_settings
from tests.faults.operator import backups

SERVED = "kafka_server_brokertopicmetrics_bytesout_total"
SERVED_AS_FOLLOWER = "kraft_follower_read_bytes_total"


def rack_of(node: Node) -> str:
    return f"rack-{node.node_id}"


def assign_racks(cluster: Cluster) -> None:
    """Restart a new cluster with racks. `kraft up` can't do that, since it gives all nodes the same settings."""
    backups.stop(*cluster.nodes.values())
    for node in cluster.nodes.values():
        put_settings(node, {"broker.rack": rack_of(node)})
    cluster.restart_dead()


def served_bytes(node: Node, metric: str, topics: Iterable[str]) -> int:
    """Return the sum of a counter over these topics. It starts at 0 with each process of the node."""
    with node.client() as client:
        answer = client.get("/metrics")
    assert answer.status == 200, (answer.status, answer.body[:500])
    series = tuple(f'{metric}{{topic="{topic}"}} ' for topic in topics)
    return sum(int(float(line.split()[-1])) for line in answer.body.decode().splitlines() if line.startswith(series))
