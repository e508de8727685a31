"""What the cluster keeps by itself, as its settings say: a number of voters, and the replicas of its partitions.

A value set at run time comes first, then that of the controller's file. Without either, a new cluster keeps the voters
that it began with and repairs replicas, while a cluster from an older release keeps nothing until its operator asks.
"""

from collections.abc import Mapping
from typing import Final, NamedTuple

from metadata.broker_settings import (
    CLUSTER_WIDE,
    DISK_PERCENT_MAX,
    DYNAMIC_SETTINGS,
    LOST_AFTER,
    REPLICA_MOVES,
    WANTED_VOTERS,
)
from metadata.image import Image

GROWING: Final = -1
"""As `default.replication.factor`: topics get their replicas as the cluster grows."""
GROWN_REPLICAS: Final = 3
GROWN_MIN_IN_SYNC_REPLICAS: Final = 2


class KeepingSettings(NamedTuple):
    """The values in force."""

    wanted_voters: int
    """0: the voters change only on request."""
    replica_moves: str
    lost_after_ms: int
    disk_percent_max: int


def keeping_settings(image: Image, stated: Mapping[str, str]) -> KeepingSettings:
    """The settings in force; `stated` are the settings of a node's file."""
    values = {
        WANTED_VOTERS: str(image.first_voters_count),
        REPLICA_MOVES: "repair" if image.first_voters_count else "off",
        **{name: DYNAMIC_SETTINGS[name].default for name in (LOST_AFTER, DISK_PERCENT_MAX)},
        **stated,
        **image.broker_configs.get(CLUSTER_WIDE, {}),
    }
    return KeepingSettings(
        wanted_voters=int(values[WANTED_VOTERS]),
        replica_moves=values[REPLICA_MOVES],
        lost_after_ms=int(values[LOST_AFTER]),
        disk_percent_max=int(values[DISK_PERCENT_MAX]),
    )


def growing_factor(image: Image, *, wanted_voters: int, voters_count: int) -> int:
    """The replicas that a growing topic should have now.

    They follow the voters, since more replicas would not outlast a cluster with a single voter.
    """
    staying = sum(broker.mark not in ("drained", "lost") for broker in image.brokers.values())
    return max(1, min(GROWN_REPLICAS, max(wanted_voters, voters_count), staying))
