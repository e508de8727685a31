"""Applies the commands about the cluster's history: a new timeline, and the recovery from older metadata (S22).

Invariants: Timelines follow each other without a gap. A recovery never lowers an epoch or the next producer id.
"""

from hashlib import sha256
from typing import Final
from uuid import UUID

from msgspec import UNSET, structs

from metadata.answers import AnswerWindow, Done
from metadata.applying.apply_result import ApplyResult
from metadata.applying.log_loss_entries import with_log_losses, with_loss
from metadata.bounds import PRODUCER_IDS_A_BLOCK
from metadata.commands import BeginTimeline, Recover, RecoveredTopic, RegisterBroker
from metadata.delta import NOTHING, Delta
from metadata.directory_proofs import RECOVERED_INCARNATION, RECOVERING_INCARNATION
from metadata.image import TIMELINES_MAX, Broker, Image, Partition, Timeline, Topic

SKIPPED_BLOCKS_MAX: Final = 2**20
"""The limit for the random number of blocks of producer ids that a new timeline skips.

With this limit, ids stay below 2^53 for millions of controllers, so that readers of JSON get them exactly.
"""


def begin_timeline(image: Image, index: int, command: BeginTimeline) -> ApplyResult:
    """Begin a new controller's timeline, and skip a random number of producer ids (S13).

    If all nodes were restored from a backup, no node knows which ids were given out after the backup. Producers with
    those ids may still run. If a new producer got the same id, a leader would take the batches of one producer for
    retries of the other.
    """
    after = with_skipped_producer_ids(with_timeline(image, command.timeline_id))
    return ApplyResult(after, NOTHING, Done(index=index))


def with_skipped_producer_ids(image: Image) -> Image:
    """Return the image with `next_producer_id` raised by an amount that comes from its last timeline's random id."""
    skipped = image.timelines[-1].timeline_id.int % SKIPPED_BLOCKS_MAX * PRODUCER_IDS_A_BLOCK
    return structs.replace(image, next_producer_id=image.next_producer_id + skipped)


def with_timeline(image: Image, timeline_id: UUID) -> Image:
    """Return the image with a new timeline after its last command. The first timeline's id becomes the `quorum_id`."""
    timeline = Timeline(timeline_id=timeline_id, after_index=image.applied_index)
    timelines = (*image.timelines, timeline)[-TIMELINES_MAX:]
    return structs.replace(image, timelines=timelines, quorum_id=image.quorum_id or timeline_id)


def recover(image: Image, index: int, command: Recover) -> ApplyResult:
    brokers = dict(image.brokers)
    for start in command.brokers:
        brokers[start.broker_id] = _broker_of(start)
    incarnation_id = RECOVERED_INCARNATION if command.is_last else RECOVERING_INCARNATION
    brokers = {
        broker_id: structs.replace(broker, epoch=index, incarnation_id=incarnation_id, fenced=True)
        for broker_id, broker in brokers.items()
    }
    topics = {
        topic.topic_id: _recovered_topic(image, topic, command.epoch_step)
        for topic in command.topics
        if topic.topic_id in image.topics
    }
    after = structs.replace(
        image,
        brokers=brokers,
        answers=dict.fromkeys(brokers, AnswerWindow(broker_epoch=index)),
        topics={**image.topics, **topics},
        next_producer_id=max(image.next_producer_id, command.next_producer_id),
        quorum_id=_new_quorum_id(image, index) if image.timelines else None,
    )
    recovered = {topic_id: range(len(topic.partitions)) for topic_id, topic in topics.items()}
    after = with_loss(after, index, "recovery", recovered)
    return ApplyResult(after, Delta.between(image, after), Done(index=index))


def _new_quorum_id(image: Image, index: int) -> UUID:
    """Derive the id of a recovered quorum from the current timeline's random id, so that all nodes get the same id."""
    return UUID(bytes=sha256(image.timelines[-1].timeline_id.bytes + index.to_bytes(8)).digest()[:16])


def _broker_of(start: RegisterBroker) -> Broker:
    """Return a broker with the addresses and log directories that the recovery has found on its node."""
    facts = structs.asdict(start)
    return Broker(epoch=facts.pop("expected_broker_epoch"), **facts)


def _recovered_topic(image: Image, recovered: RecoveredTopic, epoch_step: int) -> Topic:
    topic = image.topics[recovered.topic_id]
    partitions = tuple(
        Partition(
            replicas=replicas,
            in_sync_replicas=(),
            eligible_leader_replicas=eligible,
            leader_epoch=before.leader_epoch + epoch_step,
            partition_epoch=before.partition_epoch + epoch_step,
            last_known_leader=eligible[0] if eligible else -1,
        )
        for before, (replicas, eligible) in zip(topic.partitions, recovered.partitions, strict=False)
    )
    topic = structs.replace(
        topic, partitions=partitions + topic.partitions[len(partitions) :], automatic_moves=UNSET, offline_ends=UNSET
    )
    return with_log_losses(image, topic, range(len(partitions)))
