"""The table of the APIs that listeners serve, with their handlers. ApiVersions lists these APIs to clients.

Every listed API must work, because clients infer a broker's features from the list. An API may list old versions that
it refuses: Produce lists version 0, because librdkafka compresses only if it finds that version (KAFKA-18659).

Each entry declares the rights that a client needs (`rights/`). If other requests of a connection can use the same
state, the entry also declares which state the API reads or changes (`order/request_order.py`). An API whose requests
contain a list also needs a rule in `list_rules.py`.
"""

from collections.abc import Callable, Mapping
from types import MappingProxyType
from typing import Any, Final, NamedTuple

from api.kafka import api_versions
from api.kafka import metadata as metadata_api
from api.kafka.context import Caller
from api.kafka.list_rules import LIST_RULES
from api.kafka.lists.list_rule import ListRule
from api.kafka.login import sasl_authenticate, sasl_handshake
from api.kafka.order import request_scope
from api.kafka.order.request_scope import Scope
from api.kafka.order.served_api import Access, Handler, ServedApi
from api.kafka.records import fetch, init_producer_id, list_offsets, offset_for_leader_epoch, produce
from api.kafka.rights import (
    cluster_needs,
    group_needs,
    metadata_needs,
    offset_fetch_needs,
    record_needs,
    share_needs,
    topic_needs,
    transaction_needs,
)
from api.kafka.rights.guard import guarded
from api.kafka.rights.needs import Needs, cluster, group, nothing
from metadata.access.acls import Operation
from wire.messages import API, ApiKey


class _Api(NamedTuple):
    handle: Handler | str
    """The handler, or its dotted path below `api.kafka`.

    A path is imported at the first request, so that a node does not load the code of APIs that its clients never use.
    """
    needs: Needs
    access: Access | None = None
    """Whether a request reads, appends to or changes its `scope`. None if it need not be ordered with others."""
    scope: Callable[[Caller, Any], Scope] = request_scope.all_topics


_APIS: Final[Mapping[ApiKey, _Api]] = {
    ApiKey.PRODUCE: _Api(produce.handle, record_needs.produce, Access.APPENDS, request_scope.produced_partitions),
    ApiKey.FETCH: _Api(fetch.handle, record_needs.fetch, Access.READS, request_scope.fetched_partitions),
    ApiKey.LIST_OFFSETS: _Api(
        list_offsets.handle, record_needs.list_offsets, Access.READS, request_scope.listed_partitions
    ),
    ApiKey.METADATA: _Api(
        metadata_api.handle, metadata_needs.metadata, Access.READS, request_scope.topics_by_name_or_id
    ),
    ApiKey.OFFSET_COMMIT: _Api(
        "groups.offset_commit.handle", group_needs.offset_commit, Access.APPENDS, request_scope.one_group
    ),
    ApiKey.OFFSET_FETCH: _Api(
        "groups.offset_fetch.handle", offset_fetch_needs.offset_fetch, Access.READS, request_scope.fetched_groups
    ),
    ApiKey.FIND_COORDINATOR: _Api("groups.find_coordinator.handle", group_needs.find_coordinator),
    ApiKey.JOIN_GROUP: _Api("groups.join_group.handle", group(Operation.READ)),
    ApiKey.HEARTBEAT: _Api("groups.heartbeat.handle", group(Operation.READ)),
    ApiKey.LEAVE_GROUP: _Api("groups.leave_group.handle", group(Operation.READ)),
    ApiKey.SYNC_GROUP: _Api("groups.sync_group.handle", group(Operation.READ)),
    ApiKey.SASL_HANDSHAKE: _Api(sasl_handshake.handle, nothing),
    ApiKey.SASL_AUTHENTICATE: _Api(sasl_authenticate.handle, nothing),
    ApiKey.DESCRIBE_GROUPS: _Api(
        "groups.describe_groups.handle", group_needs.describe_groups, Access.READS, request_scope.described_groups
    ),
    ApiKey.LIST_GROUPS: _Api(
        "groups.list_groups.handle", group_needs.list_groups, Access.READS, request_scope.all_groups
    ),
    ApiKey.API_VERSIONS: _Api(api_versions.handle, nothing),
    ApiKey.INIT_PRODUCER_ID: _Api(
        init_producer_id.handle, record_needs.init_producer_id, Access.CHANGES, request_scope.one_transaction
    ),
    ApiKey.ADD_PARTITIONS_TO_TXN: _Api(
        "transactions.add_partitions_to_txn.handle",
        transaction_needs.add_partitions_to_txn,
        Access.CHANGES,
        request_scope.extended_transactions,
    ),
    ApiKey.ADD_OFFSETS_TO_TXN: _Api(
        "transactions.add_offsets_to_txn.handle",
        transaction_needs.add_offsets_to_txn,
        Access.CHANGES,
        request_scope.one_transaction,
    ),
    ApiKey.END_TXN: _Api(
        "transactions.end_txn.handle", transaction_needs.end_txn, Access.CHANGES, request_scope.one_transaction
    ),
    ApiKey.WRITE_TXN_MARKERS: _Api(
        "transactions.write_txn_markers.handle",
        transaction_needs.write_txn_markers,
        Access.CHANGES,
        request_scope.marked_partitions,
    ),
    ApiKey.TXN_OFFSET_COMMIT: _Api(
        "transactions.txn_offset_commit.handle",
        transaction_needs.txn_offset_commit,
        Access.CHANGES,
        request_scope.group_in_transaction,
    ),
    ApiKey.DESCRIBE_TRANSACTIONS: _Api(
        "transactions.describe_transactions.handle",
        transaction_needs.describe_transactions,
        Access.READS,
        request_scope.described_transactions,
    ),
    ApiKey.LIST_TRANSACTIONS: _Api(
        "transactions.list_transactions.handle",
        transaction_needs.list_transactions,
        Access.READS,
        request_scope.all_transactions,
    ),
    ApiKey.OFFSET_FOR_LEADER_EPOCH: _Api(offset_for_leader_epoch.handle, record_needs.offset_for_leader_epoch),
    ApiKey.DELETE_GROUPS: _Api(
        "groups.delete_groups.handle", group_needs.delete_groups, Access.CHANGES, request_scope.deleted_groups
    ),
    ApiKey.OFFSET_DELETE: _Api(
        "groups.offset_delete.handle", group_needs.offset_delete, Access.CHANGES, request_scope.one_group
    ),
    ApiKey.CREATE_TOPICS: _Api(
        "admin.create_topics.handle", topic_needs.create_topics, Access.CHANGES, request_scope.named_topics
    ),
    ApiKey.DELETE_RECORDS: _Api(
        "admin.delete_records.handle", record_needs.delete_records, Access.CHANGES, request_scope.listed_partitions
    ),
    ApiKey.DELETE_TOPICS: _Api(
        "admin.delete_topics.handle", topic_needs.delete_topics, Access.CHANGES, request_scope.topics_by_name_or_id
    ),
    ApiKey.DESCRIBE_ACLS: _Api(
        "admin.access.describe_acls.handle", cluster(Operation.DESCRIBE), Access.READS, request_scope.all_access
    ),
    ApiKey.CREATE_ACLS: _Api(
        "admin.access.create_acls.handle", cluster_needs.create_acls, Access.CHANGES, request_scope.all_access
    ),
    ApiKey.DELETE_ACLS: _Api(
        "admin.access.delete_acls.handle", cluster_needs.delete_acls, Access.CHANGES, request_scope.all_access
    ),
    ApiKey.DESCRIBE_CONFIGS: _Api(
        "admin.configs.describe_configs.handle",
        cluster_needs.describe_configs,
        Access.READS,
        request_scope.configured_topics,
    ),
    ApiKey.ALTER_CONFIGS: _Api(
        "admin.configs.alter_configs.handle",
        cluster_needs.alter_configs,
        Access.CHANGES,
        request_scope.configured_topics,
    ),
    ApiKey.ALTER_REPLICA_LOG_DIRS: _Api(
        "admin.alter_replica_log_dirs.handle",
        cluster_needs.alter_replica_log_dirs,
        Access.READS,
        request_scope.all_topics,
    ),
    ApiKey.DESCRIBE_LOG_DIRS: _Api(
        "admin.describe_log_dirs.handle", cluster(Operation.DESCRIBE), Access.READS, request_scope.topics_with_logs
    ),
    ApiKey.CREATE_PARTITIONS: _Api(
        "admin.create_partitions.handle", topic_needs.create_partitions, Access.CHANGES, request_scope.named_topics
    ),
    ApiKey.ELECT_LEADERS: _Api(
        "admin.elect_leaders.handle", cluster_needs.elect_leaders, Access.CHANGES, request_scope.topics_with_elections
    ),
    ApiKey.INCREMENTAL_ALTER_CONFIGS: _Api(
        "admin.configs.incremental_alter_configs.handle",
        cluster_needs.incremental_alter_configs,
        Access.CHANGES,
        request_scope.configured_topics,
    ),
    ApiKey.ALTER_PARTITION_REASSIGNMENTS: _Api(
        "admin.alter_partition_reassignments.handle",
        cluster(Operation.ALTER),
        Access.CHANGES,
        request_scope.named_topics,
    ),
    ApiKey.LIST_PARTITION_REASSIGNMENTS: _Api(
        "admin.list_partition_reassignments.handle",
        cluster(Operation.DESCRIBE),
        Access.READS,
        request_scope.named_topics,
    ),
    ApiKey.DESCRIBE_CLIENT_QUOTAS: _Api(
        "admin.access.describe_client_quotas.handle",
        cluster(Operation.DESCRIBE_CONFIGS),
        Access.READS,
        request_scope.all_access,
    ),
    ApiKey.ALTER_CLIENT_QUOTAS: _Api(
        "admin.access.alter_client_quotas.handle",
        cluster_needs.alter_client_quotas,
        Access.CHANGES,
        request_scope.all_access,
    ),
    ApiKey.DESCRIBE_USER_SCRAM_CREDENTIALS: _Api(
        "admin.access.describe_user_scram_credentials.handle",
        cluster(Operation.DESCRIBE),
        Access.READS,
        request_scope.all_access,
    ),
    ApiKey.ALTER_USER_SCRAM_CREDENTIALS: _Api(
        "admin.access.alter_user_scram_credentials.handle",
        cluster_needs.alter_user_scram_credentials,
        Access.CHANGES,
        request_scope.all_access,
    ),
    ApiKey.DESCRIBE_QUORUM: _Api("admin.describe_quorum.handle", cluster(Operation.DESCRIBE)),
    ApiKey.UPDATE_FEATURES: _Api("admin.update_features.handle", cluster(Operation.ALTER)),
    ApiKey.DESCRIBE_CLUSTER: _Api(
        "admin.describe_cluster.handle", cluster_needs.describe_cluster, Access.READS, request_scope.all_topics
    ),
    ApiKey.DESCRIBE_PRODUCERS: _Api(
        "admin.describe_producers.handle",
        record_needs.describe_producers,
        Access.READS,
        request_scope.partitions_with_producers,
    ),
    ApiKey.ADD_RAFT_VOTER: _Api(
        "admin.raft_voters.add", cluster(Operation.ALTER), Access.CHANGES, request_scope.all_topics
    ),
    ApiKey.REMOVE_RAFT_VOTER: _Api(
        "admin.raft_voters.remove", cluster(Operation.ALTER), Access.CHANGES, request_scope.all_topics
    ),
    ApiKey.UNREGISTER_BROKER: _Api(
        "admin.unregister_broker.handle", cluster(Operation.ALTER), Access.CHANGES, request_scope.all_topics
    ),
    ApiKey.CONSUMER_GROUP_HEARTBEAT: _Api(
        "groups.consumer_group_heartbeat.handle",
        group_needs.consumer_group_heartbeat,
        Access.CHANGES,
        request_scope.one_group,
    ),
    ApiKey.CONSUMER_GROUP_DESCRIBE: _Api(
        "groups.consumer_group_describe.handle",
        group_needs.consumer_group_describe,
        Access.READS,
        request_scope.groups_by_id,
    ),
    ApiKey.SHARE_GROUP_HEARTBEAT: _Api(
        "shares.share_group_heartbeat.handle", share_needs.heartbeat, Access.CHANGES, request_scope.one_group
    ),
    ApiKey.SHARE_GROUP_DESCRIBE: _Api(
        "shares.share_group_describe.handle", share_needs.describe, Access.READS, request_scope.groups_by_id
    ),
    ApiKey.SHARE_FETCH: _Api("shares.share_fetch.handle", share_needs.work),
    ApiKey.SHARE_ACKNOWLEDGE: _Api("shares.share_acknowledge.handle", share_needs.work),
    ApiKey.DESCRIBE_SHARE_GROUP_OFFSETS: _Api(
        "shares.describe_share_group_offsets.handle",
        share_needs.describe_offsets,
        Access.READS,
        request_scope.all_groups,
    ),
    ApiKey.ALTER_SHARE_GROUP_OFFSETS: _Api(
        "shares.alter_share_group_offsets.handle", share_needs.alter_offsets, Access.CHANGES, request_scope.one_group
    ),
    ApiKey.DELETE_SHARE_GROUP_OFFSETS: _Api(
        "shares.delete_share_group_offsets.handle", share_needs.delete_offsets, Access.CHANGES, request_scope.one_group
    ),
    ApiKey.LIST_CONFIG_RESOURCES: _Api(
        "admin.configs.list_config_resources.handle",
        cluster(Operation.DESCRIBE_CONFIGS),
        Access.READS,
        request_scope.all_topics,
    ),
    ApiKey.DESCRIBE_TOPIC_PARTITIONS: _Api(
        "admin.describe_topic_partitions.handle",
        topic_needs.describe_topic_partitions,
        Access.READS,
        request_scope.named_topics,
    ),
}

SERVED: Final[Mapping[int, ServedApi]] = MappingProxyType(
    {
        key.value: ServedApi(
            guarded(api.handle, api.needs, API[key].response),
            API[key].versions,
            api.access,
            api.scope,
            LIST_RULES.get(key, ListRule()),
        )
        for key, api in _APIS.items()
    }
)
NEEDS: Final[Mapping[ApiKey, Needs]] = MappingProxyType({key: api.needs for key, api in _APIS.items()})
VERSIONS: Final[Mapping[ApiKey, range]] = MappingProxyType({key: API[key].versions for key in _APIS})
SERVED_WITHOUT_LOGIN: Final[Mapping[int, ServedApi]] = MappingProxyType(
    {key.value: SERVED[key] for key in (ApiKey.API_VERSIONS, ApiKey.SASL_HANDSHAKE, ApiKey.SASL_AUTHENTICATE)}
)
"""The APIs that a client may still use after its SASL session has expired, so that it can log in again (KIP-368)."""
SERVED_TO_LOG_IN: Final[Mapping[int, ServedApi]] = MappingProxyType(
    {key.value: SERVED[key] for key in (ApiKey.SASL_HANDSHAKE, ApiKey.SASL_AUTHENTICATE)}
)
"""The APIs for a new connection above a quota or a limit on connections. Only a broker's login lets it go on."""
SERVED_TO_FOLLOWERS: Final[Mapping[int, ServedApi]] = MappingProxyType({ApiKey.FETCH: SERVED[ApiKey.FETCH]})
"""The APIs that a follower may use on a SASL listener without a login, while the cluster has no secret for logins."""

HANDLER_PATHS: Final = tuple(api.handle for api in _APIS.values() if isinstance(api.handle, str))
"""The handlers that are imported at their first request. `scripts/named_imports.py` has their types checked."""
