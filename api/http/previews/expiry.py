"""Counts the records that another retention or cleanup policy deletes today, besides those that expire anyway."""

from collections.abc import Mapping, Sequence
from functools import lru_cache
from typing import Final, NamedTuple

from api.http.previews.effects import TopicChange
from api.http.previews.lost_work import NewStart, Shortening
from api.http.previews.usage import count_logs, may_describe_topic
from api.http.routing.consequences import Consequence, loss_now
from broker.node import Node
from broker.record_counts import CountedLog, Limits, RecordCounts
from broker.steps import Pace
from logstore.log_config import LogConfig, Retention
from metadata.retention_changes import RETENTION_KEYS, begins_compaction, counted
from metadata.topic_configs import RETENTION_WAITS

KEEP_NOTHING: Final = Limits(age_ms=0, size_bytes=-1)

_Counts = Mapping[CountedLog, RecordCounts]


class Expiry(NamedTuple):
    expiring_count: int
    compacted_count: int
    """How many other records become subject to compaction."""
    uncounted_count: int
    """How many partitions may lose records but were not counted."""
    shortening: Shortening


@lru_cache(maxsize=64)  # many topics get the same values
def _retention_of(values: tuple[tuple[str, str], ...]) -> Retention:
    return LogConfig.from_topic_configs(dict(values)).total_retention


async def count_expiry(node: Node, changes: Sequence[TopicChange]) -> list[Expiry]:
    """Count for each of these changes, with two calls to each leader."""
    pace = Pace()
    retentions = []
    logs = []
    for topic, _, new, _ in changes:
        retention = _retention_of(tuple((name, new[name]) for name in (*RETENTION_KEYS, RETENTION_WAITS)))
        retentions.append(retention)
        limits = Limits(retention.age_ms, retention.size_bytes)
        logs.append([CountedLog(topic.topic_id, index, limits) for index in range(len(topic.partitions))])
        await pace.pause_if_due()
    waiting_ids = frozenset(change.topic.topic_id for change in changes if change.new[RETENTION_WAITS] == "true")
    found = await count_logs(node, [log for of_topic in logs for log in of_topic], waiting_ids)
    # A count leaves out the records that the present retention is about to delete, so it can't be added to a log's
    # start. A second count says how many records the present retention keeps, and so where the first count begins.
    expiring = [log._replace(retention=KEEP_NOTHING) for log, counts in found.items() if counts.expiring_count]
    kept_now = await count_logs(node, expiring)
    return await pace.collect(_expiry(*each, found, kept_now) for each in zip(changes, retentions, logs, strict=True))


def _expiry(
    change: TopicChange, retention: Retention, logs: Sequence[CountedLog], found: _Counts, kept_now: _Counts
) -> Expiry:
    becomes_compacted = begins_compaction(change.old, change.new)
    expiring_count = 0
    compacted_count = 0
    uncounted_count = 0
    starts = {}
    for log in logs:
        if (counts := found.get(log)) is None:
            uncounted_count += 1
            starts[log.partition] = NewStart(keeps_some=True)
            continue
        expiring_count += counts.expiring_count
        remaining_count = max(0, counts.end_offset - counts.start_offset - counts.expiring_count)
        kept = kept_now.get(log._replace(retention=KEEP_NOTHING))
        if becomes_compacted and remaining_count:
            compacted_count += remaining_count
            starts[log.partition] = NewStart(keeps_some=True)
        elif counts.expiring_count and kept is None:
            starts[log.partition] = NewStart(keeps_some=True)
        elif kept is not None:
            present_start = kept.end_offset - kept.expiring_count
            new_start = present_start + counts.expiring_count
            starts[log.partition] = NewStart(new_start, has_transactions=counts.has_transactions)
    spares_queues = retention.waits and retention.size_bytes < 0 and not becomes_compacted
    shortening = Shortening(change.topic, {} if spares_queues else starts)
    if not may_describe_topic(change.topic.name):
        return Expiry(0, 0, len(logs), shortening)
    return Expiry(expiring_count, compacted_count, uncounted_count, shortening)


def expiry_consequence(expiries: Sequence[Expiry]) -> Consequence | None:
    """Return what all these topics lose today, or None if that is nothing."""
    expiring_count = sum(expiry.expiring_count for expiry in expiries)
    compacted_count = sum(expiry.compacted_count for expiry in expiries)
    uncounted_count = sum(expiry.uncounted_count for expiry in expiries)
    sentences = []
    if expiring_count:
        sentences.append(f"Retention will delete about {counted(expiring_count, 'record')}.")
    if compacted_count:
        records = counted(compacted_count, "record")
        sentences.append(f"Of about {records}, compaction will keep only the last of each key.")
    if uncounted_count:
        sentences.append(
            f"Could not count the records of {counted(uncounted_count, 'partition')}, because you may not describe the "
            "topic, or the leader does not respond."
        )
    if not sentences:
        return None
    found = {
        "expiring_records": expiring_count,
        "compacted_records": compacted_count,
        "uncounted_partitions": uncounted_count,
    }
    records_count = None if uncounted_count else expiring_count + compacted_count
    return loss_now(
        " ".join(sentences), records=records_count, **{name: count for name, count in found.items() if count}
    )
