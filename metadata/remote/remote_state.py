"""The part of the image about the cluster's store; a cluster has it from metadata version 4 on.

The quorum decides which objects count: only those of the manifest that a partition has here (R1, R3).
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


class StoredPartition(Struct, frozen=True, kw_only=True, array_like=True, gc=False, forbid_unknown_fields=True):
    """The store has the records [start_offset, end_offset). A trim may move the start beyond the end."""

    number: NumberField = 0
    """Of the last committed manifest. It never falls, so no file of this number or a lower one is committed later."""
    manifest: ManifestField | None = None
    start_offset: OffsetField = 0
    end_offset: OffsetField = 0
    last_leader_epoch: bounds.EpochField = -1
    """Of the record before `end_offset`."""
    size_bytes: bounds.BytesField = 0
    local_start_offset: OffsetField = 0
    """Replicas may delete the records below it from their disks (R1)."""
    freed_newest_ms: TimeField = -1
    """No record below `local_start_offset` is newer, so a search for a later time needs no store."""
    first_leader_epoch: bounds.EpochField = 0
    """Above 0 if the records come from another cluster, whose clients ignore leaders of lower epochs."""

    @property
    def has_records(self) -> bool:
        return self.manifest is not None and self.start_offset < self.end_offset

    @property
    def next_offset(self) -> int:
        """The first offset that is neither stored nor deleted."""
        return max(self.start_offset, self.end_offset)

    @property
    def is_freed(self) -> bool:
        """Whether some records may be only in the store."""
        return self.has_records and self.start_offset < self.local_start_offset


NOTHING_STORED: Final = StoredPartition()
StoredTopic = Mapping[bounds.PartitionIndexField, StoredPartition]


class CheckpointToken(Struct, frozen=True, kw_only=True, array_like=True, forbid_unknown_fields=True):
    """A random id that the quorum has announced for one checkpoint."""

    number: NumberField
    token: UUID


class RemoteState(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The stored partitions, and the tokens by which nodes know that the store is their cluster's."""

    topics: Mapping[UUID, StoredTopic] = {}
    """By topic id. During a take-over there are ids whose topics are not created yet."""
    checkpoint: CheckpointToken | None = None
    """The last checkpoint that is known to be written."""
    checkpoint_ms: TimeField = -1
    announced: CheckpointToken | None = None
    """The next one, which may be written already."""
    brokers_with_same_store: tuple[bounds.BrokerIdField, ...] = field(default=(), name="seeing_brokers")  # as stored
    """Those that have found one of these tokens in the store at their URL, at their last look that had a result."""
    is_swept: bool = True
    """Whether no topic is stored, and the sweep has deleted the files of former ones."""
    last_crcs: Mapping[UUID, Mapping[bounds.PartitionIndexField, CrcField]] | UnsetType = UNSET
    """The CRC of each partition's last stored batch, where it is known; from metadata version 5 on (R2).

    It is no field of `StoredPartition`, because that is stored as an array whose length older nodes check.
    """

    def partition(self, topic_id: UUID, partition: int) -> StoredPartition:
        topic = self.topics.get(topic_id)
        return NOTHING_STORED if topic is None else topic.get(partition, NOTHING_STORED)

    def last_crc(self, topic_id: UUID, partition: int) -> int:
        """The partition's entry in `last_crcs`, or UNKNOWN_CRC."""
        return (self.last_crcs or {}).get(topic_id, {}).get(partition, UNKNOWN_CRC)

    def is_freed(self, topic_id: UUID) -> bool:
        """Whether some records of the topic may be only in the store."""
        return any(stored.is_freed for stored in self.topics.get(topic_id, {}).values())

    @property
    def has_records(self) -> bool:
        return any(stored.has_records for topic in self.topics.values() for stored in topic.values())


NO_REMOTE_STATE: Final = RemoteState()
