"""Deletes the finished jobs of the topics that name their queue in `retention.queue`.

The partition's leader does that with an ordinary trim, so followers, remote storage and backups need no rule for it.

Invariant (Q10): a trim ends at a `trim_offset` that the coordinator has stored, and no job below that offset can become
unfinished again. So any failure only keeps more records, and the next leader completes the trim.
"""

import asyncio
import shlex
from collections import Counter, defaultdict
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Final

from broker.disks.growth import in_mib
from broker.errors import OutcomeUnknownError
from broker.groups.share.coordinator import NAME_SHOWN_MAX
from broker.health.conditions import Condition, Finding
from broker.node_context import NodeContext
from broker.record_deletion import trim
from broker.replication.replica import Replica
from broker.shares.queue import Queue
from broker.steps import Pace, gather, runs
from metadata.retention_changes import counted
from wire.errors import RefusedError

POLL_INTERVAL_S: Final = 1.0
TRIMMED_AT_ONCE: Final = 100
NOTICES_MAX: Final = 3
WORTHWHILE_BYTES: Final = 256 * 1024
"""The finished jobs for which a partition is trimmed between two checks. A trim may cost a new segment."""
TRIM_WAIT_S: Final = 1.0
"""How long a trim waits for the followers, or for the quorum in a tiered topic. It continues after that time."""


class FinishedJobs:
    """Trims the partitions that this broker leads, at each retention check and while space is short.

    Used on the node's loop.
    """

    def __init__(
        self,
        node: NodeContext,
        queues: Callable[[], list[Queue]],
        before_trim: Callable[[list[Queue]], Awaitable[None]],
    ) -> None:
        """`before_trim` gets all queues of the partition that is about to be trimmed."""
        self._node = node
        self._queues = queues
        self._before_trim = before_trim
        self._checked_s = node.loop.time()

    async def run(self) -> None:
        while True:
            await asyncio.sleep(POLL_INTERVAL_S)
            now_s = self._node.loop.time()
            interval_ms = self._node.config.log_retention_check_interval_ms
            is_check = now_s >= self._checked_s + interval_ms / 1000
            if is_check:
                self._checked_s = now_s
            await self.trim_all(is_check=is_check)

    async def trim_all(self, *, is_check: bool) -> None:
        """Trim at a retention check, or where space is short. Also complete the trims that are stored already."""
        queues = self._queues()
        due = await self._plan_trims(queues, is_check=is_check)
        if not due:
            return
        readers = defaultdict[Replica, list[Queue]](list)
        for queue in queues:
            readers[queue.replica].append(queue)
        for some_queues in runs(due, TRIMMED_AT_ONCE):
            await gather(self._trim(queue, readers[queue.replica]) for queue in some_queues)

    async def _plan_trims(self, queues: list[Queue], *, is_check: bool) -> list[Queue]:
        """Advance the queues' `trim_offset` where that is due. Return the queues whose logs still begin below it."""
        short_ids = self._node.short_disks.short_ids
        due = []
        pace = Pace()
        may_begin_trims = is_check or bool(short_ids)
        if not may_begin_trims:
            queues = [queue for queue in queues if queue.trim_offset]
        for queue in queues:
            await pace.pause_if_due()
            if not queue.is_open:
                continue
            if not _can_trim(queue):
                continue
            is_trim_wanted = is_check or self._lies_on(queue, short_ids)
            if is_trim_wanted and self._may_decide(queue):
                _advance_trim_offset(queue, is_check=is_check)
            has_records_to_delete = queue.trim_offset > queue.replica.earliest_offset
            if has_records_to_delete:
                due.append(queue)
        return due

    def _may_decide(self, queue: Queue) -> bool:
        """Whether the topic names this queue. As with other retention, a setting that may be stale must wait (S21)."""
        if not queue.deletes_finished_jobs:
            return False
        return self._node.is_image_current() or queue.replica.log.disk.is_nearly_full

    def _lies_on(self, queue: Queue, broker_ids: set[int]) -> bool:
        """Whether the queue's partition has a replica on one of these brokers."""
        if not broker_ids:
            return False
        topic_id, index = queue.partition
        state = self._node.image.partition(topic_id, index)
        if state is None:
            return False
        return not broker_ids.isdisjoint(state.replicas)

    def findings(self) -> list[Finding]:
        """While a disk is full or nearly full, name the job that holds the largest of the led partitions."""
        disks = self._node.short_disks
        broker_ids = disks.full_ids | disks.filling_ids
        if not broker_ids:
            return []
        queue = self._largest_holder(broker_ids)
        if queue is None:
            return []
        if queue.replica.log.size_bytes < WORTHWHILE_BYTES:
            return []
        name = shlex.quote(queue.group_id[:NAME_SHOWN_MAX])
        replica = queue.replica
        offset = queue.core.start_offset
        is_held_by_letters = first_kept_offset(queue) < _finished_end_offset(queue)
        if is_held_by_letters:
            cause = f"dead letters that can't be resent: retry or discard them with `kraft group retry {name}`"
        else:
            command = f"kraft group jobs {name} -t {replica.topic} -p {replica.partition} -o {offset}"
            cause = f"its oldest unfinished job, at offset {offset}: `{command}` shows it"
        condition = Condition.DISK_FULL if self._lies_on(queue, disks.full_ids) else Condition.DISK_FILLING
        return [Finding(condition, f"queue {name} keeps {in_mib(replica.log.size_bytes)} of {queue.name} for {cause}")]

    def _largest_holder(self, broker_ids: set[int]) -> Queue | None:
        """Return the queue with the largest log among the queues that keep records on one of these brokers."""
        holders = []
        for queue in self._queues():
            if not _decides_retention(queue):
                continue
            keeps_records = first_kept_offset(queue) < queue.replica.high_watermark
            if keeps_records and self._lies_on(queue, broker_ids):
                holders.append(queue)
        return max(holders, key=lambda holder: holder.replica.log.size_bytes, default=None)

    async def letter_notices(self) -> list[Finding]:
        """Name the queues whose dead letters hold back the most finished jobs, however much space is left."""
        held_counts = Counter[tuple[str, str]]()
        pace = Pace()
        for queue in self._queues():
            if not queue.core.dead_count:
                continue
            if not _decides_retention(queue):
                continue
            held_count = _held_by_letters(queue)
            if held_count:
                held_counts[queue.group_id, queue.replica.topic] += held_count
            await pace.pause_if_due()
        largest = held_counts.most_common(NOTICES_MAX)
        return [self._letter_notice(group_id, topic, count) for (group_id, topic), count in largest]

    def _letter_notice(self, group_id: str, topic: str, held_count: int) -> Finding:
        name = shlex.quote(group_id[:NAME_SHOWN_MAX])
        return Finding(
            Condition.FINISHED_JOBS_KEPT,
            f"dead letters of queue {name} keep node {self._node.broker_id} from deleting "
            f"{counted(held_count, 'finished job')} of topic {topic}: retry them with `kraft group retry {name} "
            f"--resend`, and give up those that remain with `kraft group retry {name} --discard`",
        )

    async def _trim(self, queue: Queue, readers: list[Queue]) -> None:
        """Have the coordinator store the queue's `trim_offset`, and only then delete the records below it (Q10)."""
        node = self._node
        offset = queue.trim_offset
        with suppress(RefusedError, OutcomeUnknownError):  # the next round tries again
            await self._before_trim(readers)
            await queue.store()
            still_leads = queue.is_open and queue.leads
            if not still_leads:
                return
            await trim(
                queue.replica,
                offset,
                image=lambda: node.image,
                purgatory=node.purgatory,
                timeout_s=TRIM_WAIT_S,
                is_retention=True,
            )


def _can_trim(queue: Queue) -> bool:
    """Whether the topic's policy allows it. A mirror or a restore decides by itself where its topics begin."""
    config = queue.replica.log.config
    return config.deletes_old_segments and not config.mirror_source


def _decides_retention(queue: Queue) -> bool:
    """Whether the queue is open, and its topic both names it in `retention.queue` and allows trims."""
    return queue.is_open and queue.deletes_finished_jobs and _can_trim(queue)


def _advance_trim_offset(queue: Queue, *, is_check: bool) -> None:
    """Move `trim_offset` up to the first job that must stay. Between two checks, that must free enough space."""
    offset = first_kept_offset(queue)
    is_worthwhile = is_check or _bytes_before(queue, offset) >= WORTHWHILE_BYTES
    if is_worthwhile:
        queue.trim_offset = max(queue.trim_offset, offset)


def _bytes_before(queue: Queue, offset: int) -> int:
    """Estimate the size of the records that a trim to `offset` would delete, by the log's average for an offset."""
    log = queue.replica.log
    offsets_count = 0
    if len(log.segments):
        offsets_count = log.log_end_offset - log.segments[0].base_offset
    deleted_count = offset - queue.replica.earliest_offset
    return (deleted_count * log.size_bytes) // max(offsets_count, 1)


def _held_by_letters(queue: Queue) -> int:
    """Return how many more offsets a trim would delete if the queue had no dead letters."""
    first_held_offset = max(first_kept_offset(queue), queue.replica.earliest_offset)
    return max(0, _finished_end_offset(queue) - first_held_offset)


def _finished_end_offset(queue: Queue) -> int:
    """Return the offset below which every job is finished, and no transaction is open."""
    return min(queue.core.start_offset, queue.replica.log.last_stable_offset)


def first_kept_offset(queue: Queue) -> int:
    """Return the offset of the first job that is unfinished, or that a dead letter may need for its retry (Q6).

    A letter needs its job unless `--resend` would accept the letter's copy. The records of open transactions stay too.
    """
    if queue.unsealed_count:
        return 0  # the queue does not know the offsets of such letters' jobs
    log = queue.replica.log
    offset = _finished_end_offset(queue)
    for letters in queue.letters.waiting:
        can_be_resent = not log.config.compacts and letters.has_copies
        if not can_be_resent:
            offset = min(offset, letters.lowest_offset)
    return offset
