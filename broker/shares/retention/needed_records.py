"""Keeps the default retention from the records that queues need, by setting each log's `needed_offset` (S37).

A broker can't tell from its open queues that a partition has no other queue, as after a failover. So it asks all
coordinators (`needs.py`), once for each retention check. Followers ask too, because they apply retention on a full disk
(S34).

Any failure only keeps more records. A log's offset is 0 until every partition of the offsets topic has responded, and
again after a question that has failed. A response covers only the records that the log had before the question. Between
two questions, a queue lowers the offset when it opens or retries a job, and so does a new leader.
"""

import asyncio
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Final

from broker.coordination.shard import not_coordinator
from broker.errors import OutcomeUnknownError
from broker.groups.host import OFFSETS_TOPIC
from broker.groups.share.state import SharedPartition
from broker.health.conditions import Condition, Finding
from broker.replication.replica import Replica
from broker.shares.context import ShareContext
from broker.shares.retention.held_records import HeldRecords
from broker.shares.retention.needs import HasWaitingLetters, ListNeeds, Need, NeedsOfQueues, Reason
from broker.steps import Pace, gather, runs
from logstore.partition_log import PartitionLog
from metadata.image import Image
from metadata.topic_configs import RETENTION_JOBS
from wire.errors import RefusedError

POLL_INTERVAL_S: Final = 1.0
SHORT_INTERVAL_S: Final = 5.0
"""The longest time between two questions while a disk is nearly full."""
HELD_INTERVAL_S: Final = 30.0
"""The longest time between two questions while a notice names a queue, so that it ends soon after its cause."""
RETRY_S_MAX: Final = 30.0
LOGS_AT_ONCE: Final = 2_000
"""How many logs one call asks about, which also bounds its response."""
RESPONSE_S: Final = 10.0
UNANSWERED_S: Final = 600.0
"""How long the questions may fail without a notice."""


class NeededRecords:
    """Keeps `needed_offset` of this broker's logs up to date, and serves `ListNeeds`. Used on the node's loop."""

    def __init__(self, context: ShareContext, keep_unfinished_jobs: Callable[[], None]) -> None:
        """`keep_unfinished_jobs` has the open queues lower their logs' offsets, since a coordinator may lag."""
        self.held = HeldRecords(context.node)
        self.on_known: Callable[[], None] = lambda: None
        """Called after the first response, and after the first that follows a failure."""
        self._context = context
        self._keep_unfinished_jobs = keep_unfinished_jobs
        self._asking = asyncio.Lock()
        self._failing_since_s: float | None = None
        self._is_known = False
        """Whether the last question was about any log, and got all responses."""
        needs = NeedsOfQueues(context)
        context.calls.incoming.serve(ListNeeds, needs.list_needs)
        context.calls.incoming.serve(HasWaitingLetters, needs.has_waiting_letters, is_for_client=True)

    async def run(self) -> None:
        node = self._context.node
        while True:
            while not node.replicas():  # noqa: ASYNC110 - a node has none until it has registered
                await asyncio.sleep(POLL_INTERVAL_S)
            await self.update_all()
            asked_s = node.loop.time()
            while (left_s := asked_s + self._interval_s() - node.loop.time()) > 0:  # noqa: ASYNC110 - the interval changes
                await asyncio.sleep(min(POLL_INTERVAL_S, max(left_s, 0.001)))

    def _interval_s(self) -> float:
        node = self._context.node
        interval_s = node.config.log_retention_check_interval_ms / 1000
        if self._failing_since_s is not None:
            failing_s = node.loop.time() - self._failing_since_s
            return min(interval_s, RETRY_S_MAX, max(POLL_INTERVAL_S, failing_s / 4))
        is_short = node.broker_id in node.short_disks.full_ids | node.short_disks.filling_ids
        if is_short:
            return min(interval_s, SHORT_INTERVAL_S)
        if self.held.findings:
            return min(interval_s, HELD_INTERVAL_S)
        return interval_s

    async def update_all(self) -> None:
        """Ask about all logs whose retention waits, and find out which of them keep records because of that."""
        node = self._context.node
        logs = []
        pace = Pace()
        for replica in node.replicas():
            if replica.log.config.total_retention.waits and not _is_being_taken_over(replica, node.image):
                logs.append(replica.log)
            else:
                replica.log.keep_from(0)  # its retention may begin to wait, and must not find an old response then
            await pace.pause_if_due()
        needs = await self.update(logs)
        if needs is None:
            self._is_known = False
            self._failing_since_s = self._failing_since_s or node.loop.time()
            return
        self._failing_since_s = None
        if logs and not self._is_known:
            self.on_known()
        self._is_known = bool(logs)
        await self.held.measure(needs)

    async def update(self, logs: Sequence[PartitionLog]) -> dict[PartitionLog, Need] | None:
        """Set `needed_offset` of these logs, and return the lowest need of each that has one, or None at a failure."""
        async with self._asking:
            pace = Pace()
            for log in logs:
                log.needed_offset_max = log.log_end_offset
            self._keep_unfinished_jobs()
            needs = None
            with suppress(RefusedError, OutcomeUnknownError, TimeoutError):
                needs = await self._ask(logs)
            for log in logs:
                if needs is None:
                    log.keep_from(0)
                elif log in needs:
                    log.needed_offset = min(needs[log].offset, log.needed_offset_max)
                else:
                    log.needed_offset = log.needed_offset_max
                await pace.pause_if_due()
            return needs

    async def _ask(self, logs: Sequence[PartitionLog]) -> dict[PartitionLog, Need]:
        lowest: dict[PartitionLog, Need] = {}
        for some_logs in runs(logs, LOGS_AT_ONCE):
            by_partition = {SharedPartition(*log.key): log for log in some_logs}
            for partition, need in await self._ask_coordinators(list(by_partition)):
                log = by_partition[partition]
                lowest[log] = min(need, lowest.get(log, need))
            image = self._context.node.image
            for log in some_logs:
                # Each queue has a need in all partitions of its topics, even if it has finished every job.
                if log not in lowest and _has_jobs(log, image):
                    lowest[log] = Need(0, group_id="", reason=Reason.NO_QUEUE, has_workers=False)
        return lowest

    async def _ask_coordinators(self, partitions: list[SharedPartition]) -> list[tuple[SharedPartition, Need]]:
        """Return the needs that all coordinators report for these partitions. Raises unless all of them respond."""
        node = self._context.node
        image = node.image
        topic = image.topic(OFFSETS_TOPIC)
        if topic is None:
            if not node.is_image_current():  # the cluster may have got its first queue since
                raise not_coordinator()
            return []
        indexes = list(range(len(topic.partitions)))
        broker_ids = {leader.broker_id for index in indexes if (leader := image.leader_of(topic, index))}
        async with asyncio.timeout(RESPONSE_S):
            call = ListNeeds(partitions)
            responses = await gather(self._context.calls.call(broker_id, call) for broker_id in sorted(broker_ids))
        if sorted(index for response in responses for index in response.coordinated) != indexes:
            raise not_coordinator()
        return [need for response in responses for need in response.lowest]

    def findings(self) -> list[Finding]:
        node = self._context.node
        if self._failing_since_s is None:
            return self.held.findings
        is_full = node.broker_id in node.short_disks.full_ids
        patience_s = RETRY_S_MAX if is_full else UNANSWERED_S
        if node.loop.time() - self._failing_since_s < patience_s:
            return self.held.findings
        text = (
            f"the default retention waits on node {node.broker_id}, which can't ask all coordinators what their queues "
            f"need: bring back or repair {OFFSETS_TOPIC}, or give a topic without jobs its own retention.ms"
        )
        return [Finding(Condition.RETENTION_WAITS, text)]


def _has_jobs(log: PartitionLog, image: Image) -> bool:
    topic = image.topics.get(log.topic_id)
    return topic is not None and topic.configs.get(RETENTION_JOBS) == "true"


def _is_being_taken_over(replica: Replica, image: Image) -> bool:
    """Whether the partition has old records from another cluster's remote storage, whose queues may be missing yet."""
    return image.remote.checkpoint is None and replica.store.uploaded(replica.log).has_records
