"""Plans `kraft quorum recover`, which lets older metadata go on with the logs that the nodes have (pure, S22).

The older metadata comes from a backup, or from the survivors of a lost majority. Its in-sync replicas are out of date,
so the longest log of each partition becomes the partition's only eligible leader. Epochs and producer ids rise far
beyond all that the running nodes have seen, because nodes that are down may have seen more. A reassignment that was in
progress is given up.
"""

from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence
from itertools import islice
from typing import Annotated, Final, NamedTuple
from uuid import UUID

from msgspec import Meta, Struct, structs

from metadata import bounds, features
from metadata.applying.apply import apply
from metadata.applying.history_entries import with_timeline
from metadata.applying.topic_entries import with_writable_offsets
from metadata.broker_reports import Brokers
from metadata.commands import Proposal, Recover, RecoveredTopic
from metadata.deciding.controller import registration_of
from metadata.image import EPOCH_STEP, LATEST_METADATA_VERSION, Image, Partition, Topic
from metadata.requests import RegistrationRequest

PRODUCER_ID_STEP: Final = 2**32
"""How many producer ids every recovery skips, because nodes that are down may have given some of them out."""
GENERATION_PRODUCER_ID_STEP: Final = 2**40
"""How many more producer ids a recovery from a lost majority skips.

The lost majority may have kept running, and each of its controllers skips up to 2^30 ids.
"""
GENERATION_INDEX_STEP: Final = 2**32
"""How far the index jumps in a recovery from a lost majority, as `INDEX_JUMP` in kraft/generations.py."""
INDEX_STEP: Final = 10_000
"""How many more log entries a recovery skips if a node is down, or the metadata version is below 4.

This is more than a voter keeps with its default settings. So every voter replaces the commands of the recovery by a
snapshot, which older releases can read.
"""
PARTITIONS_PER_COMMAND: Final = 10_000
NAMED_TOPICS_MAX: Final = 100


class LogEnd(Struct, frozen=True, kw_only=True, array_like=True, omit_defaults=True):
    """Where one partition log of a node ends, how large it is, and whether it is intact."""

    topic_id: UUID
    topic_name: bounds.RequestedNameField
    partition: bounds.CountField
    is_intact: bool
    last_epoch: bounds.EpochField
    end_offset: bounds.LogIndexField
    size_bytes: bounds.BytesField
    has_gaps: bool = False
    """Whether the log has inner gaps, with which it still counts as intact. False before metadata version 12."""


def log_rank(log: LogEnd | None) -> tuple[bool, int, int, bool]:
    """Return a key that is highest for the log that loses the fewest records as the leader. None means no log.

    An intact log comes first, because a damaged log takes no writes. Then the later leader epoch counts, because the
    end of a longer log of an earlier epoch has been replaced. A gap only breaks ties, because it can be repaired.
    """
    return (False, -2, 0, False) if log is None else (log.is_intact, log.last_epoch, log.end_offset, not log.has_gaps)


def without_unfinished_copies(logs: Mapping[int, LogEnd | None]) -> dict[int, LogEnd]:
    """Leave out the logs that are empty or only the beginning of a damaged log, which has the only other records."""
    found = {broker_id: log for broker_id, log in logs.items() if log is not None}
    sources = [log for log in found.values() if log.size_bytes and not log.is_intact]

    def is_copy(log: LogEnd, source: LogEnd) -> bool:
        return log.end_offset < source.end_offset and (not log.size_bytes or log.last_epoch <= source.last_epoch)

    return {broker_id: log for broker_id, log in found.items() if not any(is_copy(log, source) for source in sources)}


class NodeLogs(Struct, frozen=True, kw_only=True, tag="node_logs"):
    """What a running node has in its log directories."""

    registration: RegistrationRequest
    logs: tuple[LogEnd, ...]


class UnknownTopic(Struct, frozen=True, kw_only=True):
    """A topic with partition folders that the metadata lacks. `size_bytes` sums each partition's largest replica."""

    topic_name: bounds.RequestedNameField
    partitions_count: bounds.CountField
    size_bytes: bounds.BytesField


class RecoveryReport(Struct, frozen=True, kw_only=True, tag="recovery_report"):
    """What a recovery does, for the operator."""

    node_ids: Brokers
    silent_node_ids: Brokers
    partitions_count: bounds.CountField
    partitions_without_log_count: bounds.CountField
    unknown_topics_count: bounds.CountField
    unknown_topics: Annotated[tuple[UnknownTopic, ...], Meta(max_length=NAMED_TOPICS_MAX)]
    partitions_behind_count: bounds.CountField = 0
    """How many partitions have a log only on running nodes that the metadata lists as neither in sync nor eligible."""
    generation: bounds.CountField | None = None
    """The quorum's new generation after a recovery from a lost majority, and otherwise None."""
    was_done: bool = False
    """Whether an earlier run of the command has done this recovery already. The counts are then not known."""


class RecoveryPlan(NamedTuple):
    """The steps of a recovery: commit `commands` in order, and then skip `skipped_entries` indexes of the log.

    A broker epoch is a log index, so the skip makes sure that no broker epoch is given out twice.
    """

    commands: list[Recover]
    skipped_entries: int
    report: RecoveryReport


Holders = Mapping[tuple[UUID, int], Mapping[int, LogEnd]]
"""The logs that the running nodes have, by (topic id, partition) and then by broker id."""


def plan_recovery(image: Image, nodes: Sequence[NodeLogs]) -> RecoveryPlan:
    """Return the plan that lets `image` go on with the logs of `nodes`, which are the running nodes."""
    holders: defaultdict[tuple[UUID, int], dict[int, LogEnd]] = defaultdict(dict)
    for node in nodes:
        for log in node.logs:
            holders[log.topic_id, log.partition][node.registration.broker_id] = log
    running = {node.registration.broker_id for node in nodes}
    positions = [proof.position for node in nodes for proof in node.registration.proofs]
    topics = [_recovered_topic(topic, holders, running) for topic in image.topics.values()]
    epoch_step = EPOCH_STEP + max(_epochs_ahead(image, holders), default=0)
    next_producer_id = max([image.next_producer_id, *(position.next_producer_id for position in positions)])
    brokers = tuple(registration_of(image, node.registration) for node in nodes)
    commands = [
        Recover(brokers=brokers),
        *(Recover(topics=some, epoch_step=epoch_step) for some in _in_parts(topics)),
        Recover(next_producer_id=next_producer_id + PRODUCER_ID_STEP, is_last=True),
    ]
    unknown = _unknown_topics(image, holders)
    report = RecoveryReport(
        node_ids=tuple(sorted(running)),
        silent_node_ids=tuple(sorted(image.brokers.keys() - running)),
        partitions_count=sum(len(topic.partitions) for topic in topics),
        partitions_without_log_count=sum(
            (topic.topic_id, index) not in holders for topic in topics for index in range(len(topic.partitions))
        ),
        unknown_topics_count=len(unknown),
        unknown_topics=tuple(islice(unknown, NAMED_TOPICS_MAX)),
        partitions_behind_count=sum(_is_behind(image.partition(*key), logs) for key, logs in holders.items()),
    )
    indexes_ahead = max([0, *(_entries_ahead(position.index, image) for position in positions)])
    has_older_readers = image.cluster_metadata_version < features.TIMELINES
    is_complete = not report.silent_node_ids and not has_older_readers
    return RecoveryPlan(commands, indexes_ahead + (0 if is_complete else INDEX_STEP), report)


def _entries_ahead(index: int, image: Image) -> int:
    """Return how many more entries were committed up to `index` than up to the image.

    The image may be from before a recovery from a lost majority, which made the index jump. That jump is left out,
    because no broker has got one of those indexes as its epoch, and because the quorum would need days and a whole disk
    to skip them one by one.
    """
    return index % GENERATION_INDEX_STEP - image.applied_index % GENERATION_INDEX_STEP


def next_generation(image: Image, plan: RecoveryPlan, *, index: int, timeline_id: UUID, secret: bytes) -> Image:
    """Return the first image of a quorum that is recovered from a lost majority (V10).

    The plan's commands are applied from `index` on. The cluster gets a new `secret`, so that brokers of the former
    quorum can't fetch from it or call it (V9). Brokers that are down are marked as lost. They count as supporting the
    latest metadata version, so that they block no upgrade, because they can return only with this release.
    """
    if image.timelines:
        image = with_timeline(image, timeline_id)
    for at, command in enumerate(plan.commands, start=index):
        image = apply(image, at, Proposal(command=command)).image
    lost = {
        node_id: structs.replace(image.brokers[node_id], mark="lost", metadata_version_max=LATEST_METADATA_VERSION)
        for node_id in plan.report.silent_node_ids
    }
    return structs.replace(
        with_writable_offsets(image) if lost else image,
        brokers={**image.brokers, **lost},
        next_producer_id=image.next_producer_id + GENERATION_PRODUCER_ID_STEP,
        access=structs.replace(image.access, secret=secret) if image.access.secret else image.access,
    )


def _is_behind(state: Partition | None, holders: Collection[int]) -> bool:
    return state is not None and {*state.in_sync_replicas, *state.eligible_leader_replicas}.isdisjoint(holders)


def _epochs_ahead(image: Image, holders: Holders) -> Iterator[int]:
    """Yield, for each partition, by how many leader epochs its newest log is ahead of the image."""
    for key, logs in holders.items():
        if (state := image.partition(*key)) is not None:
            yield max(0, max(log.last_epoch for log in logs.values()) - state.leader_epoch)


def _recovered_topic(topic: Topic, holders: Holders, running: Collection[int]) -> RecoveredTopic:
    partitions = tuple(
        _replicas_and_eligible(state, holders.get((topic.topic_id, index), {}), running)
        for index, state in enumerate(topic.partitions)
    )
    return RecoveredTopic(topic_id=topic.topic_id, partitions=partitions)


def _replicas_and_eligible(
    state: Partition, logs: Mapping[int, LogEnd], running: Collection[int]
) -> tuple[tuple[int, ...], tuple[int, ...]]:
    """Return the replicas and the eligible leader replicas that a partition has after the recovery.

    The longest log is the only eligible replica. If its broker is no replica in this metadata, the partition was moved
    there later, so that broker replaces one of the replicas. If no running node has a log, the partition waits for the
    in-sync and eligible replicas that are down.
    """
    replicas = state.original_replicas or state.replicas
    if not logs:
        complete = {*state.in_sync_replicas, *state.eligible_leader_replicas}
        return replicas, tuple(replica for replica in replicas if replica in complete and replica not in running)
    ranked = without_unfinished_copies(logs)

    def length(broker_id: int) -> tuple[bool, int, int, bool]:
        return log_rank(ranked.get(broker_id))

    longest = max((replica for replica in (*replicas, *sorted(logs)) if replica in logs), key=length)
    if longest not in replicas:
        shortest = min(replicas, key=lambda replica: (replica not in running, length(replica)))
        replicas = tuple(longest if replica == shortest else replica for replica in replicas)
    return replicas, (longest,)


def _in_parts(topics: Sequence[RecoveredTopic]) -> Iterator[tuple[RecoveredTopic, ...]]:
    """Split the topics into groups that each fit into one command. A topic's id counts as two partitions."""
    part: list[RecoveredTopic] = []
    weight = 0
    for topic in topics:
        if part and weight + len(topic.partitions) > PARTITIONS_PER_COMMAND:
            yield tuple(part)
            part = []
            weight = 0
        part.append(topic)
        weight += len(topic.partitions) + 2
    if part:
        yield tuple(part)


def _unknown_topics(image: Image, holders: Holders) -> list[UnknownTopic]:
    sizes: defaultdict[str, list[int]] = defaultdict(list)
    for key, logs in holders.items():
        largest = max(logs.values(), key=lambda log: log.size_bytes)
        if image.partition(*key) is None and largest.size_bytes:
            sizes[largest.topic_name].append(largest.size_bytes)
    return [
        UnknownTopic(topic_name=name, partitions_count=len(found), size_bytes=sum(found))
        for name, found in sorted(sizes.items())
    ]
