"""What health says about schedules: which are overdue and why, and what a loss of records means for them (pure)."""

from collections import defaultdict
from collections.abc import Iterator
from typing import Final

from metadata.broker_reports import OVERDUE_NAMED_MAX, ClusterTroubles, OverdueSchedules
from metadata.image import Image
from metadata.topic_names import is_schedule_log

_UNITS: Final = (("days", 86_400_000), ("hours", 3_600_000), ("minutes", 60_000), ("seconds", 1_000))
_BACKLOG: Final = "more records are due than the cluster can write at once, or its disks are slow"


def overdue_schedule_reasons(troubles: ClusterTroubles) -> Iterator[str]:
    """Yield one reason for each topic with overdue schedules, whichever brokers have reported them."""
    by_topic: defaultdict[str, list[OverdueSchedules]] = defaultdict(list)
    for part in sorted(troubles.overdue_schedules or (), key=lambda part: -part.late_ms):
        by_topic[part.topic].append(part)
    for topic in sorted(by_topic)[:OVERDUE_NAMED_MAX]:
        parts = by_topic[topic]
        count, late_ms = sum(part.count for part in parts), parts[0].late_ms
        unit, unit_ms = next((unit for unit in _UNITS if late_ms >= 2 * unit[1]), _UNITS[-1])
        subject = f"a schedule of topic {topic} is" if count == 1 else f"{count:,} schedules of topic {topic} are"
        yield (
            f"{subject} overdue by {'up to ' * (count > 1)}{late_ms // unit_ms:,} {unit}: "
            f"{next((part.reason for part in parts if part.reason), _BACKLOG)}; see `kraft schedule list {topic}`"
        )


def schedule_loss_notices(image: Image) -> list[str]:
    """Return a notice if the cluster has schedules, and has lately given up records that it had acknowledged (H1)."""
    if not image.losses or not any(map(is_schedule_log, image.topics)):
        return []
    notice = (
        "schedules are kept as records too: those that were made just before the loss may be gone, and those that were "
        "delivered or cancelled just before it may write their records again"
    )
    return [notice]
