"""Groups operations by the kind of resource, as Confluent's document for REST v3 does."""

from __future__ import annotations

import re
from typing import Final

TAGS: Final = {
    "Schema Registry": r"/(subjects|schemas|compatibility|config|mode|contexts|associations|v1|v3/.*/schemas:)",
    "Configs (v3)": r"/v3/.*configs",
    "Share Group (v3)": r"/v3/.*/share-groups",
    "Schedule (v3)": r"/v3/.*/schedules",
    "Records (v3)": r"/v3/.*/(records|webhook|batches|producers|schemas)",
    "Consumer Group (v3)": r"/v3/.*/consumer-(groups|lags)",
    "Transaction (v3)": r"/v3/.*transactions",
    "ACL (v3)": r"/v3/.*/(acls|access-control)",
    "User (v3)": r"/v3/.*/users",
    "Quota (v3)": r"/v3/.*/quotas",
    "Replica (v3)": r"/v3/.*/(replicas|partition-replicas|replication-throttle)",
    "Partition (v3)": r"/v3/.*/partitions",
    "Topic (v3)": r"/v3/.*/topics",
    "Broker (v3)": r"/v3/.*/brokers",
    "Cluster (v3)": r"/(v3/.*)?$",
    "Consumer (v2)": r"/consumers/",
    "Topic (v2)": r"/(topics|brokers)",
    "Node": r"/",
}
"""Each tag with a pattern for the beginning of its paths. A path gets the first tag whose pattern matches."""


def tag_of(path: str) -> str:
    return next(tag for tag, pattern in TAGS.items() if re.match(pattern, path))
