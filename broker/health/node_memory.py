"""Warns before a node runs out of memory: by the estimates of its stored state (L10), and by its real use.

It also has the budget for slow downloads, and names their clients when other readers wait.
"""

import math
from collections import Counter
from collections.abc import Callable, Iterator
from typing import Final

from broker.configuration.memory_budgets import own_bytes
from broker.fetches.large_batches import SlowDownloads
from broker.health.conditions import Condition, Finding
from broker.health.overload import client_text, user_of
from broker.node_context import NodeContext
from broker.state_limits import StateUse
from metadata.integers import MAX_INT64
from runtime.system.limits import anonymous_bytes

STATE_WARNING_RATIO: Final = 0.8
HIGH_RATIO: Final = 0.85
HIGH_S: Final = 60.0
DOWNLOADS_SHARE: Final = 0.25
READERS_WAIT_S: Final = 10.0
CLIENTS_NAMED_MAX: Final = 3
NAME_LENGTH_MAX: Final = 80
CONNECTION_BYTES: Final = 100 * 1024
"""About what a waiting stream keeps over TLS. Connections are named if that explains a third of the used memory."""


class NodeMemory:
    def __init__(self, node: NodeContext, state_uses: Callable[[], list[StateUse]]) -> None:
        self.state_uses: Final = state_uses
        self.downloads: Final = SlowDownloads(int(DOWNLOADS_SHARE * own_bytes(node.config)))
        self._node = node
        self._high_since_s = math.inf

    @property
    def limit_bytes(self) -> int | None:
        """The memory that the node has, or None for a node without a process of its own, as in the simulator."""
        return None if (memory_bytes := own_bytes(self._node.config)) == MAX_INT64 else memory_bytes

    def used_bytes(self) -> int | None:
        return None if self._node.config.memory_bytes == MAX_INT64 else anonymous_bytes()

    def findings(self) -> Iterator[Finding]:
        """Yield the warnings. This also samples the memory, which needs no timer because each heartbeat calls it."""
        yield from (self._state_finding(use) for use in self.state_uses() if use.ratio >= STATE_WARNING_RATIO)
        used_bytes = self.used_bytes() or 0
        limit_bytes = own_bytes(self._node.config)
        now_s = self._node.loop.time()
        self._high_since_s = min(self._high_since_s, now_s) if used_bytes > HIGH_RATIO * limit_bytes else math.inf
        if now_s - self._high_since_s >= HIGH_S:
            advice = "give it more memory, or fewer partitions and clients"
            if 3 * (count := self._node.listeners.connection_count()) * CONNECTION_BYTES >= used_bytes:
                advice = (
                    f"its {count:,} connections may keep {CONNECTION_BYTES >> 10} KiB each, so give it more memory, "
                    "or spread the clients over more nodes"
                )
            yield Finding(
                Condition.MEMORY_HIGH,
                f"node {self._node.broker_id} uses {used_bytes >> 20:,} of its {limit_bytes >> 20:,} MiB of memory, "
                f"and the kernel may kill it: {advice}",
            )
        if self.downloads.has_refused and any(
            queue.waited_s(now_s) > READERS_WAIT_S for queue in self.downloads.queues
        ):
            yield self._readers_finding()

    def _readers_finding(self) -> Finding:
        sizes = Counter[str]()
        for queue in self.downloads.queues:
            for turn, client in queue.sending.items():
                names = user_of(client.principal), client.client_id, client.address, client.program
                sizes[client_text(*(name[:NAME_LENGTH_MAX] for name in names))] += turn.held_bytes
        largest = [f"{size / 2**20:,.0f} MiB for {name}" for name, size in sizes.most_common(CLIENTS_NAMED_MAX)]
        if len(sizes) > len(largest):
            largest.append(f"and {len(sizes) - len(largest):,} more")
        holders = f" that downloads hold ({'; '.join(largest)})" if largest else ""
        return Finding(
            Condition.READERS_WAIT,
            f"readers of large records have waited over {READERS_WAIT_S:.0f} s at node {self._node.broker_id} for "
            f"memory{holders}: stop slow clients, or give the node more memory",
        )

    def _state_finding(self, use: StateUse) -> Finding:
        condition = Condition.STATE_NEARLY_FULL
        effect = "new ones are refused from 100%"
        if use.ratio >= 1:
            condition = Condition.STATE_FULL
            effect = "new ones are refused"
        return Finding(
            condition,
            f"{use.names_count:,} {use.kind.noun} take {int(100 * use.ratio)}% of the memory that node "
            f"{self._node.broker_id} has for them, and {effect}: {use.kind.advice}",
        )
