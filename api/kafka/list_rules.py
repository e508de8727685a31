"""Says for each API what happens to a request with long lists, and names the APIs whose answers can be large.

The folder `lists/` defines the rules: a long request is handled whole, divided into parts, or refused.
"""

from collections.abc import Mapping
from typing import Final

from api.kafka.admin.describe_topic_partitions import OnePage
from api.kafka.lists.in_parts import InParts
from api.kafka.lists.list_rule import AtMost, ListRule
from api.kafka.metadata import CreatingAtFirst
from wire.messages import ApiKey

CHANGES_MAX: Final = 10_000
"""The most entries that a request may have if it changes the cluster. The HTTP API has the same limit."""
FEW_MAX: Final = 1_000
"""The most entries in a list that normally has only a handful."""
PARTITIONS: Final = "topics.partitions"
ACKNOWLEDGEMENTS: Final = f"{PARTITIONS}.acknowledgement_batches"
INDEXES: Final = "topics.partition_indexes"

LIST_RULES: Final[Mapping[ApiKey, ListRule]] = {
    ApiKey.PRODUCE: InParts(
        {"topic_data.partition_data": "responses.partition_responses"}, part_entries=100, waits_together=True
    ),
    ApiKey.FETCH: ListRule(at_once=4_000),
    ApiKey.LIST_OFFSETS: InParts({PARTITIONS: PARTITIONS}, at_once=250, part_entries=100),
    ApiKey.OFFSET_FOR_LEADER_EPOCH: InParts({PARTITIONS: PARTITIONS}),
    ApiKey.METADATA: CreatingAtFirst(),
    ApiKey.DESCRIBE_TOPIC_PARTITIONS: OnePage(),
    ApiKey.DESCRIBE_PRODUCERS: InParts({INDEXES: PARTITIONS}, at_once=2, drops_repeats=True),
    ApiKey.DESCRIBE_CONFIGS: InParts({"resources": "results"}, at_once=20, part_entries=20, drops_repeats=True),
    ApiKey.DESCRIBE_LOG_DIRS: ListRule(),
    ApiKey.LIST_CONFIG_RESOURCES: ListRule(),
    ApiKey.LIST_PARTITION_REASSIGNMENTS: InParts({INDEXES: PARTITIONS}),
    # -- groups
    ApiKey.FIND_COORDINATOR: InParts({"coordinator_keys": "coordinators"}),
    ApiKey.JOIN_GROUP: AtMost(FEW_MAX, "protocols"),
    ApiKey.SYNC_GROUP: AtMost(CHANGES_MAX, "assignments"),
    ApiKey.LEAVE_GROUP: AtMost(CHANGES_MAX, "members"),
    ApiKey.OFFSET_COMMIT: InParts({PARTITIONS: PARTITIONS}, part_entries=1_000),
    ApiKey.OFFSET_DELETE: InParts({PARTITIONS: PARTITIONS}, part_entries=1_000),
    ApiKey.OFFSET_FETCH: InParts(
        {INDEXES: PARTITIONS, f"groups.{INDEXES}": f"groups.{PARTITIONS}"}, at_once=4, drops_repeats=True
    ),
    ApiKey.DESCRIBE_GROUPS: InParts({"groups": "groups"}, at_once=2, part_entries=10, drops_repeats=True),
    ApiKey.CONSUMER_GROUP_HEARTBEAT: ListRule(),
    ApiKey.CONSUMER_GROUP_DESCRIBE: InParts({"group_ids": "groups"}, at_once=2, part_entries=10, drops_repeats=True),
    ApiKey.DELETE_GROUPS: InParts({"groups_names": "results"}, at_once=100, part_entries=100, drops_repeats=True),
    ApiKey.LIST_GROUPS: AtMost(FEW_MAX, "states_filter", "types_filter"),
    ApiKey.SHARE_GROUP_HEARTBEAT: AtMost(CHANGES_MAX, "subscribed_topic_names"),
    ApiKey.SHARE_GROUP_DESCRIBE: InParts({"group_ids": "groups"}, at_once=2, part_entries=10, drops_repeats=True),
    ApiKey.SHARE_FETCH: AtMost(CHANGES_MAX, ACKNOWLEDGEMENTS, "forgotten_topics_data.partitions"),
    ApiKey.SHARE_ACKNOWLEDGE: AtMost(CHANGES_MAX, ACKNOWLEDGEMENTS),
    ApiKey.DESCRIBE_SHARE_GROUP_OFFSETS: InParts(
        {f"groups.{PARTITIONS}": f"groups.{PARTITIONS}"}, at_once=4, part_entries=2_000, drops_repeats=True
    ),
    ApiKey.ALTER_SHARE_GROUP_OFFSETS: AtMost(CHANGES_MAX, PARTITIONS),
    ApiKey.DELETE_SHARE_GROUP_OFFSETS: AtMost(CHANGES_MAX, "topics"),
    # -- transactions
    ApiKey.ADD_PARTITIONS_TO_TXN: AtMost(CHANGES_MAX, f"v3_and_below_{PARTITIONS}", f"transactions.{PARTITIONS}"),
    ApiKey.TXN_OFFSET_COMMIT: InParts({PARTITIONS: PARTITIONS}, part_entries=1_000),
    ApiKey.WRITE_TXN_MARKERS: AtMost(FEW_MAX, f"markers.{INDEXES}"),
    ApiKey.DESCRIBE_TRANSACTIONS: InParts(
        {"transactional_ids": "transaction_states"}, at_once=10, part_entries=10, drops_repeats=True
    ),
    ApiKey.LIST_TRANSACTIONS: AtMost(CHANGES_MAX, "state_filters", "producer_id_filters"),
    # -- changes of the cluster
    ApiKey.CREATE_TOPICS: AtMost(CHANGES_MAX, "topics"),
    ApiKey.CREATE_PARTITIONS: AtMost(CHANGES_MAX, "topics"),
    ApiKey.DELETE_TOPICS: AtMost(CHANGES_MAX, "topics", "topic_names"),
    ApiKey.DELETE_RECORDS: AtMost(CHANGES_MAX, PARTITIONS),
    ApiKey.ALTER_CONFIGS: AtMost(CHANGES_MAX, "resources"),
    ApiKey.INCREMENTAL_ALTER_CONFIGS: AtMost(CHANGES_MAX, "resources"),
    ApiKey.ELECT_LEADERS: AtMost(CHANGES_MAX, "topic_partitions.partitions"),
    ApiKey.ALTER_PARTITION_REASSIGNMENTS: AtMost(CHANGES_MAX, PARTITIONS),
    ApiKey.ALTER_REPLICA_LOG_DIRS: AtMost(CHANGES_MAX, f"dirs.{PARTITIONS}"),
    ApiKey.UPDATE_FEATURES: AtMost(FEW_MAX, "feature_updates"),
    ApiKey.DESCRIBE_QUORUM: AtMost(FEW_MAX, PARTITIONS),
    ApiKey.ADD_RAFT_VOTER: AtMost(FEW_MAX, "listeners"),
    # -- users, ACLs and quotas
    ApiKey.CREATE_ACLS: AtMost(CHANGES_MAX, "creations"),
    ApiKey.DELETE_ACLS: AtMost(CHANGES_MAX, "filters"),
    ApiKey.ALTER_CLIENT_QUOTAS: AtMost(CHANGES_MAX, "entries"),
    ApiKey.DESCRIBE_CLIENT_QUOTAS: AtMost(FEW_MAX, "components"),
    ApiKey.ALTER_USER_SCRAM_CREDENTIALS: AtMost(CHANGES_MAX, "deletions", "upsertions"),
    ApiKey.DESCRIBE_USER_SCRAM_CREDENTIALS: AtMost(CHANGES_MAX, "users"),
}

ONE_AT_A_TIME: Final = frozenset(
    key.value
    for key in (
        *(ApiKey.FETCH, ApiKey.METADATA, ApiKey.DESCRIBE_LOG_DIRS, ApiKey.LIST_GROUPS, ApiKey.LIST_TRANSACTIONS),
        *(ApiKey.DESCRIBE_ACLS, ApiKey.DESCRIBE_CLIENT_QUOTAS, ApiKey.DESCRIBE_USER_SCRAM_CREDENTIALS),
        ApiKey.SHARE_FETCH,
    )
)
"""The keys of the APIs in which a short request can get a large answer.

While such an answer is pending, the connection does not handle another request of the same API.
"""
