"""What the fetchers of a broker share."""

import ssl
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Final

from broker.clock import Clock
from broker.configuration.part_settings import FetchingSettings
from broker.replication.replica import Replica
from broker.replication.throttle import ReplicationThrottle
from wire.connection import ReceiveBuffers

RECEIVE_BYTES_KEPT_MAX: Final = 16 << 20

IDLE_WAIT_MS: Final = 5_000
"""How long a follower that has nothing to copy offers to wait. A leader takes such a fetch for an idle follower's."""


@dataclass(frozen=True, slots=True, kw_only=True)
class FetchSettings:
    """Shared by all fetchers of a broker."""

    broker_id: int
    cluster_id: str
    broker_epoch: Callable[[], int | None]
    clock: Clock
    throttle: ReplicationThrottle
    tls: Callable[[], ssl.SSLContext | None]
    secret: Callable[[], bytes]
    """The secret of the cluster; empty before metadata version 2."""
    bounds: FetchingSettings
    has_producers: Callable[[Replica, int], bool] = lambda _replica, _leader_id: True
    """Whether an empty tiered log knows the producers before its start; if not, the leader is asked for them (S13)."""
    may_idle: Callable[[], bool] = lambda: False
    """Whether all leaders end a wait of `IDLE_WAIT_MS` when they should. Those before metadata version 5 do not."""
    buffers: ReceiveBuffers = field(default_factory=lambda: ReceiveBuffers(RECEIVE_BYTES_KEPT_MAX))
    """Reusable buffers for answers. Reuse is safe, since an answer's records are on disk before the next fetch."""
