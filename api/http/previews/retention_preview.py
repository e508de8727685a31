"""The routes that say which records another retention or cleanup policy would delete. They change nothing.

The command line and the console show their warning before such a change.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping
from typing import Final

from aiohttp import web

from api.http.access.needs import DESCRIBE_CONFIGS, DESCRIBE_TOPIC_CONFIGS
from api.http.access.rights import client_rights
from api.http.previews.job_losses import NewStart, NewStarts, count_lost_jobs
from api.http.protocol.answers import Answer
from api.http.protocol.query import AnyText, Query
from api.http.routing.context import Context, context_of
from api.http.routing.declaration import route
from api.http.routing.path_templates import CLUSTER, TOPIC
from broker.node import Node
from broker.record_counts import CountedLog, Limits, RecordCounts
from broker.steps import Pace
from logstore.log_config import LogConfig
from metadata.access.acls import Operation, ResourceType
from metadata.dead_letter_topics import dead_letter_topics
from metadata.file_defaults import cautious_topic_defaults
from metadata.image import Topic
from metadata.retention_changes import (
    RETENTION_KEYS,
    Settings,
    begins_compaction,
    changes_text,
    counted,
    keeps_less,
    retention_of,
    retention_waits,
)
from metadata.topic_configs import RETENTION_WAITS, validate
from metadata.topic_names import is_internal

DEFAULT: Final = "default"
LETTER_TOPICS_NAMED_MAX: Final = 5
KEEP_NOTHING: Final = Limits(age_ms=0, size_bytes=-1)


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
async def preview_topic(
    request: web.Request, context: Context, topic: Topic, query: TopicRetentionQuery
) -> RetentionPreview:
    """Count the records that other retention settings of a topic would delete."""
    node = context.node
    configs = dict(topic.configs)
    for key, text in {**_given_values(query), RETENTION_WAITS: query.retention_waits}.items():
        if text == DEFAULT:
            configs.pop(key, None)
        elif text is not None:
            configs[key] = validate(key, text)
    old = _settings(node, topic.configs, node.topic_defaults)
    new = _settings(node, configs, node.topic_defaults)
    return await _preview(request, [(topic, old, new)], changes_text(old, new, topic.name))


@route("GET", CLUSTER + "/retention-preview", "previewKraftClusterRetention", needs=DESCRIBE_CONFIGS)
async def preview_defaults(request: web.Request, context: Context, query: RetentionQuery) -> RetentionPreview:
    """Count the records that other retention defaults for all brokers would delete."""
    node = context.node
    old = retention_of({}, node.topic_defaults)
    new = old | _new_values(query, retention_of({}, cautious_topic_defaults(node.config.topic_defaults, node.image)))
    changed = (
        (topic, _settings(node, topic.configs, old), _settings(node, topic.configs, new))
        for topic in node.image.topics.values()
    )
    return await _preview(request, changed, changes_text(old, new, None))


def _settings(node: Node, configs: Settings, defaults: Settings) -> Settings:
    """Return the result of `retention_of` for a topic's settings, and whether that retention waits for queues."""
    waits = retention_waits(configs, node.image.cluster_metadata_version)
    return retention_of(configs, defaults) | {RETENTION_WAITS: "true" if waits else "false"}


def _given_values(query: RetentionQuery) -> dict[str, str | None]:
    return dict(zip(RETENTION_KEYS, (query.cleanup_policy, query.retention_ms, query.retention_bytes), strict=True))


def _new_values(query: RetentionQuery, defaults: Settings) -> dict[str, str]:
    given = _given_values(query).items()
    return {key: defaults[key] if text == DEFAULT else validate(key, text) for key, text in given if text is not None}


async def _preview(
    request: web.Request, changed: Iterable[tuple[Topic, Settings, Settings]], text: str
) -> RetentionPreview:
    """Count for these topics, each with its old and new settings. Only a topic that would keep less is counted."""
    node = context_of(request).node
    preview = RetentionPreview()
    pace = Pace()
    rights = client_rights()
    becomes_compacted: dict[CountedLog, bool] = {}
    newly_compacted = set()
    waiting_ids = set()
    for topic, old, new in changed:
        if keeps_less(old, new) and not is_internal(topic):
            preview.uncounted_partitions_count += len(topic.partitions)
            if rights.may(Operation.DESCRIBE, ResourceType.TOPIC, topic.name):
                retention = LogConfig.from_topic_configs(new).total_retention
                if retention.waits:
                    waiting_ids.add(topic.topic_id)
                limits = Limits(retention.age_ms, retention.size_bytes)
                logs = (CountedLog(topic.topic_id, index, limits) for index in range(len(topic.partitions)))
                becomes_compacted.update(dict.fromkeys(logs, begins_compaction(old, new)))
                if begins_compaction(old, new):
                    newly_compacted.add(topic.name)
        await pace.pause_if_due()
    found = await node.coordinators.record_counter.count(becomes_compacted, waiting_ids)
    for log, counts in found.items():
        preview.uncounted_partitions_count -= 1
        preview.expiring_count += counts.expiring_count
        if becomes_compacted[log]:
            preview.compacted_count += max(0, counts.end_offset - counts.start_offset - counts.expiring_count)
    if losses := [*_losses(preview), *_letter_losses(node, newly_compacted)]:
        jobs = await count_lost_jobs(request, await _new_starts(node, found, becomes_compacted))
        preview.warning = " ".join(filter(None, [text, *losses, jobs.warning]))
    return preview


async def _new_starts(
    node: Node, found: Mapping[CountedLog, RecordCounts], becomes_compacted: Mapping[CountedLog, bool]
) -> NewStarts:
    """Return where the counted partitions that lose records would begin.

    A count leaves out the records that the present retention is about to delete, so it can't be added to a log's start.
    A second count says how many records the present retention keeps, and so where the first count begins.
    """
    pace = Pace()
    expiring = (log._replace(retention=KEEP_NOTHING) for log, counts in found.items() if counts.expiring_count)
    kept_now = await node.coordinators.record_counter.count(expiring)
    starts: dict[tuple[str, int], NewStart] = {}
    for log, counts in found.items():
        await pace.pause_if_due()
        topic = node.image.topics.get(log.topic_id)
        if topic is None or not (counts.expiring_count or becomes_compacted[log]):
            continue
        kept = kept_now.get(log._replace(retention=KEEP_NOTHING))
        if kept is None or becomes_compacted[log]:
            starts[topic.name, log.partition] = NewStart(keeps_some=True)
        else:
            present_start = kept.end_offset - kept.expiring_count
            starts[topic.name, log.partition] = NewStart(present_start + counts.expiring_count)
    return starts


def _letter_losses(node: Node, newly_compacted: Collection[str]) -> list[str]:
    if not newly_compacted:  # the search reads all topics, and `kraft apply` asks for a preview of each
        return []
    names = [topic.name for topic in dead_letter_topics(node.image) if topic.name in newly_compacted]
    named = names[:LETTER_TOPICS_NAMED_MAX]
    return [f"In {name}, dead letters with the same key will replace each other." for name in named]


def _losses(preview: RetentionPreview) -> Iterator[str]:
    if preview.expiring_count:
        yield f"Retention will delete about {counted(preview.expiring_count, 'record')}."
    if preview.compacted_count:
        yield f"Of about {counted(preview.compacted_count, 'record')}, compaction will keep only the last of each key."
    if preview.uncounted_partitions_count:
        yield (
            f"Could not count the records of {counted(preview.uncounted_partitions_count, 'partition')}, because you "
            "may not describe the topic, or the leader does not respond."
        )
