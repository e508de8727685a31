"""What the clients and the operator saw in one round of `scripts/faults --everything`.

No clock, no socket, nothing of Kraft. Every record has a unique text, and times are monotonic seconds. Partitions are
named as `events-0`.
"""

import zlib
from collections import Counter
from dataclasses import dataclass, field
from pathlib import Path

import msgspec

from tests.faults.harness.checkers.history import Send
from tests.faults.harness.clients.queue_workers import Job

EVENTS, STATE = TOPICS = ("events", "state")
"""Both have remote storage and validate their schema. The disks keep nothing of `events`; `state` is compacted."""
PARTITIONS = 2
SHARED_KEYS = 8
QUEUE = "queue"

Logs = dict[str, dict[int, str]]
"""For each partition, the texts of its committed records by offset."""


def key_of(text: str) -> str:
    """Half of the records share a few keys, so that compaction has work. The others have their own, and must stay."""
    number = zlib.crc32(text.encode()) % (2 * SHARED_KEYS)
    return f"key-{number}" if number < SHARED_KEYS else text


def texts_of(logs: Logs) -> set[str]:
    return {text for log in logs.values() for text in log.values()}


@dataclass(frozen=True, slots=True)
class Delivery:
    """One record that a group, the queue or a transactional application got."""

    reader: str
    partition: str
    offset: int
    text: str
    at_s: float
    may_be_aborted: bool = False
    """Whether the record is part of a transaction, and its reader has `read_uncommitted`."""


@dataclass(frozen=True, slots=True)
class Watermark:
    """The high watermark of a partition was at most `offset` at this time, according to its leader."""

    partition: str
    offset: int
    at_s: float


@dataclass(frozen=True, slots=True)
class HeldPosition:
    """A position that only a transactional application had, from its fetch until it asked for the commit."""

    reader: str
    partition: str
    offset: int
    began_s: float
    ended_s: float


@dataclass(frozen=True, slots=True)
class Step:
    """A destructive step: one that may take acknowledged records out of a log, as the manual says."""

    name: str
    began_s: float
    ended_s: float
    may_reuse_schema_ids: bool = False
    """Whether the manual lists the step among those after which the registry can give an id again."""


@dataclass(frozen=True, slots=True)
class Removal:
    """The records of which the operator has removed the last copy, with a disk or with a topic."""

    at_s: float
    texts: frozenset[str]
    needs_notice: bool = True
    """False if no node can know that these records existed, or if the operator has asked for their deletion."""


@dataclass(frozen=True, slots=True)
class Survey:
    """All that a well cluster serves, has set aside and says, after a recipe."""

    after: str
    began_s: float
    ended_s: float
    logs: Logs
    set_aside: frozenset[str] = frozenset()
    """The records in the folders that `kraft log dirs` lists as set aside or as truncated tails."""
    notices: tuple[str, ...] = ()
    in_store: frozenset[str] = frozenset()
    """The records that the store has in any object."""
    delivered_until_s: float = 0.0
    """The cluster had no pending schedule from before this time when the survey began."""


@dataclass(frozen=True, slots=True)
class Due:
    """By this time the reader must have got all records that the survey found in these partitions."""

    reader: str
    partitions: tuple[str, ...]
    survey: int
    at_s: float


@dataclass(frozen=True, slots=True)
class Copy:
    """What came out of a backup that ended with 0, or out of a mirror that did."""

    kind: str
    name: str
    began_s: float
    """When the command began: the copy claims every record that was committed then."""
    logs: Logs
    failure: str = ""
    """Why the copy could not be restored."""


@dataclass(frozen=True, slots=True)
class Wait:
    """A time in which a client or an upload got no service, and the moments in it at which health was good."""

    what: str
    began_s: float
    well_at_s: tuple[float, ...]


@dataclass(frozen=True, slots=True)
class UselessAdvice:
    """A command that health advised, and went on advising after the operator had run it several times."""

    command: str
    reason: str
    output: str


@dataclass(frozen=True, slots=True)
class Registration:
    schema_id: int
    schema: str
    began_s: float
    ended_s: float


@dataclass(slots=True)
class Scheduled:
    """A record for later. Its due time lies between `due_min_s` and `due_max_s`."""

    text: str
    began_s: float
    due_min_s: float
    due_max_s: float | None = None
    """None unless the schedule was acknowledged."""
    is_withdrawn: bool | None = False
    """Whether a cancel or a replacement has found the schedule pending, or None if its answer is missing."""

    @property
    def is_acknowledged(self) -> bool:
        return self.due_max_s is not None


@dataclass(slots=True)
class Evidence:
    """Several threads add to it; each list and dictionary only grows."""

    sends: list[Send] = field(default_factory=list)
    """A record of a transaction is acknowledged with its commit, and refused if the transaction can't have one."""
    transactional: set[str] = field(default_factory=set)
    deliveries: list[Delivery] = field(default_factory=list)
    watermarks: list[Watermark] = field(default_factory=list)
    held_positions: list[HeldPosition] = field(default_factory=list)
    jobs: dict[str, Job] = field(default_factory=dict)
    dead_letters: set[str] | None = None
    """None unless the queue has finished all jobs of the last survey."""
    schedules: list[Scheduled] = field(default_factory=list)
    registrations: list[Registration] = field(default_factory=list)
    schemas: dict[int, str] | None = None
    """What the registry answers in the end for the ids of `registrations`."""
    steps: list[Step] = field(default_factory=list)
    removals: list[Removal] = field(default_factory=list)
    surveys: list[Survey] = field(default_factory=list)
    dues: list[Due] = field(default_factory=list)
    copies: list[Copy] = field(default_factory=list)
    waits: list[Wait] = field(default_factory=list)
    advice: list[UselessAdvice] = field(default_factory=list)
    differences: list[tuple[str, str]] = field(default_factory=list)
    """Each partition whose replicas on the disks have not come to agree after a recipe, with the difference."""
    counts: dict[str, int] = field(default_factory=Counter)
    """What the round has covered; no rule reads it."""

    def save(self, file: Path) -> None:
        file.write_bytes(msgspec.json.encode(self))


def load(file: Path) -> Evidence:
    # A job that was never finished has the time infinity, which JSON writes as null.
    content = file.read_bytes().replace(b'"finished_s":null,', b"")
    return msgspec.json.decode(content, type=Evidence)
