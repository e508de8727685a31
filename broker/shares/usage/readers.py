"""Tells the judge of changes which queues and consumer groups use some topics, and how far they are.

The responses only serve questions and warnings, and nothing is deleted because of them.
"""

import asyncio
from contextlib import suppress
from typing import TYPE_CHECKING, Final, NamedTuple
from uuid import UUID

from msgspec import Struct

from broker.calls.messages import BrokerCall
from broker.groups.lag.inboxes import mark_of
from broker.groups.offsets import PartitionLags
from broker.groups.share.settings import Presets
from broker.shares.context import ShareContext
from broker.steps import Pace
from wire.errors import ErrorCode, RefusedError

if TYPE_CHECKING:
    from collections.abc import Callable, Container

    from broker.groups.group import Group
    from broker.groups.shard import GroupShard
    from broker.groups.share.group import ShareGroup
    from broker.shares.coordinator_driver import ShareCoordinatorDriver
    from broker.shares.partition_view import PartitionView

LEADERS_S: Final = 2.0
"""How long a coordinator waits for the leaders. After that it responds with the stored states alone."""
PARTITIONS_MAX: Final = 10_000
"""How many partitions the judge counts for one preview, because each takes memory. Beyond that, nothing is known."""


class JobProgress(NamedTuple):
    """How far a queue is in a partition in which it has started."""

    topic_id: UUID
    partition: int
    start_offset: int
    """The first unfinished offset."""
    uncopied_offset: int | None
    """The first job that is the only copy of a waiting dead letter, if there is one before `start_offset`."""
    dead_count: int
    end_offset: int | None
    """This and `lag` are None if the partition's leader has not responded."""
    lag: int | None


class ForgottenCancels(NamedTuple):
    """The cancelled jobs of a partition that a replay would run, because the queue no longer knows their offsets."""

    topic_id: UUID
    partition: int
    jobs_count: int
    end_offset: int
    """They all lie below this offset."""


class ReadingQueue(Struct, frozen=True, omit_defaults=True):
    group_id: str
    presets: Presets | None
    letter_topic: str
    dead_count: int
    """How many dead letters wait, of the jobs of all topics."""
    topic_ids: list[UUID]
    """The asked topics from which the queue takes jobs, or all its topics if the queue itself was asked for."""
    partitions: list[JobProgress]
    forgotten_cancels: list[ForgottenCancels] | None = None
    """Only if the queue itself was asked for."""


class ReadingGroup(Struct, frozen=True):
    group_id: str
    offsets: dict[str, dict[int, int]]
    """The committed offsets by topic and partition, for the same topics as in `ReadingQueue`."""
    lags: PartitionLags = []
    """This and `is_inbox` are set only if the group itself was asked for."""
    is_inbox: bool = False


class Readers(Struct, frozen=True):
    coordinated: list[int]
    """The partitions of the offsets topic that the broker has answered for."""
    queues: list[ReadingQueue]
    groups: list[ReadingGroup]


class ListReaders(BrokerCall[Readers], frozen=True):
    """Asks a coordinator for these groups, and for those that use these topics."""

    topic_ids: frozenset[UUID]
    group_ids: frozenset[str]


async def list_readers(
    context: ShareContext, coordinator: "Callable[[], ShareCoordinatorDriver]", call: ListReaders
) -> Readers:
    """Serve `ListReaders`. Raises RefusedError while a shard is loading.

    The code is MESSAGE_TOO_LARGE if the groups that were asked for have more than `PARTITIONS_MAX` partitions.
    """
    topics = context.node.image.topics
    names = {topics[topic_id].name for topic_id in call.topic_ids if topic_id in topics}
    shards = context.groups.shards()
    pace = Pace()
    groups = []
    named = []
    queues = []
    for shard in shards:
        for group in list(shard.groups.values()):
            is_named = group.group_id in call.group_ids
            if (queue := shard.core.shares.groups.get(group.group_id)) is not None:
                if is_named or not call.topic_ids.isdisjoint(queue.states) or _letter_topic(context, queue) in names:
                    queues.append((shard, queue))
            elif is_named:
                named.append(group)
            elif offsets := _offsets(group, names):
                groups.append(ReadingGroup(group.group_id, offsets))
            await pace.pause_if_due()
    sizes = [len(group.offsets) for group in named]
    sizes += [sum(map(len, queue.states.values())) for _, queue in queues if queue.group_id in call.group_ids]
    if sum(sizes) > PARTITIONS_MAX:
        raise RefusedError(ErrorCode.MESSAGE_TOO_LARGE, f"these groups have more than {PARTITIONS_MAX:,} partitions")
    lags = await context.groups.measure_lags(named)
    for group in named:
        if lags[group.group_id]:
            offsets = _offsets(group, group.offsets.by_topic)
            groups.append(ReadingGroup(group.group_id, offsets, lags[group.group_id], await _is_inbox(group, pace)))
        await pace.pause_if_due()
    views = await _inspect(coordinator(), queues) if queues else []
    described = (_describe(context, call, queue, own) for (_, queue), own in zip(queues, views, strict=True))
    return Readers([shard.replica.partition for shard in shards], await pace.collect(described), groups)


def _offsets(group: "Group", topics: "Container[str]") -> dict[str, dict[int, int]]:
    return {
        name: {index: committed.offset for index, committed in of_topic.items()}
        for name, of_topic in group.offsets.by_topic.items()
        if name in topics
    }


async def _is_inbox(group: "Group", pace: Pace) -> bool:
    commits = [commit for _, commit in group.offsets] if group.offsets.metadata_length else []
    return any(await pace.collect(mark_of(commit) is not None for commit in commits))


async def _inspect(
    coordinator: "ShareCoordinatorDriver", queues: "list[tuple[GroupShard, ShareGroup]]"
) -> "list[list[PartitionView]]":
    with suppress(TimeoutError):
        async with asyncio.timeout(LEADERS_S):
            return await coordinator.inspect_all(queues, asks_leaders=True)
    return await coordinator.inspect_all(queues, asks_leaders=False)


def _letter_topic(context: ShareContext, queue: "ShareGroup") -> str:
    return context.settings_of_group(queue.group_id, queue.presets).dead_letter_topic


def _describe(
    context: ShareContext, call: ListReaders, queue: "ShareGroup", views: "list[PartitionView]"
) -> ReadingQueue:
    is_named = queue.group_id in call.group_ids
    asked = [view for view in views if is_named or view.partition.topic_id in call.topic_ids]
    return ReadingQueue(
        group_id=queue.group_id,
        presets=queue.presets,
        letter_topic=_letter_topic(context, queue),
        dead_count=sum((view.progress or view.state).dead_count for view in views),
        topic_ids=list(dict.fromkeys(view.partition.topic_id for view in asked)),
        partitions=[_progress(view) for view in asked if view.is_started],
        forgotten_cancels=_forgotten_cancels(views) if is_named else None,
    )


def _forgotten_cancels(views: "list[PartitionView]") -> list[ForgottenCancels]:
    return [
        ForgottenCancels(*view.partition, count, view.state.forgotten_cancels_end)
        for view in views
        if (count := view.state.forgotten_cancels_count)
    ]


def _progress(view: "PartitionView") -> JobProgress:
    needed_offset = view.state.needed_offset
    return JobProgress(
        topic_id=view.partition.topic_id,
        partition=view.partition.partition,
        start_offset=view.start_offset,
        uncopied_offset=needed_offset if needed_offset < view.state.start_offset else None,
        dead_count=(view.progress or view.state).dead_count,
        end_offset=view.end_offset,
        lag=None if view.progress is None else view.progress.lag,
    )
