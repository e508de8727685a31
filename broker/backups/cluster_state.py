"""The part of a checkpoint that the image and the group coordinators have: everything but the records."""

from collections.abc import Mapping
from uuid import UUID

from msgspec import Raw, msgpack

from archive.checkpoints import (
    GROUP_SETTINGS,
    RETENTION_KEYS,
    AccessCopy,
    Checkpoint,
    CheckpointGap,
    GapCause,
    History,
    PartitionCopy,
    TopicCopy,
)
from archive.completeness import names_restore, with_gaps
from broker.groups.all_offsets import OffsetsByGroup
from broker.steps import collect
from metadata.access.access_state import AccessControl
from metadata.broker_settings import CLUSTER_WIDE
from metadata.image import LATEST_METADATA_VERSION, Image, Topic
from metadata.remote.topic_rules import is_compacted
from metadata.topic_configs import MAX_COMPACTION_LAG, MIRROR_SOURCE, in_force
from metadata.topic_names import is_internal


async def offsets_in(image: Image, offsets: OffsetsByGroup, topic_ids: Mapping[str, UUID]) -> OffsetsByGroup:
    """Return the groups' offsets without those of topics that were deleted while the offsets were being read.

    `topic_ids` has the topics from before the offsets were read, and `image` is from afterwards. A topic that was
    created again under the same name counts as deleted.
    """
    same = {name for name, topic_id in topic_ids.items() if image.topic_ids.get(name) == topic_id}
    groups = await collect(
        (group_id, [offset for offset in committed if offset.topic in same]) for group_id, committed in offsets.items()
    )
    return {group_id: committed for group_id, committed in groups if committed}


async def cluster_state(
    image: Image, offsets: OffsetsByGroup, *, topic_defaults: Mapping[str, str], control: AccessControl, now_ms: int
) -> Checkpoint:
    """Return a checkpoint of the topics, groups, settings and rights, with number 0 and without any records.

    `control` is the mode of access control that this node applies.
    """
    access = image.access
    topics = (topic for topic in image.topics.values() if not is_internal(topic))
    groups = ((group_id, tuple(committed)) for group_id, committed in offsets.items())
    return Checkpoint(
        number=0,
        created_ms=now_ms,
        cluster_id=image.cluster_id,
        quorum_id=image.quorum_id,
        history=history_of(image),
        metadata_version=image.cluster_metadata_version,
        writer_version=LATEST_METADATA_VERSION,
        topics=tuple(await collect(_topic_copy(topic, topic_defaults) for topic in topics)),
        groups=dict(await collect(groups)),
        settings=image.broker_configs.get(CLUSTER_WIDE, {}),
        access=AccessCopy(
            control=control,
            users=access.users,
            acls=tuple(await collect(access.acls)),
            quotas=tuple(access.quotas.items()),
        ),
        next_producer_id=image.next_producer_id,
        sections={GROUP_SETTINGS: Raw(msgpack.encode(image.group_configs))},
    )


def history_of(image: Image) -> History:
    """Return what a checkpoint records of the image's history."""
    return History(formation_id=image.formation_id, timelines=image.timelines, index=image.applied_index)


def _topic_copy(topic: Topic, defaults: Mapping[str, str]) -> TopicCopy:
    keys = list(RETENTION_KEYS)
    if MAX_COMPACTION_LAG in defaults and is_compacted(topic.configs, defaults):
        keys.append(MAX_COMPACTION_LAG)
    copy = TopicCopy(
        topic_id=topic.topic_id,
        name=topic.name,
        replication_factor=topic.partitions[0].target_count,
        configs={key: value for key, value in topic.configs.items() if key != MIRROR_SOURCE},
        retention={key: in_force(key, topic.configs, defaults) for key in keys},
        partitions=(PartitionCopy(),) * len(topic.partitions),
        mirror_source=topic.configs.get(MIRROR_SOURCE, ""),
    )
    if not names_restore(copy.mirror_source):
        return copy
    return with_gaps(
        copy, (CheckpointGap(partition=index, cause=GapCause.RESTORING) for index in range(len(copy.partitions)))
    )
