"""A checkpoint, `checkpoints/NUMBER`: all that a restore needs besides the records, and where those are.

It is written last and only if its number is free, so a store is what its checkpoints say, whenever a writer was
killed. It has the users' SCRAM verifiers, but never the cluster's secret or an internal topic.
"""

from collections.abc import Mapping
from enum import StrEnum
from typing import Final
from uuid import UUID

from msgspec import Raw, Struct, msgpack

from archive.frames import damaged_file, decode_frame, encode_frame
from archive.group_offsets import GroupOffset
from archive.names import FileName
from archive.store import Store
from metadata.access.access_state import AccessControl
from metadata.access.acls import Acl
from metadata.access.client_quotas import QuotaEntity, QuotaValues
from metadata.access.credentials import Credentials
from wire.record_batch import Buffer

CHECKPOINTS_PREFIX: Final = "checkpoints/"
_KIND: Final = b"KRcp"


class PartitionCopy(Struct, frozen=True, kw_only=True, array_like=True, gc=False):
    """The records [start_offset, end_offset) of a manifest, which may begin earlier; no manifest if there are none."""

    manifest: FileName | None = None
    start_offset: int = 0
    end_offset: int = 0
    last_leader_epoch: int = -1
    size_bytes: int = 0
    last_crc: int = -1
    """Of the last batch, or -1 if it is not known. The copy goes on only from a log that still has that batch."""
    leader_epoch: int = 0
    """The partition's at that time; after a take-over, clients that still run must find a higher one."""


class GapCause(StrEnum):
    UNANSWERED = "unanswered"
    TRANSACTION = "transaction"
    """It stayed open, and no record after its first one can be copied before it ends (R2)."""
    RESTORING = "restoring"
    """The cluster itself had only a part of the topic, because a restore was not finished."""
    NOT_COPIED = "not copied"
    """The topic has `remote.log.copy.disable`."""
    LOST = "lost"
    """The store has lost a file of the copy, or a part of one."""


class Gap(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """Why a checkpoint has only a part of a partition."""

    partition: int
    cause: str
    """A `GapCause`, or a cause that a later release has added."""
    end_offset: int = -1
    """Where a complete copy would end; -1 if that is not known."""
    producer_id: int = -1
    transactional_id: str | None = None
    """These two name the open transaction, as far as it is known."""


class TopicCopy(Struct, frozen=True, kw_only=True):
    topic_id: UUID
    name: str
    replication_factor: int
    configs: Mapping[str, str]
    """The settings of the topic itself."""
    retention: Mapping[str, str]
    """The effective values of `RETENTION_KEYS`, so that other defaults delete no record after a restore."""
    partitions: tuple[PartitionCopy, ...]
    has_records: bool = True
    """False for a topic whose records are not copied to this store: it returns empty."""
    stale_partitions: tuple[int, ...] = ()
    """Those that the checkpoint has only in part. `archive.completeness` writes and reads this field and the next."""
    gaps: tuple[Gap, ...] = ()
    mirror_source: str = ""
    """That setting, which a restore does not bring back: the topic was being restored, or followed another cluster."""


RETENTION_KEYS: Final = ("cleanup.policy", "retention.ms", "retention.bytes", "delete.retention.ms")


def is_adoptable(topic: TopicCopy) -> bool:
    """Whether a take-over leaves the topic's records in the store. A compacted one must be whole on the disks."""
    return topic.has_records and "compact" not in topic.retention.get("cleanup.policy", "")


class AccessCopy(Struct, frozen=True, kw_only=True):
    control: AccessControl | None = None
    """The effective mode; None if it is not known."""
    users: Mapping[str, Credentials] = {}
    acls: tuple[Acl, ...] = ()
    quotas: tuple[tuple[QuotaEntity, QuotaValues], ...] = ()


class Checkpoint(Struct, frozen=True, kw_only=True):
    number: int
    """Counts the store's checkpoints, from 1."""
    created_ms: int
    cluster_id: str
    quorum_id: UUID | None = None
    token: UUID | None = None
    """In a cluster's own store, what its quorum announced for this checkpoint; None in a backup."""
    topics: tuple[TopicCopy, ...] = ()
    groups: Mapping[str, tuple[GroupOffset, ...]] = {}
    """The committed offsets by group id. They are read before the records, so no group is ahead of them (R5)."""
    has_earlier_groups: bool = False
    """Whether `groups` come from an earlier checkpoint, because records are lacking or a coordinator did not answer."""
    withheld_groups: Mapping[str, tuple[GroupOffset, ...]] = {}
    """The offsets as they were read, if records are lacking. Only the next checkpoint may use them."""
    pattern: str | None = None
    """In a backup of some topics, the expression that has selected them; release 0.2.0 did not record it."""
    settings: Mapping[str, str] = {}
    """The dynamic settings of all brokers."""
    access: AccessCopy | None = None
    """None in a backup of some topics."""
    next_producer_id: int = 0
    former_cluster_ids: tuple[str, ...] = ()
    """In a cluster's own store, the last clusters from which it was taken over."""
    is_take_over: bool = False
    """It is an earlier checkpoint with a new owner's token, and that owner has not written one of its own yet."""
    sections: Mapping[str, Raw] = {}
    """Further state by name, each in MessagePack. A restore names the sections that it does not know."""


SCHEMAS: Final = "schemas"
"""The section with a `schemas.copies.RegistryCopy`; there is none if the registry is empty."""
GROUP_SETTINGS: Final = "group settings"
"""The section with the settings of groups, by group id."""


def group_settings_of(checkpoint: Checkpoint) -> dict[str, dict[str, str]]:
    section = checkpoint.sections.get(GROUP_SETTINGS)
    return {} if section is None else msgpack.decode(section, type=dict[str, dict[str, str]])


class CheckpointHead(Struct, frozen=True, kw_only=True):
    """The fields of a `Checkpoint` that say whose it is."""

    number: int
    created_ms: int
    cluster_id: str
    token: UUID | None = None
    former_cluster_ids: tuple[str, ...] = ()
    is_take_over: bool = False


def checkpoint_key(number: int) -> str:
    return f"{CHECKPOINTS_PREFIX}{number:010}"


def encode_checkpoint(checkpoint: Checkpoint) -> bytes:
    return encode_frame(_KIND, checkpoint)


def decode_checkpoint(data: Buffer, *, place: str) -> Checkpoint:
    """Raises as `decode_frame`."""
    return decode_frame(_KIND, Checkpoint, data, place=place)[0]


async def checkpoint_numbers(store: Store) -> list[int]:
    """The numbers of the store's checkpoints, oldest first."""
    names = [key.removeprefix(CHECKPOINTS_PREFIX) async for key in store.list(CHECKPOINTS_PREFIX)]
    return sorted(int(name) for name in names if len(name) == 10 and name.isascii() and name.isdigit())


async def read_checkpoint(store: Store, number: int) -> Checkpoint:
    key = checkpoint_key(number)
    place = f"{key} in {store.url}"
    checkpoint = decode_checkpoint(await store.read(key), place=place)
    if checkpoint.number != number:
        raise damaged_file(place, f"it is checkpoint {checkpoint.number}")
    return checkpoint


async def read_checkpoint_head(store: Store, number: int) -> CheckpointHead:
    key = checkpoint_key(number)
    return decode_frame(_KIND, CheckpointHead, await store.read(key), place=f"{key} in {store.url}")[0]


async def create_checkpoint(store: Store, checkpoint: Checkpoint) -> bool:
    """Write a checkpoint; False if another writer has taken its number."""
    return await store.create(checkpoint_key(checkpoint.number), encode_checkpoint(checkpoint))
