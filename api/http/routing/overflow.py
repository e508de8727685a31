"""Decides which requests are served on a connection above the limits on connections (`api/connection_count.py`, L8).

Another node's signed request is served, and its connection stays. A probe, a scrape or a change of the limits gets one
response. All of them then pass the usual checks of logins and permissions. Every other request gets 429.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

from api.http.protocol.errors import THROTTLED, ApiError

if TYPE_CHECKING:
    from collections.abc import Iterable

    from api.connection_count import ConnectionCount, Slot


LISTINGS: Final = frozenset(
    {
        "listKafkaClusters", "getKraftQuorum", "getKraftMetadataVersion", "listKafkaBrokers", "listKafkaTopics",
        "listKafkaAllPartitions",
    }
)  # fmt: skip
"""The routes that `kraft status` shares with ordinary clients, which therefore never take a probe's slot."""
PROBES: Final = LISTINGS | {"getLiveness", "getReadiness", "getCaughtUp", "getMetrics", "getKraftHealth"}
"""The names of the routes that watch a node: its probes, its metrics, and the routes that `kraft status` asks."""
CONFIG_CHANGES: Final = frozenset(
    {
        "updateKafkaClusterConfig", "updateKafkaClusterConfigs", "deleteKafkaClusterConfig",
        "updateKafkaBrokerConfig", "updateKafkaBrokerConfigs", "deleteKafkaBrokerConfig",
    }
)  # fmt: skip
"""The routes that can change the limits, as health advises (H3). They never take a probe's slot either.

The names of the settings may be in the body, so their handler must call `check_settings`.
"""
LIMITS: Final = frozenset({"max.connections", "max.connections.per.ip"})


class OverflowSlot(NamedTuple):
    """An overflow connection's slot in the node's count."""

    connections: ConnectionCount
    slot: Slot

    @property
    def stays_open(self) -> bool:
        return self.connections.is_kept_for_node(self.slot)

    def check(self, route_name: str | None, *, is_signed: bool) -> None:
        """Raise 429 unless the request may use the reserve."""
        if is_signed and self.connections.keep_for_node(self.slot):
            return
        gives_way = route_name in LISTINGS or route_name in CONFIG_CHANGES
        if not (gives_way or route_name in PROBES) or not self.connections.keep_for_probe(
            self.slot, gives_way=gives_way
        ):
            raise self.refusal()

    def check_settings(self, names: Iterable[str]) -> None:
        """Raise 429 if a client's request changes any other setting than the limits on connections."""
        if not self.stays_open and not LIMITS.issuperset(names):
            raise self.refusal()

    def refusal(self) -> ApiError:
        return ApiError(429, THROTTLED, self.slot.refusal or "")
