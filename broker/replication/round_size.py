"""Lets a follower gather a busy producer's next records into one round of replication. The module is pure."""

from typing import Final

from broker.replication.follower import Records
from wire.record_batch import LENGTH_END

GATHER_MS: Final = 1
GATHERED_BYTES_MAX: Final = 256 << 10
"""A follower does not wait to gather a larger round, because the bytes then cost more than the request and sync."""


class RoundSize:
    """Decides for how many bytes a follower's next fetch waits at the leader.

    Each round of replication costs a request and a sync, however few records it carries. When a round has acknowledged
    a busy producer's requests, the producer sends several new requests. If the leader answered the follower as soon as
    the first of them arrived, they would be spread over two rounds. So if an answer had several batches of one
    partition (a backlog), the follower asks the leader to wait until it has as many bytes again.

    Invariants: without a backlog no record waits, and with a backlog a record waits for `GATHER_MS` at most. The fetch
    itself is sent at once, so no acknowledgement waits.
    """

    __slots__ = ("_has_backlog", "_size_bytes")

    def __init__(self) -> None:
        self._size_bytes = 0
        self._has_backlog = False

    def on_records(self, records: Records) -> None:
        """Add one partition's records to the size of this round, and note a backlog if they are several batches."""
        self._size_bytes += len(records)
        if not self._has_backlog:
            first_bytes = LENGTH_END + int.from_bytes(records[LENGTH_END - 4 : LENGTH_END], "big")
            self._has_backlog = first_bytes < len(records)

    def begin_round(self) -> int:
        """Return for how many bytes the next fetch should wait up to `GATHER_MS`; 0 if it should not wait."""
        wanted_bytes = self._size_bytes if self._has_backlog and self._size_bytes <= GATHERED_BYTES_MAX else 0
        self._size_bytes = 0
        self._has_backlog = False
        return wanted_bytes
