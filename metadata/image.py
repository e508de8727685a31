"""The immutable state of the cluster after the metadata log was applied up to one index.

`metadata.applying.apply` makes a new image that shares the unchanged parts, so a request can use one image from start
to end. The mappings are plain dicts; do not write to them.

Invariants: `topic_ids` and `dotted_names` hold exactly the names of `topics`; epochs of a partition never fall (S4).
"""

from collections.abc import Iterable, Mapping
from typing import Annotated, Literal
from uuid import UUID

from msgspec import UNSET, Meta, Struct, UnsetType

from metadata import bounds
from metadata.access.access_state import NO_ACCESS_STATE, AccessState
from metadata.answers import Answer, AnswerWindow, OutcomeUnknownAnswer
from metadata.remote.remote_state import NO_REMOTE_STATE, RemoteState

FIRST_METADATA_VERSION = 1
ACCESS_METADATA_VERSION = 2
"""From this version on a cluster has users, ACLs and quotas."""
TRANSACTIONS_METADATA_VERSION = 3
"""From this version on every node knows transactions and their markers."""
OPERATIONS_METADATA_VERSION = 4
"""From this version on nodes report more about their disks, and prove to which history their files belong."""
SAFEGUARDS_METADATA_VERSION = 5
"""From this version on every node runs release 0.3.0 or a later one, and reads what that release stores and sends."""
LATEST_METADATA_VERSION = 5
LATEST_TRANSACTION_VERSION = 2
SESSION_TIMEOUT_MS = 3_000
"""For a cluster that this release forms. It spans six heartbeats, and the election of a controller."""
EARLIER_SESSION_TIMEOUT_MS = 6_000
"""For a cluster that an earlier release has formed: an upgrade must not make it fence nodes that it did not fence."""
TIMELINES_MAX = 1_000
EPOCH_STEP = 10**6
"""A recovery from older metadata raises the epochs of every partition by at least this."""

BrokerIds = Annotated[tuple[bounds.BrokerIdField, ...], Meta(max_length=bounds.MAX_REPLICAS)]
DirectoryIds = Annotated[tuple[UUID, ...], Meta(max_length=bounds.MAX_DIRECTORIES)]
Configs = Annotated[Mapping[bounds.ConfigNameField, bounds.ConfigValueField], Meta(max_length=bounds.MAX_CONFIGS)]


BrokerMark = Literal["new", "drained", "lost"]
"""`new`: it joined a cluster that had topics, and has not got its share of their replicas. `drained`: an operator
empties it. `lost`: a recovery of the quorum went on without it."""
MoveCause = Literal["repair", "growth", "balance", "cancel"]


class Endpoint(Struct, frozen=True, array_like=True, forbid_unknown_fields=True):
    """The address of a listener: a host name or IP address, and a TCP port."""

    host: bounds.HostField
    port: bounds.PortField


Listeners = Annotated[Mapping[bounds.ListenerNameField, Endpoint], Meta(max_length=bounds.MAX_LISTENERS)]


class Broker(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """One registered broker. Its epoch is the log index of its registration, so every restart raises it (S10)."""

    broker_id: bounds.BrokerIdField
    epoch: bounds.EpochField
    incarnation_id: UUID
    directory_ids: DirectoryIds
    http: Endpoint
    peer: Endpoint
    listeners: Listeners = {}
    """The advertised Kafka listeners, by name."""
    replication_listener: bounds.ListenerNameField | None = None
    """The name of the listener that followers fetch from (`inter.broker.listener.name`)."""
    rack: bounds.RackField | None = None
    fenced: bool = True
    in_controlled_shutdown: bool = False
    clean_shutdown: bool = True
    """False while fenced after an unclean stop: topics with relaxed flush settings may lack records (S10)."""
    lost_directory_ids: DirectoryIds = ()
    """Directories that an earlier registration had and the current one lacks. The broker must report the replicas in
    them (`LostReplicasRequest`) before it is unfenced."""
    lost_everything: bool = False
    """The broker lost all directories of an earlier registration, so none of its replicas is in sync or eligible."""
    metadata_version_max: bounds.VersionField = LATEST_METADATA_VERSION
    mark: BrokerMark | UnsetType = UNSET
    """From metadata version 4 on, and after a recovery."""
    is_fenced_early: bool | UnsetType = UNSET
    """From metadata version 5 on: it was fenced because it seemed dead, before its session had ended (S24)."""

    @property
    def in_service(self) -> bool:
        """Whether the broker may lead and be in sync: it is neither fenced nor stopping."""
        return not self.fenced and not self.in_controlled_shutdown


class Partition(Struct, frozen=True, kw_only=True, array_like=True, gc=False, forbid_unknown_fields=True):
    """One partition's replicas and leader. `leader_broker_epoch` is the leader's broker epoch at its election.

    During a reassignment (KIP-455) `replicas` holds the target's replicas, then those to remove; `original_replicas`
    holds the replicas from before, in their order, so that the reassignment can be cancelled.
    """

    replicas: BrokerIds
    in_sync_replicas: BrokerIds
    eligible_leader_replicas: BrokerIds = ()
    leader: bounds.OptionalBrokerIdField = -1
    leader_epoch: bounds.EpochField = 0
    leader_broker_epoch: bounds.EpochField = -1
    partition_epoch: bounds.EpochField = 0
    last_known_leader: bounds.OptionalBrokerIdField = -1
    adding_replicas: BrokerIds = ()
    removing_replicas: BrokerIds = ()
    original_replicas: BrokerIds = ()

    @property
    def is_reassigning(self) -> bool:
        """Whether a reassignment is in progress."""
        return bool(self.adding_replicas or self.removing_replicas)

    @property
    def is_under_replicated(self) -> bool:
        """Whether a replica is out of sync; those being added do not count."""
        in_sync = self.in_sync_replicas
        return len(in_sync) < len(self.replicas) and any(
            broker_id not in in_sync and broker_id not in self.adding_replicas for broker_id in self.replicas
        )

    @property
    def target_count(self) -> int:
        """The replication factor after any reassignment in progress."""
        return len(self.replicas) - len(self.removing_replicas)

    @property
    def assigned_count(self) -> int:
        """The number of replicas without those being added, so that a partition stays writable while it grows."""
        return len(self.replicas) - len(self.adding_replicas)

    def in_sync_replicas_needed(self, min_in_sync_replicas: int) -> int:
        """The in-sync replicas needed to move the high watermark and to accept acks=all (S2).

        That is `min.insync.replicas`, capped at the number of assigned replicas. While a replica is an eligible leader
        it is more than there are: that replica must hold all committed records (S3), also if the leader has another
        default of `min.insync.replicas` than the controller.
        """
        needed = min(min_in_sync_replicas, self.assigned_count)
        return max(needed, len(self.in_sync_replicas) + 1) if self.eligible_leader_replicas else needed


class Topic(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """One topic. Its log folders are named by `topic_id`, so a topic of the same name is another one (S17)."""

    topic_id: UUID
    name: bounds.TopicNameField
    partitions: Annotated[tuple[Partition, ...], Meta(min_length=1, max_length=bounds.MAX_PARTITIONS_PER_TOPIC)]
    configs: Configs = {}
    unclean_epochs: Mapping[bounds.CountField, bounds.EpochField] | UnsetType = UNSET
    """By partition, the leader epoch of its last unclean election after a recovery; from metadata version 4 on.

    That leader's log may be of another history than the other replicas' logs, with the same leader epochs (S6, S22).
    """
    grows: bool | UnsetType = UNSET
    """It was created with `default.replication.factor=-1`, and gets more replicas as the cluster grows."""
    automatic_moves: Mapping[bounds.CountField, MoveCause] | UnsetType = UNSET
    """By partition, why the cluster has begun its reassignment. Both fields are from metadata version 4 on."""
    cut_epochs: Mapping[bounds.CountField, tuple[bounds.EpochField, ...]] | UnsetType = UNSET
    """By partition, the leader epochs before which its log may have lost committed records, oldest first.

    From metadata version 5 on; `metadata/applying/cut_entries.py` says which events count (G4).
    """

    forks: Mapping[bounds.CountField, tuple[tuple[bounds.EpochField, bounds.LogIndexField], ...]] | UnsetType = UNSET
    """By partition, the cuts at which a take-over has put the store's records in the place of others, oldest first.

    Each has the first leader epoch after the cut, and the first offset whose record has changed. The log does not show
    that offset, because it starts again at the store's end. From metadata version 5 on.
    """

    usual_min_in_sync: bounds.ConfigValueField | UnsetType = UNSET
    """Set while a recovery has lowered `min.insync.replicas`: the topic's own value before, or "" if it had none.

    From metadata version 5 on. The cluster puts that value back when enough replicas are in sync again.
    """

    def cuts_of(self, partition: int) -> tuple[int, ...]:
        """The partition's entry in `cut_epochs`; empty if its log was never cut."""
        return () if isinstance(self.cut_epochs, UnsetType) else self.cut_epochs.get(partition, ())

    def before_forks(self, partition: int, leader_epoch: int, offset: int) -> int:
        """Lower a reader's position from that leader epoch to the first record that a take-over has replaced since."""
        forks = () if isinstance(self.forks, UnsetType) else self.forks.get(partition, ())
        return min([offset, *(fork_offset for cut_epoch, fork_offset in forks if cut_epoch > leader_epoch)])

    def unclean_epoch(self, partition: int) -> int:
        """The partition's entry in `unclean_epochs`, or -1."""
        return -1 if isinstance(self.unclean_epochs, UnsetType) else self.unclean_epochs.get(partition, -1)


class CommandId(Struct, frozen=True, kw_only=True, array_like=True, forbid_unknown_fields=True):
    """Identifies a proposal: its proposer, the broker epoch and a sequence number. A retry carries the same id."""

    broker_id: bounds.BrokerIdField
    broker_epoch: bounds.EpochField
    sequence: bounds.SequenceField


class Timeline(Struct, frozen=True, kw_only=True, array_like=True, forbid_unknown_fields=True):
    """The commands of one controller, which follow the command at `after_index`.

    Its id is random, so metadata that goes on from a backup never gets the timelines that it has lost (S22).
    """

    timeline_id: UUID
    after_index: bounds.LogIndexField


Timelines = Annotated[tuple[Timeline, ...], Meta(max_length=TIMELINES_MAX)]


LossCause = Literal["recovery", "unclean election", "shorter log", "take-over"]


class Loss(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Recent events of one kind that may have given up acknowledged records. Health shows a notice for them (H1)."""

    cause: LossCause
    index: bounds.LogIndexField
    """The entry of the quorum's log with the last of these events."""
    partitions_count: bounds.CountField
    example: bounds.RequestedNameField
    """The name of one of the partitions; empty if their topics did not exist yet."""


class Image(Struct, frozen=True, kw_only=True):
    """The cluster after the log entry `applied_index`."""

    cluster_id: str
    cluster_metadata_version: int
    applied_index: int
    topics: Mapping[UUID, Topic]
    topic_ids: Mapping[str, UUID]
    dotted_names: Mapping[str, str]
    """Topic names with dots, by the name with underscores instead: finds colliding metric names."""
    brokers: Mapping[int, Broker]
    answers: Mapping[int, AnswerWindow]
    """The last answers to each registered broker's proposals, by broker id."""
    next_producer_id: int = 0
    """All lower ids were given to brokers and are never given again."""
    replication_throttle_bytes_per_s: int | None = None
    """How fast one broker may fetch for replicas that are being added to it; None: no limit. Other replicas are never
    throttled."""
    broker_configs: Mapping[int, Configs] = {}
    """Dynamic settings by broker id or `CLUSTER_WIDE` (`metadata.broker_settings`); no value is empty."""
    group_configs: Mapping[str, Configs] = {}
    """Settings by group id (`metadata.group_configs`), from metadata version 4 on; no value is empty."""
    access: AccessState = NO_ACCESS_STATE
    """Who may do what."""
    transaction_version: int = 0
    """The level of Kafka's feature `transaction.version`; 0 before metadata version 3. At level 2 clients get a new
    epoch with every transaction and do not announce its partitions (KIP-890)."""
    timelines: Timelines = ()
    """The last timelines, oldest first; none before metadata version 4."""
    quorum_id: UUID | None = None
    """Random, and another one after each recovery, which may give epochs and numbers of the former quorum a second
    time. None before metadata version 4."""
    remote: RemoteState = NO_REMOTE_STATE
    """What the cluster's store has."""
    first_voters_count: int = 0
    """How many voters a cluster began with; 0 if it began with an older release (`keeping.py`)."""
    session_timeout_ms: int = EARLIER_SESSION_TIMEOUT_MS
    """The default of `broker.session.timeout.ms`. It is here so that all nodes of a cluster have the same one."""
    losses: tuple[Loss, ...] = ()
    """At most one for each cause, from metadata version 5 on. The controller removes each after a day."""

    @classmethod
    def empty(cls, cluster_id: str, *, cluster_metadata_version: int = FIRST_METADATA_VERSION) -> "Image":
        """The image before the first entry."""
        return cls.of(cluster_id, cluster_metadata_version, applied_index=0, topics=(), brokers=(), answers={})

    @classmethod
    def of(
        cls,
        cluster_id: str,
        cluster_metadata_version: int,
        *,
        applied_index: int,
        topics: Iterable[Topic],
        brokers: Iterable[Broker],
        answers: Mapping[int, AnswerWindow],
        next_producer_id: int = 0,
        replication_throttle_bytes_per_s: int | None = None,
        broker_configs: Mapping[int, Configs] | None = None,
        group_configs: Mapping[str, Configs] | None = None,
        access: AccessState = NO_ACCESS_STATE,
        transaction_version: int = 0,
        timelines: Timelines = (),
        quorum_id: UUID | None = None,
        remote: RemoteState = NO_REMOTE_STATE,
        first_voters_count: int = 0,
        session_timeout_ms: int = EARLIER_SESSION_TIMEOUT_MS,
        losses: tuple[Loss, ...] = (),
    ) -> "Image":
        """Build an image with its derived indexes."""
        by_id = {topic.topic_id: topic for topic in topics}
        return cls(
            cluster_id=cluster_id,
            cluster_metadata_version=cluster_metadata_version,
            applied_index=applied_index,
            topics=by_id,
            topic_ids={topic.name: topic.topic_id for topic in by_id.values()},
            dotted_names={t.name.replace(".", "_"): t.name for t in by_id.values() if "." in t.name},
            brokers={broker.broker_id: broker for broker in brokers},
            answers=answers,
            next_producer_id=next_producer_id,
            replication_throttle_bytes_per_s=replication_throttle_bytes_per_s,
            broker_configs=broker_configs or {},
            group_configs=group_configs or {},
            access=access,
            transaction_version=transaction_version,
            timelines=timelines,
            quorum_id=quorum_id,
            remote=remote,
            first_voters_count=first_voters_count,
            session_timeout_ms=session_timeout_ms,
            losses=losses,
        )

    @property
    def has_transactions(self) -> bool:
        """Whether transactions are allowed: no node that would misread a marker is in the cluster, or can join it."""
        return self.cluster_metadata_version >= TRANSACTIONS_METADATA_VERSION

    def topic(self, name: str) -> Topic | None:
        """The topic by name, or None."""
        topic_id = self.topic_ids.get(name)
        return None if topic_id is None else self.topics[topic_id]

    def partition(self, topic_id: UUID, partition: int) -> Partition | None:
        """The partition by topic id and index, or None."""
        topic = self.topics.get(topic_id)
        if topic is None or not 0 <= partition < len(topic.partitions):
            return None
        return topic.partitions[partition]

    def leader_of(self, topic: Topic, partition: int) -> Broker | None:
        """The broker that leads now, or None.

        A broker that is fenced or has restarted since its election leads no more, even before the next election (S10).
        """
        state = topic.partitions[partition]
        broker = self.brokers.get(state.leader)
        if broker is None or broker.fenced or broker.epoch != state.leader_broker_epoch:
            return None
        return broker

    def first_answer(self, command_id: CommandId) -> Answer | None:
        """The first answer to a proposal, or None if it was never applied and may be proposed.

        `OutcomeUnknownAnswer` if the answer was dropped or the proposer's broker epoch has ended.
        """
        window = self.answers.get(command_id.broker_id)
        if window is None:
            return OutcomeUnknownAnswer(
                index=self.applied_index,
                message=f"broker_id {command_id.broker_id} of the command id is not registered; "
                "check the cluster for the outcome",
            )
        return window.first_answer(broker_epoch=command_id.broker_epoch, sequence=command_id.sequence)
