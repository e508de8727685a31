"""The cluster's health as metrics: one series for each condition, and the lag of each follower.

Every node reports its own view, because a node that is isolated or has a damaged log knows what the others do not.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from api.http.metrics.exposition import Family, labels_of
from broker.health.conditions import FOUND_BY_COMMAND, Condition

if TYPE_CHECKING:
    from broker.node import Node
    from broker.steps import Pace


async def health_families(node: Node, pace: Pace) -> list[Family]:
    survey = node.reporter.survey()
    for _ in survey.steps:
        await pace.pause_if_due()
    health = node.reporter.health(survey)
    present = {finding.condition for finding in health.findings}
    if health.healthy and node.reporter.pending_reasons():
        present.add(Condition.NOT_KNOWN_YET)
    family = Family("kraft_health_condition")
    for condition in Condition:
        if condition not in FOUND_BY_COMMAND:
            family.add(int(condition in present), labels_of(condition=condition.label, severity=condition.severity))
    return [family, _lag_family(node)]


def _lag_family(node: Node) -> Family:
    family = Family("kraft_follower_lag_seconds")
    for broker_id in sorted(node.image.brokers.keys() - {node.broker_id}):
        for is_in_sync in (True, False):
            lag_s = node.follower_lag.lags_s.get((broker_id, is_in_sync), 0.0)
            family.add(round(lag_s, 1), labels_of(follower=str(broker_id), in_sync=str(is_in_sync).lower()))
    return family
