"""The part of the image that describes tiered storage. A cluster has it from metadata version 4 on.

The quorum decides which objects in the store count: only the objects of the manifest that this state names for a
partition (R1, R3).
"""

from collections.abc import Mapping
from typing import Annotated, Final
from uuid import UUID

from msgspec import UNSET, Meta, Struct, UnsetType, field

from metadata import bounds
from metadata.integers import MAX_INT64

UNKNOWN_NEWEST_MS: Final = MAX_INT64
UNKNOWN_CRC: Final = -1

OffsetField = Annotated[int, Meta(ge=0, le=MAX_INT64)]
NumberField = Annotated[int, Meta(ge=0, le=MAX_INT64)]
ManifestField = Annotated[str, Meta(min_length=1, max_length=128)]
CrcField = Annotated[int, Meta(ge=0, lt=2**32)]
TimeField = Annotated[int, Meta(ge=-1, le=MAX_INT64)]


class UploadedPartition(Struct, frozen=True, kw_only=True, array_like=True, gc=False, forbid_unknown_fields=True):
    """What the store has of one partition: the records from `start_offset` up to, but without, `end_offset`.

    A trim may move the start beyond the end.
    """

    number: NumberField = 0
    """The number of the last committed manifest. It never falls, so no file up to this number is committed later."""
    manifest: ManifestField | None = None
    start_offset: OffsetField = 0
    end_offset: OffsetField = 0
    last_leader_epoch: bounds.EpochField = -1
    """The leader epoch of the last uploaded record, which is the record before `end_offset`."""
    size_bytes: bounds.BytesField = 0
    local_start_offset: OffsetField = 0
    """The offset below which replicas may delete records from their disks (R1)."""
    freed_newest_ms: TimeField = -1
    """No record below `local_start_offset` has a later timestamp than this, so a search beyond it needs no store."""
    first_leader_epoch: bounds.EpochField = 0
    """The leader epoch with which the partition begins. It is above 0 if the records come from another cluster.

    That cluster's clients would ignore a leader with a lower epoch than they have seen.
    """

    @property
    def has_records(self) -> bool:
        return self.manifest is not None and self.start_offset < self.end_offset

    @property
    def next_offset(self) -> int:
        """The first offset that is neither uploaded nor deleted."""
        return max(self.start_offset, self.end_offset)

    @property
    def is_freed(self) -> bool:
        """Whether some records may be only in the store."""
        return self.has_records and self.start_offset < self.local_start_offset


NOTHING_UPLOADED: Final = UploadedPartition()
UploadedTopic = Mapping[bounds.PartitionIndexField, UploadedPartition]


class CheckpointToken(Struct, frozen=True, kw_only=True, array_like=True, forbid_unknown_fields=True):
    """A random id that the quorum has announced for one checkpoint."""

    number: NumberField
    token: UUID


class RemoteState(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The uploaded partitions, and the tokens by which nodes know that the store is their cluster's."""

    topics: Mapping[UUID, UploadedTopic] = {}
    """The uploaded partitions by topic id. During a take-over, some of these topics may not be created yet."""
    checkpoint: CheckpointToken | None = None
    """The last checkpoint that is known to be written."""
    checkpoint_ms: TimeField = -1
    announced: CheckpointToken | None = None
    """The token of the next checkpoint, which is not confirmed yet but may be in the store already."""
    brokers_with_same_store: tuple[bounds.BrokerIdField, ...] = field(default=(), name="seeing_brokers")  # as stored
    """The brokers that see the store: their last conclusive check found `checkpoint` or `announced` at their URL."""
    is_swept: bool = True
    """Whether no topic has remote storage, and the sweep has deleted the files of all topics that once had it."""
    last_crcs: Mapping[UUID, Mapping[bounds.PartitionIndexField, CrcField]] | UnsetType = UNSET
    """The CRC of each partition's last uploaded batch, where it is known; from metadata version 5 on (R2).

    It is no field of `UploadedPartition`, because that is stored as an array whose length older nodes check.
    """

    def partition(self, topic_id: UUID, partition: int) -> UploadedPartition:
        topic = self.topics.get(topic_id)
        return NOTHING_UPLOADED if topic is None else topic.get(partition, NOTHING_UPLOADED)

    def last_crc(self, topic_id: UUID, partition: int) -> int:
        """Return the CRC of the partition's last uploaded batch, or UNKNOWN_CRC."""
        return (self.last_crcs or {}).get(topic_id, {}).get(partition, UNKNOWN_CRC)

    def is_freed(self, topic_id: UUID) -> bool:
        """Whether some records of the topic may be only in the store."""
        return any(uploaded.is_freed for uploaded in self.topics.get(topic_id, {}).values())

    @property
    def has_records(self) -> bool:
        return any(uploaded.has_records for topic in self.topics.values() for uploaded in topic.values())


NO_REMOTE_STATE: Final = RemoteState()
