"""A `NodeContext` for the test of one part, without a quorum, logs or listeners."""

import asyncio
from types import SimpleNamespace
from typing import Any

from broker.clock import SystemClock
from broker.clock_check import ClockCheck
from broker.health.client_bugs import ClientBugs
from broker.machine import THIS_MACHINE
from broker.metrics import BrokerCounts
from broker.replication.short_disks import ShortDisks
from broker.replication.unserved_clients import UnservedClients
from metadata.image import Image
from runtime.background.backoff import Alarm
from runtime.background.tasks import Tasks, raise_bug
from runtime.background.work_queue import WorkQueue


def stand_in_node(**attributes: object) -> SimpleNamespace:
    """Return broker 1 of an empty cluster, with the given attributes in addition or instead. Call it on a loop."""
    clock: Any = attributes.get("clock", SystemClock())
    usual = {
        "broker_id": 1,
        "image": Image.empty("cluster"),
        "machine": THIS_MACHINE,
        "clock": clock,
        "clock_check": ClockCheck(1, clock, image=lambda: Image.empty("cluster"), is_registered=lambda: True),
        "loop": asyncio.get_running_loop(),
        "tasks": Tasks(raise_bug),
        "client_bugs": ClientBugs(1, raise_bug, lambda: 0.0),
        "work_queue": WorkQueue(),
        "leader_changes": Alarm(),
        "is_controller_unreachable": False,
        "has_blocked_links": False,
        "counts": BrokerCounts(),
        "unserved": UnservedClients(),
        "short_disks": ShortDisks(),
        "trusted_authorities": {},
    }
    return SimpleNamespace(**usual | attributes)
