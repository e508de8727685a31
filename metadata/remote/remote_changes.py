"""The changes of `RemoteState`. Each is a request and its command at once, since the controller has nothing to choose.

A change whose precondition fails has no effect. Its sender reads the outcome in the image, so it may repeat it.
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
    StoredPartition,
    TimeField,
)


class NewManifest(Struct, frozen=True, kw_only=True, array_like=True, tag=0, forbid_unknown_fields=True):
    """A partition's next manifest, whose files are written; None if no record is left in the store.

    Preconditions: the partition has this leader epoch, and its last manifest has `expected_number` (R2, R3).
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
    """It replaces the copy of a compacted log, so its start may be lower."""


class NewManifestWithCrc(NewManifest, frozen=True, kw_only=True, tag=2):
    """From metadata version 5 on, if the manifest knows the CRC of its last batch."""

    last_crc: CrcField


class NewStart(Struct, frozen=True, kw_only=True, array_like=True, tag=1, forbid_unknown_fields=True):
    """Raise a partition's start, or the start of its replicas' logs. Precondition: it has this leader epoch.

    The local start moves at most to the store's end, and only if the brokers of all replicas see the store (R1).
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
    """The changes of one leader; each is applied or left out separately."""

    changes: Annotated[
        tuple[NewManifest | NewManifestWithCrc | NewStart, ...], Meta(max_length=bounds.MAX_CHANGES_PER_COMMAND)
    ]


class SeeStore(_Change, frozen=True, kw_only=True):
    """Whether a broker finds its cluster's token in the store at its URL."""

    broker_id: bounds.BrokerIdField
    sees: bool


class AnnounceCheckpoint(_Change, frozen=True, kw_only=True):
    """Announce a token, unless its number has one. Precondition: the last checkpoint is `expected`."""

    expected: CheckpointToken | None
    announced: CheckpointToken


class ConfirmCheckpoint(_Change, frozen=True, kw_only=True):
    """The checkpoint is the store's newest. Precondition: it is the announced one."""

    checkpoint: CheckpointToken
    created_ms: TimeField
    is_new_store: bool = False
    """The store was empty or another cluster's, so it is not known which brokers see it."""


class EndSweeps(_Change, frozen=True, kw_only=True):
    """No checkpoint has a stored topic any more. Precondition: the last one is `checkpoint`."""

    checkpoint: CheckpointToken


class AdoptPartitions(_Change, frozen=True, kw_only=True):
    """Take the manifests of a checkpoint where they are newer, before the topic or the partitions are created.

    A partition that exists gets a new leader epoch, so that its leader compares its log with the store.
    """

    topic_id: UUID
    partitions: Annotated[
        Mapping[bounds.PartitionIndexField, StoredPartition], Meta(max_length=bounds.MAX_CHANGES_PER_COMMAND)
    ]
    next_producer_id: bounds.ProducerIdField
    last_crcs: Mapping[bounds.PartitionIndexField, CrcField] | UnsetType = UNSET
    """Of the last batches of `partitions`, where they are known."""
    replaces: tuple[bounds.PartitionIndexField, ...] | UnsetType = UNSET
    """The partitions that take their manifest even if it is not newer."""
    fork_offsets: Mapping[bounds.PartitionIndexField, bounds.LogIndexField] | UnsetType = UNSET
    """From where on a log does not have the store's records. These three fields are from metadata version 5 on."""


RemoteChange: TypeAlias = (
    StorePartitions | SeeStore | AnnounceCheckpoint | ConfirmCheckpoint | EndSweeps | AdoptPartitions
)
