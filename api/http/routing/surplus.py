"""Decides which requests are served on a connection above the limits on connections (`api/connection_count.py`, L8).

Another node's signed request is served, and its connection stays. A probe or a scrape gets one answer. Both then pass
the usual checks of logins and rights. Every other request gets 429.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

from api.http.protocol.errors import THROTTLED, ApiError

if TYPE_CHECKING:
    from api.connection_count import ConnectionCount, Slot


LISTINGS: Final = frozenset(
    {
        "listKafkaClusters", "getKraftQuorum", "getKraftMetadataVersion", "listKafkaBrokers", "listKafkaTopics",
        "listKafkaAllPartitions",
    }
)  # fmt: skip
"""The routes that `kraft status` shares with ordinary clients, which therefore never take a probe's place."""
PROBES: Final = LISTINGS | {"getLiveness", "getReadiness", "getCaughtUp", "getMetrics", "getKraftHealth"}
"""The names of the routes that watch a node: its probes, its metrics, and the routes that `kraft status` asks."""


class Surplus(NamedTuple):
    """A surplus connection's place in the node's count."""

    connections: ConnectionCount
    slot: Slot

    @property
    def stays_open(self) -> bool:
        return self.connections.is_kept_for_node(self.slot)

    def check(self, route_name: str | None, *, is_signed: bool) -> None:
        """Raise 429 unless the request may use the reserve."""
        if is_signed and self.connections.keep_for_node(self.slot):
            return
        is_listing = route_name in LISTINGS
        if route_name not in PROBES or not self.connections.keep_for_probe(self.slot, is_listing=is_listing):
            raise self.refusal()

    def refusal(self) -> ApiError:
        return ApiError(429, THROTTLED, self.slot.refusal or "")
