"""Keeps the image's notes on crashes and failed disks, which elections need (S29, S30, from metadata version 7 on)."""

from collections.abc import Iterable

from msgspec import UNSET, structs

from metadata.applying.log_loss_entries import with_log_losses
from metadata.commands import ChangePartitions
from metadata.image import Image, Partition, Topic


def with_returned_replica(topic: Topic, index: int, partition: Partition) -> Partition:
    """Return the partition as if its last complete replica, whose disk had failed, were eligible again."""
    end = topic.offline_end(index)
    if end is None or end.broker_id not in partition.replicas:
        return partition
    return structs.replace(partition, eligible_leader_replicas=(end.broker_id,))


def with_failures(before: Image, topic: Topic, indexes: Iterable[int], command: ChangePartitions) -> Topic:
    """Update `offline_ends` and `doubtful_epochs` of a topic in which the command has changed these partitions."""
    reported = {index: end for topic_id, index, end in command.offline_ends or () if topic_id == topic.topic_id}
    ends = dict(topic.offline_ends or {})
    doubts = {}
    for index in sorted(indexes):
        old = before.topics[topic.topic_id].partitions[index]
        new = topic.partitions[index]
        if new.leader != -1:
            ends.pop(index, None)
        elif index in reported:
            ends[index] = reported[index]
        is_doubtful = new.leader in old.eligible_leader_replicas and before.brokers[new.leader].crash == "doubtful"
        if is_doubtful and len(new.replicas) > 1 and command.election != "compared":
            doubts[index] = new.leader_epoch
    if doubts:
        # Noting a log loss protects readers if records are missing. It gets no `LossNotice`, because nearly always
        # no record is missing.
        topic = structs.replace(topic, doubtful_epochs={**(topic.doubtful_epochs or {}), **doubts})
        topic = with_log_losses(before, topic, doubts)
    return structs.replace(topic, offline_ends=ends or UNSET)


def without_past_crashes(image: Image) -> Image:
    """Clear `Broker.crash` of the unfenced brokers that have no eligible replica.

    Each of their replicas has been elected or has caught up since the crash, or must catch up before it counts again.
    """
    past = {
        broker.broker_id: structs.replace(broker, crash=UNSET)
        for broker in image.brokers.values()
        if broker.crash and not broker.fenced and not _has_eligible_replica(image, broker.broker_id)
    }
    return structs.replace(image, brokers={**image.brokers, **past}) if past else image


def _has_eligible_replica(image: Image, broker_id: int) -> bool:
    return any(
        broker_id in partition.eligible_leader_replicas
        for topic in image.topics.values()
        for partition in topic.partitions
    )
