"""The table of the APIs that listeners serve. ApiVersions lists these APIs to clients.

Every listed API must work, because clients infer a broker's features from the list. An API may list old versions that
it refuses: Produce lists version 0, because librdkafka compresses only if it finds that version (KAFKA-18659).

The table only says where each handler is. The handler declares everything else with `@kafka_api` (`declaration.py`).
"""

from collections.abc import Callable, Container, Mapping
from importlib import import_module  # noqa: TID251 - see scripts/named_imports.py
from types import MappingProxyType
from typing import Final

from api.kafka.order.served_api import ServedApi
from wire.messages import API, ApiKey

HANDLERS: Final[Mapping[ApiKey, str]] = {
    ApiKey.PRODUCE: "records.produce.handle",
    ApiKey.FETCH: "records.fetch.handle",
    ApiKey.LIST_OFFSETS: "records.list_offsets.handle",
    ApiKey.METADATA: "metadata.handle",
    ApiKey.OFFSET_COMMIT: "groups.offset_commit.handle",
    ApiKey.OFFSET_FETCH: "groups.offset_fetch.handle",
    ApiKey.FIND_COORDINATOR: "groups.find_coordinator.handle",
    ApiKey.JOIN_GROUP: "groups.join_group.handle",
    ApiKey.HEARTBEAT: "groups.heartbeat.handle",
    ApiKey.LEAVE_GROUP: "groups.leave_group.handle",
    ApiKey.SYNC_GROUP: "groups.sync_group.handle",
    ApiKey.SASL_HANDSHAKE: "login.sasl_handshake.handle",
    ApiKey.SASL_AUTHENTICATE: "login.sasl_authenticate.handle",
    ApiKey.DESCRIBE_GROUPS: "groups.describe_groups.handle",
    ApiKey.LIST_GROUPS: "groups.list_groups.handle",
    ApiKey.API_VERSIONS: "api_versions.handle",
    ApiKey.INIT_PRODUCER_ID: "records.init_producer_id.handle",
    ApiKey.ADD_PARTITIONS_TO_TXN: "transactions.add_partitions_to_txn.handle",
    ApiKey.ADD_OFFSETS_TO_TXN: "transactions.add_offsets_to_txn.handle",
    ApiKey.END_TXN: "transactions.end_txn.handle",
    ApiKey.WRITE_TXN_MARKERS: "transactions.write_txn_markers.handle",
    ApiKey.TXN_OFFSET_COMMIT: "transactions.txn_offset_commit.handle",
    ApiKey.DESCRIBE_TRANSACTIONS: "transactions.describe_transactions.handle",
    ApiKey.LIST_TRANSACTIONS: "transactions.list_transactions.handle",
    ApiKey.OFFSET_FOR_LEADER_EPOCH: "records.offset_for_leader_epoch.handle",
    ApiKey.DELETE_GROUPS: "groups.delete_groups.handle",
    ApiKey.OFFSET_DELETE: "groups.offset_delete.handle",
    ApiKey.CREATE_TOPICS: "admin.create_topics.handle",
    ApiKey.DELETE_RECORDS: "admin.delete_records.handle",
    ApiKey.DELETE_TOPICS: "admin.delete_topics.handle",
    ApiKey.DESCRIBE_ACLS: "admin.access.describe_acls.handle",
    ApiKey.CREATE_ACLS: "admin.access.create_acls.handle",
    ApiKey.DELETE_ACLS: "admin.access.delete_acls.handle",
    ApiKey.DESCRIBE_CONFIGS: "admin.configs.describe_configs.handle",
    ApiKey.ALTER_CONFIGS: "admin.configs.alter_configs.handle",
    ApiKey.ALTER_REPLICA_LOG_DIRS: "admin.alter_replica_log_dirs.handle",
    ApiKey.DESCRIBE_LOG_DIRS: "admin.describe_log_dirs.handle",
    ApiKey.CREATE_PARTITIONS: "admin.create_partitions.handle",
    ApiKey.ELECT_LEADERS: "admin.elect_leaders.handle",
    ApiKey.INCREMENTAL_ALTER_CONFIGS: "admin.configs.incremental_alter_configs.handle",
    ApiKey.ALTER_PARTITION_REASSIGNMENTS: "admin.alter_partition_reassignments.handle",
    ApiKey.LIST_PARTITION_REASSIGNMENTS: "admin.list_partition_reassignments.handle",
    ApiKey.DESCRIBE_CLIENT_QUOTAS: "admin.access.describe_client_quotas.handle",
    ApiKey.ALTER_CLIENT_QUOTAS: "admin.access.alter_client_quotas.handle",
    ApiKey.DESCRIBE_USER_SCRAM_CREDENTIALS: "admin.access.describe_user_scram_credentials.handle",
    ApiKey.ALTER_USER_SCRAM_CREDENTIALS: "admin.access.alter_user_scram_credentials.handle",
    ApiKey.CREATE_DELEGATION_TOKEN: "admin.access.delegation_tokens.create",
    ApiKey.RENEW_DELEGATION_TOKEN: "admin.access.delegation_tokens.renew",
    ApiKey.EXPIRE_DELEGATION_TOKEN: "admin.access.delegation_tokens.expire",
    ApiKey.DESCRIBE_DELEGATION_TOKEN: "admin.access.delegation_tokens.describe",
    ApiKey.DESCRIBE_QUORUM: "admin.describe_quorum.handle",
    ApiKey.UPDATE_FEATURES: "admin.update_features.handle",
    ApiKey.DESCRIBE_CLUSTER: "admin.describe_cluster.handle",
    ApiKey.DESCRIBE_PRODUCERS: "admin.describe_producers.handle",
    ApiKey.ADD_RAFT_VOTER: "admin.raft_voters.add",
    ApiKey.REMOVE_RAFT_VOTER: "admin.raft_voters.remove",
    ApiKey.UNREGISTER_BROKER: "admin.unregister_broker.handle",
    ApiKey.CONSUMER_GROUP_HEARTBEAT: "groups.consumer_group_heartbeat.handle",
    ApiKey.CONSUMER_GROUP_DESCRIBE: "groups.consumer_group_describe.handle",
    ApiKey.SHARE_GROUP_HEARTBEAT: "shares.share_group_heartbeat.handle",
    ApiKey.SHARE_GROUP_DESCRIBE: "shares.share_group_describe.handle",
    ApiKey.SHARE_FETCH: "shares.share_fetch.handle",
    ApiKey.SHARE_ACKNOWLEDGE: "shares.share_acknowledge.handle",
    ApiKey.DESCRIBE_SHARE_GROUP_OFFSETS: "shares.describe_share_group_offsets.handle",
    ApiKey.ALTER_SHARE_GROUP_OFFSETS: "shares.alter_share_group_offsets.handle",
    ApiKey.DELETE_SHARE_GROUP_OFFSETS: "shares.delete_share_group_offsets.handle",
    ApiKey.LIST_CONFIG_RESOURCES: "admin.configs.list_config_resources.handle",
    ApiKey.DESCRIBE_TOPIC_PARTITIONS: "admin.describe_topic_partitions.handle",
}
"""The dotted path of each API's handler, below `api.kafka`.

Most handlers are imported at their first request, so that a node does not load the code of APIs that its clients never
use. `scripts/named_imports.py` has the types of the handlers checked.
"""
VERSIONS: Final[Mapping[ApiKey, range]] = MappingProxyType({key: API[key].versions for key in HANDLERS})


def load_api(key: ApiKey) -> ServedApi:
    """Return the API with this key, and import its handler if necessary. Raise TypeError if that has no declaration."""
    module, _, name = HANDLERS[key].rpartition(".")
    handler = getattr(import_module(f"api.kafka.{module}"), name)
    if not isinstance(handler, ServedApi):
        raise TypeError(f"{key.name} declares no permissions: put @kafka_api(needs=...) above its handler")
    return handler


class ServedApis(dict[int, ServedApi | None]):
    """The APIs that a client may use. `apis[key]` loads an API at its first use, and is None for any other API.

    It is a dict so that a request finds a loaded API without a call. Iterating over it gives only the loaded APIs.
    """

    def __init__(self, keys: Container[int], load: Callable[[ApiKey], ServedApi] = load_api) -> None:
        self._keys = keys
        self._load = load

    def __missing__(self, key: int) -> ServedApi | None:
        if key not in self._keys:
            return None
        served = self[key] = self._load(ApiKey(key))
        return served


SERVED: Final = ServedApis(HANDLERS)
SERVED_WITHOUT_LOGIN: Final = ServedApis({ApiKey.API_VERSIONS, ApiKey.SASL_HANDSHAKE, ApiKey.SASL_AUTHENTICATE})
"""The APIs that a client may still use after its SASL session has expired, so that it can log in again (KIP-368)."""
SERVED_TO_LOG_IN: Final = ServedApis({ApiKey.SASL_HANDSHAKE, ApiKey.SASL_AUTHENTICATE})
"""The APIs for a new connection above a quota or a limit on connections. Only a broker's login lets it go on."""

# Every cluster needs these APIs, so no request should wait for their import.
for _key in (
    *(ApiKey.API_VERSIONS, ApiKey.SASL_HANDSHAKE, ApiKey.SASL_AUTHENTICATE, ApiKey.METADATA, ApiKey.INIT_PRODUCER_ID),
    *(ApiKey.PRODUCE, ApiKey.FETCH, ApiKey.LIST_OFFSETS, ApiKey.OFFSET_FOR_LEADER_EPOCH),
):
    load_api(_key)
