"""The settings and resources that all fetchers of a broker share."""

import ssl
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Final

from broker.clock import Clock
from broker.configuration.part_settings import FetchingSettings
from broker.replication.replica import Replica
from broker.replication.short_disks import ShortDisks
from broker.replication.throttle import ReplicationThrottle
from wire.connection import ReceiveBuffers

RECEIVE_BYTES_KEPT_MAX: Final = 16 << 20

IDLE_WAIT_MS: Final = 5_000
"""The `max_wait_ms` of a follower that has nothing to copy. By this value a leader recognises an idle follower."""


@dataclass(frozen=True, slots=True, kw_only=True)
class FetchSettings:
    """The identity, limits, callbacks and buffers that all fetchers of a broker share."""

    broker_id: int
    cluster_id: str
    broker_epoch: Callable[[], int | None]
    clock: Clock
    throttle: ReplicationThrottle
    tls: Callable[[], ssl.SSLContext | None]
    secret: Callable[[], bytes]
    """Returns the cluster's secret, with which a fetcher logs in."""
    bounds: FetchingSettings
    has_producers: Callable[[Replica, int], bool] = lambda _replica, _leader_id: True
    """Returns whether an empty replica knows the producers of the records before its start.

    If it does not, the callback asks the given leader for them, and the replica is not fetched yet (S13).
    """
    short_disks: ShortDisks = field(default_factory=ShortDisks)
    buffers: ReceiveBuffers = field(default_factory=lambda: ReceiveBuffers(RECEIVE_BYTES_KEPT_MAX))
    """Reusable buffers for answers. Reuse is safe, since an answer's records are on disk before the next fetch."""
