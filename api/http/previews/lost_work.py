"""Counts the unfinished jobs and the waiting dead letters that are lost when partitions get a new start.

This is the one rule behind a trim, a retention and the deletion of a topic. Each of its consequences needs a
confirmation, because the caller wants to delete records, and may not know that they are work.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from api.http.previews.usage import NAMED_MAX, Usage, may_describe_group, may_describe_topic
from api.http.routing.consequences import Consequence, loss_now
from broker.shares.usage.readers import JobProgress
from metadata.image import Topic
from metadata.integers import MAX_INT64
from metadata.retention_changes import counted
from metadata.topic_configs import RETENTION_JOBS


class NewStart(NamedTuple):
    """The offset below which a partition loses its records. By default it loses all."""

    offset: int = MAX_INT64
    keeps_some: bool = False
    """Whether some of those records stay, as in a compaction."""
    has_transactions: bool = False
    """Whether some of those offsets may be markers or aborted records, which a queue's lag counts as jobs."""


class Shortening(NamedTuple):
    """The partitions of a topic that lose records, or may."""

    topic: Topic
    starts: Mapping[int, NewStart]
    deletes_topic: bool = False


@dataclass(slots=True)
class _QueueLoss:
    jobs_count: int = 0
    is_exact: bool = True
    is_known: bool = True
    letters_count: int = 0
    """At most how many waiting dead letters are deleted themselves, or lose their job."""
    is_hidden: bool = False

    def add(self, progress: JobProgress, new_start: NewStart) -> None:
        """Count the jobs of one partition."""
        if new_start.offset <= progress.start_offset:
            return
        if progress.lag is None or progress.end_offset is None:
            self.is_known = False
            return
        self.jobs_count += min(progress.lag, new_start.offset - progress.start_offset)
        # Jobs end in any order, and only the leader knows on which side of the new start the finished ones lie.
        has_finished_later_jobs = progress.lag < progress.end_offset - progress.start_offset
        may_count_finished_jobs = has_finished_later_jobs and new_start.offset < progress.end_offset
        if new_start.keeps_some or may_count_finished_jobs or (new_start.has_transactions and progress.lag):
            self.is_exact = False

    def consequences(self, group_id: str) -> Iterator[Consequence]:
        if not self.is_known:
            yield loss_now(f"Queue {group_id} will lose an unknown number of unfinished jobs.", unfinished_jobs=None)
        elif self.jobs_count:
            jobs = ("" if self.is_exact else "up to ") + counted(self.jobs_count, "unfinished job")
            yield loss_now(f"Queue {group_id} will lose {jobs}.", unfinished_jobs=self.jobs_count)
        if self.letters_count:
            letters = counted(self.letters_count, "waiting dead letter")
            yield loss_now(f"Queue {group_id} can no longer retry up to {letters}.", dead_letters=self.letters_count)


def confirmed(consequence: Consequence) -> Consequence:
    """Mark a consequence as one that a script must confirm."""
    consequence.needs_confirmation = True
    return consequence


def lost_work(usage: Usage, shortenings: Sequence[Shortening], *, spared_id: str | None = None) -> list[Consequence]:
    """Return what the queues lose by all these shortenings together, except for the queue `spared_id`."""
    return list(map(confirmed, _consequences(usage, [each for each in shortenings if each.starts], spared_id)))


def _consequences(usage: Usage, shortenings: Sequence[Shortening], spared_id: str | None) -> Iterator[Consequence]:
    losses = {name: loss for name, loss in _losses(usage, shortenings).items() if name != spared_id}
    named = [group_id for group_id, loss in losses.items() if not loss.is_hidden]
    named.sort(key=lambda group_id: (-losses[group_id].jobs_count, group_id))
    for group_id in named[:NAMED_MAX]:
        yield from losses[group_id].consequences(group_id)
    if others := [losses[group_id] for group_id in named[NAMED_MAX:]]:
        jobs_count = sum(loss.jobs_count for loss in others) if all(loss.is_known for loss in others) else None
        sentence = f"{counted(len(others), 'more queue')} will lose unfinished jobs or dead letters too."
        yield loss_now(sentence, unfinished_jobs=jobs_count)
    if len(named) < len(losses):
        yield loss_now("A queue that you may not describe is affected.", unfinished_jobs=None)
    if shortenings and not usage.is_complete:
        reason = "a node runs the previous release" if usage.has_older_node else "some did not respond in time"
        yield loss_now(f"Could not count the unfinished jobs of all queues, because {reason}.", unfinished_jobs=None)
    unread = (each.topic for each in shortenings if usage.is_complete and not usage.job_queues(each.topic))
    for topic in [topic for topic in unread if topic.configs.get(RETENTION_JOBS) == "true"][:NAMED_MAX]:
        subject = f"Topic {topic.name}" if may_describe_topic(topic.name) else "A topic that you may not describe"
        yield loss_now(f"{subject} will lose jobs that no queue has read yet.", unfinished_jobs=None)


def _losses(usage: Usage, shortenings: Sequence[Shortening]) -> dict[str, _QueueLoss]:
    """Return the loss of each queue that has one."""
    by_id = {each.topic.topic_id: each for each in shortenings}
    readers = {queue.group_id: queue for each in shortenings for queue in usage.job_queues(each.topic)}
    losses = {}
    started = {}
    for group_id, queue in readers.items():
        started[group_id] = {(progress.topic_id, progress.partition) for progress in queue.partitions}
        loss = losses[group_id] = _QueueLoss()
        for progress in queue.partitions:
            shortening = by_id.get(progress.topic_id)
            if shortening is None or (new_start := shortening.starts.get(progress.partition)) is None:
                continue
            loss.add(progress, new_start)
            loses_only_copy = progress.uncopied_offset is not None and progress.uncopied_offset < new_start.offset
            if shortening.deletes_topic or loses_only_copy:
                loss.letters_count += progress.dead_count
            loss.is_hidden |= not may_describe_topic(shortening.topic.name)
    for shortening in shortenings:
        # A queue has no progress in a new partition until the leader has chosen its start, but jobs may wait there.
        losing = [(shortening.topic.topic_id, index) for index, start in shortening.starts.items() if start.offset]
        for queue in usage.job_queues(shortening.topic):
            if not started[queue.group_id].issuperset(losing):
                losses[queue.group_id].is_known = False
                losses[queue.group_id].is_hidden |= not may_describe_topic(shortening.topic.name)
        for queue in usage.letter_queues(shortening.topic):
            loss = losses.setdefault(queue.group_id, _QueueLoss())
            loss.letters_count = queue.dead_count
            loss.is_hidden |= not may_describe_topic(shortening.topic.name)
    for group_id, loss in losses.items():
        loss.is_hidden |= not may_describe_group(group_id)
    return {name: loss for name, loss in losses.items() if loss.jobs_count or loss.letters_count or not loss.is_known}
