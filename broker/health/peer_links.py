"""Says which of a node's links to its peers have been up, and which down, for long enough to be reported (pure)."""

from collections.abc import Container, Iterable
from typing import Final, NamedTuple

LASTING_MS: Final = 2_000
"""How long a link's state must last. Links break at every restart, and brokers notice that at different times."""


class LastingLinks(NamedTuple):
    linked: tuple[int, ...]
    unreached: tuple[int, ...]


class PeerLinks:
    def __init__(self) -> None:
        self._states: dict[int, tuple[bool, float]] = {}
        """For each peer: whether it is connected, and since when."""

    def observe(self, peers: Iterable[int], connected: Container[int], now_ms: float) -> LastingLinks:
        """Note which peers are connected now, and return those whose state has lasted for `LASTING_MS`."""
        before = self._states
        linked = list[int]()
        unreached = list[int]()
        self._states = {}
        for peer in sorted(peers):
            is_linked = peer in connected
            state = before.get(peer)
            self._states[peer] = state = state if state is not None and state[0] == is_linked else (is_linked, now_ms)
            if now_ms - state[1] >= LASTING_MS:
                (linked if is_linked else unreached).append(peer)
        return LastingLinks(tuple(linked), tuple(unreached))
