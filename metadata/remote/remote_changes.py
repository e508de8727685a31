"""The changes of `RemoteState`. Each serves as both request and command, because the controller has nothing to choose.

A change whose precondition fails has no effect, and gets no refusal. The sender reads the outcome in the image, and may
safely repeat the change.
"""

from collections.abc import Mapping
from typing import Annotated, TypeAlias
from uuid import UUID

from msgspec import UNSET, Meta, Struct, UnsetType

from metadata import bounds
from metadata.remote.remote_state import (
    CheckpointToken,
    CrcField,
    ManifestField,
    NumberField,
    OffsetField,
    TimeField,
    UploadedPartition,
)


class NewManifest(Struct, frozen=True, kw_only=True, array_like=True, tag=0, forbid_unknown_fields=True):
    """Commit a partition's next manifest, after its files were written to the store.

    `manifest` is None if no record is left in the store. Preconditions: the partition has this leader epoch, and its
    last manifest has the number `expected_number` (R2, R3).
    """

    topic_id: UUID
    partition: bounds.PartitionIndexField
    leader_epoch: bounds.EpochField
    expected_number: NumberField
    number: NumberField
    manifest: ManifestField | None
    start_offset: OffsetField
    end_offset: OffsetField
    last_leader_epoch: bounds.EpochField
    size_bytes: bounds.BytesField
    is_fresh_copy: bool = False
    """Whether the manifest replaces the whole copy of a compacted log, so that its start offset may be lower."""


class NewManifestWithCrc(NewManifest, frozen=True, kw_only=True, tag=2):
    """A `NewManifest` that also has the CRC of its last batch. From metadata version 5 on, if that CRC is known."""

    last_crc: CrcField


class NewStart(Struct, frozen=True, kw_only=True, array_like=True, tag=1, forbid_unknown_fields=True):
    """Raise an uploaded partition's start offset, or the offset below which replicas may delete their local records.

    Precondition: the partition has this leader epoch. The local start moves at most to the end of the uploaded records,
    and only if the brokers of all replicas see the store (R1).
    """

    topic_id: UUID
    partition: bounds.PartitionIndexField
    leader_epoch: bounds.EpochField
    start_offset: OffsetField
    local_start_offset: OffsetField = 0
    freed_newest_ms: TimeField = -1


class _Change(Struct, frozen=True, kw_only=True, tag=True, forbid_unknown_fields=True):
    """Base of the changes: the field `type` holds the class name."""


class StorePartitions(_Change, frozen=True, kw_only=True):
    """New manifests and start offsets from one leader. Each of them is applied or ignored separately."""

    changes: Annotated[
        tuple[NewManifest | NewManifestWithCrc | NewStart, ...], Meta(max_length=bounds.MAX_CHANGES_PER_COMMAND)
    ]


class SeeStore(_Change, frozen=True, kw_only=True):
    """Record whether a broker sees the cluster's store, which means that it finds the cluster's token at its URL."""

    broker_id: bounds.BrokerIdField
    sees: bool


class AnnounceCheckpoint(_Change, frozen=True, kw_only=True):
    """Announce the token of the next checkpoint before it is written, unless that number has a token already.

    Precondition: the last confirmed checkpoint is `expected`.
    """

    expected: CheckpointToken | None
    announced: CheckpointToken


class ConfirmCheckpoint(_Change, frozen=True, kw_only=True):
    """Record that the checkpoint was written and is the store's newest.

    Precondition: it is the announced checkpoint.
    """

    checkpoint: CheckpointToken
    created_ms: TimeField
    is_new_store: bool = False
    """Whether the store was empty or another cluster's before. All brokers must then report again that they see it."""


class EndSweeps(_Change, frozen=True, kw_only=True):
    """Record that no checkpoint has an uploaded topic any more, so that nothing is left for a sweep to delete.

    Precondition: the last confirmed checkpoint is `checkpoint`.
    """

    checkpoint: CheckpointToken


class AdoptPartitions(_Change, frozen=True, kw_only=True):
    """In a take-over, enter a topic's manifests from a checkpoint into the metadata, where they are newer.

    This may happen before the topic or its partitions are created. A partition that exists gets a new leader epoch, so
    that its leader compares its log with the store.
    """

    topic_id: UUID
    partitions: Annotated[
        Mapping[bounds.PartitionIndexField, UploadedPartition], Meta(max_length=bounds.MAX_CHANGES_PER_COMMAND)
    ]
    next_producer_id: bounds.ProducerIdField
    last_crcs: Mapping[bounds.PartitionIndexField, CrcField] | UnsetType = UNSET
    """By partition, the CRC of the last uploaded batch, where it is known. From metadata version 5 on."""
    replaces: tuple[bounds.PartitionIndexField, ...] | UnsetType = UNSET
    """The partitions that take the checkpoint's manifest even if it is not newer. From metadata version 5 on."""
    fork_offsets: Mapping[bounds.PartitionIndexField, bounds.LogIndexField] | UnsetType = UNSET
    """By partition, the first offset whose record the store replaces or newly commits. From metadata version 5 on."""


RemoteChange: TypeAlias = (
    StorePartitions | SeeStore | AnnounceCheckpoint | ConfirmCheckpoint | EndSweeps | AdoptPartitions
)
