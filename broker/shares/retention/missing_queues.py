"""Reports topics that have records, and whose `retention.queue` names a queue that does not read them.

A coordinator has the leaders open all its queues every few seconds, even without workers. So a leader need not ask
anybody: a queue that is not open for an hour is missing. Nothing is stored, so a new leader begins the hour again.
"""

from collections.abc import Callable, Iterator
from typing import Final

from broker.groups.share.state import SharedPartition
from broker.health.conditions import Condition, Finding
from broker.node_context import NodeContext
from metadata.topic_configs import RETENTION_QUEUE

MISSING_MS: Final = 3_600_000
"""How long a queue may be missing without a notice, because a topic may get jobs before its first worker starts."""
SEARCH_INTERVAL_MS: Final = 30_000
NOTICES_MAX: Final = 3


class MissingQueues:
    """A source of findings about the partitions that this broker leads."""

    def __init__(self, node: NodeContext, is_open: Callable[[str, SharedPartition], bool]) -> None:
        """`is_open` says whether this broker has a group's queue in a partition."""
        self._node = node
        self._is_open = is_open
        self._since_ms: dict[tuple[str, str], float] = {}
        """Since when a queue is missing, by the names of the topic and the queue."""
        self._found: list[Finding] = []
        self._valid_until_ms = 0.0

    def findings(self) -> list[Finding]:
        """Return the notices of the last search, which is repeated only now and then, because every heartbeat asks."""
        now_ms = self._node.clock.monotonic_ms()
        if now_ms >= self._valid_until_ms:
            self._valid_until_ms = now_ms + SEARCH_INTERVAL_MS
            self._since_ms = {names: self._since_ms.get(names, now_ms) for names in self._search()}
            overdue = sorted(names for names, since_ms in self._since_ms.items() if now_ms - since_ms >= MISSING_MS)
            self._found = [_notice(topic, group_id) for topic, group_id in overdue[:NOTICES_MAX]]
        return self._found

    def _search(self) -> Iterator[tuple[str, str]]:
        topics = self._node.image.topics.values()
        group_ids = {topic.name: topic.configs[RETENTION_QUEUE] for topic in topics if RETENTION_QUEUE in topic.configs}
        if not group_ids:
            return
        for replica in self._node.replicas():
            group_id = group_ids.get(replica.topic)
            # A mirrored or restored topic needs its queue only when it becomes writable.
            if not group_id or not replica.is_leader or replica.log.config.mirror_source:
                continue
            has_records = replica.earliest_offset < replica.high_watermark
            if has_records and not self._is_open(group_id, SharedPartition(*replica.key)):
                yield replica.topic, group_id


def _notice(topic: str, group_id: str) -> Finding:
    # The text names no partition, so that the notices of several leaders are shown as one.
    return Finding(
        Condition.FINISHED_JOBS_KEPT,
        f"topic {topic} keeps its records for the queue {group_id!r}, which has been missing from it for over an hour: "
        f"start the queue's workers, or correct the name with `kraft topic config {topic} -c {RETENTION_QUEUE}=NAME`, "
        "which deletes the records that this queue has finished",
    )
