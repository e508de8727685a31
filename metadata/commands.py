"""The commands of the metadata log.

The active controller makes every choice before it proposes, so a command holds results only. A node that applies one
checks its preconditions against the committed image, then changes the image or refuses, with the same result on every
node. So a late command of a deposed controller is refused, and a retry with the same command id gets the first answer.

Unlike requests, commands with unknown fields are refused: a node that skipped one would diverge from its peers.
"""

from typing import Annotated, ClassVar, Literal, TypeAlias
from uuid import UUID

from msgspec import UNSET, Meta, Struct, UnsetType

from metadata import bounds, features
from metadata.access.access_state import AccessControl, SecretField
from metadata.access.acls import Acl
from metadata.access.client_quotas import QuotaChanges, QuotaEntity
from metadata.access.credentials import CredentialChanges, RuleDeletion, UserField
from metadata.access.lockout import Requester
from metadata.answers import PartitionRefusal
from metadata.image import (
    FIRST_METADATA_VERSION,
    BrokerIds,
    BrokerMark,
    CommandId,
    Configs,
    Crash,
    DirectoryIds,
    Endpoint,
    Listeners,
    MoveCause,
    SyncedEnds,
)
from metadata.integers import MAX_INT32
from metadata.remote.remote_changes import RemoteChange

JoiningEpochs = Annotated[
    tuple[tuple[bounds.BrokerIdField, bounds.EpochField], ...], Meta(max_length=bounds.MAX_REPLICAS)
]


class _Command(Struct, frozen=True, kw_only=True, tag=True, tag_field="command", forbid_unknown_fields=True):
    """Base of the commands: the field `command` holds the class name."""

    METADATA_VERSION: ClassVar[int] = FIRST_METADATA_VERSION
    """The lowest metadata version that allows the command. At a lower version, some node might not know the command."""


class RegisterBroker(_Command, frozen=True, kw_only=True):
    """Register one process (incarnation) of a broker. It starts fenced, and this entry's index is its broker epoch.

    Precondition: the broker is registered under `expected_broker_epoch`, or not at all if that is -1. If this
    incarnation is registered already, nothing changes.
    """

    broker_id: bounds.BrokerIdField
    expected_broker_epoch: bounds.EpochField
    incarnation_id: UUID
    directory_ids: DirectoryIds
    http: Endpoint
    peer: Endpoint
    listeners: Listeners
    replication_listener: bounds.ListenerNameField | None
    rack: bounds.RackField | None
    clean_shutdown: bool
    metadata_version_max: bounds.VersionField
    crash: Crash | UnsetType = UNSET
    """From metadata version 7 on."""


class UnregisterBroker(_Command, frozen=True, kw_only=True):
    """Remove a broker. Precondition: it has this epoch, is fenced, and is a replica of no partition."""

    broker_id: bounds.BrokerIdField
    broker_epoch: bounds.EpochField


class FenceBroker(_Command, frozen=True, kw_only=True):
    """Take a silent or stopping broker out of service. Precondition: it has this epoch."""

    broker_id: bounds.BrokerIdField
    broker_epoch: bounds.EpochField
    is_early: bool | UnsetType = UNSET
    """Whether the broker is fenced because it seems dead, before its session has ended. From metadata version 5 on."""


class UnfenceBroker(_Command, frozen=True, kw_only=True):
    """Take a broker into service. Precondition: it has this epoch, and no partition lists it as in sync (S10)."""

    broker_id: bounds.BrokerIdField
    broker_epoch: bounds.EpochField


class BeginControlledShutdown(_Command, frozen=True, kw_only=True):
    """Mark a broker as stopping, so that elections move its leaderships away. Precondition: it has this epoch."""

    broker_id: bounds.BrokerIdField
    broker_epoch: bounds.EpochField


class PartitionAssignment(Struct, frozen=True, kw_only=True, array_like=True, gc=False, forbid_unknown_fields=True):
    """The replicas and first leader of a new partition. Its log is empty, so all replicas in service start in sync."""

    replicas: Annotated[BrokerIds, Meta(min_length=1)]
    leader: bounds.OptionalBrokerIdField
    leader_broker_epoch: bounds.EpochField


Assignments = Annotated[tuple[PartitionAssignment, ...], Meta(min_length=1, max_length=bounds.MAX_PARTITIONS_PER_TOPIC)]


class CreateTopic(_Command, frozen=True, kw_only=True):
    """Create a topic. Precondition: its name, metric name and id are free, and all replicas are registered brokers."""

    topic_id: UUID
    name: bounds.TopicNameField
    assignments: Assignments
    configs: Configs
    grows: bool | UnsetType = UNSET
    """Whether the topic gets more replicas as the cluster grows. From metadata version 4 on."""
    wanted_racks: bounds.CountField | UnsetType = UNSET
    """The entry of each new partition in `Topic.wanted_racks`. From metadata version 7 on."""


class DeleteTopic(_Command, frozen=True, kw_only=True):
    """Delete a topic. Precondition: it exists."""

    topic_id: UUID


class AlterTopicConfigs(_Command, frozen=True, kw_only=True):
    """Set and delete single configs of a topic. Precondition: the topic exists.

    `min_in_sync_replicas` is the new minimum in force, or None if the minimum does not change. A partition that has
    enough in-sync replicas for the new minimum loses its eligible leader replicas, because its high watermark will
    advance without them (S3).
    """

    topic_id: UUID
    set_configs: Configs
    deleted_configs: Annotated[tuple[bounds.ConfigNameField, ...], Meta(max_length=bounds.MAX_CONFIGS)]
    min_in_sync_replicas: Annotated[int, Meta(ge=1, le=MAX_INT32)] | None


class CreatePartitions(_Command, frozen=True, kw_only=True):
    """Add partitions. Precondition: the topic exists and has `expected_partitions_count` partitions."""

    topic_id: UUID
    expected_partitions_count: bounds.CountField
    assignments: Assignments
    wanted_racks: bounds.CountField | UnsetType = UNSET
    """As in `CreateTopic`."""


class Placement(Struct, frozen=True, kw_only=True, array_like=True, gc=False, forbid_unknown_fields=True):
    """The replicas of a partition, and its reassignment if one is in progress (see `image.Partition`)."""

    replicas: Annotated[BrokerIds, Meta(min_length=1)]
    adding_replicas: BrokerIds = ()
    removing_replicas: BrokerIds = ()
    original_replicas: BrokerIds = ()


class PartitionChange(Struct, frozen=True, kw_only=True, array_like=True, gc=False, forbid_unknown_fields=True):
    """The next state of one partition, valid only for the state that it was computed from (compare-and-set, S9).

    Preconditions:

    - The partition has the expected epochs.
    - The leader, if any, is in service under `leader_broker_epoch`. It was in sync or eligible, unless the election is
      `unclean`.
    - A broker that joins the in-sync replicas is in service under its epoch in `joining_broker_epochs` (KIP-903).

    Every change raises the partition epoch. The leader epoch rises if the leader or its broker epoch changes, a replica
    is removed, or `ends_leader_epoch` is set (S4). Without a `placement` the replicas stay the same.

    `ends_leader_epoch` is set when a running broker has lost a replica's data. That broker's earlier fetches may arrive
    after this change, and must not advance the high watermark (S3, S8). They carry the old leader epoch, so the leader
    refuses them (S7). It is also set when a leader recalls the consumers of a follower (S31).
    """

    topic_id: UUID
    partition: bounds.PartitionIndexField
    expected_partition_epoch: bounds.EpochField
    expected_leader_epoch: bounds.EpochField
    leader: bounds.OptionalBrokerIdField
    leader_broker_epoch: bounds.EpochField
    in_sync_replicas: BrokerIds
    eligible_leader_replicas: BrokerIds
    last_known_leader: bounds.OptionalBrokerIdField
    joining_broker_epochs: JoiningEpochs = ()
    unclean: bool = False
    placement: Placement | None = None
    ends_leader_epoch: bool = False


class ChangePartitions(_Command, frozen=True, kw_only=True):
    """Change the leaders, in-sync replicas and placements of partitions. Each change is applied or refused separately.

    `refused` has the refusals that the controller has made itself, so that the answer includes them. If a throttle is
    given and any partition changes, it becomes the cluster's throttle.

    `automatic` gives the cause if the cluster itself starts or cancels these moves (from metadata version 4 on).
    `is_cut` marks a log loss: the logs of these partitions have become shorter (G4, from metadata version 5 on).
    """

    cause: Annotated[str, Meta(max_length=128)]
    changes: Annotated[tuple[PartitionChange, ...], Meta(min_length=1, max_length=bounds.MAX_CHANGES_PER_COMMAND)]
    refused: Annotated[tuple[PartitionRefusal, ...], Meta(max_length=bounds.MAX_CHANGES_PER_COMMAND)] = ()
    replication_throttle_bytes_per_s: bounds.BytesPerSecondField | None = None
    automatic: MoveCause | UnsetType = UNSET
    is_cut: bool | UnsetType = UNSET
    election: Literal["compared", "returned"] | UnsetType = UNSET
    """Whether each new leader has the best of several logs (S29), or reaches its offline end (S30). From version 7."""
    offline_ends: SyncedEnds | UnsetType = UNSET
    """The entries that these changes add to `Topic.offline_ends`. From metadata version 7 on."""
    loss_cause: Literal["hole", "damage"] | UnsetType = UNSET
    """With `is_cut`, the cause of the loss if it is not a shorter log. From metadata version 12 on."""


class MarkBroker(_Command, frozen=True, kw_only=True):
    """Set a broker's `BrokerMark`, or remove it with None.

    Nothing changes if `expected` is given and is not the mark.
    """

    METADATA_VERSION: ClassVar[int] = features.AUTOMATIC_REPAIR
    broker_id: bounds.BrokerIdField
    mark: BrokerMark | None
    expected: BrokerMark | None = None


class EndGrowth(_Command, frozen=True, kw_only=True):
    """End the growth of a topic that grows with the cluster. Precondition: every partition has three replicas.

    `minimum`, if given, becomes the topic's `min.insync.replicas`, unless the topic has a value of its own.
    """

    METADATA_VERSION: ClassVar[int] = features.AUTOMATIC_REPAIR
    topic_id: UUID
    minimum: Annotated[int, Meta(ge=1, le=MAX_INT32)] | None


class ForgetLosses(_Command, frozen=True, kw_only=True):
    """Remove every `LossNotice` up to the log index `last_index` from the image, so that health stops reporting it.

    A loss stays if a later event of the same cause has renewed it.
    """

    METADATA_VERSION: ClassVar[int] = features.LOG_LOSSES
    last_index: bounds.LogIndexField


class AllocateProducerIds(_Command, frozen=True, kw_only=True):
    """Give a broker the next block of producer ids (KIP-730). Precondition: it has this epoch."""

    broker_id: bounds.BrokerIdField
    broker_epoch: bounds.EpochField


class SetReplicationThrottle(_Command, frozen=True, kw_only=True):
    """Limit how fast a broker fetches for replicas that are being added to it; None removes the limit."""

    bytes_per_s: bounds.BytesPerSecondField | None


class AlterBrokerConfigs(_Command, frozen=True, kw_only=True):
    """Set and delete dynamic settings of one broker, or of all brokers if `broker_id` is -1.

    Precondition: the broker is registered and ends up with at most `MAX_CONFIGS` settings.

    `min_in_sync_replicas` is given if the default of `min.insync.replicas` changes (from metadata version 4 on). It
    acts as in `AlterTopicConfigs`, on all topics without a minimum of their own.
    """

    broker_id: bounds.OptionalBrokerIdField
    set_configs: Configs
    deleted_configs: Annotated[tuple[bounds.ConfigNameField, ...], Meta(max_length=bounds.MAX_CONFIGS)]
    min_in_sync_replicas: Annotated[int, Meta(ge=1, le=MAX_INT32)] | UnsetType = UNSET


class StatedDefaults(Struct, frozen=True, kw_only=True, array_like=True, forbid_unknown_fields=True):
    """The names and values that one process of a broker has stated from its file (`metadata.file_defaults`)."""

    broker_id: bounds.BrokerIdField
    broker_epoch: bounds.EpochField
    values: Annotated[
        tuple[tuple[bounds.ConfigNameField, bounds.ConfigValueField], ...], Meta(max_length=bounds.MAX_CONFIGS)
    ]


class StoreFileDefaults(_Command, frozen=True, kw_only=True):
    """Replace what these brokers have stated from their files. Precondition: each broker has the given epoch.

    If the default of `min.insync.replicas` changes, that acts as in `AlterBrokerConfigs` (S3).
    """

    METADATA_VERSION: ClassVar[int] = features.CAUTIOUS_DEFAULTS
    files: Annotated[tuple[StatedDefaults, ...], Meta(min_length=1, max_length=bounds.MAX_CHANGES_PER_COMMAND)]


class AlterGroupConfigs(_Command, frozen=True, kw_only=True):
    """Set and delete settings of a group. Precondition: no more than `GROUPS_MAX` groups have settings afterwards."""

    METADATA_VERSION: ClassVar[int] = features.GROUP_TYPES
    group_id: bounds.GroupIdField
    set_configs: Configs
    deleted_configs: Annotated[tuple[bounds.ConfigNameField, ...], Meta(max_length=bounds.MAX_CONFIGS)]


class SetMetadataVersion(_Command, frozen=True, kw_only=True):
    """Raise the cluster's metadata version to `version`.

    Preconditions: the cluster is at `expected_version`, and all brokers support `version`.

    `secret` becomes the cluster's secret (`AccessState`), unless the cluster has one. It is left out for version 1,
    whose nodes refuse a command with this field. `first_voters_count` and `session_timeout_ms` (see `Image`) are given
    only for a new cluster, and `session_timeout_ms` only from version 5 on.
    """

    METADATA_VERSION: ClassVar[int] = 0
    expected_version: bounds.VersionField
    version: bounds.VersionField
    secret: SecretField | UnsetType = UNSET
    first_voters_count: bounds.CountField | UnsetType = UNSET
    session_timeout_ms: bounds.MillisecondsField | UnsetType = UNSET

    def __repr__(self) -> str:
        """Describe the command without its secret."""
        return f"SetMetadataVersion(expected_version={self.expected_version}, version={self.version})"


class ChangeRemote(_Command, frozen=True, kw_only=True):
    """Change the image's state of tiered storage (`RemoteState`)."""

    METADATA_VERSION: ClassVar[int] = features.TIERED_STORAGE
    change: RemoteChange


class AlterUser(_Command, frozen=True, kw_only=True):
    """Set or delete a user's credentials. A user who is left without any credential is deleted.

    With `replaces`, the credentials that the command does not name are deleted.

    Preconditions: the user exists if `exists` is True, and does not exist if it is False. A credential that the command
    deletes by name exists. The `requester` is not locked out.
    """

    METADATA_VERSION: ClassVar[int] = features.ACCESS_CONTROL
    name: UserField
    credentials: CredentialChanges
    exists: bool | None = None
    replaces: bool = True
    time_ms: bounds.WallTimeField | UnsetType = UNSET
    """The time of the request. With it, a credential that is replaced ends the user's others (`user_changes.py`)."""
    deletes_rules: RuleDeletion | UnsetType = UNSET
    requester: Requester | UnsetType = UNSET
    """The fields from `time_ms` to here are left out before metadata version 15."""


class AlterAcls(_Command, frozen=True, kw_only=True):
    """Add and remove ACLs. It is no error to add an ACL that exists, or to remove an ACL that does not."""

    METADATA_VERSION: ClassVar[int] = features.ACCESS_CONTROL
    added: Annotated[tuple[Acl, ...], Meta(max_length=bounds.MAX_ACLS_PER_COMMAND)] = ()
    removed: Annotated[tuple[Acl, ...], Meta(max_length=bounds.MAX_ACLS_PER_COMMAND)] = ()
    requester: Requester | UnsetType = UNSET
    """Precondition: this client is not locked out. The field is left out before metadata version 15."""


class AlterClientQuotas(_Command, frozen=True, kw_only=True):
    """Set or remove single limits of some quota entities. An entity that is left without any limit is removed."""

    METADATA_VERSION: ClassVar[int] = features.ACCESS_CONTROL
    quotas: Annotated[tuple[tuple[QuotaEntity, QuotaChanges], ...], Meta(max_length=bounds.MAX_ACLS_PER_COMMAND)]


class SetAccessControl(_Command, frozen=True, kw_only=True):
    """Set whether nodes enforce the ACLs, only log what they would refuse, or ignore the ACLs."""

    METADATA_VERSION: ClassVar[int] = features.ACCESS_CONTROL
    control: AccessControl


class SetTransactionVersion(_Command, frozen=True, kw_only=True):
    """Raise or lower the feature `transaction.version`."""

    METADATA_VERSION: ClassVar[int] = features.TRANSACTIONS
    version: bounds.VersionField


class BeginTimeline(_Command, frozen=True, kw_only=True):
    """Begin a new timeline (see `image.Timeline`). It is the first command of each new controller."""

    METADATA_VERSION: ClassVar[int] = features.TIMELINES
    timeline_id: UUID


class RecoveredTopic(Struct, frozen=True, kw_only=True, array_like=True, forbid_unknown_fields=True):
    """For each partition of a topic, the replicas and the eligible leader replicas that a recovery gives it."""

    topic_id: UUID
    partitions: Annotated[tuple[tuple[BrokerIds, BrokerIds], ...], Meta(max_length=bounds.MAX_PARTITIONS_PER_TOPIC)]


class Recover(_Command, frozen=True, kw_only=True):
    """One of the commands that together carry out `kraft quorum recover` (see `recovery_plan.py`).

    Each of them ends the registrations of all brokers, which may register again only after the command with `is_last`.
    `brokers` are added or updated. The partitions of `topics` lose their leaders, and their epochs rise by
    `epoch_step`.

    Every metadata version allows this command, because it is proposed only if all running nodes know it, and a snapshot
    then replaces it in the log.
    """

    brokers: Annotated[tuple[RegisterBroker, ...], Meta(max_length=bounds.MAX_CHANGES_PER_COMMAND)] = ()
    topics: Annotated[tuple[RecoveredTopic, ...], Meta(max_length=bounds.MAX_PARTITIONS_PER_TOPIC)] = ()
    epoch_step: bounds.CountField = 0
    next_producer_id: bounds.ProducerIdField = 0
    is_last: bool = False


Command: TypeAlias = (
    RegisterBroker
    | UnregisterBroker
    | FenceBroker
    | UnfenceBroker
    | BeginControlledShutdown
    | CreateTopic
    | DeleteTopic
    | AlterTopicConfigs
    | CreatePartitions
    | ChangePartitions
    | AllocateProducerIds
    | SetReplicationThrottle
    | AlterBrokerConfigs
    | StoreFileDefaults
    | AlterGroupConfigs
    | SetMetadataVersion
    | ChangeRemote
    | AlterUser
    | AlterAcls
    | AlterClientQuotas
    | SetAccessControl
    | SetTransactionVersion
    | BeginTimeline
    | MarkBroker
    | EndGrowth
    | ForgetLosses
    | Recover
)


class Proposal(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """One entry of the metadata log: a command, and the id by which a repetition of it is recognised.

    The controller's own proposals have no id, because their preconditions make a repetition harmless.
    """

    command: Command
    command_id: CommandId | None = None
