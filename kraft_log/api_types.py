"""The bodies and the answers of `kraft.api`. Bytes are text in base64.

Generated from api/http/route_tables/ by `scripts/check --fix`: do not edit.
"""

from collections.abc import Mapping, Sequence
from typing import Any, Literal, NotRequired, TypedDict


class RecordError(TypedDict):
    index: int
    message: str


class CommittedPosition(TypedDict):
    topic_name: str
    partition_id: int
    offset: int | None
    """null if the group has committed none."""


class Error(TypedDict):
    """The answer to a request that failed; `message` says what to do."""

    error_code: int
    message: str
    outcome: NotRequired[str]
    """Of a write: `not_written`, `unknown` (it may be in the log) or `written` (by an earlier request)."""
    field: NotRequired[str]
    """`replication_factor`, if the cluster can't give a topic that many replicas."""
    record_errors: NotRequired[list[RecordError]]
    """The invalid records of a write that writes all or none."""
    schema_error_code: NotRequired[int]
    """Of a write: the code with which the schema registry has refused the schema of a record."""
    expected_offset: NotRequired[int]
    log_end_offset: NotRequired[int]
    earliest_offset: NotRequired[int]
    latest_offset: NotRequired[int]
    partition_id: NotRequired[int]
    """The partition that failed, of several."""
    offset: NotRequired[int]
    next_offset: NotRequired[int]
    """Where a reader can go on."""
    cause: NotRequired[str]
    """Why a batch that the disk has whole can't be read: it is `too_large` or `malformed`."""
    topic: NotRequired[str]
    partition: NotRequired[int]
    members_count: NotRequired[int]
    """Of a group that must be empty."""
    sequence: NotRequired[int]
    """The last one that the writer of an atomic batch has committed."""
    offsets: NotRequired[list[CommittedPosition]]
    """The group's committed offsets, if an atomic batch does not begin there."""


class OrphanToAbort(TypedDict):
    producer_id: int


class AbortedOrphanData(TypedDict):
    topic_name: str
    partition_id: int
    producer_id: int
    first_offset: int


class ResourceMetadata(TypedDict):
    self: str
    """The resource's own address."""
    resource_name: str


class TransactionPartitionData(TypedDict):
    topic_name: str
    partition_id: int
    leader_id: int | None
    problem: str | None
    """Why the partition takes no marker now."""


class TransactionData(TypedDict):
    """A transactional id with its current or last transaction."""

    kind: Literal["KraftTransaction"]
    metadata: ResourceMetadata
    cluster_id: str
    transactional_id: str
    state: str
    """`Empty`, `Ongoing`, `PrepareCommit`, `PrepareAbort`, `CompleteCommit` or `CompleteAbort`."""
    coordinator_id: int
    producer_id: int
    producer_epoch: int
    timeout_ms: int
    open_ms: int | None
    """The age of the transaction by the wall clock; null if none is open."""
    update_timestamp: int
    partitions_count: int
    partitions: NotRequired[list[TransactionPartitionData]]
    """Those of topics that the client may describe. Lists leave them out."""


class AcknowledgeRequest(TypedDict):
    """Receipts by what to do with their records."""

    accept: NotRequired[Sequence[str]]
    """The job is done."""
    release: NotRequired[Sequence[str]]
    """Give it out again after a delay."""
    reject: NotRequired[Sequence[str]]
    """No worker can do it: it goes to the dead letters."""
    renew: NotRequired[Sequence[str]]
    """Begin the lock again; from now on it outlives the partition's leader."""
    delay_ms: NotRequired[int | None]
    """For `release`, instead of the group's delay."""
    reason: NotRequired[str | None]
    """For `release` and `reject`: why the jobs have failed. A dead letter has the last one, cut to 500 characters."""


class AcknowledgeSuccess(TypedDict):
    receipt: str
    error_code: int
    """200."""


class AcknowledgeFailure(TypedDict):
    receipt: str
    error_code: int
    """40004: no receipt of this group. 40909: its lock has ended. 40401: its topic is deleted. 50003: try again."""
    message: str
    outcome: NotRequired[str]
    """`unknown` with 50003: it may have taken effect."""


class AcknowledgeResponse(TypedDict):
    successes: list[AcknowledgeSuccess]
    failures: list[AcknowledgeFailure]


class AcquireRequest(TypedDict):
    topics: Sequence[str]
    max_records: NotRequired[int]
    timeout: NotRequired[int]
    """Wait for so many ms until there is a record."""
    lock_ms: NotRequired[int | None]
    """For how long the records are locked, from now and from each renewal; by default as the group's setting says."""
    is_busy: NotRequired[bool]
    """The worker runs other jobs, and so takes no record at its last delivery."""


class FetchedHeader(TypedDict):
    name: str
    value: str | None


class FetchedData(TypedDict):
    """A key or value."""

    type: Literal["AVRO", "BINARY", "JSON", "JSONSCHEMA", "PROTOBUF", "STRING"]
    """How `data` is written: as text, as the JSON that it is, as bytes in base64, or as JSON decoded by a schema."""
    data: Any
    size: NotRequired[int]
    """Its length in bytes, if `data` is only the beginning (`max_value_bytes`)."""
    schema_id: NotRequired[int]
    """With `format=schema`: the id that it names."""
    error: NotRequired[str]
    """With `format=schema`: why it is not decoded, although it names a schema."""


class AcquiredRecord(TypedDict):
    """A job: a record that is locked for this worker."""

    partition_id: int
    offset: int
    timestamp: int
    """Milliseconds since the epoch."""
    timestamp_type: Literal["CREATE_TIME", "LOG_APPEND_TIME"]
    """Whose time it is: the producer's, or the leader's."""
    headers: list[FetchedHeader]
    key: FetchedData | None
    value: FetchedData | None
    topic_name: str
    delivery_count: int
    """1 the first time."""
    is_last_delivery: bool
    """If so, it is the only record of the answer."""
    receipt: str
    """The name of this delivery, for `records:acknowledge`."""


class AcquiredRecords(TypedDict):
    records: list[AcquiredRecord]
    lock_ms: int | None
    """For how long they are locked; null without records."""
    last_delivery_waits: bool
    """With `is_busy`: the next record is at its last delivery. Ask for it when the other jobs have ended."""


class VoterChangeData(TypedDict):
    """The voters after a change. The cluster no longer keeps their number by itself."""

    kind: Literal["KraftVoterChange"]
    cluster_id: str
    voter_ids: list[int]


class Adoption(TypedDict):
    checkpoint: int
    token: str
    newest_checkpoint: NotRequired[int | None]
    """The number of the store's newest checkpoint, if `checkpoint` is an earlier one."""
    after_rehearsal: NotRequired[bool]
    """The store was this cluster's: keep its topics as they are, and give up what the last owner has written."""
    replication_factor: NotRequired[int | None]
    """Of the topics that are created; null: as it was."""
    configs: NotRequired[Mapping[str, str]]
    """Settings for the topics that are created."""
    damaged_topics: NotRequired[Mapping[str, str]]
    """Compacted topics that can't be copied, each with the name under which it stays in the store, read-only."""
    validate_only: NotRequired[bool]


class AdoptionData(TypedDict):
    kind: Literal["KraftAdoption"]
    topics: list[str]
    """Those whose records stay in the store."""
    is_owner: bool
    """An interrupted take-over has made this cluster the owner. Only the copied topics are still to be opened."""


class InstancePartition(TypedDict):
    topic: str
    partition: int


class InstancePartitions(TypedDict):
    partitions: Sequence[InstancePartition]


class NewAcl(TypedDict):
    """An ACL. Names of types and operations may be lower case."""

    resource_type: str
    """`TOPIC`, `GROUP`, `CLUSTER`, `TRANSACTIONAL_ID` or another type of Kafka's."""
    resource_name: str
    pattern_type: str
    """`LITERAL`, or `PREFIXED` for all resources whose names begin so."""
    principal: str
    """As `User:alice`; `User:*` is every user."""
    host: str
    """The client's IP address; `*` is every address."""
    operation: str
    """`READ`, `WRITE`, `CREATE`, `DELETE`, `ALTER`, `DESCRIBE`, `ALL` or another operation of Kafka's."""
    permission: str
    """`ALLOW` or `DENY`."""


class NewAcls(TypedDict):
    data: Sequence[NewAcl]


class AclMetadata(TypedDict):
    self: str
    """The address of a list that has only this ACL."""


class AclData(TypedDict):
    kind: Literal["KafkaAcl"]
    metadata: AclMetadata
    cluster_id: str
    resource_type: str
    resource_name: str
    pattern_type: str
    principal: str
    host: str
    operation: str
    permission: str


class AclDecision(TypedDict):
    is_allowed: bool
    """By the ACLs, also while they are not applied."""
    is_super_user: bool
    acl: AclData | None
    """The ACL that decides; null if none matches, or if the user is a super user."""
    access_control: Literal["off", "report", "on"]


class SchemaReference(TypedDict):
    """Another schema that a schema uses."""

    name: str
    """As the schema names it: an Avro type, the address in a `$ref`, or an imported file."""
    subject: str
    version: int


class SchemaMetadata(TypedDict):
    """What clients store with a schema. It is part of the schema's identity; see `metadata_rules`."""

    tags: NotRequired[Mapping[str, Sequence[str]] | None]
    properties: NotRequired[Mapping[str, str] | None]
    sensitive: NotRequired[Sequence[str] | None]


class DraftSchema(TypedDict):
    """A schema that would be registered before the one that is checked, and that has the same type."""

    subject: str
    schema: str
    references: NotRequired[Sequence[SchemaReference]]


class CheckSchemaRequest(TypedDict):
    """A schema to check."""

    schema: NotRequired[str]
    """Its text; of Protobuf also a `FileDescriptorProto` in base64."""
    schemaType: NotRequired[str | None]
    references: NotRequired[Sequence[SchemaReference] | None]
    metadata: NotRequired[SchemaMetadata | None]
    """Without it, a new version has that of the last one; `{}` gives it none."""
    version: NotRequired[int | None]
    """The number that the new version must get."""
    id: NotRequired[int | None]
    """Only in the mode IMPORT."""
    guid: NotRequired[str | None]
    """Only with `id`."""
    drafts: NotRequired[Sequence[DraftSchema]]
    """Only in Kraft: a reference to the version -1 of a draft's subject means that draft."""


class CompatibilityCheck(TypedDict):
    is_compatible: bool
    messages: list[str]
    """With `verbose`: each place that is not compatible, and why."""


class OffsetToCommit(TypedDict):
    topic_name: str
    partition_id: int
    offset: int
    """The next offset to read."""
    metadata: NotRequired[str]
    """Any text, kept beside the offset."""
    leader_epoch: NotRequired[int]


class GroupOffsetCommit(TypedDict):
    offsets: Sequence[OffsetToCommit]
    only_forward: NotRequired[bool]
    """Whether to leave out the offsets that the group has reached already. The answer lists the others."""


class ListMetadata(TypedDict):
    self: str
    next: str | None
    """The address of the next page; null on the last one."""


class ConsumerGroupOffsetData(TypedDict):
    kind: Literal["KafkaConsumerGroupOffset"]
    metadata: ResourceMetadata
    cluster_id: str
    consumer_group_id: str
    topic_name: str
    partition_id: int
    offset: int | None
    """The committed offset, the next one to read; null if the group has none here now."""


class ConsumerGroupOffsetDataList(TypedDict):
    kind: Literal["KafkaConsumerGroupOffsetList"]
    metadata: ListMetadata
    data: list[ConsumerGroupOffsetData]


class InstanceOffset(TypedDict):
    topic: str
    partition: int
    offset: int
    metadata: NotRequired[str | None]


class InstanceOffsets(TypedDict):
    offsets: Sequence[InstanceOffset]


class NamedOffsetCommit(TypedDict):
    offsets: Sequence[OffsetToCommit]
    only_forward: NotRequired[bool]
    """Whether to leave out the offsets that the group has reached already. The answer lists the others."""
    group_id: str


class ConfirmationData(TypedDict):
    kind: Literal["KraftConfirmation"]
    had_moved: bool
    """False if the cluster needed no confirmation."""


class ConsumePosition(TypedDict):
    partition_id: int
    offset: int


class ConsumeRequest(TypedDict):
    """Positions by partition; without them, every partition is read from its start, its end or a time."""

    offsets: NotRequired[Sequence[ConsumePosition] | None]
    from_beginning: NotRequired[bool]
    timestamp: NotRequired[int | None]
    """Start at the first records with this time or a later one, in ms since the epoch."""
    max_poll_records: NotRequired[int]
    """Of all partitions together."""
    fetch_max_bytes: NotRequired[int]
    """Of all partitions together."""


class FetchedRecord(TypedDict):
    """A record in the log."""

    partition_id: int
    offset: int
    timestamp: int
    """Milliseconds since the epoch."""
    timestamp_type: Literal["CREATE_TIME", "LOG_APPEND_TIME"]
    """Whose time it is: the producer's, or the leader's."""
    headers: list[FetchedHeader]
    key: FetchedData | None
    value: FetchedData | None


class ConsumedPartition(TypedDict):
    """The records of a partition, or the error why it cannot be read now."""

    partition_id: int
    next_offset: NotRequired[int]
    """Where to continue; of an error the first offset after what cannot be read, if that helps."""
    high_watermark: NotRequired[int]
    last_stable_offset: NotRequired[int]
    """The end for readers of committed records: the start of the oldest open transaction, or the high watermark."""
    log_start_offset: NotRequired[int]
    records: NotRequired[list[FetchedRecord]]
    error_code: NotRequired[int]
    message: NotRequired[str]
    cause: NotRequired[str]
    """With error 50002 if the disk is not at fault: the batch is `too_large` to decompress, or `malformed`."""


class ConsumeResponse(TypedDict):
    cluster_id: str
    topic_name: str
    partition_data_list: list[ConsumedPartition]


class CopyReceipt(TypedDict):
    topic_name: str
    partition_id: int
    log_end_offset: int
    """All in-sync replicas have the records below it."""


class OffsetCopy(TypedDict):
    topic_name: str
    partition_id: int
    offset: int
    """The next offset to read; of a share group the first unfinished one."""
    metadata: NotRequired[str]
    is_guess: NotRequired[bool]
    """Whether to take it only if the group has no offset in this partition."""


class GroupOffsetsCopy(TypedDict):
    group_id: str
    offsets: Sequence[OffsetCopy]
    is_share: NotRequired[bool]


class KeptOffset(TypedDict):
    topic_name: str
    partition_id: int
    offset: int
    is_own: bool
    """Whether a consumer, a worker or an operator has set it here; otherwise it is an earlier copy."""


class KeptOffsets(TypedDict):
    kept: list[KeptOffset]
    """The partitions in which the group has another offset than the request, or an own one."""


class CheckpointData(TypedDict):
    """A checkpoint in the cluster's store."""

    kind: Literal["KraftCheckpoint"]
    number: int
    created_ms: int
    stored_topics: list[str]
    other_topics: list[str]
    """Without `remote.storage.enable`: the checkpoint has their settings, and no records."""
    groups_count: int
    size_bytes: int
    stale_partitions: list[str]
    """Those that the checkpoint has only in part."""
    has_stale_groups: bool
    """The groups' offsets are those of an earlier checkpoint: records are lacking, or a coordinator did not answer."""
    lacks: list[str]
    """What the checkpoint lacks and why, in sentences; empty if it is complete."""


NewInstance = TypedDict(
    "NewInstance",
    {
        "name": NotRequired[str | None],
        "format": NotRequired[str],
        "auto.offset.reset": NotRequired[str],
        "auto.commit.enable": NotRequired[bool | str],
        "fetch.min.bytes": NotRequired[int | str],
        "consumer.request.timeout.ms": NotRequired[int | str],
        "consumer.instance.timeout.ms": NotRequired[int | str],
        "isolation.level": NotRequired[str],
    },
)


class CreatedInstance(TypedDict):
    instance_id: str
    base_uri: str
    """The address that all other requests to the instance begin with."""


class KnownProducer(TypedDict):
    """The producer whose epoch is to be raised; both fields or none."""

    producer_id: NotRequired[int | None]
    producer_epoch: NotRequired[int | None]


class ProducerData(TypedDict):
    kind: Literal["KraftProducer"]
    cluster_id: str
    producer_id: int
    producer_epoch: int


class ReplicasAssignment(TypedDict):
    """The brokers for one partition, the preferred leader first."""

    partition_id: int
    broker_ids: Sequence[int]


class NewConfig(TypedDict):
    name: str
    value: NotRequired[str | int | float | bool | None]


class NewTopic(TypedDict):
    topic_name: str
    partitions_count: NotRequired[int | None]
    replication_factor: NotRequired[int | None]
    replicas_assignments: NotRequired[Mapping[str, Sequence[int]] | Sequence[ReplicasAssignment] | None]
    """The brokers of each partition; `{'0':[1,2]}` works too."""
    configs: NotRequired[Sequence[NewConfig] | None]
    validate_only: NotRequired[bool]


class Relationship(TypedDict):
    related: str
    """The address of the related resource or list."""


class TopicData(TypedDict):
    kind: Literal["KafkaTopic"]
    metadata: ResourceMetadata
    cluster_id: str
    topic_name: str
    topic_id: str | None
    """Kafka's id of the topic; null for one that was only validated."""
    is_internal: bool
    replication_factor: int
    partitions_count: int
    partitions: Relationship
    configs: Relationship
    partition_reassignments: Relationship
    authorized_operations: NotRequired[list[str]]
    mirror_source: NotRequired[str]
    """The setting `mirror.source`, while the topic is a read-only copy: a mirror, or a restore that is not complete."""


class NewUser(TypedDict):
    user_name: str
    password: str


class UserData(TypedDict):
    kind: Literal["KraftUser"]
    metadata: ResourceMetadata
    cluster_id: str
    user_name: str
    mechanisms: list[str]
    """The SASL mechanisms that the user can log in with."""
    iterations: dict[str, int]
    """For each of them, how often the password is hashed."""


class AclDataList(TypedDict):
    kind: Literal["KafkaAclList"]
    metadata: ListMetadata
    data: list[AclData]


class GroupPartition(TypedDict):
    topic_name: str
    partition_id: int


class GroupOffsetDeletion(TypedDict):
    partitions: Sequence[GroupPartition]


class CurrentLevel(TypedDict):
    compatibilityLevel: NotRequired[
        Literal["NONE", "BACKWARD", "BACKWARD_TRANSITIVE", "FORWARD", "FORWARD_TRANSITIVE", "FULL", "FULL_TRANSITIVE"]
    ]
    normalize: NotRequired[bool]


class CurrentMode(TypedDict):
    mode: Literal["READWRITE", "READONLY", "IMPORT"]


class NamedPartition(TypedDict):
    topic_name: str
    partition_id: int


class Election(TypedDict):
    election: NotRequired[Literal["DESIGNATED", "PREFERRED", "UNCLEAN"]]
    partitions: NotRequired[Sequence[NamedPartition] | None]
    """Without it: all that need it (only with PREFERRED)."""
    leader_id: NotRequired[int | None]
    """The broker that is to lead (not with PREFERRED)."""
    accept_data_loss: NotRequired[bool]
    """Must be true for an UNCLEAN election, which may lose acknowledged records."""


class ElectedLeader(TypedDict):
    topic_name: str
    partition_id: int
    leader_id: int | None
    changed: bool
    message: NotRequired[str]
    """Why the leader has not changed."""


class PartitionFailure(TypedDict):
    topic_name: str
    partition_id: int
    error_code: int
    message: str


class ElectionOutcomes(TypedDict):
    successes: list[ElectedLeader]
    failures: list[PartitionFailure]


class EncodeRequest(TypedDict):
    documents: Sequence[str]
    """Each is JSON, in base64."""
    subject: NotRequired[str | None]
    """The subject whose latest schema encodes them; by default `TOPIC-value`."""
    schema_id: NotRequired[int | None]


class EncodedDocument(TypedDict):
    data: NotRequired[str]
    """The key or value, with the schema's id before the payload."""
    error: NotRequired[str]
    """Instead of `data`: the place that does not fit the schema, and why."""


class EncodeResponse(TypedDict):
    schema_id: int
    results: list[EncodedDocument]


class SchemaSource(TypedDict):
    """A schema as a client gives it."""

    schema_type: Literal["AVRO", "JSON", "PROTOBUF"]
    text: str
    descriptor: NotRequired[str]
    """Of Protobuf: the `FileDescriptorProto` that `text` stands for."""
    references: NotRequired[Sequence[SchemaReference]]
    metadata: NotRequired[SchemaMetadata | None]


class StoredSchema(TypedDict):
    """The schema of an id, which never changes (C1)."""

    schema_id: int
    guid: NotRequired[str | None]
    other_guids: NotRequired[Sequence[str]]
    """Those that it had in the registries from which it was imported later."""
    fingerprint: NotRequired[str]
    """Equal for two spellings of one schema. An import computes it again."""
    source: SchemaSource


class StoredVersion(TypedDict):
    """A version of a subject."""

    subject: str
    version: int
    schema_id: int
    created_ms: NotRequired[int]
    is_deleted: NotRequired[bool]
    """Soft deletion: lists leave it out, but its records can still be read."""


class RetiredId(TypedDict):
    """The id of a schema that was deleted permanently: no other schema may get it (C1)."""

    schema_id: int
    fingerprint: str


class SubjectSettings(TypedDict):
    """The settings of a subject; the empty subject has those of all others."""

    subject: str
    level: NotRequired[
        Literal["NONE", "BACKWARD", "BACKWARD_TRANSITIVE", "FORWARD", "FORWARD_TRANSITIVE", "FULL", "FULL_TRANSITIVE"]
        | None
    ]
    mode: NotRequired[Literal["READWRITE", "READONLY", "IMPORT"] | None]
    normalize: NotRequired[bool | None]
    """Kept for tools that set it and read it back. It has no effect, because look-ups always normalize."""


class RegistryPart(TypedDict):
    """As much of a registry as one request has."""

    schemas: NotRequired[Sequence[StoredSchema]]
    versions: NotRequired[Sequence[StoredVersion]]
    retired: NotRequired[Sequence[RetiredId]]
    settings: NotRequired[Sequence[SubjectSettings]]
    highest_id: NotRequired[int | None]
    """New schemas get higher ids than this, also if the copy has only some subjects."""


class RegistryPage(TypedDict):
    part: RegistryPart
    next_page: str | None
    """null on the last page."""


class FetchedRecords(TypedDict):
    records: list[FetchedRecord]
    next_offset: int
    """Where to continue."""
    high_watermark: int
    """The end of what all in-sync replicas have."""
    last_stable_offset: int
    """The end for readers of committed records: the start of the oldest open transaction, or the high watermark."""
    log_start_offset: int


class JsonFetchedRecordV2(TypedDict):
    """A record of v2 whose key and value are the JSON that they hold."""

    topic: str
    key: Any
    value: Any
    partition: int
    offset: int


class Refusal(TypedDict):
    """Who may not do what: `operation` and `resource_type` by their names, as in ACLs."""

    principal: str
    host: str
    operation: str
    resource_type: str
    name: str
    is_enforced: bool
    """False while access control only reports."""
    count: int


class AccessControlData(TypedDict):
    kind: Literal["KraftAccessControl"]
    metadata: ResourceMetadata
    cluster_id: str
    control: Literal["off", "report", "on"]
    acls_count: int
    refusals: list[Refusal]
    """What the nodes refused lately, or would have refused, the most frequent first."""


class EndpointData(TypedDict):
    host: str
    port: int


class BrokerData(TypedDict):
    kind: Literal["KafkaBroker"]
    metadata: ResourceMetadata
    cluster_id: str
    broker_id: int
    host: str
    """The address of its first Kafka listener, as is `port`; that of its HTTP API if it has none."""
    port: int
    rack: str | None
    broker_epoch: int
    """Grows with each start of the broker."""
    is_fenced: bool
    """Whether it is out of service: it has stopped, or the controller does not get its heartbeats."""
    is_draining: bool
    """Whether it is shutting down and passes on its leaderships."""
    is_drained: bool
    """Whether an operator empties it, so that the cluster gives it neither replicas nor a vote by itself."""
    replicas_count: int
    leaders_count: int
    out_of_sync_replicas_count: int
    listeners: dict[str, EndpointData]
    """The advertised Kafka listeners, by name."""
    replication_listener: str | None
    """The name of the listener that followers fetch from; null if it has no Kafka listener."""
    http: EndpointData
    peer: EndpointData
    """Where the other nodes reach it for the metadata quorum."""
    configs: Relationship
    partition_replicas: Relationship
    lag_offsets_max: NotRequired[int | None]
    """With `lag`: how far its replicas are behind their leaders at most; null if no leader knows."""
    lag_offsets_total: NotRequired[int | None]


class ConfigSynonymData(TypedDict):
    """One of the values that a setting could have in force."""

    name: str
    value: str
    source: Literal[
        "DYNAMIC_TOPIC_CONFIG",
        "DYNAMIC_BROKER_CONFIG",
        "DYNAMIC_DEFAULT_BROKER_CONFIG",
        "DYNAMIC_GROUP_CONFIG",
        "PRESET_CONFIG",
        "DYNAMIC_BROKER_LOGGER_CONFIG",
        "STATIC_BROKER_CONFIG",
        "DEFAULT_CONFIG",
    ]


class BrokerConfigData(TypedDict):
    kind: Literal["KafkaBrokerConfig"]
    metadata: ResourceMetadata
    cluster_id: str
    name: str
    value: str | None
    """The value in force; null if there is none, or if it is a secret."""
    type: Literal["BOOLEAN", "INT", "LONG", "DOUBLE", "STRING", "LIST", "PASSWORD"]
    is_default: bool
    is_read_only: bool
    """Whether only the configuration file can change it."""
    is_sensitive: bool
    has_effect: bool
    """False for a setting of Kafka that is accepted and ignored."""
    source: Literal[
        "DYNAMIC_TOPIC_CONFIG",
        "DYNAMIC_BROKER_CONFIG",
        "DYNAMIC_DEFAULT_BROKER_CONFIG",
        "DYNAMIC_GROUP_CONFIG",
        "PRESET_CONFIG",
        "DYNAMIC_BROKER_LOGGER_CONFIG",
        "STATIC_BROKER_CONFIG",
        "DEFAULT_CONFIG",
    ]
    documentation: str
    synonyms: list[ConfigSynonymData]
    """The values from each source, the one in force first."""
    broker_id: int


class BrokerRates(TypedDict):
    """The averages of some seconds."""

    timestamp: int
    """When they ended, in milliseconds since 1970."""
    records_in_per_s: float
    """Records written to partitions that the broker leads."""
    bytes_in_per_s: float
    bytes_out_per_s: float
    """Read by clients; what followers copy does not count."""
    requests_per_s: float
    """Of clients, over Kafka's protocol and HTTP."""


class BrokerRatesData(TypedDict):
    kind: Literal["KraftBrokerRates"]
    metadata: ResourceMetadata
    cluster_id: str
    broker_id: int
    samples: list[BrokerRates] | None
    """The oldest first, one for each 5 s; null if the broker did not answer."""


class Readiness(TypedDict):
    ready: bool
    reasons: list[str]
    """Why the node is not ready."""
    error_code: NotRequired[int]
    message: NotRequired[str]


class ListenerData(TypedDict):
    """What a Kafka client must know of a listener, which all nodes have under the same name."""

    name: str
    security_protocol: str
    """`PLAINTEXT`, `SSL`, `SASL_PLAINTEXT` or `SASL_SSL`, as clients call it."""
    sasl_mechanisms: list[str]
    needs_certificate: bool
    """Whether a client must present a certificate."""
    is_for_replication: bool
    bootstrap_servers: list[str]
    """The address of each broker, as `host:port`."""


class ClusterData(TypedDict):
    kind: Literal["KafkaCluster"]
    metadata: ResourceMetadata
    cluster_id: str
    controller_id: int | None
    """The node that leads the metadata quorum; null if none does now."""
    controller: Relationship | None
    brokers: Relationship
    topics: Relationship
    acls: Relationship
    broker_configs: Relationship
    consumer_groups: Relationship
    partition_reassignments: Relationship
    quorum: Relationship
    health: Relationship
    http_servers: list[str]
    """The address of each node's HTTP API."""
    listeners: list[ListenerData]


class ClusterConfigData(TypedDict):
    """A setting for all brokers. What is set for a single broker goes before it."""

    kind: Literal["KafkaClusterConfig"]
    metadata: ResourceMetadata
    cluster_id: str
    name: str
    value: str | None
    """The value in force; null if there is none, or if it is a secret."""
    type: Literal["BOOLEAN", "INT", "LONG", "DOUBLE", "STRING", "LIST", "PASSWORD"]
    is_default: bool
    is_read_only: bool
    """Whether only the configuration file can change it."""
    is_sensitive: bool
    has_effect: bool
    """False for a setting of Kafka that is accepted and ignored."""
    source: Literal[
        "DYNAMIC_TOPIC_CONFIG",
        "DYNAMIC_BROKER_CONFIG",
        "DYNAMIC_DEFAULT_BROKER_CONFIG",
        "DYNAMIC_GROUP_CONFIG",
        "PRESET_CONFIG",
        "DYNAMIC_BROKER_LOGGER_CONFIG",
        "STATIC_BROKER_CONFIG",
        "DEFAULT_CONFIG",
    ]
    documentation: str
    synonyms: list[ConfigSynonymData]
    """The values from each source, the one in force first."""
    config_type: Literal["BROKER"]


class ConsumerData(TypedDict):
    kind: Literal["KafkaConsumer"]
    metadata: ResourceMetadata
    cluster_id: str
    consumer_group_id: str
    consumer_id: str
    instance_id: str | None
    """The `group.instance.id` of a static member."""
    client_id: str
    host: str
    """The client's address."""
    protocol: Literal["CLASSIC", "CONSUMER", "SHARE"]
    """CLASSIC in a group of the type CONSUMER: the member has not moved yet."""
    session_timeout_ms: int
    rebalance_timeout_ms: int
    assignments: Relationship


class ConsumerAssignmentData(TypedDict):
    """A partition that a member of the group reads."""

    kind: Literal["KafkaConsumerAssignment"]
    metadata: ResourceMetadata
    cluster_id: str
    consumer_group_id: str
    consumer_id: str
    topic_name: str
    partition_id: int
    partition: Relationship
    lag: Relationship


class ConsumerGroupData(TypedDict):
    kind: Literal["KafkaConsumerGroup"]
    metadata: ResourceMetadata
    cluster_id: str
    consumer_group_id: str
    is_simple: bool
    """It has only committed offsets and never had members: its consumers assign their own partitions."""
    partition_assignor: str
    """The assignment strategy; empty for a classic group that is not stable."""
    state: Literal["ASSIGNING", "COMPLETING_REBALANCE", "DEAD", "EMPTY", "PREPARING_REBALANCE", "RECONCILING", "STABLE"]
    type: Literal["CLASSIC", "CONSUMER", "SHARE"]
    is_mixed_consumer_group: bool
    """A group of the type CONSUMER still has classic members."""
    protocol_type: str
    """`consumer`; another word for a group of other members, such as Kafka Connect's; empty if it never had any."""
    generation_id: int
    """The number of the last rebalance; of the type CONSUMER, the group's epoch."""
    members_count: int
    coordinator_id: int
    """The broker that coordinates the group."""
    coordinator: Relationship
    consumers: Relationship
    lags: Relationship
    lag_summary: Relationship


class QueueCounts(TypedDict):
    """The first six are null while a leader does not answer."""

    lag: int | None
    """All records that are not finished, given out or not: the sum of the next four."""
    waiting_count: int | None
    """For a worker. Markers of transactions and compacted offsets count until the group reaches them."""
    acquired_count: int | None
    delayed_count: int | None
    dying_count: int | None
    """Rejected or out of deliveries, and not yet copied to the dead letters."""
    oldest_timestamp: int | None
    """Of the first record that is not finished, in ms since 1970; null also without one."""
    oldest_age_ms: int | None
    dead_count: int
    """Dead letters that wait for a person: they were neither tried again nor discarded."""
    dropped_count: int
    """Given up without a copy, since the group began or was reset; the next one counts from then too."""
    expired_count: int
    """Removed from the topic before they were finished, by retention, a trim or compaction: at most so many."""
    expired_count_min: int
    """At least so many. It is lower if some of the removed offsets may have been markers or aborted records."""


class ConsumerGroupLagSummaryData(TypedDict):
    """The partition with the largest lag, and sums. All `max_lag` fields are null if no lag is known."""

    kind: Literal["KafkaConsumerGroupLagSummary"]
    metadata: ResourceMetadata
    cluster_id: str
    consumer_group_id: str
    max_lag_consumer_id: str | None
    max_lag_instance_id: str | None
    max_lag_client_id: str | None
    max_lag_topic_name: str | None
    max_lag_partition_id: int | None
    max_lag: int | None
    max_lag_consumer: Relationship | None
    max_lag_partition: Relationship | None
    total_lag: int
    """The sum over all partitions whose lag is known."""
    partitions_count: int
    unknown_count: int
    """Partitions without a committed offset, or whose leader does not answer."""
    queue: NotRequired[QueueCounts]
    """The jobs of a share group."""


class AssignedPartition(TypedDict):
    topic: str
    partition: int


class Assignment(TypedDict):
    partitions: list[AssignedPartition]


class InstanceCommit(TypedDict):
    topic: str
    partition: int
    offset: int
    """The next offset to read."""
    metadata: str


class InstanceCommits(TypedDict):
    offsets: list[InstanceCommit]


class Subscription(TypedDict):
    topics: list[str]


class ConsumerLagData(TypedDict):
    kind: Literal["KafkaConsumerLag"]
    metadata: ResourceMetadata
    cluster_id: str
    consumer_group_id: str
    topic_name: str
    partition_id: int
    consumer_id: str | None
    """The member that reads the partition; null if none does now. So are the next three."""
    instance_id: str | None
    client_id: str | None
    host: str | None
    current_offset: int | None
    """The committed offset, the next one to read; null if the group has committed none here."""
    metadata_text: str | None
    """The text that the consumer committed with it."""
    log_start_offset: int | None
    log_end_offset: int | None
    """The end of what consumers can read; null if the partition's leader does not answer."""
    lag: int | None
    """The number of readable offsets from the committed one on; null if either is unknown."""


class GroupConfigData(TypedDict):
    kind: Literal["KafkaGroupConfig"]
    metadata: ResourceMetadata
    cluster_id: str
    name: str
    value: str | None
    """The value in force; null if there is none, or if it is a secret."""
    type: Literal["BOOLEAN", "INT", "LONG", "DOUBLE", "STRING", "LIST", "PASSWORD"]
    is_default: bool
    is_read_only: bool
    """Whether only the configuration file can change it."""
    is_sensitive: bool
    has_effect: bool
    """False for a setting of Kafka that is accepted and ignored."""
    source: Literal[
        "DYNAMIC_TOPIC_CONFIG",
        "DYNAMIC_BROKER_CONFIG",
        "DYNAMIC_DEFAULT_BROKER_CONFIG",
        "DYNAMIC_GROUP_CONFIG",
        "PRESET_CONFIG",
        "DYNAMIC_BROKER_LOGGER_CONFIG",
        "STATIC_BROKER_CONFIG",
        "DEFAULT_CONFIG",
    ]
    documentation: str
    synonyms: list[ConfigSynonymData]
    """The values from each source, the one in force first."""
    group_id: str


class StoreData(TypedDict):
    """The cluster's store."""

    checkpoint: int | None
    """The number of the newest checkpoint; null before the first."""
    checkpoint_age_ms: int | None
    """What a lost cluster would lose."""
    size_bytes: int
    """Of the records in the store."""
    waiting_bytes: int
    """Of the records of stored topics that the store does not have yet."""


class HealthData(TypedDict):
    """The cluster's health. The counts are of all partitions, the lists name the first ones."""

    kind: Literal["KraftHealth"]
    cluster_id: str
    healthy: bool
    reasons: list[str]
    """What is wrong, and what to do about it."""
    notices: list[str]
    """What an operator should know although nothing is wrong now, such as records that are set aside."""
    keeping: list[str]
    """What the cluster moves by itself or waits for, and why; and what it needs to outlast the loss of a node."""
    brokers_count: int
    fenced_brokers: list[int]
    draining_brokers: list[int]
    topics_count: int
    partitions_count: int
    internal_topics_count: int
    """How many of the topics are the cluster's own, such as `__consumer_offsets`."""
    internal_partitions_count: int
    leaderless_partitions_count: int
    leaderless_partitions: list[NamedPartition]
    under_replicated_partitions_count: int
    under_replicated_partitions: list[NamedPartition]
    under_min_isr_partitions_count: int
    under_min_isr_partitions: list[NamedPartition]
    """Fewer replicas are in sync than writes with `acks=all` need."""
    at_min_isr_partitions_count: int
    at_min_isr_partitions: list[NamedPartition]
    """Just as many replicas are in sync as writes with `acks=all` need."""
    reassigning_partitions_count: int
    reassigning_partitions: list[NamedPartition]
    offline_replicas_count: int
    """Replicas on fenced brokers."""
    one_machine_partitions_count: int
    one_machine_partitions: list[NamedPartition]
    """All replicas are on the same machine, although brokers on others are in service."""
    remote_storage: StoreData | None
    """null while no topic is stored."""


class HighestSchemaId(TypedDict):
    highest_id: int
    """A new schema gets the next one; 0 in a new registry."""


class KeepingData(TypedDict):
    """What the cluster keeps by itself. Health says what moves or waits."""

    kind: Literal["KraftKeeping"]
    cluster_id: str
    wanted_voters: int
    """`controller.quorum.wanted.voters`; with 0 the voters change only on request."""
    replica_moves: str
    """`auto.replica.moves`: `off`, `repair` or `balance`."""
    lost_after_ms: int
    """`broker.lost.after.ms`."""


class Liveness(TypedDict):
    status: Literal["alive"]


class LogDirectory(TypedDict):
    path: str
    is_offline: bool
    """Whether it has failed; the broker goes on with its others."""
    total_bytes: int | None
    """Of the file system; null if it cannot be read."""
    usable_bytes: int | None
    """What is left for records; null if it cannot be read."""
    replicas_count: int
    size_bytes: int
    """Of the records."""


class LogDirectoriesData(TypedDict):
    kind: Literal["KraftLogDirectories"]
    metadata: ResourceMetadata
    cluster_id: str
    broker_id: int
    log_directories: list[LogDirectory] | None
    """Null if the broker did not answer."""


class MetadataVersionData(TypedDict):
    kind: Literal["KraftMetadataVersion"]
    metadata: ResourceMetadata
    cluster_id: str
    version: int
    latest_version: int
    """The latest that the node which was asked knows."""
    older_broker_ids: list[int]
    """The brokers whose release does not know the latest version."""


class StoredState(TypedDict):
    """What the cluster's store has of a partition."""

    size_bytes: int
    end_offset: int
    """The store has the records below it."""
    local_start_offset: int
    """Records below it are only in the store."""
    waiting_bytes: int
    """Of the records on the leader's disk that the store does not have yet."""


class FollowerState(TypedDict):
    """A follower's progress, as its leader knows it from fetches: offsets that the follower holds durably."""

    broker_id: int
    is_in_sync: bool
    log_end_offset: int | None
    """null: it has not fetched in this leader epoch."""
    lag: int | None
    caught_up_ms_ago: int | None
    """0 if it is caught up; null if it never was in this leader epoch."""


class PartitionData(TypedDict):
    """A partition. Its leader reports offsets, size and followers: they are null if it does not answer."""

    kind: Literal["KafkaPartition"]
    metadata: ResourceMetadata
    cluster_id: str
    topic_name: str
    partition_id: int
    leader_id: int | None
    """null if there is no leader in service."""
    leader_epoch: int
    """Grows with each election."""
    partition_epoch: int
    """Grows with each change of the partition's metadata."""
    replica_ids: list[int]
    """The brokers with a replica, the preferred leader first."""
    in_sync_replica_ids: list[int]
    eligible_leader_replica_ids: list[int]
    """Brokers that are not in sync, but have every committed record too."""
    adding_replica_ids: list[int]
    removing_replica_ids: list[int]
    min_in_sync_replicas: int
    """How many replicas must be in sync for writes with `acks=all`."""
    is_under_replicated: bool
    is_under_min_isr: bool
    is_preferred_leader: bool
    log_start_offset: int | None
    high_watermark: int | None
    """Consumers can read the records below it; null also while a new leader does not know it yet."""
    last_stable_offset: int | None
    """The end for readers of committed records: the start of the oldest open transaction, or the high watermark."""
    log_end_offset: int | None
    has_transactions: bool | None
    """Whether transactions have written here: their markers and aborted records use up offsets."""
    size_bytes: int | None
    """On the leader's disk."""
    remote: StoredState | None
    """null unless the topic has `remote.storage.enable`."""
    followers: list[FollowerState] | None
    leader: Relationship | None
    replicas: Relationship
    reassignment: Relationship


class PartitionOffsetsV2(TypedDict):
    beginning_offset: int
    end_offset: int
    """The next offset that will be readable."""


class ReplicaV2(TypedDict):
    broker: int
    leader: bool
    in_sync: bool


class PartitionV2(TypedDict):
    partition: int
    leader: int
    """The leader's broker id; -1 while there is none."""
    replicas: list[ReplicaV2]


class VoterData(TypedDict):
    """A voter. Only the quorum's leader knows its progress: otherwise that is null."""

    node_id: int
    host: str
    port: int
    match_index: int | None
    """The last entry of the leader's log that the voter has."""
    lag: int | None
    """How many entries it lacks."""
    last_heard_ms: int | None
    """The time since its last answer."""
    directory_ok: bool
    """Whether it has the metadata directory with which it became a voter."""
    directory_id: str | None
    """The id of that directory; null while a new one is being admitted."""


class ObserverData(TypedDict):
    """A running node that keeps the quorum's log without a vote."""

    node_id: int
    match_index: int
    lag: int
    last_heard_ms: int
    directory_id: str
    may_vote: bool
    """Whether its `process.roles` allow it to become a voter."""


class QuorumData(TypedDict):
    """The metadata quorum, as its leader sees it, or else the node that was asked."""

    kind: Literal["KraftQuorum"]
    cluster_id: str
    node_id: int
    """The node whose view this is."""
    term: int
    leader_id: int | None
    commit_index: int
    """The last entry that a majority has."""
    last_applied: int
    log_start_index: int
    log_end_index: int
    snapshot_index: int
    voters: list[VoterData]
    observers: list[ObserverData]
    """Only the leader knows them, from metadata version 4 on."""
    wanted_voters: int
    """How many voters the cluster keeps by itself; 0 if they change only on request."""
    generation: int
    """How often the quorum was recovered from the loss of a majority."""


class ReassignmentData(TypedDict):
    """A move in progress. The partition's leader reports offsets, size and followers: they are null without it."""

    kind: Literal["KafkaReassignment"]
    metadata: ResourceMetadata
    cluster_id: str
    topic_name: str
    partition_id: int
    leader_id: int | None
    replica_ids: list[int]
    """All brokers that have or get a replica during the move."""
    target_replica_ids: list[int]
    """The replicas after the move, the preferred leader first."""
    adding_replica_ids: list[int]
    removing_replica_ids: list[int]
    adding_replicas: list[int]
    """The same as `adding_replica_ids`, by Confluent's name."""
    removing_replicas: list[int]
    in_sync_replica_ids: list[int]
    log_start_offset: int | None
    high_watermark: int | None
    log_end_offset: int | None
    size_bytes: int | None
    followers: list[FollowerState] | None
    remaining_offsets: int | None
    """How many offsets the slowest new replica lacks; null if that is unknown."""
    replicas: Relationship


class RecordSchema(TypedDict):
    """A schema as the registry has it."""

    schema_id: int
    schema_type: str
    """`AVRO`, `JSON` or `PROTOBUF`."""
    schema: str
    references: list[str]
    """The schemas that it refers to, also through others."""


RegistryClusters = TypedDict(
    "RegistryClusters",
    {
        "kafka-cluster": str,
        "schema-registry-cluster": str,
    },
)


class RegistryScope(TypedDict):
    clusters: RegistryClusters


class RegistryId(TypedDict):
    id: str
    scope: RegistryScope


class RegistryVersion(TypedDict):
    version: str
    """The release of Confluent's registry whose API this one follows."""
    commitId: str


class ReplicaData(TypedDict):
    """A replica, as its partition's leader knows it: offsets are null if the leader does not answer."""

    kind: Literal["KafkaReplica"]
    metadata: ResourceMetadata
    cluster_id: str
    topic_name: str
    partition_id: int
    broker_id: int
    is_leader: bool
    is_in_sync: bool
    is_adding: bool
    """Whether a reassignment adds it."""
    is_removing: bool
    leader_epoch: int
    log_start_offset: int | None
    """null for a follower, as is its high watermark."""
    high_watermark: int | None
    log_end_offset: int | None
    lag: int | None
    """How many offsets the replica is behind its leader."""
    caught_up_ms_ago: int | None
    """The time since it had every record of its leader; null if it never had in this leader epoch."""
    broker: Relationship


class ReplicationThrottleData(TypedDict):
    kind: Literal["KraftReplicationThrottle"]
    metadata: ResourceMetadata
    cluster_id: str
    bytes_per_s: int | None
    """For each broker; null: no limit."""


class ApiRoot(TypedDict):
    """Where the API begins."""

    clusters: Relationship


class SchemaString(TypedDict):
    """A schema."""

    id: int
    guid: str | None
    schemaType: Literal["AVRO", "JSON", "PROTOBUF"]
    schema: str
    """As it was registered first; a Protobuf descriptor as the text of its file."""
    references: NotRequired[list[SchemaReference]]
    metadata: NotRequired[SchemaMetadata]


class HttpWorkerData(TypedDict):
    """Workers that have the same address and User-Agent count as one."""

    user_agent: str
    host: str
    acquired_count: int
    idle_ms: int
    """The time since it last asked for records or renewed a lock."""


class SharePartitionData(TypedDict):
    lag: int | None
    """All records that are not finished, given out or not: the sum of the next four."""
    waiting_count: int | None
    """For a worker. Markers of transactions and compacted offsets count until the group reaches them."""
    acquired_count: int | None
    delayed_count: int | None
    dying_count: int | None
    """Rejected or out of deliveries, and not yet copied to the dead letters."""
    oldest_timestamp: int | None
    """Of the first record that is not finished, in ms since 1970; null also without one."""
    oldest_age_ms: int | None
    dead_count: int
    """Dead letters that wait for a person: they were neither tried again nor discarded."""
    dropped_count: int
    """Given up without a copy, since the group began or was reset; the next one counts from then too."""
    expired_count: int
    """Removed from the topic before they were finished, by retention, a trim or compaction: at most so many."""
    expired_count_min: int
    """At least so many. It is lower if some of the removed offsets may have been markers or aborted records."""
    topic_name: str
    partition_id: int
    start_offset: int | None
    """The first one that is not finished; null until the group has started here."""
    log_end_offset: int | None
    copy_failure: str | None
    """Why dead letters wait."""


class ShareGroupData(TypedDict):
    """The counts are sums of those of the partitions, and are null if one of these is."""

    kind: Literal["KraftShareGroup"]
    metadata: ResourceMetadata
    cluster_id: str
    share_group_id: str
    state: Literal["ASSIGNING", "COMPLETING_REBALANCE", "DEAD", "EMPTY", "PREPARING_REBALANCE", "RECONCILING", "STABLE"]
    """`EMPTY` without members of Kafka's protocol, whether or not HTTP workers run."""
    members_count: int
    coordinator_id: int
    consumers: Relationship
    """Its members."""
    configs: Relationship
    lag: int | None
    waiting_count: int | None
    acquired_count: int | None
    delayed_count: int | None
    dying_count: int | None
    oldest_timestamp: int | None
    oldest_age_ms: int | None
    dead_count: int
    dropped_count: int
    expired_count: int
    expired_count_min: int
    presets: dict[str, str]
    """The settings that the group got from its first acquire over HTTP; its own settings override them."""
    settings: dict[str, str]
    """Those in force."""
    http_workers: list[HttpWorkerData]
    """Those that hold locks or have asked for records within 30 s, up to 200. They are no members."""
    partitions: list[SharePartitionData]


class RegisteredSchema(TypedDict):
    """A version of a subject, with its schema."""

    id: int
    guid: str | None
    schemaType: Literal["AVRO", "JSON", "PROTOBUF"]
    schema: str
    """As it was registered first; a Protobuf descriptor as the text of its file."""
    references: NotRequired[list[SchemaReference]]
    metadata: NotRequired[SchemaMetadata]
    subject: str
    version: int
    ts: int
    """When it was registered, in ms since the epoch."""
    deleted: bool


class TopicConfigData(TypedDict):
    kind: Literal["KafkaTopicConfig"]
    metadata: ResourceMetadata
    cluster_id: str
    name: str
    value: str | None
    """The value in force; null if there is none, or if it is a secret."""
    type: Literal["BOOLEAN", "INT", "LONG", "DOUBLE", "STRING", "LIST", "PASSWORD"]
    is_default: bool
    is_read_only: bool
    """Whether only the configuration file can change it."""
    is_sensitive: bool
    has_effect: bool
    """False for a setting of Kafka that is accepted and ignored."""
    source: Literal[
        "DYNAMIC_TOPIC_CONFIG",
        "DYNAMIC_BROKER_CONFIG",
        "DYNAMIC_DEFAULT_BROKER_CONFIG",
        "DYNAMIC_GROUP_CONFIG",
        "PRESET_CONFIG",
        "DYNAMIC_BROKER_LOGGER_CONFIG",
        "STATIC_BROKER_CONFIG",
        "DEFAULT_CONFIG",
    ]
    documentation: str
    synonyms: list[ConfigSynonymData]
    """The values from each source, the one in force first."""
    topic_name: str
    warning: NotRequired[str]
    """Why the value does not have its full effect."""


class TopicMinute(TypedDict):
    """The averages of a minute; null for a topic that was not among the 100 busiest of a broker."""

    timestamp: int
    """When it ended, in milliseconds since 1970."""
    records_in_per_s: float | None
    bytes_in_per_s: float | None
    bytes_out_per_s: float | None


class TopicRatesData(TypedDict):
    kind: Literal["KraftTopicRates"]
    metadata: ResourceMetadata
    cluster_id: str
    topic_name: str
    samples: list[TopicMinute]
    """The last hour, the oldest first."""


class TopicV2(TypedDict):
    name: str
    configs: dict[str, str]
    """The settings that the topic has of its own; none if the client may not see them."""
    partitions: list[PartitionV2]


class RegistryImport(TypedDict):
    added_versions: int
    """Those that the registry did not have yet."""


class BrokerConfigDataList(TypedDict):
    kind: Literal["KafkaBrokerConfigList"]
    metadata: ListMetadata
    data: list[BrokerConfigData]


class PartitionDataList(TypedDict):
    kind: Literal["KafkaPartitionList"]
    metadata: ListMetadata
    data: list[PartitionData]


class ReassignmentDataList(TypedDict):
    kind: Literal["KafkaReassignmentList"]
    metadata: ListMetadata
    data: list[ReassignmentData]


class TopicConfigDataList(TypedDict):
    kind: Literal["KafkaTopicConfigList"]
    metadata: ListMetadata
    data: list[TopicConfigData]


class BrokerRatesDataList(TypedDict):
    kind: Literal["KraftBrokerRatesList"]
    metadata: ListMetadata
    data: list[BrokerRatesData]


class BrokerVersion(TypedDict):
    broker_id: int
    version: str | None
    """Of Kraft; null if the broker did not answer, or runs a release before 0.2.0."""
    metadata_version_max: int
    """The latest metadata version that it knew when it last started."""


class BrokerVersionList(TypedDict):
    kind: Literal["KraftBrokerVersionList"]
    metadata: ListMetadata
    data: list[BrokerVersion]


class BrokerDataList(TypedDict):
    kind: Literal["KafkaBrokerList"]
    metadata: ListMetadata
    data: list[BrokerData]


class BrokersV2(TypedDict):
    brokers: list[int]
    """The brokers' ids."""


class ClusterConfigDataList(TypedDict):
    kind: Literal["KafkaClusterConfigList"]
    metadata: ListMetadata
    data: list[ClusterConfigData]


class ClusterDataList(TypedDict):
    kind: Literal["KafkaClusterList"]
    metadata: ListMetadata
    data: list[ClusterData]


class ConsumerAssignmentDataList(TypedDict):
    kind: Literal["KafkaConsumerAssignmentList"]
    metadata: ListMetadata
    data: list[ConsumerAssignmentData]


class CommittedOffsetData(TypedDict):
    kind: Literal["KafkaConsumerGroupOffset"]
    metadata: ResourceMetadata
    cluster_id: str
    consumer_group_id: str
    topic_name: str
    partition_id: int
    offset: int | None
    """The committed offset, the next one to read; null if the group has none here now."""
    metadata_text: str
    leader_epoch: int | None
    """The leader epoch of the record before it; null if the consumer named none."""
    commit_timestamp: int
    """Milliseconds since 1970."""


class CommittedOffsetDataList(TypedDict):
    kind: Literal["KafkaConsumerGroupOffsetList"]
    metadata: ListMetadata
    data: list[CommittedOffsetData]


class ConsumerGroupDataList(TypedDict):
    kind: Literal["KafkaConsumerGroupList"]
    metadata: ListMetadata
    data: list[ConsumerGroupData]


class ConsumerLagDataList(TypedDict):
    kind: Literal["KafkaConsumerLagList"]
    metadata: ListMetadata
    data: list[ConsumerLagData]


class ConsumerDataList(TypedDict):
    kind: Literal["KafkaConsumerList"]
    metadata: ListMetadata
    data: list[ConsumerData]


class GroupConfigDataList(TypedDict):
    kind: Literal["KafkaGroupConfigList"]
    metadata: ListMetadata
    data: list[GroupConfigData]


class HangingTransactionData(TypedDict):
    cause: str
    """`orphaned`: open in the partition, and no coordinator has it. `no_coordinator`: open in the partition, and a
    coordinator can't be asked. `overdue`: not aborted after its timeout. `unfinished`: decided, but not complete.
    """
    advice: str
    topic_name: str
    """Where it is open; of `overdue` and `unfinished`, the coordinator's topic."""
    partition_id: int
    producer_id: int
    first_offset: int | None
    """Where readers of committed records wait."""
    transactional_id: str | None
    """Null if it is unknown, or the client may not describe it."""


class HangingTransactionDataList(TypedDict):
    kind: Literal["KraftHangingTransactionList"]
    metadata: ListMetadata
    data: list[HangingTransactionData]
    total_count: int
    """`data` has the first 100 of each broker."""
    unanswered: list[str]
    """Which brokers could not be asked, and why."""


class LogDirectoriesDataList(TypedDict):
    kind: Literal["KraftLogDirectoriesList"]
    metadata: ListMetadata
    data: list[LogDirectoriesData]


class PartitionWithOffsetsData(TypedDict):
    kind: Literal["KafkaPartitionWithOffsets"]
    metadata: ResourceMetadata
    cluster_id: str
    topic_name: str
    partition_id: int
    earliest_offset: int
    latest_offset: int
    """The offset after the last record that consumers can read."""
    leader_epoch: int
    offset: NotRequired[int]
    """With `timestamp`: the first offset from then on, or the latest offset if there is none."""
    timestamp: NotRequired[int | None]
    """With `timestamp`: that of the record at `offset`; null if there is none."""


class QuotaEntityData(TypedDict):
    """Whom a quota limits; at least one field. null is the default of all without a quota of their own."""

    user: NotRequired[str | None]
    client_id: NotRequired[str | None]
    ip: NotRequired[str | None]


class QuotaData(TypedDict):
    kind: Literal["KraftQuota"]
    metadata: ResourceMetadata
    cluster_id: str
    entity: QuotaEntityData
    limits: dict[str, float]


class QuotaDataList(TypedDict):
    kind: Literal["KraftQuotaList"]
    metadata: ListMetadata
    data: list[QuotaData]


class ReplicaDataList(TypedDict):
    kind: Literal["KafkaReplicaList"]
    metadata: ListMetadata
    data: list[ReplicaData]


class SubjectVersion(TypedDict):
    subject: str
    version: int


class DeadLetter(TypedDict):
    partition_id: int
    offset: int
    """The place of the letter in the topic of dead letters."""
    job_topic_name: str
    job_partition_id: int
    job_offset: int
    delivery_count: int
    reason: str | None
    """The last one that a worker gave, or else how the job ended; null if the client may not read the letters."""
    problem: str | None
    """Why it can't be tried again."""


class DeadLetterList(TypedDict):
    topic_name: str
    """The topic of dead letters."""
    letters: list[DeadLetter]
    """By partition and offset, about 1,000 at most; there may be none although more follow."""
    cursor: str | None
    """Null at the end of the topic."""


class ShareGroupEntry(TypedDict):
    kind: Literal["KraftShareGroup"]
    metadata: ResourceMetadata
    cluster_id: str
    share_group_id: str
    state: Literal["ASSIGNING", "COMPLETING_REBALANCE", "DEAD", "EMPTY", "PREPARING_REBALANCE", "RECONCILING", "STABLE"]
    """`EMPTY` without members of Kafka's protocol, whether or not HTTP workers run."""
    members_count: int
    coordinator_id: int
    consumers: Relationship
    """Its members."""
    configs: Relationship


class ShareGroupList(TypedDict):
    kind: Literal["KraftShareGroupList"]
    metadata: ListMetadata
    data: list[ShareGroupEntry]


class LagSample(TypedDict):
    timestamp: int
    """In milliseconds since 1970."""
    lag: int | None


class TopicLag(TypedDict):
    """A group on one topic."""

    consumer_group_id: str
    topic_name: str
    state: Literal["ASSIGNING", "COMPLETING_REBALANCE", "DEAD", "EMPTY", "PREPARING_REBALANCE", "RECONCILING", "STABLE"]
    members_count: int
    """The members that read this topic now."""
    lag: int | None
    """The sum over the partitions with a committed offset; null if there is none, or if a leader does not answer. It
    is that of the last sample if the request covers more than 20 topics at one coordinator.
    """
    samples: list[LagSample]
    """The oldest first, one for each 30 s, since the group has its coordinator."""


class TopicLagList(TypedDict):
    kind: Literal["KraftTopicLagList"]
    metadata: ListMetadata
    data: list[TopicLag]
    """The largest lag first."""
    total_count: int
    """How many there are without `limit`."""
    is_complete: bool
    """False if groups may be missing, because a coordinator is down, loading, or of an older release."""


class TopicRates(TypedDict):
    """The averages of about the last half minute."""

    topic_name: str
    records_in_per_s: float
    bytes_in_per_s: float
    bytes_out_per_s: float
    """Read by clients; what followers copy does not count."""


class TopicRatesList(TypedDict):
    kind: Literal["KraftTopicRatesList"]
    metadata: ListMetadata
    data: list[TopicRates]
    """The busiest first, by bytes; topics without traffic are left out."""


class TopicSummary(TypedDict):
    topic_name: str
    is_internal: bool
    partitions_count: int
    replication_factor: int
    leaderless_partitions_count: int
    under_replicated_partitions_count: int
    size_bytes: int | None
    """Of the records, without the copies of followers; null if a leader did not answer."""
    remote_size_bytes: int | None
    """Of the records in the cluster's store; null unless the topic has `remote.storage.enable`."""
    cleanup_policy: str | None
    """This and what follows are null if the client may not read the topic's settings."""
    retention_ms: int | None
    """-1: for ever."""
    retention_bytes: int | None
    """Of each partition; -1: without a limit."""
    mirror_source: NotRequired[str]
    """The setting `mirror.source`, while the topic is a read-only copy."""


class TopicSummaryList(TypedDict):
    kind: Literal["KraftTopicSummaryList"]
    metadata: ListMetadata
    data: list[TopicSummary]


class TopicDataList(TypedDict):
    kind: Literal["KafkaTopicList"]
    metadata: ListMetadata
    data: list[TopicData]


class TransactionDataList(TypedDict):
    kind: Literal["KraftTransactionList"]
    metadata: ListMetadata
    data: list[TransactionData]
    total_count: int
    """Of all pages."""
    unanswered: list[str]
    """Which coordinators could not be asked, and why: their ids are missing."""


class UserDataList(TypedDict):
    kind: Literal["KraftUserList"]
    metadata: ListMetadata
    data: list[UserData]


class RegisterSchemaRequest(TypedDict):
    """A schema."""

    schema: NotRequired[str]
    """Its text; of Protobuf also a `FileDescriptorProto` in base64."""
    schemaType: NotRequired[str | None]
    references: NotRequired[Sequence[SchemaReference] | None]
    metadata: NotRequired[SchemaMetadata | None]
    """Without it, a new version has that of the last one; `{}` gives it none."""
    version: NotRequired[int | None]
    """The number that the new version must get."""
    id: NotRequired[int | None]
    """Only in the mode IMPORT."""
    guid: NotRequired[str | None]
    """Only with `id`."""


class PolledPartition(TypedDict):
    topic_name: str
    partition_id: int
    next_offset: int
    """Where the next request goes on."""
    high_watermark: int
    last_stable_offset: int
    """The end for readers of committed records: the start of the oldest open transaction, or the high watermark."""
    log_start_offset: int
    records: list[FetchedRecord]


class PolledPartitions(TypedDict):
    partition_data_list: list[PolledPartition]


class ProduceRequestHeader(TypedDict):
    """A record header; its value is base64."""

    name: str
    value: NotRequired[str | None]


class ProduceRequestData(TypedDict):
    """A key or value."""

    type: NotRequired[Literal["AVRO", "BINARY", "JSON", "JSONSCHEMA", "PROTOBUF", "STRING"]]
    """How `data` is written: as text, as any JSON, as bytes in base64, or as JSON that a schema encodes.

    Without it a schema does: by default the latest of the subject `TOPIC-key` or `TOPIC-value`.
    """
    data: Any
    """The content; null is a null key or value."""
    schema_id: NotRequired[int | None]
    subject: NotRequired[str | None]
    """The subject that has the schema, instead of the topic's."""
    schema_version: NotRequired[int | None]
    """The version of the subject, instead of the latest."""
    schema: NotRequired[str | None]
    """With `type`: the text of a schema, which is registered if the subject lacks it."""


class ProduceRequest(TypedDict):
    """A record."""

    partition_id: NotRequired[int | None]
    """Without it the key chooses the partition, as in Kafka's clients."""
    headers: NotRequired[Sequence[ProduceRequestHeader] | None]
    key: NotRequired[ProduceRequestData | None]
    value: NotRequired[ProduceRequestData | None]
    timestamp: NotRequired[int | str | None]
    """Milliseconds since the epoch, or RFC 3339; by default the time of the request."""


class ProduceResponseData(TypedDict):
    """The type of a key or value, and its size in bytes as stored."""

    type: Literal["AVRO", "BINARY", "JSON", "JSONSCHEMA", "PROTOBUF", "STRING"]
    size: int
    schema_id: NotRequired[int]
    """Of the schema by which it is encoded."""
    subject: NotRequired[str]
    schema_version: NotRequired[int]


class ProduceResponse(TypedDict):
    """The receipt of a record: where it is."""

    error_code: int
    """200."""
    cluster_id: str
    topic_name: str
    partition_id: int
    offset: int
    timestamp: int | str | None
    key: ProduceResponseData | None
    value: ProduceResponseData | None
    duplicate: NotRequired[bool]
    """True if the record had been appended earlier, at this offset; otherwise left out."""


class OffsetV2(TypedDict):
    """Where a record is, or why it was not written."""

    partition: int
    offset: int | None
    error_code: int | None
    """null if the record was written."""
    error: str | None
    outcome: str | None
    """Of a failure: `not_written`, or `unknown` (it may be in the log)."""


class OffsetsV2(TypedDict):
    """The outcome of each record, in the order of the request."""

    offsets: list[OffsetV2]
    key_schema_id: int | None
    """Of the schema by which the keys are encoded; null without one."""
    value_schema_id: int | None
    duplicate: NotRequired[bool]
    """True if all records had been appended earlier, at these offsets; otherwise left out."""


class RecordBatchResponse(TypedDict):
    """The receipt of Kafka's record batches."""

    error_code: int
    """200."""
    cluster_id: str
    topic_name: str
    partition_id: int
    base_offset: int
    """The offset of the first record."""
    last_offset: int
    record_count: int
    timestamp: int
    """When the leader appended them, in ms since the epoch; -1 if each record keeps its own time."""
    duplicate: NotRequired[bool]
    """True if the batch had been appended earlier, at these offsets; otherwise left out."""


class AtomicBatchRequestEntry(TypedDict):
    partition_id: NotRequired[int | None]
    """Without it the key chooses the partition, as in Kafka's clients."""
    headers: NotRequired[Sequence[ProduceRequestHeader] | None]
    key: NotRequired[ProduceRequestData | None]
    value: NotRequired[ProduceRequestData | None]
    timestamp: NotRequired[int | str | None]
    """Milliseconds since the epoch, or RFC 3339; by default the time of the request."""
    topic_name: str
    id: NotRequired[str | None]
    """The client's own name for the record; by default its index."""


ConsumedRange = TypedDict(
    "ConsumedRange",
    {
        "topic_name": str,
        "partition_id": int,
        "from": int,
        "to": int,
    },
)


class ConsumedOffsets(TypedDict):
    """Offsets of a consumer instance, which are committed together with the records."""

    consumer_group_id: str
    instance_id: str
    partitions: Sequence[ConsumedRange]


class AtomicBatchRequest(TypedDict):
    atomic: bool
    """Must be true."""
    entries: Sequence[AtomicBatchRequestEntry]
    """May be empty if there are `offsets`."""
    writer: NotRequired[str | None]
    """A lasting name of the client, which sends one batch at a time."""
    sequence: NotRequired[int | None]
    """With `writer`: higher than that of its last batch. A repeat of the last batch gets the first answer."""
    offsets: NotRequired[ConsumedOffsets | None]


class ProduceBatchResponseSuccessEntry(TypedDict):
    """The receipt of an entry."""

    id: str
    error_code: int
    """200."""
    cluster_id: str
    topic_name: str
    partition_id: int
    offset: int
    timestamp: int | str | None
    key: ProduceResponseData | None
    value: ProduceResponseData | None
    duplicate: NotRequired[bool]


class AtomicBatchResponse(TypedDict):
    successes: list[ProduceBatchResponseSuccessEntry]
    """One for each entry, in their order."""
    duplicate: bool
    """True if an earlier request with this `writer` and `sequence` has written the records."""
    is_readable: bool
    """False if readers may still have to wait, since an older transaction is open in one of the partitions."""


class ProduceBatchRequestEntry(TypedDict):
    partition_id: NotRequired[int | None]
    """Without it the key chooses the partition, as in Kafka's clients."""
    headers: NotRequired[Sequence[ProduceRequestHeader] | None]
    key: NotRequired[ProduceRequestData | None]
    value: NotRequired[ProduceRequestData | None]
    timestamp: NotRequired[int | str | None]
    """Milliseconds since the epoch, or RFC 3339; by default the time of the request."""
    id: str
    """The client's own name for the record, unique in the request."""


class ProduceBatchRequest(TypedDict):
    entries: Sequence[ProduceBatchRequestEntry]


class ProduceBatchResponseFailureEntry(TypedDict):
    """An entry that was not written, or whose outcome is unknown."""

    id: str
    error_code: int
    message: str
    outcome: NotRequired[str]
    """`not_written`, or `unknown`: it may be in the log."""


class ProduceBatchResponse(TypedDict):
    successes: list[ProduceBatchResponseSuccessEntry]
    failures: list[ProduceBatchResponseFailureEntry]


class JsonRecord(TypedDict):
    """A record whose key and value are any JSON."""

    partition: NotRequired[int | None]
    headers: NotRequired[Sequence[ProduceRequestHeader] | None]
    timestamp: NotRequired[int | str | None]
    key: NotRequired[Any]
    value: NotRequired[Any]


class JsonRecords(TypedDict):
    records: Sequence[JsonRecord]


class RecoveryRequest(TypedDict):
    dry_run: NotRequired[bool]
    """Only report what the recovery would do."""
    lost_node_ids: NotRequired[Sequence[int] | None]
    """After the loss of a majority: exactly the nodes that do not answer. A dry run may leave them out."""


class UnknownTopicData(TypedDict):
    """A topic with folders that the metadata lacks."""

    topic_name: str
    partitions_count: int
    size_bytes: int
    """Of one replica of each partition."""


class RecoveryData(TypedDict):
    """What the recovery did, or would do."""

    kind: Literal["KraftRecovery"]
    cluster_id: str
    dry_run: bool
    node_ids: list[int]
    """The nodes among which the longest log of each partition leads."""
    silent_node_ids: list[int]
    """The nodes that are down. Records that only they have are set aside when they start."""
    partitions_count: int
    partitions_without_log_count: int
    """Partitions of which no running node has a log; they get no leader now."""
    partitions_behind_count: int
    """Partitions of which no running node was in sync: they may lack acknowledged records."""
    generation: int | None
    """The quorum's new generation; null if it has not lost its majority."""
    was_done: bool
    """An earlier request has done this recovery, and the counts are no longer known."""
    unknown_topics_count: int
    unknown_topics: list[UnknownTopicData]
    """The first of the topics whose folders are set aside."""


class GroupOffsetReset(TypedDict):
    """The partitions, by default all with a committed offset, and one of `to`, `offset`, `timestamp` and `shift`."""

    topics: NotRequired[Sequence[str] | None]
    """All partitions of these topics."""
    partitions: NotRequired[Sequence[GroupPartition] | None]
    to: NotRequired[Literal["earliest", "latest"] | None]
    offset: NotRequired[int | None]
    timestamp: NotRequired[int | str | None]
    """The first record from this time on, in milliseconds since 1970 or as a date."""
    shift: NotRequired[int | None]
    """So many records on from the committed offset; negative: back."""
    dry_run: NotRequired[bool]
    """Whether only to say what the offsets would be."""


class ResetOffsetData(TypedDict):
    kind: Literal["KafkaConsumerGroupOffset"]
    metadata: ResourceMetadata
    cluster_id: str
    consumer_group_id: str
    topic_name: str
    partition_id: int
    offset: int | None
    """The committed offset, the next one to read; null if the group has none here now."""
    old_offset: int | None
    new_offset: int


class ResetOffsetDataList(TypedDict):
    kind: Literal["KafkaConsumerGroupOffsetList"]
    metadata: ListMetadata
    data: list[ResetOffsetData]
    dry_run: bool


class UnfinishedRange(TypedDict):
    first_offset: int
    count: int
    delivery_count: NotRequired[int]
    state: NotRequired[Literal["available", "delayed", "exhausted", "rejected"]]
    """The last two wait to be copied to the dead letters."""
    wait_ms: NotRequired[int]
    """The rest of a delay."""


class RestoredPartition(TypedDict):
    topic_name: str
    partition_id: int
    next_offset: int
    """All records before it are finished, except those of `unfinished`."""
    unfinished: NotRequired[Sequence[UnfinishedRange]]
    """In the order of their offsets."""
    dead_count: NotRequired[int]
    dropped_count: NotRequired[int]
    expired_count: NotRequired[int]
    seal_key: NotRequired[int]
    """The secret with which the group has sealed its dead letters; 0 keeps the group's own, with its letters."""
    waiting_letters: NotRequired[Sequence[Sequence[int]]]
    """Ranges of sealed letters among `dead_count`: first number, count, and the lowest offset of their jobs."""


class NamedShareGroupRestore(TypedDict):
    partitions: Sequence[RestoredPartition]
    has_presets: NotRequired[bool | None]
    """For a group that has had no worker: whether it counts as begun over HTTP; null leaves that to its first one."""
    only_forward: NotRequired[bool]
    """Whether to leave a partition as it is unless this moves its first unfinished offset forward."""
    group_id: str


class ShareGroupRestore(TypedDict):
    partitions: Sequence[RestoredPartition]
    has_presets: NotRequired[bool | None]
    """For a group that has had no worker: whether it counts as begun over HTTP; null leaves that to its first one."""
    only_forward: NotRequired[bool]
    """Whether to leave a partition as it is unless this moves its first unfinished offset forward."""


class Verifier(TypedDict):
    """What a node keeps of a password (RFC 5802); bytes are in base64."""

    salt: str
    iterations: int
    stored_key: str
    server_key: str


class RestoredUser(TypedDict):
    user_name: str
    verifiers: Mapping[str, Verifier]


class ChosenLetter(TypedDict):
    offset: int
    """Of the letter in the topic of dead letters."""
    partition_id: NotRequired[int]


class RetryRequest(TypedDict):
    letters: NotRequired[Sequence[ChosenLetter] | None]
    """By default all."""
    discard: NotRequired[bool]
    """Give the letters up instead: they no longer count or can be tried, but stay in their topic."""
    cursor: NotRequired[str | None]
    """That of the previous answer."""


class RetryResponse(TypedDict):
    topic_name: str
    """The topic of dead letters."""
    cleared_count: int
    """Letters whose records are jobs again now, or that are discarded."""
    kept: list[DeadLetter]
    """Letters with a problem."""
    cursor: str | None
    """Unless it is null, letters are left: send the request again with it."""
    waits_for_space: bool
    """The next letter's partition has its most unfinished jobs: pause until workers have finished some."""
    dead_count: int
    """The letters that the group still counts."""


class NewSubscription(TypedDict):
    topics: NotRequired[Sequence[str] | None]
    topic_pattern: NotRequired[str | None]
    """Not supported."""


class NewestCheckpoint(TypedDict):
    """The checkpoint to go on from, as the client has read it in the store."""

    checkpoint: int
    token: str
    newest_checkpoint: NotRequired[int | None]
    """The number of the store's newest checkpoint, if `checkpoint` is an earlier one."""
    after_rehearsal: NotRequired[bool]
    """The store was this cluster's: keep its topics as they are, and give up what the last owner has written."""


class OwnershipData(TypedDict):
    kind: Literal["KraftStoreOwnership"]
    checkpoint: int
    """The first one with this cluster's token."""


class Trim(TypedDict):
    before_offset: int | None
    """The first offset to keep; null deletes all records that can be read now."""


class TrimmedPartition(TypedDict):
    topic_name: str
    partition_id: int
    log_start_offset: int
    """The first offset that is left."""
    high_watermark: int


class NewAccessControl(TypedDict):
    control: Literal["off", "report", "on"]
    force: NotRequired[bool]
    """Whether to switch on although the client could not switch off again."""


class ConfigValue(TypedDict):
    value: str | int | float | bool | None


class AlteredConfig(TypedDict):
    name: str
    value: NotRequired[str | int | float | bool | None]
    operation: NotRequired[Literal["DELETE", "SET"]]


class AlteredConfigs(TypedDict):
    """Changes that take place together or not at all."""

    data: Sequence[AlteredConfig]
    validate_only: NotRequired[bool]


class LevelUpdate(TypedDict):
    compatibility: NotRequired[str | None]
    """`NONE`, `BACKWARD`, `FORWARD` or `FULL`; the last three also with `_TRANSITIVE`."""
    compatibilityLevel: NotRequired[str | None]
    normalize: NotRequired[bool | None]
    """It is only stored: all spellings of a schema are the same one, whatever it says."""


class UpdatedLevel(TypedDict):
    compatibility: NotRequired[
        Literal["NONE", "BACKWARD", "BACKWARD_TRANSITIVE", "FORWARD", "FORWARD_TRANSITIVE", "FULL", "FULL_TRANSITIVE"]
    ]
    normalize: NotRequired[bool]


class ModeUpdate(TypedDict):
    mode: NotRequired[str | None]
    """`READWRITE`, `READONLY` or `IMPORT`."""


class NewKeeping(TypedDict):
    """What is left out stays as it is."""

    wanted_voters: NotRequired[Literal[0, 1, 3, 5] | None]
    replica_moves: NotRequired[Literal["balance", "off", "repair"] | None]


class NewMetadataVersion(TypedDict):
    version: int


class NamedConfigChanges(TypedDict):
    data: Sequence[AlteredConfig]
    validate_only: NotRequired[bool]
    group_id: str


class GrownTopic(TypedDict):
    partitions_count: int


class AlteredQuota(TypedDict):
    entity: QuotaEntityData
    limits: Mapping[str, float | None]
    """New limits by name, as `producer_byte_rate`; null removes one. The others stay."""


class AlteredQuotas(TypedDict):
    """Changes that take place together or not at all."""

    data: Sequence[AlteredQuota]
    validate_only: NotRequired[bool]


class NewReplicas(TypedDict):
    """The brokers to move a partition to, the preferred leader first."""

    replicas: Sequence[int]
    throttle_bytes_per_s: NotRequired[int | None]
    """How fast each broker may copy replicas that it gets; it holds for all moves."""


class Reassignment(TypedDict):
    topic_name: str
    partition_id: int
    replicas: Sequence[int] | None
    """The brokers to move the partition to; null cancels the move in progress."""


class Reassignments(TypedDict):
    reassignments: Sequence[Reassignment]
    throttle_bytes_per_s: NotRequired[int | None]
    validate_only: NotRequired[bool]


class ReassignmentOutcomes(TypedDict):
    successes: list[NamedPartition]
    failures: list[PartitionFailure]


class NewReplicationThrottle(TypedDict):
    bytes_per_s: int | None
    """For each broker; null: no limit."""


class NewPassword(TypedDict):
    password: str
    mechanism: NotRequired[Literal["SCRAM-SHA-256", "SCRAM-SHA-512"] | None]
    """Set the password for this mechanism only, and create the user if there is none."""
    iterations: NotRequired[int]
    """How often the password is hashed."""
