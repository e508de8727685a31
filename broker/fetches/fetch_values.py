"""What a fetch asks for, and what it gets of a partition."""

from dataclasses import dataclass
from typing import NamedTuple

from broker.fetches.large_batches import Turn
from broker.replication.replica import Fetched
from wire.errors import RefusedError


@dataclass(slots=True)
class ReadPosition:
    """Where one partition is read from; an epoch of -1 is not checked."""

    fetch_offset: int
    max_bytes: int
    current_leader_epoch: int = -1
    last_fetched_epoch: int = -1
    log_start_offset: int = -1
    """The follower's log start offset, or -1 if it is unknown."""
    high_watermark: int | None = None
    """The high watermark that a follower with consumers knows. It must get a newer one at once (KIP-1166)."""


class Follower(NamedTuple):
    """The broker that fetches, with its registered epoch."""

    broker_id: int
    broker_epoch: int


@dataclass(slots=True)
class FetchBounds:
    max_bytes: int
    min_bytes: int
    max_wait_ms: int
    turn: Turn | None = None
    """The turn of a consumer's connection, with which it gets large batches. A follower needs none."""


class AnswerMemory:
    """The node's limit on the memory of answers, toward which a fetch counts its records until it is answered.

    This base class has no limit. It is no `Protocol`, because that would make each call slower in compiled code.
    """

    __slots__ = ()

    def change(self, count: int, *, is_follower: bool) -> None:
        """Count `count` more bytes of records that have been read. A negative count releases them."""

    def bound(self, max_bytes: int) -> int:
        """Return how many of `max_bytes` a consumer's answer may have, given the memory that is free now."""
        return max_bytes

    def is_used_up(self) -> bool:
        """Whether the fetches of other consumers have to wait for memory."""
        return False


@dataclass(slots=True)
class FetchResult:
    """The records of one partition, or the reason why there are none."""

    fetched: Fetched | None
    refused: RefusedError | None
