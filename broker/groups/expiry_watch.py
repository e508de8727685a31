"""Reports groups whose offsets have expired while they had unread records, in the log and for a day in health.

Many clusters have throwaway groups, such as `console-consumer-4711` or `test-` with a UUID. So that these neither flood
the log nor hide another group, all groups whose names have the same words count as one family. Nothing is stored, so a
restart of the coordinator's node ends its notices.
"""

import asyncio
import re
from collections import Counter
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Final

from broker.access.changes import old_fields
from broker.event_log import logger
from broker.groups.log_loss_watch import GROUP_ID_SHOWN_MAX
from broker.groups.offsets import TopicPartition
from broker.health.conditions import Condition, Finding
from broker.node_context import NodeContext
from broker.record_counts import CountedLog, RecordCounter
from broker.steps import Pace
from metadata.retention_changes import counted
from runtime.background.backoff import wait_for_event

NOTICE_MS: Final = 24 * 3_600_000
GATHERING_S: Final = 1.0
"""How long expired groups are gathered, so that many share one round of calls and one line about those left out."""
NOTICES_MAX: Final = 3
FAMILIES_MAX: Final = 200
LINES_A_FAMILY: Final = 3
"""How many groups of one family the log names in a day."""
_WORD: Final = re.compile(r"[^\W_]+")


@dataclass(slots=True)
class _Family:
    began_ms: float
    first_text: str
    """The words about the first group of the family that has expired."""
    count: int = 0


class ExpiryWatch:
    """Compares the expired offsets of this broker's groups with the ends of their partitions."""

    def __init__(self, node: NodeContext, counter: RecordCounter) -> None:
        self._node = node
        self._counter = counter
        self._is_due = asyncio.Event()
        self._expired: list[tuple[str, Mapping[TopicPartition, int]]] = []
        self._families: dict[tuple[str, ...], _Family] = {}
        """The families of the last day, the oldest first."""
        self._left_out = 0

    def on_expired(self, group_id: str, offsets: Mapping[TopicPartition, int]) -> None:
        """Note offsets whose deletion the log has committed."""
        self._expired.append((group_id, offsets))
        self._is_due.set()

    async def run(self) -> None:
        """Check expired offsets until cancelled."""
        while True:
            await wait_for_event(self._is_due, None)
            await asyncio.sleep(GATHERING_S)
            expired, self._expired = self._expired, []
            await self._check(expired)
            if self._left_out:
                logger().warning("offsets of more groups expired before their records were read", count=self._left_out)
                self._left_out = 0

    async def _check(self, expired: list[tuple[str, Mapping[TopicPartition, int]]]) -> None:
        ids = self._node.image.topic_ids
        pace = Pace()
        partitions = await pace.collect(
            partition for _, offsets in expired for partition in offsets if partition.topic in ids
        )
        logs = dict(
            await pace.collect(
                (partition, CountedLog(ids[partition.topic], partition.partition)) for partition in partitions
            )
        )
        found = await self._counter.count(logs.values())
        for group_id, offsets in expired:
            unread = Counter[str]()
            is_known = True
            for partition in offsets.keys() & logs.keys():
                if (counts := found.get(logs[partition])) is None:
                    is_known = False
                    continue
                lag = counts.end_offset - max(offsets[partition], counts.start_offset)
                # A client that has read everything may have committed the offset of the last transaction's marker.
                if lag > counts.has_transactions:
                    unread[partition.topic] += lag
            if unread or not is_known:
                self._report(group_id[:GROUP_ID_SHOWN_MAX], offsets, unread)
            await pace.pause_if_due()

    def _report(self, group_id: str, offsets: Mapping[TopicPartition, int], unread: Counter[str]) -> None:
        """Report one group. `unread` has its unread records by topic, and is empty if no leader could say."""
        key = tuple(word for word in _WORD.findall(group_id) if word.isalpha() and word.strip("abcdef"))
        self._forget_old()
        if key not in self._families and len(self._families) < FAMILIES_MAX:
            text = f"{group_id!r} expired while it had {_records_text(unread)}"
            self._families[key] = _Family(self._node.clock.monotonic_ms(), text)
        if (family := self._families.get(key)) is not None:
            family.count += 1
        if family is None or family.count > LINES_A_FAMILY:
            self._left_out += 1
            return
        old = old_fields(
            ((f"{partition.topic}-{partition.partition}", offset) for partition, offset in offsets.items()),
            len(offsets),
        )
        logger().warning(
            "offsets expired before their records were read", group=group_id, unread=unread.total() or None, **old
        )

    def _forget_old(self) -> None:
        since_ms = self._node.clock.monotonic_ms() - NOTICE_MS
        while self._families and self._families[oldest := next(iter(self._families))].began_ms <= since_ms:
            del self._families[oldest]

    def findings(self) -> Iterator[Finding]:
        """Yield the notices. Small families come first, because their groups are the least likely to be throwaway."""
        self._forget_old()
        families = sorted(self._families.values(), key=lambda family: (family.count, -family.began_ms))
        for family in families[:NOTICES_MAX]:
            similar = f", as did {family.count - 1:,} more with a similar name" if family.count > 1 else ""
            yield Finding(
                Condition.OFFSETS_EXPIRED,
                f"the offsets of group {family.first_text}{similar}: its next run will skip records or read them "
                f"again. The log of node {self._node.broker_id} has the old offsets; to keep offsets longer, raise "
                "offsets.retention.minutes if it is set, and otherwise the nodes' memory",
            )
        if more := sum(family.count for family in families[NOTICES_MAX:]):
            yield Finding(
                Condition.OFFSETS_EXPIRED,
                f"the offsets of more groups ({more:,}) expired with unread records: see the log of node "
                f"{self._node.broker_id}",
            )


def _records_text(unread: Counter[str]) -> str:
    if not unread:
        return "records that could not be counted"
    topics = f"topic {next(iter(unread))}" if len(unread) == 1 else f"{len(unread):,} topics"
    return f"about {counted(unread.total(), 'unread record')} of {topics}"
