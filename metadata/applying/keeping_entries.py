"""Applies the commands and marks of the automatic upkeep of replicas (`metadata/deciding/replica_repair.py`).

Invariant: an operator's move overrides the cluster's automatic move. If the operator changes a topic's replication
factor, the topic stops growing. If the operator gives a drained broker a replica, the broker loses that mark.
"""

from collections.abc import Iterable
from uuid import UUID

from msgspec import UNSET, structs

from metadata import features
from metadata.answers import Done
from metadata.applying.apply_result import ApplyResult
from metadata.applying.topic_entries import alter_configs
from metadata.commands import AlterTopicConfigs, ChangePartitions, EndGrowth, MarkBroker, PartitionChange
from metadata.delta import NOTHING, Delta
from metadata.image import Image, Partition
from metadata.keeping import GROWN_REPLICAS
from metadata.topic_configs import MIN_IN_SYNC
from wire.errors import ErrorCode, RefusedError


def mark_broker(image: Image, index: int, command: MarkBroker) -> ApplyResult:
    broker = image.brokers.get(command.broker_id)
    if broker is None:
        raise RefusedError(ErrorCode.BROKER_ID_NOT_REGISTERED, f"broker_id {command.broker_id} is not registered")
    if command.expected not in (None, broker.mark):
        return ApplyResult(image, NOTHING, Done(index=index))
    marked = structs.replace(broker, mark=command.mark or UNSET)
    after = structs.replace(image, brokers={**image.brokers, broker.broker_id: marked})
    return ApplyResult(after, Delta(changed_brokers=frozenset((broker.broker_id,))), Done(index=index))


def end_growth(image: Image, index: int, command: EndGrowth) -> ApplyResult:
    topic = image.topics.get(command.topic_id)
    if (
        topic is None
        or not topic.grows
        or any(partition.assigned_count < GROWN_REPLICAS for partition in topic.partitions)
    ):
        raise RefusedError(ErrorCode.INVALID_REQUEST, "the topic has changed since it was found to have grown")
    after = structs.replace(image, topics={**image.topics, topic.topic_id: structs.replace(topic, grows=UNSET)})
    if command.minimum is None or MIN_IN_SYNC in topic.configs:
        return ApplyResult(after, NOTHING, Done(index=index))
    change = AlterTopicConfigs(
        topic_id=topic.topic_id,
        set_configs={MIN_IN_SYNC: str(command.minimum)},
        deleted_configs=(),
        min_in_sync_replicas=command.minimum,
    )
    return alter_configs(after, index, change)


def with_moves(before: Image, after: Image, command: ChangePartitions, moves: Iterable[PartitionChange]) -> Image:
    """Return the image `after` with the marks updated for `moves`, which are the applied changes of placements.

    The marks are a topic's `automatic_moves`, `grows` and `wanted_racks`, and a broker's mark `drained`.
    """
    topics = dict(after.topics)
    brokers = after.brokers
    wanted_racks = dict[UUID, dict[int, int]]()
    for change in moves:
        topic = topics[change.topic_id]
        old = before.topics[change.topic_id].partitions[change.partition]
        new = topic.partitions[change.partition]
        causes = {index: cause for index, cause in (topic.automatic_moves or {}).items() if index != change.partition}
        if command.automatic and new.is_reassigning:
            causes[change.partition] = command.automatic
        grows = topic.grows if command.automatic or old.target_count == new.target_count else UNSET
        topics[change.topic_id] = structs.replace(topic, grows=grows, automatic_moves=causes or UNSET)
        if change.topic_id not in wanted_racks:
            wanted_racks[change.topic_id] = dict(topic.wanted_racks or {})
        wanted = wanted_racks[change.topic_id]
        if racks_count := _racks_to_regain(after, command, old, new, wanted.pop(change.partition, 0)):
            wanted[change.partition] = racks_count
        for broker_id in set(new.replicas).difference(old.replicas):
            if brokers[broker_id].mark == "drained" and not command.automatic:
                brokers = {**brokers, broker_id: structs.replace(brokers[broker_id], mark=UNSET)}
    for topic_id, wanted in wanted_racks.items():
        topics[topic_id] = structs.replace(topics[topic_id], wanted_racks=wanted or UNSET)
    return structs.replace(after, topics=topics, brokers=brokers)


def _racks_to_regain(image: Image, command: ChangePartitions, old: Partition, new: Partition, wanted: int) -> int:
    """Return a partition's entry in `wanted_racks` after a change of its placement, or 0 if it has none.

    An entry stays when the partition has regained its racks, because that move can still be cancelled.
    """
    target = new.replicas[: new.target_count]
    if not command.automatic:
        # The end of a move and the choice of a leader keep the same brokers. Anything else is an operator's placement.
        return wanted if set(target) == set(old.replicas[: old.target_count]) else 0
    if image.cluster_metadata_version < features.RACK_REPAIR or command.automatic == "cancel":
        return wanted

    def count_racks(broker_ids: Iterable[int]) -> int:
        return len({image.brokers[broker_id].rack for broker_id in broker_ids if broker_id in image.brokers})

    # Each replica that a growing partition gains would have gone to a further rack, if all brokers had been there.
    original = old.original_replicas or old.replicas
    deserved = min(max(wanted, count_racks(original)) + len(target) - len(original), count_racks(image.brokers))
    return max(wanted, deserved) if count_racks(target) < deserved else wanted
