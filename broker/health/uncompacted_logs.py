"""Says why a log is larger than its `retention.bytes`: that limit waits for a compaction on this node (S32)."""

from collections.abc import Callable, Iterable
from typing import Final

from broker.health.conditions import Condition, Finding
from broker.node_context import NodeContext
from logstore.partition_log import PartitionLog

SEARCH_INTERVAL_MS: Final = 3_000
"""How long a search of all logs stays valid, because every heartbeat asks."""


class UncompactedLogs:
    """A source of findings for `Reporter`."""

    def __init__(self, node: NodeContext, logs: Callable[[], Iterable[PartitionLog]]) -> None:
        self._node = node
        self._logs = logs
        self._found: list[Finding] = []
        self._valid_until_ms = 0.0

    def findings(self) -> list[Finding]:
        """Return one notice for each cause, which names the largest log."""
        if (now_ms := self._node.clock.monotonic_ms()) >= self._valid_until_ms:
            self._valid_until_ms = now_ms + SEARCH_INTERVAL_MS
            by_cause: dict[str, list[PartitionLog]] = {}
            for log in self._logs():
                is_beyond = 0 <= log.config.retention_bytes < log.size_bytes and log.config.deletes_old_segments
                if is_beyond and log.lacks_compaction and (cause := self._cause(log)):
                    by_cause.setdefault(cause, []).append(log)
            self._found = [self._notice(cause, logs) for cause, logs in by_cause.items()]
        return self._found

    def _cause(self, log: PartitionLog) -> str | None:
        """Return the cause and what helps, or None if the log only waits for its turn."""
        if not log.config.compacts:
            return "only some nodes' files have compact in log.cleanup.policy: make the files equal"
        if not self._node.config.cleaning.is_enabled:
            return "this node has log.cleaner.enable=false: remove that setting, and restart the node"
        if log.compaction.stopped_by is not None:
            return "an error has stopped its compaction, as the node's log explains: restart the node"
        return "its compaction waits at a damaged batch: repair the partition" if log.gaps else None

    def _notice(self, cause: str, logs: list[PartitionLog]) -> Finding:
        names = max(logs, key=lambda log: log.size_bytes).name + (f" and {len(logs) - 1} more" if logs[1:] else "")
        return Finding(
            Condition.LOG_NOT_COMPACTED,
            f"node {self._node.broker_id} lets {names} grow beyond retention.bytes until its disk is full, since that "
            f"limit would delete keys that compaction keeps, and {cause}",
        )
