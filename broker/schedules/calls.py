"""The calls to the coordinators of schedules, and their calls to the leaders of the partitions that they write to.

The names of the calls and of their fields are part of the protocol
between brokers. The field `shard` names a coordinator by its partition of the internal topic.
"""

from typing import Final, Literal, NamedTuple, Protocol
from uuid import UUID

from msgspec import Struct, field

from archive.schedules import Schedule, ScheduleExport
from broker.calls.messages import Answer, BrokerCall
from metadata.image import Broker
from wire.errors import InvalidRecord

ANSWER_S: Final = 4.0
"""The time within which a handler answers one of these calls."""
DUPLICATE: Final = -1
OUTDATED: Final = -2


class Send(Protocol):
    async def __call__(self, broker: Broker, call: BrokerCall[Answer]) -> Answer:
        """Send a call once, and return its answer. Raises RefusedError or OutcomeUnknownError (S15)."""


class Stored(Struct, frozen=True, array_like=True):
    """The state of a schedule right after a request has stored it."""

    due_ms: int
    is_replacement: bool
    missed_count: int
    """Or `DUPLICATE`, or `OUTDATED`."""
    value_digest: str | None = None
    """For the reference of a schedule with a deduplication id."""

    @property
    def is_duplicate(self) -> bool:
        """Whether nothing was stored, and `due_ms` is the time of the earlier schedule."""
        return self.missed_count == DUPLICATE

    @property
    def is_outdated(self) -> bool:
        """Whether nothing was stored, because no pending schedule has the revision that was to be replaced."""
        return self.missed_count == OUTDATED


class StoreSchedules(BrokerCall[list[Stored]], frozen=True, omit_defaults=True):
    """Creates or replaces schedules of one topic, all of them or none. The coordinator computes their `due_ms`."""

    shard: int
    topic_id: UUID
    schedules: list[Schedule]
    request: bytes
    """The digest of the client's request. A call with a known digest changes nothing, and gets the first answer."""
    deduplicated_ids: list[str] = field(default_factory=list)
    """The ids that are derived from a deduplication id. Only these may occur twice."""
    kept_ids: list[str] = field(default_factory=list)
    """The ids whose pending schedules stay, so that the new ones count as duplicates."""
    revision: str | None = None
    """If set, a schedule is stored only in the place of a pending one with this revision."""


class CancelSchedule(BrokerCall[bool], frozen=True):
    """Removes a schedule, and answers whether it was pending."""

    shard: int
    topic_id: UUID
    schedule_id: str
    request: bytes


class FollowedJob(NamedTuple):
    state: Literal["pending", "cancelled", "absent"]
    """`cancelled` is remembered for at least ten minutes."""
    due_ms: int
    """The job's time, which an operator may have changed."""


class FollowScheduledJob(BrokerCall[FollowedJob], frozen=True):
    """Says what has become of the schedule of a job's reference."""

    shard: int
    topic_id: UUID
    schedule_id: str
    due_ms: int
    """The time in the reference, which tells the job from later ones with its id."""
    cancels: bool
    """Whether to remove the schedule if it is pending. The answer is then `pending`."""


class FollowUniqueJob(FollowScheduledJob, frozen=True):
    """Asks the same for a reference that has the digest of the job's value."""

    value_digest: str


class FreeDeduplicationId(BrokerCall[None], frozen=True):
    """Frees the deduplication id of a written job, unless a later job holds it."""

    shard: int
    topic_id: UUID
    schedule_id: str
    due_ms: int
    """The time for which the job's record was written."""
    value_digest: str


class RestoreSchedules(BrokerCall[int], frozen=True):
    """Adds the schedules of a checkpoint with their times, except those whose ids are in use. Answers how many."""

    shard: int
    topic_id: UUID
    schedules: list[Schedule]


class TransferSchedules(BrokerCall[int], frozen=True):
    """Gives those of the schedules that `owner` still has to `new_owner`, and answers how many."""

    shard: int
    topic_id: UUID
    schedule_ids: list[str]
    owner: str
    new_owner: str


class Pending(Struct, frozen=True):
    """A pending schedule as an operator sees it."""

    schedule: Schedule
    size_bytes: int
    obstacle: str | None
    """Why the record is not written although it is due, or None."""
    position: bytes
    """The schedule's place in a list of its topic's schedules."""


class GetSchedule(BrokerCall[Pending | None], frozen=True):
    shard: int
    topic_id: UUID
    schedule_id: str


class ListSchedules(BrokerCall[list[Pending]], frozen=True):
    """Asks for a topic's next schedules after a position, without the keys, values and headers of their records."""

    shard: int
    topic_id: UUID
    after: bytes
    count_max: int


class ListTaskSchedules(ListSchedules, frozen=True):
    """Asks only for the schedules whose ids begin with `task:`."""


class ListSchedulesWithKey(ListSchedules, frozen=True):
    """Asks for the same page, in which those schedules keep their key that have this one."""

    key: bytes


class TopicSchedules(Struct, frozen=True, array_like=True):
    """The summary of a topic's schedules."""

    topic_id: UUID
    count: int
    next_ms: int
    overdue_count: int = 0
    obstacle: str | None = None


class CountSchedules(BrokerCall[list[TopicSchedules]], frozen=True):
    shard: int


class ExportSchedules(BrokerCall[ScheduleExport], frozen=True):
    """Asks for the pending schedules whose records are in the next part of the coordinator's log.

    A schedule that changes moves to the end of the log. So a caller that reads on to the end misses no schedule.
    """

    shard: int
    offset: int


class ExportStretch(ExportSchedules, frozen=True):
    """Asks as `ExportSchedules` does, but as if the log ended at `end_offset`."""

    end_offset: int


class ScheduleStretch(Struct, frozen=True, array_like=True):
    """Some offsets of a coordinator's log, with the number of pending schedules there and the sum of their offsets."""

    start_offset: int
    end_offset: int
    count: int
    offsets_sum: int


class ScheduleStretches(Struct, frozen=True):
    """Where a coordinator's pending schedules were at one moment (`stretches.py`)."""

    coordinator_id: UUID
    """A random id of the coordinator. Another coordinator may have other records at the same offsets, after a loss."""
    end_offset: int
    stretches: list[ScheduleStretch]


class ListStretches(BrokerCall[ScheduleStretches], frozen=True):
    """Asks a coordinator for its stretches."""

    shard: int


COORDINATOR_CALLS: Final = (
    StoreSchedules,
    CancelSchedule,
    FollowScheduledJob,
    FollowUniqueJob,
    FreeDeduplicationId,
    RestoreSchedules,
    TransferSchedules,
    GetSchedule,
    ListSchedules,
    ListTaskSchedules,
    ListSchedulesWithKey,
    CountSchedules,
    ExportSchedules,
    ExportStretch,
    ListStretches,
)


class Ticket(Struct, frozen=True):
    """A leader's permission for one append to a partition (`target.py`)."""

    number: int
    leader_epoch: int
    producer_id: int
    sequence: int
    end_offset: int
    """Where the partition's log ended when the ticket was issued. The batch can only be at or after that offset."""


class IssueTicket(BrokerCall[Ticket], frozen=True):
    topic_id: UUID
    partition: int
    producer_id: int


class AppendDueRecords(BrokerCall[list[InvalidRecord]], frozen=True):
    """Uses a ticket to append one batch. The answer lists the invalid records, and is empty if the batch is written."""

    topic_id: UUID
    partition: int
    ticket: Ticket
    batch: bytearray
    is_draining: bool = False
    """Whether no schedule of the batch repeats, so that all leave the disk (L12)."""


class TicketUse(Struct, frozen=True):
    is_written: bool
    search_offset: int | None = None
    """If set, the leader does not know the answer yet, and the next call must search on from this offset."""


class RevokeTicket(BrokerCall[TicketUse], frozen=True):
    """Makes a ticket useless, and asks whether its batch was written. The answer is final."""

    topic_id: UUID
    partition: int
    ticket: Ticket
    search_offset: int


TARGET_CALLS: Final = (IssueTicket, AppendDueRecords, RevokeTicket)
