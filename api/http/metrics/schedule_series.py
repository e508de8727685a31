"""Metrics of schedules. A node reports those of its own coordinators, so a topic's figures are the sum of all nodes."""

from __future__ import annotations

from typing import TYPE_CHECKING

from api.http.metrics.exposition import Family, counter, gauge, labels_of

if TYPE_CHECKING:
    from broker.node import Node


def schedule_families(node: Node) -> list[Family]:
    host, now_ms = node.coordinators.schedules, node.clock.wall_ms()
    pending = gauge("kraft_schedules_pending", "Pending schedules of the topic that this node coordinates.")
    overdue = gauge("kraft_schedules_overdue", "Those of them that were due more than ten seconds ago.")
    late = gauge("kraft_schedules_late_seconds", "How long ago the oldest overdue one was due, or else 0.")
    for summary in host.summaries():
        labels = labels_of(topic=node.image.topics[summary.topic_id].name)
        pending.add(summary.count, labels)
        overdue.add(summary.overdue_count, labels)
        late.add(max(now_ms - summary.next_ms, 0) / 1000 if summary.overdue_count else 0, labels)
    delivered = counter("kraft_schedules_delivered_total", "Due records that this node's coordinators have written.")
    missed = counter("kraft_schedules_missed_total", "Times of repeating schedules left out for a later one.")
    return [pending, overdue, late, delivered.add(host.counts["delivered"]), missed.add(host.counts["missed"])]
