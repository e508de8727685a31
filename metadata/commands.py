"""The commands of the metadata log.

The active controller makes every choice before it proposes, so a command holds results only. A node that applies one
checks its preconditions against the committed image, then changes the image or refuses, with the same result on every
node. So a late command of a deposed controller is refused, and a retry with the same command id gets the first answer.

Unlike requests, commands with unknown fields are refused: a node that skipped one would diverge from its peers.
"""

from typing import Annotated, ClassVar, TypeAlias
from uuid import UUID

from msgspec import UNSET, Meta, Struct, UnsetType

from metadata import bounds
from metadata.access.access_state import AccessControl, SecretField
from metadata.access.acls import Acl
from metadata.access.client_quotas import QuotaChanges, QuotaEntity
from metadata.access.credentials import CredentialChanges, UserField
from metadata.answers import PartitionRefusal
from metadata.image import (
    ACCESS_METADATA_VERSION,
    FIRST_METADATA_VERSION,
    OPERATIONS_METADATA_VERSION,
    SAFEGUARDS_METADATA_VERSION,
    TRANSACTIONS_METADATA_VERSION,
    BrokerIds,
    BrokerMark,
    CommandId,
    Configs,
    DirectoryIds,
    Endpoint,
    Listeners,
    MoveCause,
)
from metadata.integers import MAX_INT32
from metadata.remote.remote_changes import RemoteChange

JoiningEpochs = Annotated[
    tuple[tuple[bounds.BrokerIdField, bounds.EpochField], ...], Meta(max_length=bounds.MAX_REPLICAS)
]


class _Command(Struct, frozen=True, kw_only=True, tag=True, tag_field="command", forbid_unknown_fields=True):
    """Base of the commands: the field `command` holds the class name."""

    METADATA_VERSION: ClassVar[int] = FIRST_METADATA_VERSION
    """The lowest metadata version that allows the command: with a lower one some node might not know it."""


class RegisterBroker(_Command, frozen=True, kw_only=True):
    """Register an incarnation of a broker, fenced; the index of this entry becomes its broker epoch.

    Precondition: the broker is registered under `expected_broker_epoch` (-1: not registered). If this incarnation is
    registered already, nothing changes.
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


class UnregisterBroker(_Command, frozen=True, kw_only=True):
    """Remove a broker. Precondition: it has this epoch, is fenced, and is a replica of no partition."""

    broker_id: bounds.BrokerIdField
    broker_epoch: bounds.EpochField


class FenceBroker(_Command, frozen=True, kw_only=True):
    """Take a silent or stopping broker out of service. Precondition: it has this epoch."""

    broker_id: bounds.BrokerIdField
    broker_epoch: bounds.EpochField
    is_early: bool | UnsetType = UNSET
    """From metadata version 5 on: the broker seems dead, and its session has not ended yet."""


class UnfenceBroker(_Command, frozen=True, kw_only=True):
    """Take a broker into service. Precondition: it has this epoch and is in no in-sync replicas (S10)."""

    broker_id: bounds.BrokerIdField
    broker_epoch: bounds.EpochField


class BeginControlledShutdown(_Command, frozen=True, kw_only=True):
    """Move leaderships off a broker that wants to stop. Precondition: it has this epoch."""

    broker_id: bounds.BrokerIdField
    broker_epoch: bounds.EpochField


class PartitionAssignment(Struct, frozen=True, kw_only=True, array_like=True, gc=False, forbid_unknown_fields=True):
    """The replicas and first leader of a new partition. All replicas in service are in sync, since the log is empty."""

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
    """Only from metadata version 4 on."""


class DeleteTopic(_Command, frozen=True, kw_only=True):
    """Delete a topic. Precondition: it exists."""

    topic_id: UUID


class AlterTopicConfigs(_Command, frozen=True, kw_only=True):
    """Set and delete single configs. Precondition: the topic exists.

    `min_in_sync_replicas` is the new value in force, None if it does not change. Partitions with enough in-sync
    replicas for it advance their high watermark without the eligible leader replicas, so those are removed (S3).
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


class Placement(Struct, frozen=True, kw_only=True, array_like=True, gc=False, forbid_unknown_fields=True):
    """The replicas of a partition, and its reassignment if one is in progress (see `image.Partition`)."""

    replicas: Annotated[BrokerIds, Meta(min_length=1)]
    adding_replicas: BrokerIds = ()
    removing_replicas: BrokerIds = ()
    original_replicas: BrokerIds = ()


class PartitionChange(Struct, frozen=True, kw_only=True, array_like=True, gc=False, forbid_unknown_fields=True):
    """The next state of one partition, valid only for the state that it was computed from (compare-and-set, S9).

    Preconditions: the partition has the expected epochs; the leader, if any, is in service under `leader_broker_epoch`
    and was in sync or eligible, unless the election is `unclean`; a broker that joins the in-sync replicas is in
    service under its epoch in `joining_broker_epochs` (KIP-903).

    Every change raises the partition epoch. The leader epoch rises if the leader or its broker epoch changes, a replica
    is removed, or `ends_leader_epoch` is set (S4). Without a `placement` the replicas stay.

    `ends_leader_epoch`: a running broker lost the replica's data. Its earlier fetches may arrive after this change and
    must not advance the high watermark (S3, S8); they carry the ended leader epoch and are refused (S7).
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
    """Change leaders, in-sync replicas and placements. Each change is applied or refused separately.

    `refused` holds the refusals that the controller made itself, for the answer. A given throttle becomes the cluster's
    if any partition changes. `automatic`: the cluster itself starts or cancels these moves; from metadata version 4 on.
    `is_cut`: the logs of these partitions have become shorter; from metadata version 5 on (G4).
    """

    cause: Annotated[str, Meta(max_length=128)]
    changes: Annotated[tuple[PartitionChange, ...], Meta(min_length=1, max_length=bounds.MAX_CHANGES_PER_COMMAND)]
    refused: Annotated[tuple[PartitionRefusal, ...], Meta(max_length=bounds.MAX_CHANGES_PER_COMMAND)] = ()
    replication_throttle_bytes_per_s: bounds.BytesPerSecondField | None = None
    automatic: MoveCause | UnsetType = UNSET
    is_cut: bool | UnsetType = UNSET


class MarkBroker(_Command, frozen=True, kw_only=True):
    """Set a broker's mark, or remove it. Nothing changes if `expected` is given and the broker has another mark."""

    METADATA_VERSION: ClassVar[int] = OPERATIONS_METADATA_VERSION
    broker_id: bounds.BrokerIdField
    mark: BrokerMark | None
    expected: BrokerMark | None = None


class EndGrowth(_Command, frozen=True, kw_only=True):
    """Take the mark off a growing topic. `minimum` becomes its `min.insync.replicas`, unless it has one.

    Precondition: every partition has three replicas.
    """

    METADATA_VERSION: ClassVar[int] = OPERATIONS_METADATA_VERSION
    topic_id: UUID
    minimum: Annotated[int, Meta(ge=1, le=MAX_INT32)] | None


class ForgetLosses(_Command, frozen=True, kw_only=True):
    """End the notices of the losses up to this entry of the log. A later loss of the same cause keeps its notice."""

    METADATA_VERSION: ClassVar[int] = SAFEGUARDS_METADATA_VERSION
    last_index: bounds.LogIndexField


class AllocateProducerIds(_Command, frozen=True, kw_only=True):
    """Give a broker the next block of producer ids (KIP-730). Precondition: it has this epoch."""

    broker_id: bounds.BrokerIdField
    broker_epoch: bounds.EpochField


class SetReplicationThrottle(_Command, frozen=True, kw_only=True):
    """Limit how fast a broker fetches for replicas that are being added to it; None removes the limit."""

    bytes_per_s: bounds.BytesPerSecondField | None


class AlterBrokerConfigs(_Command, frozen=True, kw_only=True):
    """Set and delete dynamic settings of one broker, or of all (-1).

    Precondition: the broker is registered and ends up with at most `MAX_CONFIGS` settings.

    `min_in_sync_replicas` is the new default in force, as in `AlterTopicConfigs`; only from metadata version 4 on.
    """

    broker_id: bounds.OptionalBrokerIdField
    set_configs: Configs
    deleted_configs: Annotated[tuple[bounds.ConfigNameField, ...], Meta(max_length=bounds.MAX_CONFIGS)]
    min_in_sync_replicas: Annotated[int, Meta(ge=1, le=MAX_INT32)] | UnsetType = UNSET


class AlterGroupConfigs(_Command, frozen=True, kw_only=True):
    """Set and delete settings of a group. Precondition: at most `group_configs.GROUPS_MAX` groups then have any."""

    METADATA_VERSION: ClassVar[int] = OPERATIONS_METADATA_VERSION
    group_id: bounds.GroupIdField
    set_configs: Configs
    deleted_configs: Annotated[tuple[bounds.ConfigNameField, ...], Meta(max_length=bounds.MAX_CONFIGS)]


class SetMetadataVersion(_Command, frozen=True, kw_only=True):
    """Raise the cluster's metadata version. Precondition: it is `expected_version`; all brokers support `version`.

    `secret` becomes the cluster's secret (`AccessState`), unless it has one. The first version has none, and its nodes
    refuse a command with this field. `first_voters_count` and `session_timeout_ms` are given for a new cluster only
    (`Image`), and the latter from version 5 on.
    """

    METADATA_VERSION: ClassVar[int] = 0
    expected_version: bounds.VersionField
    version: bounds.VersionField
    secret: SecretField | UnsetType = UNSET
    first_voters_count: bounds.CountField | UnsetType = UNSET
    session_timeout_ms: bounds.MillisecondsField | UnsetType = UNSET

    def __repr__(self) -> str:
        """Without the secret."""
        return f"SetMetadataVersion(expected_version={self.expected_version}, version={self.version})"


class ChangeRemote(_Command, frozen=True, kw_only=True):
    """Change what the image says about the cluster's store."""

    METADATA_VERSION: ClassVar[int] = OPERATIONS_METADATA_VERSION
    change: RemoteChange


class AlterUser(_Command, frozen=True, kw_only=True):
    """Change the credentials of a user, who is deleted with the last one. `replaces`: those not named are deleted.

    Preconditions: the user exists if `exists`, or does not (None: either); a credential that is deleted exists.
    """

    METADATA_VERSION: ClassVar[int] = ACCESS_METADATA_VERSION
    name: UserField
    credentials: CredentialChanges
    exists: bool | None = None
    replaces: bool = True


class AlterAcls(_Command, frozen=True, kw_only=True):
    """Add and remove ACLs; those that exist already, or no longer, do not matter."""

    METADATA_VERSION: ClassVar[int] = ACCESS_METADATA_VERSION
    added: Annotated[tuple[Acl, ...], Meta(max_length=bounds.MAX_ACLS_PER_COMMAND)] = ()
    removed: Annotated[tuple[Acl, ...], Meta(max_length=bounds.MAX_ACLS_PER_COMMAND)] = ()


class AlterClientQuotas(_Command, frozen=True, kw_only=True):
    """Change single limits of some entities; one without any has no quota of its own."""

    METADATA_VERSION: ClassVar[int] = ACCESS_METADATA_VERSION
    quotas: Annotated[tuple[tuple[QuotaEntity, QuotaChanges], ...], Meta(max_length=bounds.MAX_ACLS_PER_COMMAND)]


class SetAccessControl(_Command, frozen=True, kw_only=True):
    """Switch the application of ACLs on or off."""

    METADATA_VERSION: ClassVar[int] = ACCESS_METADATA_VERSION
    control: AccessControl


class SetTransactionVersion(_Command, frozen=True, kw_only=True):
    """Raise or lower the feature `transaction.version`."""

    METADATA_VERSION: ClassVar[int] = TRANSACTIONS_METADATA_VERSION
    version: bounds.VersionField


class BeginTimeline(_Command, frozen=True, kw_only=True):
    """The first command of each controller (see `image.Timeline`)."""

    METADATA_VERSION: ClassVar[int] = OPERATIONS_METADATA_VERSION
    timeline_id: UUID


class RecoveredTopic(Struct, frozen=True, kw_only=True, array_like=True, forbid_unknown_fields=True):
    """The replicas and the eligible leader replicas of each partition of a topic."""

    topic_id: UUID
    partitions: Annotated[tuple[tuple[BrokerIds, BrokerIds], ...], Meta(max_length=bounds.MAX_PARTITIONS_PER_TOPIC)]


class Recover(_Command, frozen=True, kw_only=True):
    """One part of `kraft quorum recover` (see `recovery_plan.py`).

    It ends the registration of every broker, and only after the one that `is_last` may they register again. `brokers`
    are added or updated. The partitions of `topics` lose their leaders, and their epochs rise by `epoch_step`.

    Every metadata version allows it: it is proposed only if all running nodes know it, and a snapshot replaces it.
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
    """One log entry. The controller's own proposals have no command id: their preconditions make a retry harmless."""

    command: Command
    command_id: CommandId | None = None
