"""The format of a checkpoint: the file `checkpoints/NUMBER`, from which a restore begins.

A checkpoint has everything that a restore needs besides the records, and names the manifests that list the records. It
has the users' SCRAM verifiers, but never the cluster's secret or an internal topic.

A writer creates the checkpoint after all other files, and only if its number is still free. So the checkpoints describe
the store correctly, at whatever moment a writer was killed.
"""

from collections.abc import Mapping
from enum import StrEnum
from typing import Annotated, Final
from uuid import UUID

from msgspec import UNSET, Meta, Raw, Struct, UnsetType, msgpack
from msgspec.structs import replace

from archive.frames import SCHEDULE_FILES_VERSION, damaged_file, decode_frame, encode_frame
from archive.group_offsets import GroupOffset
from archive.names import FileName
from archive.schedules import SchedulePage
from archive.store import Store
from metadata.access.access_state import AccessControl
from metadata.access.acls import Acl
from metadata.access.client_quotas import QuotaEntity, QuotaValues
from metadata.access.credentials import Credentials
from metadata.image import Timeline
from wire.record_batch import Buffer

CHECKPOINTS_PREFIX: Final = "checkpoints/"
_KIND: Final = b"KRcp"


class PartitionCopy(Struct, frozen=True, kw_only=True, array_like=True, gc=False):
    """The records [start_offset, end_offset) that a checkpoint has of one partition.

    `manifest` lists their objects, and may begin before `start_offset`. It is None if there are no records.
    """

    manifest: FileName | None = None
    start_offset: int = 0
    end_offset: int = 0
    last_leader_epoch: int = -1
    size_bytes: int = 0
    last_crc: int = -1
    """The CRC of the last batch, or -1 if unknown. Only a log that still has that batch may continue the copy."""
    leader_epoch: int = 0
    """The partition's leader epoch at the time of the checkpoint.

    A take-over goes on with a higher epoch, because clients that still run ignore leaders of lower epochs.
    """


class GapCause(StrEnum):
    """The reasons why a checkpoint can lack records of a partition."""

    UNANSWERED = "unanswered"
    TRANSACTION = "transaction"
    """A transaction stayed open. No record from its first record on can be copied until it ends (R2)."""
    RESTORING = "restoring"
    """The cluster itself had only a part of the topic, because a restore was not finished."""
    NOT_COPIED = "not copied"
    """The topic's records are not uploaded, because it has `remote.log.copy.disable`."""
    LOST = "lost"
    """A file of the partition's copy is missing in the store, or is truncated."""
    DAMAGED = "damaged"
    """The copy lacks only the offsets in `CheckpointGap.damaged`."""


class CheckpointGap(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """Why a checkpoint has only a part of a partition."""

    partition: int
    cause: str
    """A `GapCause`, or a cause that a later release has added."""
    end_offset: int = -1
    """The offset at which a complete copy would end, or -1 if that is not known."""
    producer_id: int = -1
    transactional_id: str | None = None
    """The transactional id of the open transaction, if known. `producer_id` is that transaction's producer, or -1."""
    damaged: tuple[tuple[int, int], ...] = ()
    """The copy's `Manifest.damaged`."""


class TopicCopy(Struct, frozen=True, kw_only=True):
    topic_id: UUID
    name: str
    replication_factor: int
    configs: Mapping[str, str]
    """The settings that were set on the topic itself, without the brokers' defaults."""
    retention: Mapping[str, str]
    """The values of `RETENTION_KEYS` that were in force, even if they came from the brokers' defaults.

    They are stored so that a restore into a cluster with other defaults deletes no record. From metadata version 10
    on, a compacted topic also has `max.compaction.lag.ms` here if the brokers have a default for it (E1).
    """
    partitions: tuple[PartitionCopy, ...]
    has_records: bool = True
    """False if the topic's records are not copied to this store. A restore then creates the topic empty."""
    stale_partitions: tuple[int, ...] = ()
    """The partitions that the checkpoint has only in part. `archive.completeness` maintains this field and `gaps`."""
    gaps: tuple[CheckpointGap, ...] = ()
    mirror_source: str = ""
    """The topic's setting `mirror.source`, which a restore does not bring back.

    It is not empty if the topic was being restored, or was a mirror of another cluster's topic.
    """
    verified_ms: int | UnsetType = UNSET
    """The time up to which backups have verified the objects that were due (`archive.object_checks`).

    Nodes never set it, and releases before 0.11.0 ignore it.
    """


RETENTION_KEYS: Final = ("cleanup.policy", "retention.ms", "retention.bytes", "delete.retention.ms")


def is_adoptable(topic: TopicCopy) -> bool:
    """Return whether a take-over can leave the topic's records in the store instead of copying them to the disks.

    It can't do so for a compacted topic, whose whole log must be on the disks.
    """
    return topic.has_records and "compact" not in topic.retention.get("cleanup.policy", "")


class AccessCopy(Struct, frozen=True, kw_only=True):
    control: AccessControl | None = None
    """The mode of access control that was in force, or None if it is not known."""
    users: Mapping[str, Credentials] = {}
    acls: tuple[Acl, ...] = ()
    quotas: tuple[tuple[QuotaEntity, QuotaValues], ...] = ()


class History(Struct, frozen=True, kw_only=True):
    """The cluster's formation, and the way by which its metadata has reached a checkpoint (`archive.histories`)."""

    formation_id: UUID | None
    timelines: Annotated[tuple[Timeline, ...], Meta(min_length=1)]
    index: int
    """The index of the last entry of the metadata log, which belongs to the last of `timelines`."""


class Checkpoint(Struct, frozen=True, kw_only=True):
    number: int
    """The checkpoint's number in its store. The first checkpoint has number 1."""
    created_ms: int
    cluster_id: str
    quorum_id: UUID | None = None
    history: History | None = None
    """None if the node or the command was of a release before 0.4.0."""
    metadata_version: int = 0
    """The cluster's metadata version, or 0 if the node or the command was of a release before 0.5.0."""
    writer_version: int = 0
    """The latest metadata version that the checkpoint's writer knew, or 0 before release 0.5.0.

    A writer silently drops the state that it does not know, so this number says what the checkpoint can have.
    """
    abandoned_numbers: tuple[int, ...] = ()
    """The earlier checkpoints that have records which the cluster has lost, although its metadata continues theirs.

    That happens after an unclean election, or when a snapshot of a running node's disk is put back.
    """
    token: UUID | None = None
    """The random id that the quorum announced for this checkpoint, by which a cluster knows its own store.

    It is None in a backup.
    """
    topics: tuple[TopicCopy, ...] = ()
    groups: Mapping[str, tuple[GroupOffset, ...]] = {}
    """The committed offsets by group id. They are read before the records, so no group is ahead of them (R5)."""
    has_earlier_groups: bool = False
    """Whether `groups` come from an earlier checkpoint, because records are lacking or a coordinator did not answer."""
    withheld_groups: Mapping[str, tuple[GroupOffset, ...]] = {}
    """The groups' offsets as they were read, if `groups` was held back because records are lacking.

    A restore must not use them. The next checkpoint may, once it has the records that this checkpoint lacks.
    """
    earlier_schedules_reason: str = ""
    """Why the schedules only repeat those of an earlier checkpoint, or "" if they are up to date."""
    pattern: str | None = None
    """The expression that selected the topics, if only some were backed up. Release 0.2.0 did not record it."""
    settings: Mapping[str, str] = {}
    """The dynamic settings of all brokers."""
    access: AccessCopy | None = None
    """The users, ACLs and quotas, or None if only some topics were backed up."""
    next_producer_id: int = 0
    former_cluster_ids: tuple[str, ...] = ()
    """The ids of the last clusters that owned this store before a take-over. Backups have none."""
    is_take_over: bool = False
    """Whether a take-over wrote this checkpoint, as a copy of an earlier checkpoint with the new owner's token."""
    sections: Mapping[str, Raw] = {}
    """Further state by name, each part in MessagePack. A restore reports the sections that it does not know."""


SCHEMAS: Final = "schemas"
"""The name of the section with a `schemas.copies.RegistryCopy`. The section is missing if the registry is empty."""
GROUP_SETTINGS: Final = "group settings"
"""The name of the section that has the settings of groups, by group id."""
SCHEDULES: Final = "schedules"
"""The name of the section with a list of `SchedulePage`. The section is missing if no schedule is pending."""
SCHEDULE_FILES: Final = "schedule files"
"""The name of the section with a list of `ScheduleFile`, which a cluster's own store has in place of `SCHEDULES`."""


def schedule_pages_of(checkpoint: Checkpoint) -> list[SchedulePage]:
    """Return the pending schedules of the checkpoint's topics, without those in files (`archive.schedule_files`)."""
    if (section := checkpoint.sections.get(SCHEDULES)) is None:
        return []
    topic_ids = {topic.topic_id for topic in checkpoint.topics}
    return [page for page in msgpack.decode(section, type=list[SchedulePage]) if page.topic_id in topic_ids]


def with_schedule_pages(checkpoint: Checkpoint, pages: list[SchedulePage]) -> Checkpoint:
    sections = {
        name: section for name, section in checkpoint.sections.items() if name not in (SCHEDULES, SCHEDULE_FILES)
    }
    return replace(checkpoint, sections=sections | ({SCHEDULES: Raw(msgpack.encode(pages))} if pages else {}))


def group_settings_of(checkpoint: Checkpoint) -> dict[str, dict[str, str]]:
    section = checkpoint.sections.get(GROUP_SETTINGS)
    return {} if section is None else msgpack.decode(section, type=dict[str, dict[str, str]])


class CheckpointHead(Struct, frozen=True, kw_only=True):
    """The fields of a `Checkpoint` that are needed to decide which cluster owns the store."""

    number: int
    created_ms: int
    cluster_id: str
    token: UUID | None = None
    former_cluster_ids: tuple[str, ...] = ()
    is_take_over: bool = False


def checkpoint_key(number: int) -> str:
    return f"{CHECKPOINTS_PREFIX}{number:010}"


def encode_checkpoint(checkpoint: Checkpoint) -> bytes:
    version = SCHEDULE_FILES_VERSION if SCHEDULE_FILES in checkpoint.sections else None
    return encode_frame(_KIND, checkpoint, version=version)


def decode_checkpoint(data: Buffer, *, label: str) -> Checkpoint:
    """Return the checkpoint in `data`. Raises DamagedFileError or NewerFormatError, which name the file as `label`."""
    return decode_frame(_KIND, Checkpoint, data, label=label)[0]


async def checkpoint_numbers(store: Store) -> list[int]:
    """The numbers of the store's checkpoints, oldest first."""
    names = [key.removeprefix(CHECKPOINTS_PREFIX) async for key in store.list(CHECKPOINTS_PREFIX)]
    return sorted(int(name) for name in names if len(name) == 10 and name.isascii() and name.isdigit())


async def read_checkpoint(store: Store, number: int) -> Checkpoint:
    key = checkpoint_key(number)
    label = f"{key} in {store.url}"
    checkpoint = decode_checkpoint(await store.read(key), label=label)
    if checkpoint.number != number:
        raise damaged_file(label, f"it is checkpoint {checkpoint.number}")
    return checkpoint


async def read_checkpoint_head(store: Store, number: int) -> CheckpointHead:
    key = checkpoint_key(number)
    return decode_frame(_KIND, CheckpointHead, await store.read(key), label=f"{key} in {store.url}")[0]


async def create_checkpoint(store: Store, checkpoint: Checkpoint) -> bool:
    """Write a checkpoint if its number is free. Return False if another writer has taken that number."""
    return await store.create(checkpoint_key(checkpoint.number), encode_checkpoint(checkpoint))
