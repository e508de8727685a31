"""Metrics of the jobs of share groups, by group and topic.

A group's coordinator reports the jobs, as the partitions' leaders have last counted them. Each leader reports its own
deliveries. Only the first `SERIES_MAX` pairs of group and topic have series of each kind, and
`kraft_share_group_topics_omitted` counts the others.
"""

from __future__ import annotations

import math
from itertools import accumulate, groupby, islice
from typing import TYPE_CHECKING, Final

from api.http.groups.queue_counts import counts_of
from api.http.metrics.exposition import Family, labels_of
from broker.shares.deliveries import BOUNDS_S, PAIRS_MAX, Outcome
from metadata.group_configs import is_paused
from metadata.topic_configs import in_force, retention_waits

if TYPE_CHECKING:
    from broker.node import Node
    from broker.steps import Pace

SERIES_MAX: Final = PAIRS_MAX


async def share_families(node: Node, pace: Pace) -> list[Family]:
    lag = Family("kraft_share_group_lag")
    jobs = Family("kraft_share_group_jobs")
    blocked = Family("kraft_share_group_blocked_jobs")
    age = Family("kraft_share_group_oldest_job_age_seconds")
    lost = Family("kraft_share_group_failed_jobs_total")
    letters = Family("kraft_share_group_dead_letters")
    paused = Family("kraft_share_group_paused")
    retention = Family("kraft_share_group_retention_seconds")
    coordinator = node.shares.running_coordinator
    now_ms = node.clock.wall_ms()
    watched_groups = () if coordinator is None else coordinator.watched
    pairs = (
        (group.group_id, topic, list(views))
        for shard, group, watched in watched_groups
        if shard.leads and not shard.replica.is_isolated
        for topic, views in groupby(watched, key=lambda view: view.state.topic_name)
    )
    omitted = Family("kraft_share_group_topics_omitted")
    omitted_count = 0
    for index, (group_id, topic, views) in enumerate(pairs):
        await pace.pause_if_due()
        if index >= SERIES_MAX:
            omitted_count += 1
            continue
        counts = counts_of(views, now_ms)
        names = {"sharegroup": group_id, "topic": topic}
        cleared_count = sum((view.progress or view.state).cleared_count for view in views)
        # Include the letters that were tried again or discarded, because a counter must never fall.
        lost.add(counts.dead_count + cleared_count, labels_of(**names, end="dead"))
        letters.add(counts.dead_count, labels_of(**names))
        paused.add(int(has_pause := is_paused(node.image.group_configs.get(group_id))), labels_of(**names))
        if has_pause and (retention_s := _retention_s(node, topic)) is not None:
            retention.add(retention_s, labels_of(**names))
        for end in ("dropped", "expired"):
            lost.add(getattr(counts, f"{end}_count"), labels_of(**names, end=end))
        if counts.lag is not None:
            lag.add(counts.lag, labels_of(**names))
            blocked.add(counts.blocked_count or 0, labels_of(**names))
            age.add((counts.oldest_age_ms or 0) / 1000, labels_of(**names))
            for state in ("waiting", "acquired", "delayed", "dying"):
                jobs.add(getattr(counts, f"{state}_count"), labels_of(**names, state=state))
    omitted.add(max(omitted_count, len(node.shares.context.delivery_totals) - SERIES_MAX))
    return [lag, jobs, blocked, age, paused, retention, lost, letters, omitted, *await _delivery_families(node, pace)]


async def _delivery_families(node: Node, pace: Pace) -> list[Family]:
    outcomes = Family("kraft_share_group_deliveries_total")
    durations = Family("kraft_share_group_delivery_seconds")
    for (group_id, topic), totals in list(islice(node.shares.context.delivery_totals.items(), SERIES_MAX)):
        await pace.pause_if_due()
        names = {"sharegroup": group_id, "topic": topic}
        outcomes.add_column(
            [labels_of(**names, outcome=outcome.name.lower()) for outcome in Outcome], totals.by_outcome
        )
        durations.add_buckets(BOUNDS_S, list(accumulate(totals.by_duration)), totals.sum_s, labels_of(**names))
    return [outcomes, durations]


def _retention_s(node: Node, name: str) -> float | None:
    """Return how long the topic keeps an unfinished job, or None if that does not depend on the job's age alone."""
    if (topic := node.image.topic(name)) is None:
        return None
    policy, size_bytes, time_ms = (
        in_force(key, topic.configs, node.topic_defaults)
        for key in ("cleanup.policy", "retention.bytes", "retention.ms")
    )
    if "compact" in policy or int(size_bytes) >= 0:
        return None
    waits = retention_waits(topic.configs)
    return math.inf if waits or int(time_ms) < 0 else int(time_ms) / 1000
