"""Count a node's open connections, in total and by client address, and refuse new connections above a limit.

The limits may change at any time, and a lower limit closes no open connection. Invariant: each counted connection is
removed exactly once, when it ends.
"""

from collections.abc import Mapping


class ConnectionCount:
    def __init__(
        self, *, connections_max: int, per_address_max: int, overrides: Mapping[str, int] | None = None
    ) -> None:
        """Set the limits. `overrides` maps single addresses to a limit that replaces `per_address_max` for them."""
        self._overrides = overrides or {}
        self.connections_max = connections_max
        self.per_address_max = per_address_max
        self._by_address: dict[str, int] = {}
        self.total = 0

    def add(self, address: str) -> bool:
        """Count a connection; returns False, without counting it, if a limit is reached."""
        here = self._by_address.get(address, 0)
        if here >= self._overrides.get(address, self.per_address_max) or self.total >= self.connections_max:
            return False
        self._by_address[address] = here + 1
        self.total += 1
        return True

    def remove(self, address: str) -> None:
        self.total -= 1
        self._by_address[address] -= 1
        if not self._by_address[address]:
            del self._by_address[address]
