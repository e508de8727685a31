"""Metrics of schedules. A node reports those of its own coordinators, so a topic's figures are the sum of all nodes."""

from __future__ import annotations

from typing import TYPE_CHECKING

from api.http.metrics.exposition import Family, labels_of

if TYPE_CHECKING:
    from broker.node import Node


def schedule_families(node: Node) -> list[Family]:
    host = node.coordinators.schedules
    now_ms = node.clock.wall_ms()
    pending = Family("kraft_schedules_pending")
    overdue = Family("kraft_schedules_overdue")
    late = Family("kraft_schedules_late_seconds")
    for summary in host.summaries():
        labels = labels_of(topic=node.image.topics[summary.topic_id].name)
        pending.add(summary.count, labels)
        overdue.add(summary.overdue_count, labels)
        late.add(max(now_ms - summary.next_ms, 0) / 1000 if summary.overdue_count else 0, labels)
    delivered = Family("kraft_schedules_delivered_total")
    missed = Family("kraft_schedules_missed_total")
    return [pending, overdue, late, delivered.add(host.counts["delivered"]), missed.add(host.counts["missed"])]
