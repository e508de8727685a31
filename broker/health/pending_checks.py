"""Says which checks of health have not run yet, so that a missing finding is not taken for "All well" (H4). Pure.

Most findings come from the image, or from a measurement at the time of the question. The others need a check of the
store, a question to another node or a heartbeat, and are empty until then.
"""

from collections.abc import Collection, Iterator
from enum import StrEnum
from typing import Final

from broker.health.conditions import PENDING_PREFIX
from metadata.broker_reports import ClusterTroubles
from metadata.image import Image


class Check(StrEnum):
    """A check that a broker runs in the background. The values are sent in heartbeats."""

    STORE = "store"
    TRANSACTIONS = "transactions"
    CLOCK = "clock"


_TEXTS: Final[dict[str, str]] = {
    Check.STORE: "whether the remote storage belongs to this cluster",
    Check.TRANSACTIONS: "whether a transaction of an earlier leader hangs",
    Check.CLOCK: "whether the clock is right",
}


def pending_reasons(
    image: Image, troubles: ClusterTroubles | None, *, node_id: int, own: Collection[Check]
) -> Iterator[str]:
    """Yield a reason for each check whose result this node lacks.

    `troubles` is the controller's summary, or None if the node has no current one. `own` are this node's own checks.
    """
    others = {
        broker.broker_id: broker
        for broker in image.brokers.values()
        if broker.in_service and broker.broker_id != node_id
    }
    nodes: dict[str, set[int]] = {check: {node_id} for check in own}
    if troubles is None:
        yield f"{PENDING_PREFIX}what the controller reports to node {node_id}"
    else:
        # A broker that has registered after the summary was made is missing in it too.
        newest_epoch = troubles.newest_broker_epoch or 0
        later = {broker_id for broker_id, broker in others.items() if broker.epoch > newest_epoch}
        if silent := later | (others.keys() & (troubles.unreported or ())):
            yield f"{PENDING_PREFIX}the state of {_nodes(silent)}, of which the controller has sent no report"
        for broker_id, check in troubles.pending_checks or ():
            # This node's own entries count too, because some of its findings come back to it only with the summary.
            if broker_id in others or broker_id == node_id:
                nodes.setdefault(check, set()).add(broker_id)
    for check, node_ids in nodes.items():
        yield f"{PENDING_PREFIX}{_TEXTS.get(check, check)}, on {_nodes(node_ids)}"


def _nodes(node_ids: Collection[int]) -> str:
    return f"{'nodes' if len(node_ids) > 1 else 'node'} {', '.join(map(str, sorted(node_ids)))}"
