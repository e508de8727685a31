"""The routes `retention-preview`, short forms of `changes:preview` for another retention or cleanup policy."""

from collections.abc import Mapping
from typing import Final

from api.http.access.needs import DESCRIBE_CONFIGS, DESCRIBE_TOPIC_CONFIGS
from api.http.cluster.broker_configs import broker_proposal
from api.http.previews.judge import judge
from api.http.protocol.answers import Answer
from api.http.protocol.query import AnyText, Query
from api.http.routing.consequences import Proposal, TopicSettings, settings_after
from api.http.routing.context import Context
from api.http.routing.declaration import route
from api.http.routing.path_templates import CLUSTER, TOPIC
from broker.node import Node
from metadata.broker_settings import CLUSTER_WIDE
from metadata.image import Topic
from metadata.requests import ConfigChange
from metadata.retention_changes import RETENTION_KEYS
from metadata.topic_configs import RETENTION_WAITS, TOPIC_CONFIGS, validate

DEFAULT: Final = "default"


class RetentionQuery(Query):
    cleanup_policy: AnyText | None = None
    """The new `cleanup.policy`, or `default` to reset it."""
    retention_ms: str | None = None
    """The new `retention.ms`, or `default` to reset it."""
    retention_bytes: str | None = None
    """The new `retention.bytes`, or `default` to reset it."""


class TopicRetentionQuery(RetentionQuery):
    retention_waits: str | None = None
    """The new `retention.waits`, or `default` to reset it."""


class RetentionPreview(Answer):
    """What a change would delete, besides the records that the present settings delete too."""

    expiring_count: int = 0
    """About how many records the next retention check would delete."""
    compacted_count: int = 0
    """How many other records would become subject to compaction, which keeps only the last record of each key."""
    uncounted_partitions_count: int = 0
    """How many partitions may lose records but were not counted, for lack of `DESCRIBE` or a leader's response."""
    warning: str | None = None
    """The change, these counts and the queues that would lose jobs, in words. Null if nothing would be deleted."""


@route("GET", TOPIC + "/retention-preview", "previewKraftTopicRetention", needs=DESCRIBE_TOPIC_CONFIGS)
async def preview_topic(context: Context, topic: Topic, query: TopicRetentionQuery) -> RetentionPreview:
    """Count the records that other retention settings of a topic would delete."""
    changes = _changes({**_given_values(query), RETENTION_WAITS: query.retention_waits})
    return await _preview(context.node, TopicSettings(topic, settings_after(topic.configs, changes, validate)))


@route("GET", CLUSTER + "/retention-preview", "previewKraftClusterRetention", needs=DESCRIBE_CONFIGS)
async def preview_defaults(context: Context, query: RetentionQuery) -> RetentionPreview:
    """Count the records that other retention defaults for all brokers would delete."""
    changes = _changes({TOPIC_CONFIGS[name].broker_key: text for name, text in _given_values(query).items()})
    return await _preview(context.node, broker_proposal(context.node, CLUSTER_WIDE, changes))


def _given_values(query: RetentionQuery) -> dict[str, str | None]:
    return dict(zip(RETENTION_KEYS, (query.cleanup_policy, query.retention_ms, query.retention_bytes), strict=True))


def _changes(values: Mapping[str, str | None]) -> list[ConfigChange]:
    given = {name: text for name, text in values.items() if text is not None}
    return [ConfigChange(name=name, value=None if text == DEFAULT else text) for name, text in given.items()]


async def _preview(node: Node, proposal: Proposal) -> RetentionPreview:
    found = await judge(node, [proposal])
    counts = {name: count or 0 for each in found for name, count in each.counts.items()}
    preview = RetentionPreview(
        expiring_count=counts.get("expiring_records", 0),
        compacted_count=counts.get("compacted_records", 0),
        uncounted_partitions_count=counts.get("uncounted_partitions", 0),
    )
    if preview != RetentionPreview():
        preview.warning = " ".join(each.sentence for each in found)
    return preview
