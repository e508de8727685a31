"""Measures how full the node's core is, and how long clients wait for it, for health, metrics and the console."""

import asyncio
from collections import deque
from typing import TYPE_CHECKING, Final

from broker.health.conditions import Finding
from broker.health.overload import BUSY_SHARE_MIN, OverloadWatch
from broker.health.spell import WINDOW_S
from broker.metrics import Histogram
from broker.node_context import NodeContext
from runtime.background.node_loop import NodeLoop
from runtime.background.slot_adaptation import adapt_slots
from runtime.background.slots import Slots

if TYPE_CHECKING:
    from collections.abc import Callable

ADMIN_REQUESTS_MAX: Final = 16
"""How many requests of clients a node has at the controller. One Kafka request with many topics needs as many."""
BUSY_WINDOWS: Final = 5
"""Over how many windows `busy_share` is an average."""
FULL_SHARE: Final = 0.9


class NodeLoad:
    def __init__(self, node: NodeContext) -> None:
        self.queue_waits: Final = Histogram()
        self.loop_delays: Final = Histogram()
        """How many seconds late a timer would have run, sampled ten times a second."""
        self._now_s = node.loop.time
        self._queue = queue = node.work_queue
        self.admin_slots: Final = Slots(queue, ADMIN_REQUESTS_MAX, "changes of metadata")
        self.adapted_slots: Final = [self.admin_slots]
        """The slots that only protect the nodes' cores, and so may grow while those have time to spare."""
        self.is_any_node_overloaded: Callable[[], bool] = self.is_overloaded
        self._watch = OverloadWatch(node.broker_id)
        self._iterations = node.loop.iterations if isinstance(node.loop, NodeLoop) else None
        self._readings = deque([(self._now_s(), self.busy_s)], maxlen=BUSY_WINDOWS)
        queue.on_bug = node.tasks.on_bug
        queue.on_waited = self.queue_waits.add
        if self._iterations is not None:
            self._iterations.on_delay = self.loop_delays.add

    async def run(self) -> None:
        """Judge the load once in each window, until cancelled."""
        while True:
            await asyncio.sleep(WINDOW_S)
            self._watch.on_usage(self._queue.take_usage(), self._now_s(), busy_share=self.busy_share())
            if self._iterations is not None:
                self._adapt_slots()
            self._readings.append((self._now_s(), self.busy_s))

    def _adapt_slots(self) -> None:
        """The last window shows that a flood has begun, and the average that it has only paused for a failover."""
        last_share = (self.busy_s - self._readings[-1][1]) / WINDOW_S
        self._queue.is_core_busy = max(last_share, self.busy_share()) >= BUSY_SHARE_MIN
        has_spare_cpu = not (self._queue.is_core_busy or self.is_any_node_overloaded())
        for slots in self.adapted_slots:
            adapt_slots(slots, has_spare_cpu=has_spare_cpu)

    @property
    def busy_s(self) -> float:
        """The total time in which the event loop was not waiting for events."""
        return 0.0 if self._iterations is None else self._iterations.busy_s

    def busy_share(self) -> float:
        """Return the share of the last seconds in which the event loop was busy, from 0 to 1."""
        since_s, busy_s = self._readings[0]
        return min(1.0, (self.busy_s - busy_s) / max(self._now_s() - since_s, WINDOW_S))

    def is_core_full(self) -> bool:
        """Whether the loop hardly ever waits. Unlike with overload, the cause may be replication or another process."""
        return self.busy_share() >= FULL_SHARE

    def is_overloaded(self) -> bool:
        return self._watch.is_overloaded(self._now_s())

    def findings(self) -> list[Finding]:
        return self._watch.findings(self._now_s())
