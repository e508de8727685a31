"""The consequences of deleting a consumer group or a queue. Its records stay, so neither needs a confirmation."""

from collections.abc import Container, Iterator, Sequence

from api.http.previews.record_rules import caused_by
from api.http.previews.usage import (
    Bounds,
    may_describe_group,
    may_describe_topic,
    read_bounds,
    read_usage,
)
from api.http.routing.consequences import Consequence, GroupDeletion, loss_now
from broker.groups.lag.standstill import total_lag
from broker.node import Node
from broker.shares.usage.readers import ReadingGroup, ReadingQueue
from broker.steps import Pace
from metadata.image import Image
from metadata.retention_changes import counted


async def judge_group_deletions(node: Node, proposals: Sequence[GroupDeletion]) -> list[Consequence]:
    proposals = [proposal for proposal in proposals if may_describe_group(proposal.group_id)]
    usage = await read_usage(node, group_ids=(proposal.group_id for proposal in proposals))
    image = node.image
    read = {(each.topic_id, each.partition) for queue in usage.queues.values() for each in queue.partitions}
    bounds = await read_bounds(node, read)
    found = []
    pace = Pace()
    for proposal in proposals:
        name = proposal.group_id
        if name in usage.queues and proposal.only is None:
            found += caused_by([proposal], _of_queue(image, bounds, usage.queues[name]))
        elif name in usage.groups:
            found += caused_by([proposal], [_of_consumer_group(usage.groups[name], proposal.only)])
        elif not usage.knows(name):
            sentence = f"Could not count the offsets or jobs of group {name}, because its coordinator does not respond."
            found += caused_by([proposal], [loss_now(sentence, unfinished_jobs=None)])
        await pace.pause_if_due()
    return found


def _of_consumer_group(group: ReadingGroup, only: Container[tuple[str, int]] | None) -> Consequence:
    """Word the group's lag, which is the one that its lag routes show."""
    lags = {partition: lag for partition, lag in group.lags if only is None or partition in only}
    visible = set(filter(may_describe_topic, {partition.topic for partition in lags}))
    total = total_lag(lag if partition.topic in visible else None for partition, lag in lags.items())
    unread_count = None
    if total is None or total.lag is None:
        unread = "an unknown number of unread records"
    elif total.is_lower_bound:
        unread = f"at least {counted(total.lag, 'unread record')}"
    else:
        unread_count = total.lag
        unread = counted(unread_count, "unread record")
    offsets_count = sum(name in visible and index in group.offsets.get(name, ()) for name, index in lags)
    where = counted(offsets_count, "partition") if only is None else f"{offsets_count:,} of these partitions"
    return loss_now(
        f"Group {group.group_id} has offsets in {where}, and {unread}. Without its offsets, its consumers will "
        "skip records or read them again.",
        unread_records=unread_count,
    )


def _of_queue(image: Image, bounds: Bounds, queue: ReadingQueue) -> Iterator[Consequence]:
    name = queue.group_id
    topics = filter(None, map(image.topics.get, queue.topic_ids))
    hidden_ids = {topic.topic_id for topic in topics if not may_describe_topic(topic.name)}
    partitions = [progress for progress in queue.partitions if progress.topic_id not in hidden_ids]
    if dead_count := sum(progress.dead_count for progress in partitions):
        letters = counted(dead_count, "dead letter")
        sentence = f"Queue {name} has {letters}, which can't be retried or resent afterwards."
        yield loss_now(sentence, dead_letters=dead_count)
    known = [
        (progress, counts)
        for progress in partitions
        if (counts := bounds.get((progress.topic_id, progress.partition))) is not None
    ]
    finished_count = sum(max(0, progress.start_offset - counts.start_offset) for progress, counts in known)
    lags = [progress.lag for progress in partitions]
    lag = None if None in lags or hidden_ids else sum(filter(None, lags))
    if hidden_ids:
        jobs = "may have jobs in topics that you may not describe"
    elif finished_count or lag != 0:
        unfinished = "an unknown number of unfinished jobs" if lag is None else counted(lag, "unfinished job")
        if lag and any(progress.lag and counts.has_transactions for progress, counts in known):
            unfinished = f"up to {unfinished}"  # the lag includes markers and aborted records
        jobs = f"has {unfinished}, and its topics still hold about {counted(finished_count, 'finished job')}"
    else:
        return
    outlook = "will run the finished jobs again, or skip the unfinished jobs if it starts at the end of a topic"
    yield loss_now(f"Queue {name} {jobs}. Its next worker {outlook}.", unfinished_jobs=lag)
