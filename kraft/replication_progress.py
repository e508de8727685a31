"""A leader's view of one follower's log, and what to send it next.

The modes are those of etcd's raft. PROBE sends one message and waits, to find the last common entry. REPLICATE sends a
window of messages ahead of the acknowledgements. SNAPSHOT sends chunks, since the next entry is compacted. Stale
answers are ignored: a late rejection never undoes an acknowledgement, and in PROBE only the answer to the last probe
counts.

Pure: no disk, no clock, no network.
"""

import math
from collections import deque
from dataclasses import dataclass
from enum import Enum

WINDOW_MESSAGES = 64
DENIALS_MAX = 3
"""After this many rejections in a row of entries that it had acknowledged, a follower is taken to have lost them."""
WINDOW_BYTES = 8 * 1024 * 1024


class Mode(Enum):
    PROBE = 0
    REPLICATE = 1
    SNAPSHOT = 2


@dataclass(slots=True)
class OutgoingSnapshot:
    """The transfer of a snapshot to one follower.

    The follower has acknowledged the first `offset` bytes. `is_under_way` is True while the chunk at that offset is
    sent but not answered.
    """

    index: int
    term: int
    content: bytes
    offset: int = 0
    is_under_way: bool = False


class ReplicationProgress:
    """What the leader knows of one follower's log. A follower with a new directory gets a new progress."""

    def __init__(self, directory: bytes | None, next_index: int) -> None:
        self.directory = directory
        self.match_index = 0
        self.next_index = next_index
        self.mode = Mode.PROBE
        self.is_probed = False
        """Whether a probe was sent and is not answered yet."""
        self.snapshot: OutgoingSnapshot | None = None
        self.sent_commit_index = 0
        self.answered_at = self.heartbeat_at = -math.inf
        """The times of the follower's last answer and of the last heartbeat to it."""
        self._in_flight: deque[tuple[int, int]] = deque()
        """The last index and the size in bytes of each message that is sent but not acknowledged."""
        self._in_flight_bytes = 0
        self._denials = 0

    def on_sent(self, last_index: int, size_bytes: int) -> None:
        """Record that a message with entries up to `last_index` was queued."""
        if self.mode is Mode.REPLICATE:
            self.next_index = last_index + 1
            self._in_flight.append((last_index, size_bytes))
            self._in_flight_bytes += size_bytes

    @property
    def window_is_open(self) -> bool:
        return len(self._in_flight) < WINDOW_MESSAGES and self._in_flight_bytes < WINDOW_BYTES

    def on_acknowledgement(self, match_index: int) -> None:
        """Record that the follower's log is durable and equal to the leader's up to `match_index`."""
        reached = self.match_index if self.snapshot is None else self.snapshot.index
        if match_index >= reached and self.mode is not Mode.REPLICATE:
            self._start_replicating(match_index)
        self._denials = 0
        self.match_index = max(self.match_index, match_index)
        self.next_index = max(self.next_index, self.match_index + 1)
        while self._in_flight and self._in_flight[0][0] <= self.match_index:
            self._in_flight_bytes -= self._in_flight.popleft()[1]

    def on_rejection(self, rejected_index: int, agreed_at_most: int) -> None:
        """Go back in the log, because the follower lacks the leader's entry at `rejected_index`.

        The two logs agree at most up to `agreed_at_most`. A rejection that answers an outdated message is ignored.
        """
        if self.mode is Mode.REPLICATE:
            if rejected_index > self.match_index:
                self.probe()
        elif self.mode is Mode.PROBE and rejected_index == self.next_index - 1:
            if rejected_index == self.match_index:
                self._reset_if_denied()
            self.next_index = max(min(rejected_index, agreed_at_most + 1), self.match_index + 1)
            self.is_probed = False

    def _reset_if_denied(self) -> None:
        """Reset `match_index` if the follower keeps rejecting entries that it acknowledged.

        Otherwise the leader would repeat the same probe for ever (L1).
        """
        self._denials += 1
        if self._denials >= DENIALS_MAX:
            self._denials = 0
            self.match_index = 0

    def probe(self) -> None:
        """Switch to PROBE mode, which searches for the last common entry again. Messages in flight count as lost."""
        if self.mode is Mode.REPLICATE:
            self.next_index = self.match_index + 1
        self.mode = Mode.PROBE
        self.is_probed = False
        self.snapshot = None
        self._clear_in_flight()

    def send_snapshot(self, snapshot: OutgoingSnapshot) -> None:
        """Switch to SNAPSHOT mode, because the entry that the follower needs next is compacted away."""
        self.mode = Mode.SNAPSHOT
        self.snapshot = snapshot
        self._clear_in_flight()

    def _start_replicating(self, match_index: int) -> None:
        self.mode = Mode.REPLICATE
        self.snapshot = None
        self.next_index = match_index + 1
        self._clear_in_flight()

    def _clear_in_flight(self) -> None:
        self._in_flight.clear()
        self._in_flight_bytes = 0
