"""The notice that a log directory forgets idempotent producers early, so a late retry may be written twice (S13)."""

from collections.abc import Iterable, Iterator

from broker.health.conditions import Condition, Finding
from logstore.log_directory import LogDirectory


def producer_notices(node_id: int, directories: Iterable[LogDirectory]) -> Iterator[Finding]:
    for directory in directories:
        idle_ms = directory.producer_expiry.early_eviction_ms
        if idle_ms is None:
            continue
        minutes = idle_ms // 60_000
        which = f"after {minutes} min without a write" if minutes else "of unknown age while it loaded or copied a log"
        yield Finding(
            Condition.PRODUCERS_FORGOTTEN,
            f"broker {node_id} has too many idempotent producers in {directory.path}, and forgot some {which}, so "
            "their retries may be written twice: reuse producers, raise log.dir.producer.memory.bytes, or lower "
            "producer.id.expiration.ms",
        )
