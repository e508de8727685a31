"""The effects that a change of a setting can have. Each setting names its own in the table that defines it (pure).

An effect is a condition on the values before and after the change, and a sentence. The judge in `api/http/previews/`
adds what only a running cluster knows: which queues use a topic, and how many records and jobs there are today.

An effect that can bring the deletion of unfinished work nearer is a *risk*. Its condition errs on the safe side, and
does not try to predict whether a record will really go (Q12).
"""

import math
from collections.abc import Callable, Mapping
from decimal import Decimal
from enum import StrEnum
from typing import Final, NamedTuple

from metadata.retention_changes import begins_compaction, limit_of

SHORT_RETENTION_MS: Final = 60_000
IS_NAMED_FOR_LETTERS: Final = "is named for dead letters"
"""Stands among a topic's values, and is `true` if a group's own setting names the topic as its dead-letter queue."""
REPLICA_COUNTS: Final = "replica counts"
"""Stands among a topic's values, and has the numbers of replicas that its partitions have, separated by spaces."""
LOSES_LETTERS: Final = "loses letters"
"""Stands among a group's values, and is `true` if its dead-letter queue has a limit that waits for no queue."""
VOTERS_COUNT: Final = "voters count"
"""Stands among the brokers' values, and is the present number of voters."""
_LETTER_TOPIC: Final = "errors.deadletterqueue.topic.name"


class ConsequenceKind(StrEnum):
    LOSS_NOW = "loss_now"
    LOSS_LATER = "loss_later"
    PROTECTION_ENDS = "protection_ends"
    CLIENTS_STOP = "clients_stop"


class SettingChange(NamedTuple):
    """A setting whose value in force changes, with the values in force of all settings of its topic, group or node."""

    name: str
    old: Mapping[str, str]
    new: Mapping[str, str]


class Effect(NamedTuple):
    kind: ConsequenceKind
    applies: Callable[[SettingChange], bool]
    sentence: str
    """A template with `{subject}`, such as "topic orders", and the setting's `{name}`, `{old}` and `{new}`."""
    is_destructive: bool = True
    at_creation: bool = False
    """Whether a new topic with this value has the effect too."""
    is_risk: bool = False
    """Whether it needs a confirmation while unfinished jobs, dead letters or schedules wait.

    The sentence of a topic's or a broker's risk names them as `{work}`, and is left out if nothing uses the topic.
    """


Effects = tuple[Effect, ...]
NO_EFFECTS: Final[Effects] = ()
"""Declares that no change of a setting loses data, ends a protection or stops clients."""


def protects_data(name: str) -> bool:
    """Whether a setting of a topic or a group may protect data, so that a tool resets it only if it is told to."""
    return name.startswith(("retention.", "remote.", "errors.", "cleanup.", "deletion.", "min.insync."))


def _falls(change: SettingChange) -> bool:
    return Decimal(change.new[change.name]) < Decimal(change.old[change.name])


def _rises(change: SettingChange) -> bool:
    return int(change.new[change.name]) > int(change.old[change.name])


def _becomes(value: str) -> Callable[[SettingChange], bool]:
    return lambda change: change.new[change.name] == value


def _protection(applies: Callable[[SettingChange], bool], sentence: str, *, is_destructive: bool = True) -> Effects:
    return (Effect(ConsequenceKind.PROTECTION_ENDS, applies, sentence, is_destructive=is_destructive),)


def _refusal(applies: Callable[[SettingChange], bool], sentence: str) -> Effects:
    return (Effect(ConsequenceKind.CLIENTS_STOP, applies, sentence, is_destructive=False),)


def _later_loss(applies: Callable[[SettingChange], bool], sentence: str) -> Effects:
    return (Effect(ConsequenceKind.LOSS_LATER, applies, sentence),)


def _risk(applies: Callable[[SettingChange], bool], sentence: str) -> Effects:
    return (Effect(ConsequenceKind.LOSS_LATER, applies, sentence, is_risk=True),)


# -- topics


def _hard_age_ms(values: Mapping[str, str]) -> float:
    return math.inf if values["retention.waits"] == "true" else limit_of(values, "retention.ms")


def is_compacted(values: Mapping[str, str]) -> bool:
    return "compact" in values["cleanup.policy"]


def _has_hard_limit(values: Mapping[str, str]) -> bool:
    return min(_hard_age_ms(values), limit_of(values, "retention.bytes")) < math.inf or is_compacted(values)


def ignores_queues(values: Mapping[str, str]) -> bool:
    """Whether a topic with these values in force deletes records that a queue still needs."""
    return _has_hard_limit(values) or values["retention.queue"] != ""


def _becomes_very_short(change: SettingChange) -> bool:
    age_ms = limit_of(change.new, "retention.ms")
    return age_ms < SHORT_RETENTION_MS and age_ms != limit_of(change.old, "retention.ms")


def _compacts_letters(values: Mapping[str, str]) -> bool:
    takes_letters = "true" in (values["errors.deadletterqueue.group.enable"], values[IS_NAMED_FOR_LETTERS])
    return takes_letters and is_compacted(values)


def _deleting_queue(values: Mapping[str, str]) -> str:
    return values["retention.queue"] if "delete" in values["cleanup.policy"] else ""


def begins_deleting_finished_jobs(old: Mapping[str, str], new: Mapping[str, str]) -> bool:
    """Whether `retention.queue` names another queue, or the cleanup policy begins to let it act."""
    names_another = new["retention.queue"] not in ("", old["retention.queue"])
    return names_another or _deleting_queue(new) not in ("", _deleting_queue(old))


def _needs_all_replicas(change: SettingChange) -> bool:
    """Whether a partition that could do without one of its replicas no longer can."""
    counts = map(int, change.new[REPLICA_COUNTS].split())
    return any(int(change.old[change.name]) < count <= int(change.new[change.name]) for count in counts)


_COMPACTED_LETTERS: Final = Effect(
    ConsequenceKind.LOSS_LATER,
    lambda change: _compacts_letters(change.new) and not _compacts_letters(change.old),
    "In {subject}, dead letters with the same key will replace each other, and those without a key can't be written: "
    "{keep_letters}.",
    at_creation=True,
)
FINISHED_JOBS: Final = _later_loss(
    lambda change: begins_deleting_finished_jobs(change.old, change.new),
    "With retention.queue, {subject} deletes all records before the first unfinished job of queue {queue}.",
)
RETENTION: Final[Effects] = (
    Effect(
        ConsequenceKind.LOSS_LATER,
        _becomes_very_short,
        "The records of {subject} will be deleted after only {retention}. A number without a unit means milliseconds.",
        at_creation=True,
    ),
    *_risk(
        lambda change: _hard_age_ms(change.new) < _hard_age_ms(change.old),
        "A topic's own retention.ms waits for no queue, so {subject} can lose {work}. To keep them, also set "
        "retention.waits=true.",
    ),
    *_risk(
        lambda change: limit_of(change.new, "retention.bytes") < limit_of(change.old, "retention.bytes"),
        "The size limit retention.bytes waits for no queue, so {subject} can lose {work}.",
    ),
    *_risk(
        lambda change: begins_compaction(change.old, change.new),
        "Compaction waits for no queue, so {subject} can lose {work} when a later record has the same key.",
    ),
    _COMPACTED_LETTERS,
    *FINISHED_JOBS,
)
"""The effects of the four settings that decide together how long a topic keeps its records."""
KEPT_JOBS: Final = (
    *_later_loss(
        _becomes("false"), "While no queue reads {subject}, the default retention will delete its jobs unrun."
    ),
    *_risk(_becomes("false"), "Without retention.jobs, only a queue keeps {subject} from losing {work}."),
)
TAKEN_LETTERS: Final[Effects] = (
    _COMPACTED_LETTERS,
    *_refusal(_becomes("false"), "Brokers can no longer write the dead letters of any queue to {subject}."),
)
SEGMENTS: Final = _risk(
    lambda change: _falls(change) and _has_hard_limit(change.new),
    "With {name}={new}, segments close sooner. A limit that waits for no queue then applies to them, so {subject} can "
    "lose {work}.",
)
TIMESTAMPS: Final = _risk(
    lambda change: _hard_age_ms(change.new) < math.inf,
    "A topic's own retention.ms goes by timestamps, so with {name}={new}, {subject} can lose {work} sooner.",
)
_CLEANER: Final = "With {name}={new}, compaction acts sooner. It waits for no queue, so {subject} can lose {work}."
CLEANING_SOONER: Final = _risk(lambda change: _falls(change) and is_compacted(change.new), _CLEANER)
TOMBSTONES: Final = (
    *_later_loss(
        lambda change: _falls(change) and is_compacted(change.new),
        "In {subject}, compaction deletes tombstones after {new} instead of {old}, so a slow consumer can miss a "
        "deletion.",
    ),
    *_risk(
        lambda change: _falls(change) and is_compacted(change.new),
        "A job without a value is a tombstone, so {subject} can lose {work}.",
    ),
)
REPLACED_RECORDS: Final = (
    *_later_loss(
        lambda change: _falls(change) and is_compacted(change.new),
        "In {subject}, compaction deletes replaced records after {new} instead of {old}.",
    ),
    *CLEANING_SOONER,
)
VALIDATION: Final = (
    *_protection(_becomes("false"), "Without {name}, records that do not fit a schema can be written to {subject}."),
    *_refusal(_becomes("true"), "With {name}, producers whose records fit no schema can't write to {subject}."),
)
DELETION: Final = _protection(_becomes("false"), "Without deletion.protection, {subject} can be deleted.")
FLUSHING: Final = _protection(
    lambda change: _rises(change) and int(change.new["flush.messages"]) > 1,
    "With a higher {name}, a power failure can lose more acknowledged records of {subject}.",
)
IN_SYNC_REPLICAS: Final = (
    *_protection(
        _falls,
        "The min.insync.replicas of {subject} falls from {old} to {new}, so fewer failures can lose acknowledged "
        "records.",
    ),
    *_refusal(
        _needs_all_replicas,
        "With min.insync.replicas={new}, a write can need all replicas, so the failure of one node can stop the writes "
        "to {subject}.",
    ),
)
UNCLEAN_ELECTIONS: Final = _protection(
    _becomes("true"), "A replica that lacks acknowledged records of {subject} can become the leader, which loses them."
)
RECORD_LIMIT: Final = _refusal(_falls, "Producers can no longer write records to {subject} that exceed {name}={new}.")
MIRROR: Final = (
    *_protection(
        _becomes(""),
        "Without mirror.source, {subject} is writable, applies its retention, and never follows its source again.",
    ),
    *_risk(
        lambda change: change.new[change.name] == "" and ignores_queues(change.new),
        "The limits of {subject} wait for no queue, so it can then lose {work}.",
    ),
)
UPLOADS: Final = _protection(_becomes("true"), "The new records of {subject} will have no copy in remote storage.")
REMOTE_DELETION: Final = _protection(
    _becomes("true"), "A change of remote.storage.enable can then delete the records of {subject} in remote storage."
)
REMOTE_RECORDS: Final[Effects] = (
    Effect(
        ConsequenceKind.LOSS_NOW,
        _becomes("false"),
        "The records of {subject} in remote storage are deleted, also those that no disk has.",
    ),
    *_risk(_becomes("false"), "Without its remote storage, {subject} can lose {work}."),
)

# -- groups

LETTER_TOPIC: Final[Effects] = (
    *_risk(_becomes(""), "Without a dead-letter queue, {subject} drops its failed jobs."),
    *_risk(
        lambda change: change.new[LOSES_LETTERS] == "true",
        "Topic {new} is compacted or has a limit that waits for no queue, so it can lose dead letters of {subject}: "
        "{keep_letters}.",
    ),
)
LETTER_COPIES: Final = _later_loss(
    _becomes("false"), "The dead letters of {subject} will lack the key and the value of their jobs."
)
DELIVERIES: Final = _risk(
    lambda change: _falls(change) and change.new[_LETTER_TOPIC] == "",
    "Since {subject} has no dead letters, it drops a job after {new} instead of {old} attempts.",
)
QUEUE_START: Final = _risk(
    lambda change: change.new[change.name] != "earliest",
    "In a topic that is new to {subject}, the jobs from before its start are skipped.",
)
KEY_ORDER: Final = _protection(_becomes("none"), "In {subject}, the jobs of a key lose their order.")
ISOLATION: Final = _protection(
    _becomes("read_uncommitted"), "The workers of {subject} will also get the jobs of aborted transactions."
)
RENEWALS: Final = _refusal(_becomes("false"), "Kafka's share consumers can no longer renew their locks in {subject}.")
STUCK_CHECK: Final = _protection(
    _becomes("-1"), "Health no longer reports a stuck consumer of {subject}.", is_destructive=False
)

# -- brokers

CLEANER_PAUSE: Final = _risk(_falls, _CLEANER)
CLEANER_POWER: Final = _risk(_rises, _CLEANER)
"""These two concern the compacted topics."""
VOTERS: Final = (
    *_protection(
        lambda change: 0 < int(change.new[change.name]) < int(change.new[VOTERS_COUNT]),
        "The number of voters falls to {new}, so the cluster survives fewer failures.",
    ),
    *_protection(_becomes("0"), "The cluster no longer replaces a lost voter by itself."),
)
REPLICA_REPAIR: Final = _protection(
    _becomes("off"), "The cluster no longer replaces the replicas of a lost broker by itself."
)
QUEUE_PRESETS: Final = _protection(
    _becomes("false"), "New queues of Kafka clients will skip the jobs that wait, and drop those that fail."
)
SCRUB: Final = _protection(_becomes("0"), "Without the scrub, damage on {subject} may be found too late for a repair.")
DISK_SHARES: Final = _protection(_becomes("0"), "One growing topic can then fill a disk of {subject} for all topics.")
HANDOVER: Final = _protection(
    _becomes("false"), "A slow disk of {subject} will delay all writes that it has a replica for.", is_destructive=False
)
PRODUCER_MEMORY: Final = _protection(
    _falls, "With a lower {name} on {subject}, the retry of a producer that was idle can be stored twice."
)
CONNECTIONS: Final = _refusal(_falls, "Clients can no longer open more connections to {subject} than {name}={new}.")
