"""Finds the queues whose workers run, but can't finish any job until an operator acts (L12). It changes nothing.

No rule for a disk's last space helps if jobs send more than they finish, or if the oldest job waits for space that
later jobs have taken. Nor does any rule help snoozed jobs that hold all slots of a partition, while the jobs that they
wait for are behind them. Each finding names a step that deletes no waiting job (H3).
"""

import shlex
from collections.abc import Iterable
from typing import Final, NamedTuple

from broker.groups.share.coordinator import NAME_SHOWN_MAX
from broker.health.conditions import Condition, Finding
from broker.node_context import NodeContext
from broker.replication.short_disks import ShortDisks
from broker.shares.admin.queue_health import is_full_of_blocked
from broker.shares.deliveries import Outcome
from broker.shares.offset_runs import ACQUIRED, DELAYED
from broker.shares.queue import Queue
from broker.steps import Pace
from metadata.group_configs import SHARE_LOCKS_MAX, SHARE_UNFINISHED_MAX
from metadata.image import Image

NO_SPACE_MS: Final = 30_000
"""How long a queue must finish no job while its disks refuse the sends of its jobs."""
NO_SLOTS_MS: Final = 300_000
"""How long a partition must finish no job while its slots are taken. A burst of retries is no reason to warn."""
NAMED_MAX: Final = 3


class _Standstill(NamedTuple):
    """Since when a queue has lacked space or slots without finishing a job, and its counts at the last sweep."""

    since_ms: float
    finished_count: int
    given_back_count: int


class StuckQueues:
    """Watches the queues that this broker leads. Used on the node's loop."""

    def __init__(self, node: NodeContext) -> None:
        self._node = node
        self._standstills: dict[Queue, _Standstill] = {}

    async def findings(self, queues: Iterable[Queue]) -> list[Finding]:
        """Return what health says about the stuck queues. Call it at each sweep."""
        disks = self._node.short_disks
        now_ms = self._node.clock.monotonic_ms()
        standstills = {}
        findings = []
        pace = Pace()
        for queue in queues:
            await pace.pause_if_due()
            if not queue.is_open or queue.settings.is_paused:
                continue
            refusing_ids = _refusing_ids(queue, disks, self._node.image)
            if not refusing_ids and not _lacks_slots(queue):
                continue
            standstill = self._standstill(queue, now_ms)
            standstills[queue] = standstill._replace(given_back_count=_given_back_count(queue))
            still_ms = now_ms - standstill.since_ms
            has_snoozed = queue.core.counts[DELAYED] > 0 or _given_back_count(queue) > standstill.given_back_count
            has_workers = has_snoozed or queue.core.counts[ACQUIRED] > 0 or queue.letter_writer.dying_count > 0
            if refusing_ids and has_workers and still_ms >= NO_SPACE_MS:
                findings.append(_space_finding(queue, refusing_ids, disks))
            elif not refusing_ids and has_snoozed and still_ms >= NO_SLOTS_MS:
                findings.append(_slots_finding(queue))
        self._standstills = standstills
        return findings[:NAMED_MAX]

    def _standstill(self, queue: Queue, now_ms: float) -> _Standstill:
        finished_count = queue.core.next_offset - queue.core.unfinished_count
        known = self._standstills.get(queue)
        if known is not None and known.finished_count == finished_count:
            return known
        return _Standstill(now_ms, finished_count, _given_back_count(queue))


def _refusing_ids(queue: Queue, disks: ShortDisks, image: Image) -> list[int]:
    """Return the brokers whose lack of space makes the queue's partition refuse even the sends of running jobs."""
    if not disks.short_ids or not queue.core.unfinished_count:
        return []
    topic_id, index = queue.partition
    state = image.partition(topic_id, index)
    if state is None:
        return []
    full_ids = sorted(disks.full_ids.intersection(state.replicas))
    if full_ids and (queue.replica.log.disk.is_full or not queue.replica.has_enough_in_sync):
        return full_ids
    return disks.refusing_ids(topic_id, state.in_sync_replicas, state.target_count, is_for_workers=True)


def _lacks_slots(queue: Queue) -> bool:
    """Whether later jobs wait for a slot. With a limit of 1 that is wanted. Uncounted jobs have another finding."""
    core = queue.core
    has_later_jobs = core.next_offset < queue.replica.high_watermark
    if not has_later_jobs or core.limits.unfinished_max == 1:
        return False
    return core.free_count() <= 0 and not core.limits.frees_delayed and not is_full_of_blocked(queue)


def _given_back_count(queue: Queue) -> int:
    """Return a count that rises with each snooze, because a job that is snoozed for 0 s is never delayed."""
    return queue.core.deliveries.totals.by_outcome[Outcome.GIVEN_BACK]


def _space_finding(queue: Queue, refusing_ids: list[int], disks: ShortDisks) -> Finding:
    name = shlex.quote(queue.group_id[:NAME_SHOWN_MAX])
    return Finding(
        Condition.TOPIC_FILLS_DISK if disks.full_ids.isdisjoint(refusing_ids) else Condition.DISK_FULL,
        f"queue {name} is stuck, unless its jobs only take long: no job of {queue.name} has finished for over "
        f"{NO_SPACE_MS // 1000} s, and nodes {refusing_ids} have no space for what jobs send: enlarge their disks, or "
        "free other topics there. If the workers log that sends wait, more workers do not help. A trim or a lower "
        "retention of this topic would delete waiting jobs",
    )


def _slots_finding(queue: Queue) -> Finding:
    name = shlex.quote(queue.group_id[:NAME_SHOWN_MAX])
    step = "raise the cluster's metadata version, so that such jobs hold no slots"
    if queue.settings.has_own_lock_limit:
        step = f"remove the setting {SHARE_LOCKS_MAX}, without which such jobs hold no slots"
    if queue.settings.unfinished_max < SHARE_UNFINISHED_MAX:
        step = f"run `kraft group config {name} -c {SHARE_LOCKS_MAX}={SHARE_UNFINISHED_MAX}`, or {step}"
    return Finding(
        Condition.JOBS_BLOCKED,
        f"queue {name} is stuck: jobs that are snoozed or wait for a retry have held all "
        f"{queue.core.limits.unfinished_max:,} slots of {queue.name} for over {NO_SLOTS_MS // 60_000} min, so no later "
        f"job runs. `kraft group jobs {name}` shows them. To let the later jobs run, {step}",
    )
