"""Entries about topics: create, delete, change configs, add partitions.

Invariants: names are unique, also with `.` replaced by `_` (as in metrics); a topic id is never reused (S17);
a recreated topic continues the leader epochs of the deleted topic (S17); partitions are only added.
"""

from collections.abc import Mapping
from typing import TypeVar
from uuid import UUID

from msgspec import UNSET, structs

from metadata import features
from metadata.answers import Done, TopicCreated
from metadata.applying.apply_result import ApplyResult
from metadata.applying.remote_entries import after_new_configs, without_topic
from metadata.commands import (
    AlterTopicConfigs,
    Assignments,
    CreatePartitions,
    CreateTopic,
    DeleteTopic,
    PartitionAssignment,
)
from metadata.delta import NOTHING, Delta
from metadata.image import DELETED_MAX, DeletedEpochs, Image, Partition, Topic
from metadata.topic_configs import DELETION_PROTECTION, MIN_IN_SYNC, is_protected
from metadata.topic_names import OFFSETS_TOPIC, check_name_is_free
from wire.errors import ErrorCode, RefusedError

_K = TypeVar("_K")
_V = TypeVar("_V")


def create(image: Image, index: int, command: CreateTopic) -> ApplyResult:
    check_name_is_free(image, command.name)
    if command.topic_id in image.topics:
        raise RefusedError(ErrorCode.INVALID_REQUEST, f"topic_id {command.topic_id} is in use: choose another")
    _check_replicas(image, command.assignments)
    topic = Topic(
        topic_id=command.topic_id,
        name=command.name,
        partitions=_partitions(image, command.name, command, first_partition=0),
        configs=command.configs,
        grows=command.grows,
    )
    topic = _with_wanted_racks(topic, command, first_partition=0)
    dotted = image.dotted_names
    after = structs.replace(
        image,
        topics={**image.topics, topic.topic_id: topic},
        topic_ids={**image.topic_ids, topic.name: topic.topic_id},
        dotted_names={**dotted, topic.name.replace(".", "_"): topic.name} if "." in topic.name else dotted,
    )
    if topic.name == OFFSETS_TOPIC and any(broker.mark == "lost" for broker in image.brokers.values()):
        after = with_writable_offsets(after)  # the cluster's first group has come after its recovery
    delta = Delta(
        created_topics=frozenset((topic.topic_id,)),
        changed_partitions={topic.topic_id: frozenset(range(len(topic.partitions)))},
    )
    answer = TopicCreated(
        index=index,
        topic_id=topic.topic_id,
        name=topic.name,
        partitions_count=len(topic.partitions),
        replication_factor=len(topic.partitions[0].replicas),
    )
    return ApplyResult(after, delta, answer)


def _with_wanted_racks(topic: Topic, command: CreateTopic | CreatePartitions, first_partition: int) -> Topic:
    if not command.wanted_racks:
        return topic
    added = dict.fromkeys(range(first_partition, len(topic.partitions)), command.wanted_racks)
    return structs.replace(topic, wanted_racks={**(topic.wanted_racks or {}), **added})


def with_writable_offsets(image: Image) -> Image:
    """Return the image with `min.insync.replicas=1` for the offsets topic, for the time after a recovery.

    A group must write to that topic before it can read. If a commit is lost with its single copy, a group only reads
    records again, or a queue repeats jobs. Other topics keep their minimum, because only an operator may accept records
    that have a single copy. `replica_repair.py` puts the minimum back later.
    """
    topic = image.topic(OFFSETS_TOPIC)
    is_too_old = image.cluster_metadata_version < features.OFFSETS_AFTER_RECOVERY
    if topic is None or topic.usual_min_in_sync is not UNSET or is_too_old:
        return image
    lowered = structs.replace(
        topic, configs={**topic.configs, MIN_IN_SYNC: "1"}, usual_min_in_sync=topic.configs.get(MIN_IN_SYNC, "")
    )
    return structs.replace(image, topics={**image.topics, topic.topic_id: lowered})


def delete(image: Image, index: int, command: DeleteTopic) -> ApplyResult:
    topic = _topic(image, command.topic_id)
    if is_protected(topic.configs):  # checked here, so that a protection that is committed first always holds
        raise RefusedError(
            ErrorCode.TOPIC_DELETION_DISABLED,
            f"topic {topic.name} is protected from deletion: to lift the protection, run "
            f"`kraft topic config -d {DELETION_PROTECTION} {'-- ' * topic.name.startswith('-')}{topic.name}`",
        )
    dotted = topic.name.replace(".", "_")
    after = structs.replace(
        image,
        topics=_without(image.topics, topic.topic_id),
        topic_ids=_without(image.topic_ids, topic.name),
        dotted_names=_without(image.dotted_names, dotted) if "." in topic.name else image.dotted_names,
        remote=without_topic(image.remote, topic.topic_id),
        deleted_epochs=_with_deleted_epoch(image, topic),
    )
    delta = Delta(deleted_topics={topic.topic_id: topic}, remote_changed=after.remote is not image.remote)
    return ApplyResult(after, delta, Done(index=index))


def _with_deleted_epoch(image: Image, topic: Topic) -> DeletedEpochs:
    """Return the image's `deleted_epochs`, with the highest leader epoch that a topic of this name has had."""
    if image.cluster_metadata_version < features.DELETED_EPOCHS:
        return image.deleted_epochs
    highest = max(_unused_epoch(image, topic.name) - 1, *(partition.leader_epoch for partition in topic.partitions))
    others = (entry for entry in image.deleted_epochs if entry[0] != topic.name)
    return (*others, (topic.name, highest))[-DELETED_MAX:]


def _unused_epoch(image: Image, name: str) -> int:
    """Return the first leader epoch above all epochs of the deleted topics of this name.

    librdkafka keeps a partition's leader epoch even when the topic's id changes, and ignores metadata with a lower
    epoch. So with a lower epoch, running clients would retry at the old leaders forever. With an equal epoch, a
    consumer would keep its position from the old topic, and skip records. With a higher one, it detects a truncation.
    """
    return next((epoch + 1 for deleted_name, epoch in image.deleted_epochs if deleted_name == name), 0)


def alter_configs(image: Image, index: int, command: AlterTopicConfigs) -> ApplyResult:
    topic = _topic(image, command.topic_id)
    configs = {name: value for name, value in topic.configs.items() if name not in command.deleted_configs}
    configs.update(command.set_configs)
    partitions = topic.partitions
    if command.min_in_sync_replicas is not None:
        partitions = tuple(_with_min_in_sync_replicas(p, command.min_in_sync_replicas) for p in partitions)
    changed = frozenset(i for i, (a, b) in enumerate(zip(topic.partitions, partitions, strict=True)) if a is not b)
    # Once the cluster or an operator sets or deletes the minimum, the value from before a recovery is forgotten.
    usual = UNSET if MIN_IN_SYNC in (*command.set_configs, *command.deleted_configs) else topic.usual_min_in_sync
    if configs == topic.configs and not changed and usual == topic.usual_min_in_sync:
        return ApplyResult(image, NOTHING, Done(index=index))
    remote = after_new_configs(image.remote, topic, configs)
    delta = Delta(
        remote_changed=remote is not image.remote,
        changed_configs=frozenset((topic.topic_id,)) if configs != topic.configs else frozenset(),
        changed_partitions={topic.topic_id: changed} if changed else {},
    )
    after = _with_topic(image, structs.replace(topic, configs=configs, partitions=partitions, usual_min_in_sync=usual))
    return ApplyResult(structs.replace(after, remote=remote), delta, Done(index=index))


def with_default_min_in_sync_replicas(image: Image, minimum: int) -> tuple[Image, dict[UUID, frozenset[int]]]:
    """Apply a new default of `min.insync.replicas` to the topics without a value of their own.

    Return the new image, and the changed partitions by topic id.
    """
    changed = {
        topic_id: structs.replace(
            topic, partitions=tuple(_with_min_in_sync_replicas(partition, minimum) for partition in topic.partitions)
        )
        for topic_id, topic in image.topics.items()
        if MIN_IN_SYNC not in topic.configs
    }
    indexes = {topic_id: frozenset(range(len(topic.partitions))) for topic_id, topic in changed.items()}
    return structs.replace(image, topics={**image.topics, **changed}), indexes


def _with_min_in_sync_replicas(partition: Partition, min_in_sync_replicas: int) -> Partition:
    """Return the partition under a new minimum. If enough replicas are in sync for it, none stays eligible (S3).

    The partition epoch rises in any case, so that a change that was computed with the old minimum is refused.
    """
    needed = min(min_in_sync_replicas, partition.assigned_count)
    suffice = len(partition.in_sync_replicas) >= needed
    return structs.replace(
        partition,
        eligible_leader_replicas=() if suffice else partition.eligible_leader_replicas,
        partition_epoch=partition.partition_epoch + 1,
    )


def create_partitions(image: Image, index: int, command: CreatePartitions) -> ApplyResult:
    topic = _topic(image, command.topic_id)
    count = len(topic.partitions)
    if count != command.expected_partitions_count:
        raise RefusedError(
            ErrorCode.INVALID_PARTITIONS,
            f"topic {topic.name!r} has {count} partitions, not the expected {command.expected_partitions_count}: "
            "another request changed it, retry",
        )
    _check_replicas(image, command.assignments)
    partitions = topic.partitions + _partitions(image, topic.name, command, first_partition=count)
    appended = frozenset(range(count, len(partitions)))
    return ApplyResult(
        _with_topic(image, _with_wanted_racks(structs.replace(topic, partitions=partitions), command, count)),
        Delta(changed_partitions={topic.topic_id: appended}),
        Done(index=index),
    )


def _initial_in_sync_replicas(image: Image, assignment: PartitionAssignment) -> tuple[int, ...]:
    """Return the in-sync replicas of a new partition: the leader and all replicas in service, as the log is empty.

    If the partition has no leader, all its replicas are in sync, so that any of them may be elected.
    """
    if assignment.leader == -1:
        return assignment.replicas
    return tuple(r for r in assignment.replicas if r == assignment.leader or image.brokers[r].in_service)


def _partitions(
    image: Image, name: str, command: CreateTopic | CreatePartitions, *, first_partition: int
) -> tuple[Partition, ...]:
    """Return the partitions that the command adds to the topic `name`.

    A partition without a leader does not continue a deleted topic's epochs, because elections recognize by epoch 0
    that it was never led.
    """
    unused_epoch = _unused_epoch(image, name)
    return tuple(
        Partition(
            replicas=assignment.replicas,
            in_sync_replicas=_initial_in_sync_replicas(image, assignment),
            leader=assignment.leader,
            leader_epoch=max(
                image.remote.partition(command.topic_id, index).first_leader_epoch,
                0 if assignment.leader == -1 else unused_epoch,
            ),
            leader_broker_epoch=assignment.leader_broker_epoch,
            last_known_leader=assignment.leader,
        )
        for index, assignment in enumerate(command.assignments, first_partition)
    )


def _check_replicas(image: Image, assignments: Assignments) -> None:
    for partition, assignment in enumerate(assignments):
        replicas = assignment.replicas
        if len(set(replicas)) != len(replicas) or assignment.leader not in (-1, *replicas):
            raise RefusedError(
                ErrorCode.INVALID_REPLICA_ASSIGNMENT,
                f"the assignment of new partition {partition} names a replica twice or a leader that is no replica",
            )
        for broker_id in replicas:
            if broker_id not in image.brokers:
                raise RefusedError(
                    ErrorCode.INVALID_REPLICA_ASSIGNMENT,
                    f"replica {broker_id} of new partition {partition} is no registered broker",
                )


def _topic(image: Image, topic_id: UUID) -> Topic:
    topic = image.topics.get(topic_id)
    if topic is None:
        raise RefusedError(ErrorCode.UNKNOWN_TOPIC_ID, f"topic_id {topic_id} does not exist")
    return topic


def _with_topic(image: Image, topic: Topic) -> Image:
    return structs.replace(image, topics={**image.topics, topic.topic_id: topic})


def _without(mapping: Mapping[_K, _V], key: _K) -> dict[_K, _V]:
    kept = dict(mapping)
    del kept[key]
    return kept
