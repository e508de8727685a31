"""The consequences of deleting a consumer group or a queue. Its records stay, so neither needs a confirmation."""

from collections.abc import Iterator, Sequence

from api.http.previews.record_rules import caused_by
from api.http.previews.usage import (
    Bounds,
    may_describe_group,
    may_describe_topic,
    partitions_of,
    read_bounds,
    read_usage,
)
from api.http.routing.consequences import Consequence, GroupDeletion, loss_now
from broker.node import Node
from broker.shares.readers import ReadingGroup, ReadingQueue
from broker.steps import Pace
from metadata.image import Image
from metadata.retention_changes import counted


async def judge_group_deletions(node: Node, proposals: Sequence[GroupDeletion]) -> list[Consequence]:
    proposals = [proposal for proposal in proposals if may_describe_group(proposal.group_id)]
    usage = await read_usage(node, group_ids=(proposal.group_id for proposal in proposals))
    image = node.image
    names = {name for group in usage.groups.values() for name in group.offsets}
    read = {*partitions_of(filter(None, map(image.topic, names)))}
    read.update((each.topic_id, each.partition) for queue in usage.queues.values() for each in queue.partitions)
    bounds = await read_bounds(node, read)
    found = []
    pace = Pace()
    for proposal in proposals:
        name = proposal.group_id
        if name in usage.queues:
            found += caused_by([proposal], _of_queue(image, bounds, usage.queues[name]))
        elif name in usage.groups:
            found += caused_by([proposal], [_of_consumer_group(image, bounds, usage.groups[name])])
        elif not usage.knows(name):
            sentence = f"Could not count the offsets or jobs of group {name}, because its coordinator does not respond."
            found += caused_by([proposal], [loss_now(sentence, unfinished_jobs=None)])
        await pace.pause_if_due()
    return found


def _of_consumer_group(image: Image, bounds: Bounds, group: ReadingGroup) -> Consequence:
    """Count the unread records of the group's topics. A partition without a commit is unread from its start."""
    topics = [topic for topic in map(image.topic, filter(may_describe_topic, group.offsets)) if topic is not None]
    unread_count = 0
    is_known = len(topics) == len(group.offsets)
    for topic in topics:
        for index in range(len(topic.partitions)):
            if (counts := bounds.get((topic.topic_id, index))) is None:
                is_known = False
            else:
                position = max(counts.start_offset, group.offsets[topic.name].get(index, 0))
                unread_count += max(0, counts.end_offset - position)
    partitions = counted(sum(len(group.offsets[topic.name]) for topic in topics), "partition")
    unread = counted(unread_count, "unread record") if is_known else "an unknown number of unread records"
    return loss_now(
        f"Group {group.group_id} has offsets in {partitions}, and {unread}. Without its offsets, its consumers will "
        "skip records or read them again.",
        unread_records=unread_count if is_known else None,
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
    finished_count = sum(
        max(0, progress.start_offset - counts.start_offset)
        for progress in partitions
        if (counts := bounds.get((progress.topic_id, progress.partition))) is not None
    )
    lags = [progress.lag for progress in partitions]
    lag = None if None in lags or hidden_ids else sum(filter(None, lags))
    if hidden_ids:
        jobs = "may have jobs in topics that you may not describe"
    elif finished_count or lag != 0:
        unfinished = "an unknown number of unfinished jobs" if lag is None else counted(lag, "unfinished job")
        jobs = f"has {unfinished}, and its topics still hold about {counted(finished_count, 'finished job')}"
    else:
        return
    outlook = "will run the finished jobs again, or skip the unfinished jobs if it starts at the end of a topic"
    yield loss_now(f"Queue {name} {jobs}. Its next worker {outlook}.", unfinished_jobs=lag)
