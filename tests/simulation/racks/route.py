"""Which node a client with a rack asks for a partition (KIP-392)."""

from typing import Any

from tests.simulation.harness.checkers.watch import Key
from tests.simulation.harness.clients.clients import Client


class Route:
    """Follows the preferred read replica until the partition has another leader or the connection fails.

    After an error, half of the clients ask the leader, as Java does. The others stay, as franz-go does.
    """

    def __init__(self, client: Client, racks: tuple[str, ...]) -> None:
        """Without `racks` the client has no rack and draws no random numbers, so it always asks the leader."""
        self.rack = client.rng.choice(racks) if racks else ""
        self._stays_after_errors = bool(racks) and client.rng.random() < 0.5
        self._client = client
        self._preferred: dict[Key, tuple[int, object]] = {}
        """The node that a response has named, and the leadership at that time."""

    def node_for(self, key: Key, name: str) -> int:
        node_id, leadership = self._preferred.get(key, (None, None))
        if node_id is not None and leadership == self._leadership(key):
            return node_id
        return self._client.leader_of(key[1], name)

    def on_response(self, key: Key, data: Any) -> None:
        if data.preferred_read_replica >= 0:
            self._preferred[key] = data.preferred_read_replica, self._leadership(key)
        elif data.error_code and not self._stays_after_errors:
            self.on_failure(key)

    def on_failure(self, key: Key) -> None:
        self._preferred.pop(key, None)

    def _leadership(self, key: Key) -> object:
        state = self._client.cluster.watch.image.partition(*key)
        return state and (state.leader, state.leader_epoch)
