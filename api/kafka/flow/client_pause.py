"""The pause of all Kafka clients while a stopping broker's leaderships move (`broker.handovers.leadership_handover`).

Requests are not handled and answers are not sent during it. Connections of other brokers go on.
"""

from collections.abc import Callable


class ClientPause:
    """Shared by the Kafka listeners of a node."""

    def __init__(self) -> None:
        self.is_on = False
        self._waiting: dict[Callable[[], None], None] = {}
        self._listeners: list[Callable[[], bool]] = []

    def add_listener(self, has_clients: Callable[[], bool]) -> None:
        self._listeners.append(has_clients)

    def are_connected(self) -> bool:
        """Whether any listener has a connection that is not another broker's."""
        return any(has_clients() for has_clients in self._listeners)

    def pause(self) -> None:
        self.is_on = True

    def call_at_end(self, on_end: Callable[[], None]) -> None:
        """Call `on_end` once when the pause ends, however often it is passed."""
        self._waiting[on_end] = None

    def resume(self) -> None:
        self.is_on = False
        waiting, self._waiting = self._waiting, {}
        for on_end in waiting:
            on_end()
