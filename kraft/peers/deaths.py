"""Which other nodes seem to have died, judged by their links and not by a timeout.

When a process dies, the kernel closes its connections, and its port refuses new ones. These two events together are
the *sign of death*. A machine that loses its power gives no sign, and is left to the timeouts.

The sign can be false: a firewall that rejects, or a proxy that restarts, looks the same while the node lives. So no
invariant may rest on it (S24). If the same process comes back after a sign, the sign was false, and further signs of
that node are ignored for `DOUBT_S`. Otherwise a link that breaks again and again would move leaders each time (L3).

Pure: no disk, no clock, no network.
"""

import math
from collections.abc import Callable, Mapping
from typing import Final

DOUBT_S: Final = 600.0


class Deaths:
    """Tracks which other nodes have the sign of death. Any thread may read `dead_ids` and `unlinked_since_s`."""

    def __init__(self, on_change: Callable[[], None]) -> None:
        """`on_change` is called after `dead_ids` or `unlinked_since_s` has changed."""
        self.is_watching = False
        """Whether signs of death count at all. It is False while the cluster must rely on timeouts alone."""
        self.dead_ids: frozenset[int] = frozenset()
        """The nodes whose sign of death is believed. A node stays here until it has a link again or is doubted."""
        self.unlinked_since_s: Mapping[int, float] = {}
        """The time at which the link closed, for each node that is in `dead_ids` or would be if its port refused."""
        self._on_change = on_change
        self._process_ids: dict[int, object] = {}
        self._refused_ids: set[int] = set()
        """The nodes whose ports have refused a connection since their last link, whether that sign is believed or
        not."""
        self._doubted_until_s: dict[int, float] = {}

    def on_linked(self, node_id: int, process_id: object, now_s: float) -> bool:
        """Note a new link to the node. Return True if that proves its sign of death false: the same process is back."""
        has_lied = node_id in self._refused_ids and self._process_ids.get(node_id) == process_id
        self._process_ids[node_id] = process_id
        self._refused_ids.discard(node_id)
        if has_lied:
            self.doubt(node_id, now_s)
        self._withdraw(node_id)
        return has_lied

    def on_unlinked(self, node_id: int, now_s: float) -> None:
        """Note that the link to the node has closed. The caller then probes the node's port, if `is_watching`."""
        if self.is_watching and now_s >= self._doubted_until_s.get(node_id, -math.inf):
            self.unlinked_since_s = {**self.unlinked_since_s, node_id: now_s}
            self._on_change()

    def on_refused(self, node_id: int) -> None:
        """Note that the node's port has refused a connection after its link closed, which is the sign of death."""
        self._refused_ids.add(node_id)
        if node_id in self.unlinked_since_s and node_id not in self.dead_ids:
            self.dead_ids |= {node_id}
            self._on_change()

    def doubt(self, node_id: int, now_s: float) -> None:
        """Ignore the node's signs of death for `DOUBT_S`, because this node or another has seen a false sign for it."""
        self._doubted_until_s[node_id] = now_s + DOUBT_S
        self._withdraw(node_id)

    def _withdraw(self, node_id: int) -> None:
        if node_id in self.unlinked_since_s:
            self.unlinked_since_s = {other: at_s for other, at_s in self.unlinked_since_s.items() if other != node_id}
            self.dead_ids -= {node_id}
            self._on_change()
