"""A `NodeContext` for the test of one part, without a quorum, logs or listeners."""

import asyncio
from types import SimpleNamespace

from broker.clock import SystemClock
from broker.machine import THIS_MACHINE
from broker.metrics import BrokerCounts
from broker.replication.unserved_clients import UnservedClients
from kraft.background.tasks import Tasks, raise_bug
from metadata.image import Image


def stand_in_node(**attributes: object) -> SimpleNamespace:
    """Return broker 1 of an empty cluster, with the given attributes in addition or instead. Call it on a loop."""
    usual = {
        "broker_id": 1,
        "image": Image.empty("cluster"),
        "machine": THIS_MACHINE,
        "clock": SystemClock(),
        "loop": asyncio.get_running_loop(),
        "tasks": Tasks(raise_bug),
        "counts": BrokerCounts(),
        "unserved": UnservedClients(),
    }
    return SimpleNamespace(**usual | attributes)
