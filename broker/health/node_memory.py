"""Warns before a node runs out of memory: by the estimates of its stored state (L10), and by its real use."""

import math
from collections.abc import Callable, Iterator
from typing import Final

from broker.health.conditions import Condition, Finding
from broker.node_context import NodeContext
from broker.state_limits import StateUse
from metadata.image import METADATA_V11
from metadata.integers import MAX_INT64
from runtime.system.limits import anonymous_bytes

STATE_WARNING_RATIO: Final = 0.8
HIGH_RATIO: Final = 0.85
HIGH_S: Final = 60.0


class NodeMemory:
    def __init__(self, node: NodeContext, state_uses: Callable[[], list[StateUse]]) -> None:
        self.state_uses: Final = state_uses
        self._node = node
        self._high_since_s = math.inf

    @property
    def limit_bytes(self) -> int | None:
        """The memory that the node has, or None for a node without a process of its own, as in the simulator."""
        return None if (memory_bytes := self._node.config.memory_bytes) == MAX_INT64 else memory_bytes

    def used_bytes(self) -> int | None:
        return None if self.limit_bytes is None else anonymous_bytes()

    def findings(self) -> Iterator[Finding]:
        """Yield the warnings. This also samples the memory, which needs no timer because each heartbeat calls it."""
        yield from (self._state_finding(use) for use in self.state_uses() if use.ratio >= STATE_WARNING_RATIO)
        used_bytes, limit_bytes, now_s = self.used_bytes() or 0, self._node.config.memory_bytes, self._node.loop.time()
        self._high_since_s = min(self._high_since_s, now_s) if used_bytes > HIGH_RATIO * limit_bytes else math.inf
        if now_s - self._high_since_s >= HIGH_S:
            yield Finding(
                Condition.MEMORY_HIGH,
                f"node {self._node.broker_id} uses {used_bytes >> 20:,} of its {limit_bytes >> 20:,} MiB of memory, "
                "and the kernel may kill it: give it more memory, or fewer partitions and clients",
            )

    def _state_finding(self, use: StateUse) -> Finding:
        condition, effect = Condition.STATE_NEARLY_FULL, "new ones are refused from 100%"
        if self._node.image.cluster_metadata_version < METADATA_V11:
            effect += " after `kraft cluster upgrade`"
        elif use.ratio >= 1:
            condition, effect = Condition.STATE_FULL, "new ones are refused"
        return Finding(
            condition,
            f"{use.names_count:,} {use.kind.noun} take {int(100 * use.ratio)}% of the memory that node "
            f"{self._node.broker_id} has for them, and {effect}: {use.kind.advice}",
        )
