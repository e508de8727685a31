"""Notes the log losses of partitions: the events after which a log may lack records that were committed before (G4).

A log loss is a recovery, an unclean election, the take-over of a store, or a broker's report that its log has become
shorter. The image names a loss by the first leader epoch after it. The image does not have the loss's offset, which is
where that epoch begins in the leader's log, so the coordinators of groups ask the leader
(`broker/groups/log_losses.py`). Only a take-over can also replace records before that offset. It therefore notes a
*fork*, which is the offset of the first replaced record. A record that was aborted in the log but is committed in the
store counts as replaced.

Each log loss is also a `LossNotice` in the image for a day, so that health reports it even if no node has the
records (H1).
"""

from collections.abc import Collection, Mapping
from typing import Final
from uuid import UUID

from msgspec import UNSET, structs

from metadata import features
from metadata.answers import Done
from metadata.applying.apply_result import ApplyResult
from metadata.commands import ForgetLosses
from metadata.delta import NOTHING
from metadata.image import Image, LossCause, LossNotice, Topic
from metadata.integers import MAX_INT32

LOSSES_KEPT: Final = 8
"""How many of its last log losses the image keeps for each partition.

A coordinator deals with a log loss within seconds, so earlier losses matter only if the coordinator was away.
"""


def with_log_losses(image: Image, topic: Topic, partitions: Collection[int]) -> Topic:
    """Return the topic with a log loss before the present leader epoch of each of these partitions.

    Before metadata version 5 the topic stays unchanged, because some nodes might not be able to read the losses.
    """
    if not partitions or image.cluster_metadata_version < features.LOG_LOSSES:
        return topic
    added = {
        index: (*topic.loss_epochs_of(index), topic.partitions[index].leader_epoch)[-LOSSES_KEPT:]
        for index in partitions
    }
    return structs.replace(topic, cut_epochs={**(topic.cut_epochs or {}), **added})


def with_forks(topic: Topic, fork_offsets: Mapping[int, int]) -> Topic:
    """Return the topic with a fork for each partition in `fork_offsets`, at the partition's present leader epoch.

    A fork says that the latest log loss has replaced the records from that offset on.
    """
    forks = dict(topic.forks or {})
    for index, offset in fork_offsets.items():
        forks[index] = (*forks.get(index, ()), (topic.partitions[index].leader_epoch, offset))[-LOSSES_KEPT:]
    return structs.replace(topic, forks=forks) if fork_offsets else topic


def with_loss(image: Image, index: int, cause: LossCause, partitions: Mapping[UUID, Collection[int]]) -> Image:
    """Return the image with a note that the entry at `index` may have given up records of these partitions (H1)."""
    if not any(partitions.values()) or image.cluster_metadata_version < features.LOG_LOSSES:
        return image
    names = [
        f"{image.topics[topic_id].name}-{min(indexes)}"
        for topic_id, indexes in partitions.items()
        if indexes and topic_id in image.topics
    ]
    earlier = next((loss for loss in image.losses if loss.cause == cause), None)
    count, counted = (0, {}) if earlier is None else (earlier.partitions_count, dict(earlier.partitions or {}))
    for topic_id, indexes in partitions.items():
        known = counted.get(topic_id, ())
        if added := sorted(set(indexes).difference(known)):
            count = min(count + len(added), MAX_INT32)
            counted[topic_id] = (*known, *added)
    example = min(names, key=lambda name: (name.startswith("__"), name), default="")  # an internal topic comes last
    loss = LossNotice(
        cause=cause,
        index=index,
        partitions_count=count,
        example=example,
        partitions=counted if image.cluster_metadata_version >= features.LOSS_DETAILS else UNSET,
    )
    return structs.replace(image, losses=(*(other for other in image.losses if other.cause != cause), loss))


def forget_losses(image: Image, index: int, command: ForgetLosses) -> ApplyResult:
    kept = tuple(loss for loss in image.losses if loss.index > command.last_index)
    return ApplyResult(structs.replace(image, losses=kept), NOTHING, Done(index=index))
