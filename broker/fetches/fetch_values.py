"""What a fetch asks for, and what it gets of a partition."""

from typing import NamedTuple

from broker.replication.replica import Fetched
from wire.errors import RefusedError


class ReadPosition(NamedTuple):
    """Where one partition is read from; an epoch of -1 is not checked."""

    fetch_offset: int
    max_bytes: int
    current_leader_epoch: int = -1
    last_fetched_epoch: int = -1
    log_start_offset: int = -1
    """The follower's log start offset, or -1 if it is unknown."""


class Follower(NamedTuple):
    """The broker that fetches, with its registered epoch."""

    broker_id: int
    broker_epoch: int


class FetchBounds(NamedTuple):
    max_bytes: int
    min_bytes: int
    max_wait_ms: int


class FetchResult(NamedTuple):
    """The records of one partition, or the reason why there are none."""

    fetched: Fetched | None
    refused: RefusedError | None
