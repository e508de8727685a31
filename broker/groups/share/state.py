"""What is stored of a share group in one partition of a topic: one record has all of it.

The partition's leader computes it, and the group's coordinator keeps it in the offsets topic. Its size depends on the
unfinished records alone (Q5). The names and the order of the fields are stored, and sent to other brokers. A tagged
field that has its default is not stored, so the fields of metadata version 5 keep their defaults before that version.
"""

from enum import IntEnum
from typing import Annotated, ClassVar, Final, NamedTuple
from uuid import UUID

from wire.schema import NO_UUID, Int8, Int16, Int32, Int64, Message, Versions, empty, tag

NOT_STARTED: Final = -1
"""As `next_offset`: the leader has not yet chosen where the group starts."""
NOT_COPIED: Final = -1
SET_HERE: Final = -2
"""As `copied_offset`: an operator has set the group's start in a mirrored topic, so the mirror leaves it alone (M4)."""


class SharedPartition(NamedTuple):
    topic_id: UUID
    partition: int


class RecordState(IntEnum):
    """The states of an unfinished record."""

    AVAILABLE = 0
    ACQUIRED = 1
    DELAYED = 2
    REJECTED = 3
    """It waits to be copied to the dead letters."""
    EXHAUSTED = 4
    """As `REJECTED`, after its last delivery."""


class Verdict(IntEnum):
    """What a worker says about a record, by Kafka's numbers."""

    ACCEPT = 1
    RELEASE = 2
    REJECT = 3
    RENEW = 4


class StoredRange(Message, frozen=True):
    """Unfinished records with consecutive offsets. Of locks, only those are stored that were renewed over HTTP."""

    first_offset: Int64 = 0
    count: Int32 = 0
    delivery_count: Int16 = 0
    state: Int8 = 0
    wait_ms: Int32 = 0
    """The rest of a delay, or the duration of a lock."""
    lock_epoch: Annotated[Int64, tag(0)] = 0
    lock_number: Annotated[Int64, tag(1)] = 0
    due_at_ms: Annotated[Int64, tag(2)] = 0
    """The wall time at which a delay ends; 0 if only its rest is known. Since metadata version 5."""

    def rest_ms(self, wall_ms: int) -> int:
        """The wait that remains at this time. A wrong clock can't make it longer than `wait_ms` (Q5)."""
        return max(0, min(self.wait_ms, self.due_at_ms - wall_ms)) if self.due_at_ms else self.wait_ms


class WaitingLetters(Message, frozen=True):
    """Dead letters with consecutive numbers that were neither tried again nor discarded (`letter_book.py`)."""

    first_number: Int64 = 0
    count: Int64 = 0
    lowest_offset: Int64 = 0
    """None of their jobs has a lower offset."""


class StoredReason(Message, frozen=True):
    """Why the last deliveries of unfinished jobs have failed, in the words of a worker."""

    text: str = ""
    offsets: list[Int64] = empty()


class ShareState(Message, frozen=True):
    """All records below `next_offset` are finished, except those of `ranges`."""

    wire_versions: ClassVar = Versions(0, 0, flexible_from=0)

    topic_name: str = ""
    epoch: Int64 = 0
    """Rises when a leader opens the state, and at a reset. Only the leader that got this number may write (Q3)."""
    sequence: Int64 = 0
    """Rises with each write of that leader, so that a late write changes nothing."""
    reset_epoch: Int64 = 0
    """The epoch of the last reset: receipts of earlier epochs are void."""
    quorum_id: UUID = NO_UUID
    """The history of the metadata to which `leader_epoch` belongs."""
    leader_epoch: Int32 = -1
    """That of the last leader that opened the state."""
    log_epoch: Int32 = -1
    """That of the last leader that wrote it, whose log had all offsets below `next_offset`; -1 if none has.

    It holds after a recovery too: the logs keep their epochs, and later ones are higher."""
    next_offset: Int64 = NOT_STARTED
    """The first offset that was never given out."""
    ranges: list[StoredRange] = empty()
    dead_count: Int64 = 0
    """Records that were copied to the dead letters, and wait there for a person."""
    dropped_count: Int64 = 0
    """Records that were rejected, exhausted or unreadable, and were not copied."""
    expired_count: Int64 = 0
    """At most so many jobs left the log before they were finished: by retention, a trim, compaction or damage."""
    expired_at_ms: Int64 = -1
    """The wall time at which `expired_count` last rose."""
    expired_count_min: Annotated[Int64, tag(0)] = 0
    """Those of `expired_count` that can't have been markers or aborted records. Since metadata version 5."""
    whole_from_offset: Annotated[Int64, tag(1)] = -1
    """The log's end when the group began, so a hole from here on was a record; -1 if unknown. Since version 5 too."""
    copied_offset: Annotated[Int64, tag(2)] = NOT_COPIED
    """The start that a mirror has set. `next_offset` may be higher without any worker: leaders skip unused offsets."""
    dropped_at_ms: Annotated[Int64, tag(10)] = -1
    """The wall time at which `dropped_count` last rose. This field and the following ones exist since version 5."""
    seal_key: Annotated[Int64, tag(11)] = 0
    """The secret with which the group seals its dead letters; 0 before the first."""
    waiting_letters: Annotated[list[WaitingLetters], tag(12)] = empty()
    """The sealed ones among `dead_count`, in the order of their numbers."""
    cleared_count: Annotated[Int64, tag(13)] = 0
    """Dead letters that were tried again or discarded."""
    reasons: Annotated[list[StoredReason], tag(14)] = empty()
    cleared_unsealed_offsets: Annotated[list[Int64], tag(15)] = empty()
    """The jobs of the letters without a seal that were cleared last, while others of that kind wait."""

    @property
    def start_offset(self) -> int:
        """The first unfinished offset."""
        return self.ranges[0].first_offset if self.ranges else self.next_offset


class HttpUse(NamedTuple):
    """What HTTP workers do in one partition. They are no members, so only its leader sees them."""

    idle_ms: int | None
    """The time since the last acquire; None if this leader has seen none."""
    locked_ms: int
    """The time until their last lock ends; 0 if they hold none."""


class SavedShare(NamedTuple):
    partition: SharedPartition
    state: ShareState
    http_use: HttpUse


class Opened(NamedTuple):
    """What a leader starts with."""

    state: ShareState
    presets: dict[str, str] | None
