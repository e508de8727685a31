"""Describes the webhooks that the brokers have refused, for health (pure)."""

from collections import Counter
from collections.abc import Container

from metadata.broker_reports import WEBHOOKS_NAMED_MAX, ClusterTroubles


def refused_webhook_notices(troubles: ClusterTroubles, topic_names: Container[str]) -> list[str]:
    """Return health's notices for the most frequent kinds of refusals. Those of existing topics come first."""
    counts = Counter[tuple[str, int]]()
    reasons = {}
    for one in troubles.refused_webhooks or ():
        counts[one.topic_name, one.status] += one.count
        reasons[one.topic_name, one.status] = one.reason
    ranked = sorted(counts.most_common(), key=lambda pair: pair[0][0] not in topic_names)
    return [
        f"topic {name} has refused {count:,} {'webhook' if count == 1 else 'webhooks'} with status {status}, and the "
        f"sender may not try again: {reasons[name, status]}. This notice ends a day after the last refusal"
        for (name, status), count in ranked[:WEBHOOKS_NAMED_MAX]
    ]
