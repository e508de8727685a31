"""The calls between brokers that share groups use.

They run between the leaders of partitions, the coordinators of share groups, and the nodes that serve HTTP workers. The
names of the classes and of their fields are sent to other brokers. Calls that carry records or wait for records go over
the record link.
"""

from enum import IntEnum
from typing import Final, Literal, NamedTuple, TypeAlias
from uuid import UUID

from msgspec import Struct, field

from broker.calls.messages import BrokerCall
from broker.groups.share.settings import Presets
from broker.groups.share.state import HttpUse, Opened, SavedShare, SharedPartition
from broker.shares.deliveries import JobRates

SAVE_WAIT_S: Final = 10.0
"""How long a request waits for its state to be stored: enough for the election of another coordinator."""
OPEN_WAIT_S: Final = 2.0
"""How long a call waits for the leader to open a queue, which means to get its stored state from the coordinator."""
PERMIT_MS: Final = 500
"""How long a leader may use a permit of a queue with a rate limit."""
CANCEL_REQUESTED: Final = -2
"""The code of an `Unsettled` that only tells the worker of a renewed job to end it."""

# ---- to the coordinator


class OpenShare(BrokerCall[Opened], frozen=True):
    """A leader asks the coordinator for a share group's stored state in one partition.

    The answer comes when the coordinator's log has the state with a new epoch, which fences every former leader. The
    call is refused with GROUP_ID_NOT_FOUND if there is no such share group, or if the group does not read the topic.
    """

    group_id: str
    partition: SharedPartition
    leader_epoch: int
    quorum_id: UUID


class SaveShares(BrokerCall[list[bool]], frozen=True):
    """A leader asks the coordinator to store a share group's states in some partitions.

    The answer comes when the states are in the coordinator's log. It has a bool for each state, which is False if the
    state was not stored because the leader is fenced.
    """

    group_id: str
    shares: list[SavedShare]
    bases: dict[int, int] = field(default_factory=dict)
    """The indexes in `shares` that have only a change (`broker/groups/share/updates.py`), each with the sequence of the
    write that it changes. If the coordinator lacks that write, it refuses the call."""


class EnlistWorkers(BrokerCall[Presets | None], frozen=True):
    """Ask the coordinator to let a share group read these topics.

    The answer is the group's presets. A group that has no presets yet gets the call's `presets`. If the call has none
    either, nothing changes and the answer is None. So a call with neither topics nor presets only reads the group's
    presets.
    """

    group_id: str
    topic_ids: list[UUID]
    presets: Presets | None


class Grant(NamedTuple):
    permit_count: int
    wait_ms: int = 0
    """If there are no permits, how long the leader waits before it asks again."""


class TakePermits(BrokerCall[Grant], frozen=True):
    """A leader asks the coordinator for up to `count` permits, each of which allows one delivery.

    It is sent only for a group with `share.rate.limit`.
    """

    group_id: str
    broker_id: int
    count: int


# ---- from the coordinator to leaders


WorkerName: TypeAlias = tuple[str, str]
"""The address of an HTTP worker, and its User-Agent."""


class HttpWorker(NamedTuple):
    name: WorkerName
    acquired_count: int
    idle_ms: int
    """The time since the worker last asked for records or renewed a lock."""


class ShareProgress(Struct, frozen=True, array_like=True, kw_only=True):
    """How far a share group is in one partition."""

    start_offset: int
    end_offset: int
    """The partition's high watermark."""
    lag: int
    acquired_count: int
    delayed_count: int
    dying_count: int
    """The number of rejected or exhausted records that wait to be copied to the dead letters."""
    dead_count: int
    dropped_count: int
    expired_count: int
    oldest_ms: int | None
    """The timestamp of the first unfinished record."""
    copy_failure: str | None
    http_use: HttpUse
    expired_count_min: int = 0
    """The lower bound of the number of expired jobs, of which `expired_count` is the upper bound."""
    cleared_count: int = 0
    http_workers: list[HttpWorker] = []
    longest_run_ms: int | None = None
    """For how long the job with the oldest lock has been with its worker."""
    blocked_count: int = 0
    """The number of records that wait for an earlier record with their key."""
    rates: JobRates | None = None
    reached_limit: str | None = None
    """`Queue.describe_limit` if the partition is full, or else empty."""
    cancelled_count: int = 0


class InspectedShare(NamedTuple):
    group_id: str
    partition: SharedPartition
    epoch: int
    """The epoch of the state at the coordinator. A leader that holds a lower epoch must open the state again."""
    presets: Presets | None


class InspectShares(BrokerCall[list[ShareProgress | None]], frozen=True):
    """The coordinator asks a leader for the progress of share groups in these partitions.

    The leader opens each queue for that, so locks end and dead letters are copied even while no worker runs. The answer
    has None for each queue that the leader could not open in time.
    """

    shares: list[InspectedShare]


class DropShares(BrokerCall[None], frozen=True):
    """The coordinator asks a leader to close the queues whose states were deleted, if their epoch is below `epoch`."""

    group_id: str
    partitions: list[SharedPartition]
    epoch: int


# ---- over the record link, to leaders


class AwaitJobs(BrokerCall[bool | int], frozen=True, array_like=True):
    """Ask a leader to wait until one of these partitions may have records to acquire.

    The answer is True when a partition may have records or has another leader, and False at the timeout. From metadata
    version 5 on, an answer that needs no wait is the number of partitions that have records.

    A refusal with GROUP_ID_NOT_FOUND means that the caller must send `EnlistWorkers` first, and then repeat this call
    with the presets from that answer.
    """

    group_id: str
    partitions: list[SharedPartition]
    presets: Presets | None
    max_records: int
    timeout_ms: int
    worker: WorkerName | None = None
    counts_urgent: bool = False
    """Whether to respond at once with the number of urgent partitions that have jobs, with or without permits.

    It is True only for a group with `share.urgent.topics`.
    """


class AcquiredJobs(Struct, frozen=True, array_like=True):
    """The records of one partition that an HTTP worker has acquired under one lock, in uncompressed batches."""

    partition: SharedPartition
    lock_id: tuple[int, int]
    spans: list[tuple[int, int, int]]
    """The locked ranges of offsets, each as (first offset, offset after the last, delivery count)."""
    batches: bytes
    lock_ms: int
    deliveries_max: int
    may_have_neighbours: bool = False
    """Whether the records may run beside other jobs even at their last delivery."""
    keeps_traceback: bool = False
    """Whether the dead letter of such a record would get a traceback."""

    @property
    def must_run_alone(self) -> bool:
        return not self.may_have_neighbours and self.spans[0][2] >= self.deliveries_max


class Acquisition(NamedTuple):
    jobs: list[AcquiredJobs]
    last_delivery_waits: bool


class AcquireJobs(BrokerCall[Acquisition], frozen=True, array_like=True):
    """Ask a leader to lock records for an HTTP worker, in one partition after the other.

    The leader does not wait for new records. It refuses the call in the same cases as `AwaitJobs`.
    """

    group_id: str
    partitions: list[SharedPartition]
    presets: Presets | None
    max_records: int
    max_bytes: int
    lock_ms: int | None
    has_records: bool
    """Whether the answer to the worker already has records from another leader."""
    is_busy: bool
    """Whether the worker runs other jobs, and so takes no record that must run alone."""
    worker: WorkerName | None = None
    renews_first: bool = False
    """Whether the worker renews each lock before it begins the job."""
    request_id: int | None = None
    """The number that the locks get, so that `GiveBackRequests` finds them."""


class Settlement(NamedTuple):
    """A worker's verdict on the offsets [first, end), which the worker holds under the lock `lock_id`."""

    partition: SharedPartition
    lock_id: tuple[int, int]
    verdict: int
    first: int
    end: int


class Unsettled(NamedTuple):
    """The offsets [first, end) for which a verdict has failed.

    `settlement` is the verdict's index in the call. `code` is INVALID_RECORD_STATE if the lock of these offsets has
    ended. `CANCEL_REQUESTED` is no failure.
    """

    settlement: int
    first: int
    end: int
    code: int
    message: str


class SettleJobs(BrokerCall[list[Unsettled]], frozen=True, array_like=True):
    """Ask a leader to apply an HTTP worker's verdicts. The answer comes once they are stored, and lists failures."""

    group_id: str
    settlements: list[Settlement]
    delay_ms: int | None
    reason: str | None = None
    """Why the released and the rejected jobs have failed."""
    worker: WorkerName | None = None
    is_ordinary_failure: bool = False
    """Whether the released jobs have failed without harm to their worker."""
    traceback: str | None = None
    """The traceback for the dead letters of the jobs that this call gives up."""


class GiveBackJobs(BrokerCall[None], frozen=True, array_like=True):
    """Ask a leader to end a lock whose records never reached the worker. This does not count as a delivery."""

    group_id: str
    partition: SharedPartition
    lock_id: tuple[int, int]


class GiveBackRequests(BrokerCall[None], frozen=True, array_like=True):
    """Ask a leader to undo the acquires with these ids, whose responses were lost.

    The answer comes when that is stored. The call is refused if it has failed for any of the partitions.
    """

    group_id: str
    partitions: list[SharedPartition]
    request_ids: list[int]


class AppendDeadLetters(BrokerCall[None], frozen=True, array_like=True):
    """Ask a leader to append a batch of dead letters with acks=all, ignoring the topic's limits on size and time."""

    partition: SharedPartition
    batch: bytearray


# ---- over the record link: dead letters


class FoundLetter(NamedTuple):
    """What a record in a topic of dead letters says about itself. Any writer of that topic may have made it up."""

    partition: int
    offset: int
    job_topic: str
    job_partition: int
    job_offset: int
    delivery_count: int
    reason: str
    seal: str | None


class LetterPage(NamedTuple):
    letters: list[FoundLetter]
    next_offset: int
    end_offset: int


class ReadDeadLetters(BrokerCall[LetterPage], frozen=True, array_like=True):
    """Ask a leader of the topic of dead letters for the next page of a group's letters, from `offset` on."""

    group_id: str
    partition: SharedPartition
    offset: int
    end_offset: int | None
    """The offset before which to stop reading, or None to read up to the high watermark."""


class LetterAction(IntEnum):
    LOOK = 0
    RETRY = 1
    DISCARD = 2
    COUNT = 3
    """Like `LOOK`, but without checking that the job's record is still there."""
    FIND = 4
    """Like `LOOK`, but a letter counts as cleared if its job may have had another end since."""


class LetterFate(IntEnum):
    """The result of looking at, retrying or discarding one dead letter."""

    WAITING = 1
    """The letter waits and could be retried. This is the result of a call that only reads."""
    CLEARED = 2
    """This call has made the letter's record a job again, or has discarded the letter."""
    CLEARED_BEFORE = 3
    """The letter was retried or discarded earlier, or it is a duplicate that never waited."""
    GONE = 4
    """The log does not have the job's record any more."""
    UNKNOWN = 5
    """The letter has no valid seal, and the group counts no waiting letters without a seal."""
    UNSEALED = 6
    """The letter has no valid seal, and is accepted only if an operator names it."""
    NO_SPACE = 7
    """The job can't be retried now, because its partition is at the limit of unfinished jobs."""
    SCATTERED = 8
    """Clearing the letter would divide the waiting letters into too many ranges."""
    NOT_EXPIRED = 9
    """The job's offset is still in the log. This fate and the next two only answer `CheckLetterCopy`."""
    COMPACTED = 10
    NO_TRUE_COPY = 11
    DOUBTFUL = 12
    """The job has ended again after a replay, and the queue has forgotten how."""


class LetterClaim(NamedTuple):
    offset: int
    """The offset of the failed job in its own partition, and not the offset of the letter."""
    seal: str | None


class ReviewLetters(BrokerCall[list[LetterFate]], frozen=True, array_like=True):
    """Ask the leader of the jobs' partition to check dead letters, and to look at, retry or discard them.

    The answer has the fate of each letter, and comes when the changes are stored.
    """

    group_id: str
    partition: SharedPartition
    action: LetterAction
    claims: list[LetterClaim]
    is_chosen: bool
    """Whether an operator has named each of these letters. Only then can a letter without a valid seal be accepted."""


class DiscardLettersOnce(BrokerCall[int], frozen=True, array_like=True):
    """Ask a partition's leader to discard all dead letters of that partition's jobs. The answer is their number.

    A second copy of the call discards nothing (P4).
    """

    group_id: str
    partition: SharedPartition
    letters_total: int
    """How many letters the queue had ever had when the operator asked. Nothing happens if it has had more since."""


# ---- over the record link: what operators see of single jobs


class LetterContent(Struct, frozen=True, array_like=True):
    """What a dead letter shows to its readers. A key or value is given as its beginning and its whole size."""

    key: tuple[bytes, int] | None = None
    value: tuple[bytes, int] | None = None
    worker: str | None = None
    failed_at_ms: int | None = None
    traceback: str | None = None


class ReadLetterContents(BrokerCall[tuple[LetterPage, dict[int, LetterContent]]], frozen=True, array_like=True):
    """Ask for the same page as `read` does, and for the content of each letter, by the letter's offset."""

    read: ReadDeadLetters


JobState: TypeAlias = Literal[
    "running", "dying", "waiting", "delayed", "finished", "gone", "unwritten", "dead", "discarded", "unknown"
]
CANCELLED_AHEAD: Final = "it is cancelled, and gets its dead letter when the queue reaches it"
"""The note of a dying job that an operator has cancelled before the queue has reached it."""


class JobReport(Struct, frozen=True, array_like=True):
    """What a leader knows of one record in a group."""

    partition: SharedPartition
    offset: int
    state: JobState
    delivery_count: int | None = None
    running_ms: int | None = None
    next_try_ms: int | None = None
    worker: str | None = None
    reason: str | None = None
    note: str | None = None
    blocked_by_offset: int | None = None


class JobListing(Struct, frozen=True, array_like=True):
    jobs: list[JobReport]
    total_count: int
    unanswered: list[SharedPartition]


class ListJobs(BrokerCall[JobListing], frozen=True, array_like=True):
    """Ask a leader for the first `limit` unfinished jobs that it has given out before, in one state or in any."""

    group_id: str
    partitions: list[SharedPartition]
    state: JobState | None
    limit: int


class FindJob(BrokerCall[tuple[JobReport, int]], frozen=True, array_like=True):
    """Ask a leader for the state of one record, and for the number of its partition's waiting dead letters."""

    group_id: str
    partition: SharedPartition
    offset: int


# ---- over the record link: an operator's actions on single jobs


class RunJobsNow(BrokerCall[dict[int, str]], frozen=True, array_like=True):
    """Ask a leader to end the delays of jobs. The response says, by offset, why it has left some of them alone."""

    group_id: str
    partition: SharedPartition
    jobs: list[tuple[int, int]]
    """The offset and the delivery count of each job."""


class CancelJob(BrokerCall[str | None], frozen=True, array_like=True):
    """Ask a leader to reject a job that has no lock. The response is None, or says why it has left the job alone."""

    group_id: str
    partition: SharedPartition
    offset: int
    delivery_count: int
    operator: str
    """The name of the operator's user, and its address."""


# ---- over the record link: copies of dead letters, and the jobs of a key


class KeyCancellation(NamedTuple):
    cancelled_count: int
    running_count: int
    unreached_count: int


class CancelKey(BrokerCall[KeyCancellation | str], frozen=True, array_like=True):
    """Ask a leader to reject a key's unlocked jobs below `end_offset`. A text in response says why it can't."""

    group_id: str
    partition: SharedPartition
    key: bytes
    end_offset: int
    operator: str


class CheckLetterCopy(BrokerCall[LetterFate], frozen=True, array_like=True):
    """Ask a leader whether a record may be written in place of a dead letter's expired job. `WAITING` means yes."""

    group_id: str
    partition: SharedPartition
    claim: LetterClaim
    fields: bytes
    """The record's encoded key, value and headers."""


class BeginResend(CheckLetterCopy, frozen=True, array_like=True):
    """Ask the same, and have the leader store that the job is resent before it says yes."""


# ---- over the record link: references of jobs


class RefReport(Struct, frozen=True, array_like=True):
    """What a leader knows of the job that a reference names. The job is `gone` if another record has its offset."""

    job: JobReport
    is_cancelled: bool = False
    """Whether the job was cancelled by its reference. If it is running, that is only requested so far."""
    may_be_dead: bool = False
    """Whether the job has ended, and one of the waiting dead letters may be its own."""
    timestamp_ms: int | None = None
    """The timestamp of the job's record, or None if the log no longer has it."""
    refusal: str | None = None
    """The limit because of which `CancelRef` has left the job alone."""


class FindRef(BrokerCall[RefReport], frozen=True, array_like=True):
    """Ask a leader for the state of the job at `offset`, if its record's value has this digest."""

    group_id: str
    partition: SharedPartition
    offset: int
    digest: str


class CancelRef(FindRef, frozen=True, array_like=True):
    """Ask a leader to cancel that job without a dead letter. The response has its state after that is stored."""


class SearchPage(NamedTuple):
    matches: list[tuple[int, str]]
    """The offset of each record that was found, and the digest of its value."""
    next_offset: int
    end_offset: int
    may_have_lost: bool = False
    """Whether the search has begun at the log's start, before which records were deleted."""


class SearchRecords(BrokerCall[SearchPage], frozen=True, array_like=True):
    """Ask a leader for the records with all these headers, in one page of its log from `offset` on."""

    partition: SharedPartition
    headers: list[tuple[str, bytes]]
    offset: int
    end_offset: int | None = None
    """The `end_offset` of the previous page. The two times count only without it."""
    since_ms: int = 0
    """The search begins no earlier than the first record with this or a later timestamp."""
    until_ms: int | None = None
    """The search ends at the first record with this or a later timestamp."""
