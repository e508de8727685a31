"""Counts the unfinished jobs that queues lose when partitions get a new start.

This is the one rule behind the questions before a trim, a shorter retention and the deletion of a topic, for the
command line and the console. It changes nothing. A queue that the client may not describe is never named.
"""

import asyncio
from collections.abc import Iterator, Mapping
from typing import Final, NamedTuple
from urllib.parse import quote

import msgspec
from aiohttp import web
from msgspec import Struct

from api.http.access.rights import client_rights
from api.http.forwarding.other_brokers import ask
from api.http.groups.group_listing import GroupQuery, list_facts
from api.http.groups.group_resources import GroupFacts
from api.http.groups.queue_counts import counts_of, visible_views
from api.http.protocol.answers import Answer
from api.http.protocol.errors import ApiError
from api.http.protocol.group_errors import coordinator_unavailable
from api.http.routing.context import Context, context_of
from api.http.shares.share_groups import PATH
from broker.groups.group import GroupType
from broker.steps import Pace, gather
from metadata.access.acls import Operation, ResourceType
from metadata.integers import MAX_INT64
from metadata.retention_changes import counted

COUNTING_S: Final = 1.5
"""How long the queues are asked. It is below the time for which a command waits before its question."""
QUEUES_AT_ONCE: Final = 8
QUEUES_NAMED_MAX: Final = 10


class NewStart(NamedTuple):
    """The offset below which a partition loses its records. By default it loses all."""

    offset: int = MAX_INT64
    keeps_some: bool = False
    """Whether some of those records stay, as in a compaction."""


NewStarts = Mapping[tuple[str, int], NewStart]
"""The new starts by the topic's name and the partition."""


class JobLosses(Answer):
    """The unfinished jobs that would be deleted, in the queues that the client may describe."""

    lost_jobs_count: int = 0
    """At most how many unfinished jobs the counted queues would lose."""
    is_complete: bool = True
    """False if more jobs may be lost, because a coordinator or a leader has not responded in time."""
    warning: str | None = None
    """The queues that would lose the most jobs, and what was not counted, in words. Null if there is nothing to say."""
    sentences: list[str] = msgspec.field(default_factory=list)
    """All that would be lost, in words: the records, the schedules, the `warning`, and the progress of the queues."""


class Progress(Struct):
    """A queue's progress in one partition, with the fields of `SharePartitionData` that the count needs."""

    topic_name: str
    partition_id: int
    start_offset: int | None
    log_end_offset: int | None
    lag: int | None
    dead_count: int | None


class _DescribedQueue(Struct):
    partitions: list[Progress]


class _QueueLoss(Struct):
    group_id: str
    count: int = 0
    is_exact: bool = True
    is_known: bool = True

    def add(self, progress: Progress, new_start: NewStart) -> None:
        """Count the jobs of one partition."""
        if progress.start_offset is None or new_start.offset <= progress.start_offset:
            return
        if progress.lag is None or progress.log_end_offset is None:
            self.is_known = False
            return
        self.count += min(progress.lag, new_start.offset - progress.start_offset)
        # Jobs end in any order, and only the leader knows on which side of the new start the finished ones lie.
        has_finished_later_jobs = progress.lag < progress.log_end_offset - progress.start_offset
        if new_start.keeps_some or (has_finished_later_jobs and new_start.offset < progress.log_end_offset):
            self.is_exact = False

    def sentence(self) -> str:
        if not self.is_known:
            return f"Queue {self.group_id} will lose an unknown number of unfinished jobs."
        bound = "" if self.is_exact else "up to "
        return f"Queue {self.group_id} will lose {bound}{counted(self.count, 'unfinished job')}."


_decoder: Final = msgspec.json.Decoder(_DescribedQueue)


async def count_lost_jobs(request: web.Request, starts: NewStarts) -> JobLosses:
    """Ask all queues what they would lose. The caller must have checked that the client may describe the topics."""
    if not starts:
        return JobLosses()
    losses: list[_QueueLoss] = []
    has_all_queues = True

    async def count_each(queues: Iterator[GroupFacts]) -> None:
        nonlocal has_all_queues
        pace = Pace()
        for queue in queues:
            try:
                if client_rights().may(Operation.DESCRIBE, ResourceType.GROUP, queue.consumer_group_id):
                    losses.append(await _count_queue(context_of(request), queue, starts, pace))
            except ApiError as error:
                if error.status != 404:  # a queue that was deleted meanwhile loses nothing
                    has_all_queues = False
            await pace.pause_if_due()

    try:
        async with asyncio.timeout(COUNTING_S):
            listed, _ = await list_facts(request, GroupQuery(), PATH, GroupType.SHARE)
            waiting = iter(listed)
            await gather(count_each(waiting) for _ in range(QUEUES_AT_ONCE))
    except (ApiError, TimeoutError):
        has_all_queues = False
    return JobLosses(
        lost_jobs_count=sum(loss.count for loss in losses),
        is_complete=has_all_queues and all(loss.is_known for loss in losses),
        warning=" ".join(_sentences(losses, has_all_queues=has_all_queues)) or None,
    )


async def _count_queue(context: Context, queue: GroupFacts, starts: NewStarts, pace: Pace) -> _QueueLoss:
    loss = _QueueLoss(queue.consumer_group_id)
    for progress in await read_progress(context, queue.consumer_group_id, queue.coordinator_id, pace):
        if (new_start := starts.get((progress.topic_name, progress.partition_id))) is not None:
            loss.add(progress, new_start)
    return loss


async def read_progress(context: Context, name: str, coordinator_id: int, pace: Pace) -> list[Progress]:
    """Return the queue's progress in each partition, from its coordinator. Raises ApiError."""
    if coordinator_id == context.node.broker_id:
        now_ms = context.node.clock.wall_ms()
        return await pace.collect(
            Progress(
                topic_name=view.state.topic_name,
                partition_id=view.partition.partition,
                start_offset=view.start_offset if view.is_started else None,
                log_end_offset=view.end_offset,
                lag=None if view.progress is None else view.progress.lag,
                dead_count=counts_of([view], now_ms).dead_count,
            )
            for view in await visible_views(context, name)
        )
    if (coordinator := context.node.image.brokers.get(coordinator_id)) is None:
        raise coordinator_unavailable(f"broker {coordinator_id} has been removed")
    path = f"{PATH}/{quote(name, safe='')}"
    return (await ask(context, coordinator, path, _decoder, timeout_s=context.settings.fetch_timeout_s)).partitions


def _sentences(losses: list[_QueueLoss], *, has_all_queues: bool) -> Iterator[str]:
    losing = [loss for loss in losses if loss.count or not loss.is_known]
    losing.sort(key=lambda loss: (-loss.count, loss.group_id))
    for loss in losing[:QUEUES_NAMED_MAX]:
        yield loss.sentence()
    if unnamed := losing[QUEUES_NAMED_MAX:]:
        yield f"{counted(len(unnamed), 'more queue')} will lose unfinished jobs too."
    if not has_all_queues:
        yield "Could not count the unfinished jobs of all queues, because some did not respond in time."
    if not client_rights().may(Operation.DESCRIBE, ResourceType.GROUP, "*"):
        yield "Queues that you may not describe are not counted."
