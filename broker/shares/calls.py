"""What the leaders of partitions, the coordinators of share groups and the nodes of HTTP workers ask of each other.

The names of the classes and of their fields are sent to other brokers. Calls with records, and those that wait for
them, go over the record link.
"""

from enum import IntEnum
from typing import Final, NamedTuple, TypeAlias
from uuid import UUID

from msgspec import Struct

from broker.calls.messages import BrokerCall
from broker.groups.share.settings import Presets
from broker.groups.share.state import HttpUse, Opened, SavedShare, SharedPartition

SAVE_WAIT_S: Final = 10.0
"""How long a request waits for its state to be stored: enough for the election of another coordinator."""
OPEN_WAIT_S: Final = 2.0
"""How long a call waits for a leader to open a state."""

# ---- to the coordinator


class OpenShare(BrokerCall[Opened], frozen=True):
    """Answered when the state has a new epoch in the log, which fences every former leader.

    GROUP_ID_NOT_FOUND: there is no such share group, or it does not read the topic.
    """

    group_id: str
    partition: SharedPartition
    leader_epoch: int
    quorum_id: UUID


class SaveShares(BrokerCall[list[bool]], frozen=True):
    """Answered when the states are in the log, with False for each that is fenced."""

    group_id: str
    shares: list[SavedShare]


class EnlistWorkers(BrokerCall[Presets | None], frozen=True):
    """Let the group read these topics; answered with its presets.

    A group that has no presets yet gets those of the call. If the call has none, nothing changes then.
    So a call with neither topics nor presets only reads the presets.
    """

    group_id: str
    topic_ids: list[UUID]
    presets: Presets | None


# ---- from the coordinator to leaders


WorkerName: TypeAlias = tuple[str, str]
"""The address of an HTTP worker, and its User-Agent."""


class HttpWorker(NamedTuple):
    name: WorkerName
    acquired_count: int
    idle_ms: int
    """The time since its last acquire or renewal."""


class ShareProgress(Struct, frozen=True, array_like=True, kw_only=True):
    """How far a share group is in one partition."""

    start_offset: int
    end_offset: int
    """The high watermark."""
    lag: int
    acquired_count: int
    delayed_count: int
    dying_count: int
    """Records that wait to be copied to the dead letters."""
    dead_count: int
    dropped_count: int
    expired_count: int
    oldest_ms: int | None
    """The timestamp of the first unfinished record."""
    copy_failure: str | None
    http_use: HttpUse
    expired_count_min: int = 0
    """A leader of release 0.2.0 does not send it, nor the following ones."""
    cleared_count: int = 0
    http_workers: list[HttpWorker] = []


class InspectedShare(NamedTuple):
    group_id: str
    partition: SharedPartition
    epoch: int
    """A leader whose copy has a lower one opens the state again."""
    presets: Presets | None


class InspectShares(BrokerCall[list[ShareProgress | None]], frozen=True):
    """Open these states, so that their locks end and their dead letters are copied also without a worker.

    None stands for a state that is not open in time.
    """

    shares: list[InspectedShare]


class DropShares(BrokerCall[None], frozen=True):
    """Forget the copies of deleted states that are older than `epoch`."""

    group_id: str
    partitions: list[SharedPartition]
    epoch: int


# ---- over the record link, to leaders


class AwaitJobs(BrokerCall[bool | int], frozen=True, array_like=True):
    """Answered with True when a partition may have records to acquire or has another leader; False at the timeout.

    From metadata version 5 on, the answer is the number of partitions with records if there are any at once.
    GROUP_ID_NOT_FOUND: `EnlistWorkers` must come first; the repeated call has the presets of its answer.
    """

    group_id: str
    partitions: list[SharedPartition]
    presets: Presets | None
    max_records: int
    timeout_ms: int
    worker: WorkerName | None = None


class AcquiredJobs(Struct, frozen=True, array_like=True):
    """The records of one partition under one lock, without compression."""

    partition: SharedPartition
    lock_id: tuple[int, int]
    spans: list[tuple[int, int, int]]
    """First offset, end and delivery count."""
    batches: bytes
    lock_ms: int
    deliveries_max: int


class Acquisition(NamedTuple):
    jobs: list[AcquiredJobs]
    last_delivery_waits: bool


class AcquireJobs(BrokerCall[Acquisition], frozen=True, array_like=True):
    """Acquire from one partition after the other, without waiting for records. Refused as `AwaitJobs` is."""

    group_id: str
    partitions: list[SharedPartition]
    presets: Presets | None
    max_records: int
    max_bytes: int
    lock_ms: int | None
    has_records: bool
    """Whether the worker's answer has records from another leader."""
    is_busy: bool
    """Whether the worker runs other jobs, and so takes no record at its last delivery."""
    worker: WorkerName | None = None


class Settlement(NamedTuple):
    """A verdict on offsets under one lock."""

    partition: SharedPartition
    lock_id: tuple[int, int]
    verdict: int
    first: int
    end: int


class Unsettled(NamedTuple):
    """Offsets of the settlement with this index that failed; INVALID_RECORD_STATE if their lock has ended."""

    settlement: int
    first: int
    end: int
    code: int
    message: str


class SettleJobs(BrokerCall[list[Unsettled]], frozen=True, array_like=True):
    """Answered when the verdicts are stored."""

    group_id: str
    settlements: list[Settlement]
    delay_ms: int | None
    reason: str | None = None
    """Why the released and the rejected jobs have failed."""
    worker: WorkerName | None = None


class GiveBackJobs(BrokerCall[None], frozen=True, array_like=True):
    """End a lock whose records no worker got; this is no delivery."""

    group_id: str
    partition: SharedPartition
    lock_id: tuple[int, int]


class AppendDeadLetters(BrokerCall[None], frozen=True, array_like=True):
    """Append a batch with acks=all, whatever the topic's limits of size and time are."""

    partition: SharedPartition
    batch: bytearray


# ---- over the record link, from metadata version 5 on: dead letters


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
    """Read the next letters of a group, at the leader of a partition of its topic of dead letters."""

    group_id: str
    partition: SharedPartition
    offset: int
    end_offset: int | None
    """None for the high watermark."""


class LetterAction(IntEnum):
    LOOK = 0
    RETRY = 1
    DISCARD = 2


class LetterFate(IntEnum):
    WAITING = 1
    """It could be tried again, and the call only looks."""
    CLEARED = 2
    """The call has made its record a job again, or has discarded it."""
    CLEARED_BEFORE = 3
    """It no longer waits, or is a second copy that never did."""
    GONE = 4
    UNKNOWN = 5
    UNSEALED = 6
    NO_SPACE = 7
    SCATTERED = 8


class LetterClaim(NamedTuple):
    offset: int
    """That of the job."""
    seal: str | None


class ReviewLetters(BrokerCall[list[LetterFate]], frozen=True, array_like=True):
    """Judge letters at the leader of their jobs' partition; answered when what it has changed is stored."""

    group_id: str
    partition: SharedPartition
    action: LetterAction
    claims: list[LetterClaim]
    is_chosen: bool
    """Whether a person has named each letter."""


class DiscardLetters(BrokerCall[int], frozen=True, array_like=True):
    """Discard all letters of the jobs of a partition; answered with their number."""

    group_id: str
    partition: SharedPartition
