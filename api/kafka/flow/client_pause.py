"""Pauses all Kafka clients while a stopping broker hands its leaderships over.

During the pause, the clients' requests are not handled and their answers are not sent. The connections of other brokers
go on. `broker/handovers/leadership_handover.py` begins and ends the pause.
"""

from collections.abc import Callable


class ClientPause:
    """The switch that pauses the clients of all Kafka listeners of a node."""

    def __init__(self) -> None:
        self.is_on = False
        self._waiting: dict[Callable[[], None], None] = {}
        self._listeners: list[Callable[[], bool]] = []

    def add_listener(self, has_clients: Callable[[], bool]) -> None:
        self._listeners.append(has_clients)

    def are_connected(self) -> bool:
        """Return whether any listener has a connection from a client, as opposed to another broker."""
        return any(has_clients() for has_clients in self._listeners)

    def pause(self) -> None:
        self.is_on = True

    def call_at_end(self, on_end: Callable[[], None]) -> None:
        """Call `on_end` when the pause ends. A callback that is passed several times is called only once."""
        self._waiting[on_end] = None

    def resume(self) -> None:
        self.is_on = False
        waiting, self._waiting = self._waiting, {}
        for on_end in waiting:
            on_end()
