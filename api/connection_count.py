"""Counts a node's connections against the limits for clients, and keeps a reserve that clients can't use up (L8).

A connection must be counted before it has said who it is. So a connection above a limit is not refused at once, but
becomes an *overflow* connection. Its listener gives it a moment to show that it is another node, a probe or a change
of the limits, and serves nothing else on it. When too many wait, the oldest is evicted, because nodes and probes
identify themselves at once.

The limits may change at any time, and a lower limit closes no open connection. Invariant: each part of the reserve is
bounded, and all parts fit into the descriptors that `broker/configuration/descriptors.py` sets aside.
"""

import math
import time
from collections import Counter
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Final

from broker.health.conditions import Condition, Finding

UNIDENTIFIED_MAX: Final = 64
PROBES_MAX: Final = 16
FOR_NODES_MAX: Final = 64
"""The most overflow connections that are kept for other nodes' HTTP requests, whose number clients can drive up.

Brokers that have logged in on a Kafka port need no such slot, because each opens only a few connections.
"""
REPORTED_S: Final = 10.0
"""For how long health names a limit after a connection has exceeded it, even if a slot is free again."""
ADDRESSES_NAMED: Final = 3

Evict = Callable[[], None]
"""Closes a connection at once."""


@dataclass(slots=True, eq=False)
class Slot:
    """One connection's entry in the count."""

    address: str
    refusal: str | None
    """For an overflow connection, the text that names the limit for a client. None within the limits."""


class ConnectionCount:
    def __init__(
        self,
        *,
        connections_max: int,
        per_address_max: int,
        overrides: Mapping[str, int] | None = None,
        now_s: Callable[[], float] = time.monotonic,
    ) -> None:
        """Set the limits. `overrides` maps single addresses to a limit that replaces `per_address_max` for them."""
        self.connections_max = connections_max
        self.per_address_max = per_address_max
        self.can_grow = True
        """Whether the process's limit of open files leaves room for a higher `connections_max`."""
        self._overrides = overrides or {}
        self._now_s = now_s
        self._by_address = Counter[str]()
        self._clients: set[Slot] = set()
        self._unidentified: dict[Slot, Evict] = {}
        self._probes: dict[Slot, Evict] = {}
        self._listings: dict[Slot, Evict] = {}
        """The listings of `kraft status`, and changes of the limits. They use the slots that probes leave free."""
        self._for_nodes: set[Slot] = set()
        self._full_s = self._limited_s = -math.inf
        self._limited_address: str | None = None
        """The last address that has exceeded its own limit, which it did at `_limited_s`."""

    @property
    def total(self) -> int:
        """The number of connections that count against the limits."""
        return len(self._clients)

    def room(self) -> int:
        """Return how many more connections of clients `max.connections` allows."""
        return self.connections_max - len(self._clients)

    def add(self, address: str, evict: Evict) -> Slot:
        """Count a new connection, as a client's or as an overflow connection. Call `remove` when it has ended."""
        slot = Slot(address, self._check_limits(address))
        try:
            if slot.refusal is None:
                self._clients.add(slot)
                self._by_address[address] += 1
            else:
                self._unidentified[slot] = evict
                if len(self._unidentified) > UNIDENTIFIED_MAX:
                    _evict_oldest(self._unidentified)
        except Exception:
            self._count_again_without(slot)
            raise
        return slot

    def remove(self, slot: Slot) -> None:
        """Stop counting a connection that has ended, or on which a broker has logged in. It may be removed twice."""
        try:
            if slot in self._clients:
                self._clients.remove(slot)
                self._by_address[slot.address] -= 1
                if not self._by_address[slot.address]:
                    del self._by_address[slot.address]
            self._leave_reserve(slot)
        except Exception:
            self._count_again_without(slot)
            raise

    def _leave_reserve(self, slot: Slot) -> None:
        self._unidentified.pop(slot, None)
        self._probes.pop(slot, None)
        self._listings.pop(slot, None)
        self._for_nodes.discard(slot)

    def _count_again_without(self, slot: Slot) -> None:
        """Reset the counts after a bug has interrupted the addition or removal of this slot (L11)."""
        self._clients.discard(slot)
        self._leave_reserve(slot)
        self._by_address = Counter(client.address for client in self._clients)

    def keep_for_probe(self, slot: Slot, *, gives_way: bool = False) -> bool:
        """Let an overflow connection stay for one answer. Return False if it may not, as from a forbidden address.

        With `gives_way` the connection evicts no probe. That is for requests which any client may send.
        """
        if slot not in self._unidentified or not self._limit_of(slot.address):
            return False
        if len(self._probes) + len(self._listings) == PROBES_MAX:
            if gives_way and not self._listings:
                return False
            _evict_oldest(self._listings or self._probes)
        kept = self._listings if gives_way else self._probes
        kept[slot] = self._unidentified.pop(slot)
        return True

    def keep_for_node(self, slot: Slot) -> bool:
        """Let another node's overflow connection stay until it ends. Return False if there is no slot for it."""
        if slot in self._unidentified and len(self._for_nodes) < FOR_NODES_MAX:
            del self._unidentified[slot]
            self._for_nodes.add(slot)
        return self.is_kept_for_node(slot)

    def is_kept_for_node(self, slot: Slot) -> bool:
        return slot in self._for_nodes

    def findings(self, node_id: int) -> list[Finding]:
        """Return the limit that turns clients away, for health. Only clients that may describe the cluster see it."""
        since_s = self._now_s() - REPORTED_S
        address = self._limited_address
        put = f"PUT /v3/clusters/-/brokers/{node_id}/configs"  # a value for all brokers would not replace this node's
        if len(self._clients) >= self.connections_max or self._full_s > since_s:
            most = ", ".join(f"{host} has {count}" for host, count in self._by_address.most_common(ADDRESSES_NAMED))
            condition = Condition.CONNECTIONS_FULL
            what = f"of clients at max.connections={self.connections_max}{f' ({most})' if most else ''}"
            raising = (
                f"with {put}/max.connections" if self.can_grow else "of open files (ulimit -Hn) and restart the node"
            )
        elif address is not None and (self._is_at_limit(address) or self._limited_s > since_s):
            condition = Condition.ADDRESS_AT_LIMIT
            what = f"from {address} at {self._setting_of(address)}"
            raising = f"with {put}/max.connections.per.ip"
            if address in self._overrides:
                raising = "in the node's configuration file and restart the node"
        else:
            return []
        advice = f"restart the application that leaks connections, or raise the limit {raising}"
        return [Finding(condition, f"node {node_id} refuses new connections {what}: {advice}")]

    def _check_limits(self, address: str) -> str | None:
        """Return the refusal for a client that opens one more connection, or None. Note the limit for health."""
        if self._is_at_limit(address):
            if self._limit_of(address):  # a limit of 0 forbids the address on purpose
                self._limited_address = address
                self._limited_s = self._now_s()
            return f"too many connections from this address ({self._setting_of(address)}): close some, or share them"
        if len(self._clients) >= self.connections_max:
            self._full_s = self._now_s()
            return (
                f"too many connections at this node (max.connections={self.connections_max}): close some, or share "
                "them; `kraft status` names the addresses with the most"
            )
        return None

    def _is_at_limit(self, address: str) -> bool:
        return self._by_address.get(address, 0) >= self._limit_of(address)

    def _limit_of(self, address: str) -> int:
        return self._overrides.get(address, self.per_address_max)

    def _setting_of(self, address: str) -> str:
        if address in self._overrides:
            return f"max.connections.per.ip.overrides={address}:{self._overrides[address]}"
        return f"max.connections.per.ip={self.per_address_max}"


def _evict_oldest(slots: dict[Slot, Evict]) -> None:
    evict = slots.pop(next(iter(slots)))
    evict()
