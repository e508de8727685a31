"""How many bytes a follower's next fetch waits for (pure).

A round costs a request and a sync, however little it carries. A producer with several requests in flight sends the next
ones when a round has acknowledged the last, and a leader that answers at the first one spreads them over two rounds.
So after an answer with a backlog, several batches of one partition, the follower asks for as many bytes again.

Invariants: without a backlog no record waits, and with one for `GATHER_MS` at most. The fetch itself leaves at once,
so no acknowledgement waits.
"""

from typing import Final

from broker.replication.follower import Records
from wire.record_batch import LENGTH_END

GATHER_MS: Final = 1
GATHERED_BYTES_MAX: Final = 256 << 10
"""The bytes of a larger round cost more than the round."""


class RoundSize:
    """Follows the answers of one leader."""

    __slots__ = ("_has_backlog", "_size_bytes")

    def __init__(self) -> None:
        self._size_bytes = 0
        self._has_backlog = False

    def on_records(self, records: Records) -> None:
        """Count the batches of one partition in the answer."""
        self._size_bytes += len(records)
        if not self._has_backlog:
            first_bytes = LENGTH_END + int.from_bytes(records[LENGTH_END - 4 : LENGTH_END], "big")
            self._has_backlog = first_bytes < len(records)

    def begin_round(self) -> int:
        """Return the bytes that are worth `GATHER_MS` of waiting; 0 if the first record must come at once."""
        wanted_bytes = self._size_bytes if self._has_backlog and self._size_bytes <= GATHERED_BYTES_MAX else 0
        self._size_bytes, self._has_backlog = 0, False
        return wanted_bytes
