"""Metrics of the groups that this node coordinates: their states, members, offsets, lags and parked records.

Offsets and lags are those of the coordinator's last round (`broker/groups/lag/watch.py`). An unknown lag has no series.

The number of series is limited. Beyond `SERIES_MAX` partitions, the lags of further groups become one sum without a
group label. Lags in topics that have no series of their own become one sum for each group. For the lag in time, the
greatest figure takes the place of the sum. `kraft_groups_omitted` counts the groups that a limit leaves out. A group
has no lags in the topics that it has left, so that what was left behind raises no alert. An inbox's figures are
sums for each topic, and beyond `SERIES_MAX` such sums they are one further sum without labels.
"""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING, Final

from api.http.metrics.exposition import Family, labels_of
from api.http.metrics.partition_series import named_topics
from broker.groups.lag.inboxes import age_ms, total_trouble
from broker.groups.lag.standstill import total_lag
from broker.groups.offsets import OffsetLag

if TYPE_CHECKING:
    from collections.abc import Iterable

    from broker.groups.lag.notices import Overdue
    from broker.groups.lag.standstill import Standstill
    from broker.node import Node
    from broker.steps import Pace
    from kraft_log.core.inbox.marks import Trouble

SERIES_MAX: Final = 10_000


async def group_families(node: Node, pace: Pace) -> list[Family]:
    watch = node.coordinators.lag_watch
    omitted = Family("kraft_groups_omitted")
    omitted.add(watch.omitted_count, labels_of(series="stalled"))
    return [
        *await _lags(node, omitted, pace),
        await _overdue(Family("kraft_consumer_group_stuck_partitions"), watch.stuck_groups(), pace),
        await _overdue(Family("kraft_consumer_group_unattended_partitions"), watch.gone_groups(), pace),
        *await _inboxes(node, pace),
        await _expired(node, pace),
        *await _states(node, omitted, pace),
        omitted,
    ]


async def _lags(node: Node, omitted: Family, pace: Pace) -> list[Family]:
    watch = node.coordinators.lag_watch
    named = named_topics(node.image)
    offsets = Family("kafka_consumergroup_current_offset")
    by_labels: dict[str, list[Standstill]] = {}
    series_count = 0
    omitted_count = watch.omitted_count
    for group_id, watched in watch.observed_groups():
        has_series = series_count + len(watched.standstills) <= SERIES_MAX
        series_count += len(watched.standstills)
        omitted_count += not has_series
        for (topic, partition), standstill in list(watched.standstills.items()):
            await pace.pause_if_due()
            if topic in watched.left_topics or standstill.topic_id not in node.image.topics:
                continue
            if has_series and group_id and topic in named:
                labels = labels_of(consumergroup=group_id, topic=topic, partition=str(partition))
                if standstill.committed is not None:
                    offsets.add(standstill.committed, labels)
            else:
                labels = labels_of(consumergroup=group_id if has_series else "")
            by_labels.setdefault(labels, []).append(standstill)
    omitted.add(omitted_count, labels_of(series="lag"))
    lags = Family("kafka_consumergroup_lag")
    times = [Family("kraft_consumer_group_oldest_unread_age_seconds"), Family("kraft_consumer_group_stalled_seconds")]
    for labels, merged in by_labels.items():
        # A sum leaves out the partitions whose leader is silent, as a sum of their own series would.
        total = total_lag(standstill.offset_lag or OffsetLag(is_lower_bound=True) for standstill in merged)
        if total is not None and total.lag is not None:
            lags.add(total.lag, labels)
        for family, figure_ms in zip(times, watch.greatest_lag(merged), strict=True):
            if figure_ms is not None:
                family.add(figure_ms / 1000, labels)
        await pace.pause_if_due()
    return [offsets, lags, *times]


async def _overdue(family: Family, groups: Iterable[Overdue], pace: Pace) -> Family:
    for group_id, _, partitions, _ in groups:
        for topic, count in Counter(await pace.collect(partition.topic for partition, _ in partitions)).items():
            family.add(count, labels_of(consumergroup=group_id, topic=topic))
    return family


async def _inboxes(node: Node, pace: Pace) -> list[Family]:
    by_labels: dict[str, list[Trouble]] = {}
    overdue_counts = Counter[str]()
    for group_id, watched in node.coordinators.lag_watch.observed_groups():
        for partition, seen in list(watched.inbox.items()):
            labels = labels_of(consumergroup=group_id, topic=partition.topic)
            if labels not in by_labels and len(by_labels) >= SERIES_MAX:
                labels = labels_of(consumergroup="")
            by_labels.setdefault(labels, []).append(seen.trouble)
            overdue_counts[labels] += partition in watched.overdue_inbox
            await pace.pause_if_due()
    parked = Family("kraft_consumer_group_inbox_parked_records")
    failed = Family("kraft_consumer_group_inbox_failed_records")
    oldest = Family("kraft_consumer_group_inbox_oldest_parked_age_seconds")
    stopped = Family("kraft_consumer_group_inbox_stopped_partitions")
    overdue = Family("kraft_consumer_group_inbox_overdue_partitions")
    wall_ms = node.clock_check.certain_ms()
    for labels, troubles in by_labels.items():
        total = total_trouble(troubles)
        parked.add(total.parked_count, labels)
        failed.add(total.failed_count, labels)
        oldest_ms = age_ms(total.parked_since_ms, wall_ms) if total.parked_count else 0
        if oldest_ms is not None:
            oldest.add(oldest_ms / 1000, labels)
        stopped.add(total.stopped_count, labels)
        overdue.add(overdue_counts[labels], labels)
        await pace.pause_if_due()
    return [parked, failed, oldest, stopped, overdue]


async def _expired(node: Node, pace: Pace) -> Family:
    expired = Family("kraft_consumer_group_expired_records_total")
    for group_id, topic, count in node.coordinators.overtaken_groups.expired_counts():
        expired.add(count, labels_of(consumergroup=group_id, topic=topic))
        await pace.pause_if_due()
    return expired


async def _states(node: Node, omitted: Family, pace: Pace) -> list[Family]:
    counts = Family("kraft_groups")
    members = Family("kafka_consumergroup_members")
    states = Counter[tuple[str, str]]()
    with_members = 0
    for shard in node.groups.serving_shards():
        for group in list(shard.groups.values()):
            states[group.type, group.state] += 1
            if group.members and (with_members := with_members + 1) <= SERIES_MAX:
                members.add(len(group.members), labels_of(consumergroup=group.group_id))
            await pace.pause_if_due()
    for (kind, state), count in sorted(states.items()):
        counts.add(count, labels_of(type=kind, state=state))
    omitted.add(max(0, with_members - SERIES_MAX), labels_of(series="members"))
    return [counts, members]
