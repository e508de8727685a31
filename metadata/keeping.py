"""The settings by which the cluster maintains its number of voters and the replicas of its partitions by itself.

A value that was set at run time overrides the value in the controller's file. Without either, a new cluster keeps as
many voters as it began with, and repairs replicas. A cluster from an older release changes nothing by itself until its
operator asks for that.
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
"""The value of `default.replication.factor` with which topics get more replicas as the cluster grows."""
GROWN_REPLICAS: Final = 3
GROWN_MIN_IN_SYNC_REPLICAS: Final = 2


class KeepingSettings(NamedTuple):
    """The values in force of the settings for the automatic upkeep of voters and replicas."""

    wanted_voters: int
    """How many voters the cluster maintains. With 0, the voters change only on an operator's request."""
    replica_moves: str
    lost_after_ms: int
    disk_percent_max: int

    def crowded_brokers(self, disk_percents: Mapping[int, int]) -> set[int]:
        """Return the brokers whose disks are past the mark, so that they should get no more replicas."""
        return {broker_id for broker_id, used in disk_percents.items() if used > self.disk_percent_max}


def keeping_settings(image: Image, stated: Mapping[str, str]) -> KeepingSettings:
    """Return the settings by which the cluster chooses its voters and moves replicas by itself.

    Dynamic values in the image override the values `stated` in a node's file.
    """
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
    """Return the replication factor, from 1 to 3, that a topic which grows with the cluster should have now.

    The factor is limited by the brokers that are neither drained nor lost. It is also limited by the number of voters,
    because more replicas would not help a cluster to survive the loss of its only voter.
    """
    staying = sum(broker.mark not in ("drained", "lost") for broker in image.brokers.values())
    return max(1, min(GROWN_REPLICAS, max(wanted_voters, voters_count), staying))
