"""Counts the unfinished jobs, waiting dead letters and pending schedules that a change deletes or endangers.

This is the one rule behind a trim, a setting, a seek and a deletion (Q12). Each of its consequences needs a
confirmation, because the caller may not know that the records are work.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import NamedTuple
from uuid import UUID

from api.http.previews.usage import NAMED_MAX, TOO_MANY, Usage, may_describe_group, may_describe_topic
from api.http.routing.consequences import Consequence, confirmed, loss_now
from broker.shares.usage.readers import JobProgress, ReadingQueue
from metadata.consequences import ConsequenceKind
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


def shortening_at(usage: Usage, topic: Topic, offsets: Mapping[int, int] | None = None) -> Shortening:
    """Return the new starts at these offsets, by default the ends, without those that are known to delete no record."""
    starts = {}
    for index, offset in (ends_of(topic) if offsets is None else offsets).items():
        counts = usage.bounds.get((topic.topic_id, index))
        if counts is None or min(offset, counts.end_offset) > counts.start_offset:
            starts[index] = NewStart(offset, has_transactions=counts is not None and counts.has_transactions)
    return Shortening(topic, starts)


def ends_of(topic: Topic) -> dict[int, int]:
    return dict.fromkeys(range(len(topic.partitions)), MAX_INT64)


def lost_work(
    usage: Usage, shortenings: Sequence[Shortening], *, spared_id: str | None = None, is_certain: bool = True
) -> list[Consequence]:
    """Return what the queues lose by all these shortenings together, except for the queue `spared_id`.

    Without `is_certain`, the partitions are only at risk of these shortenings.
    """
    shortenings = [each for each in shortenings if each.starts]
    losses = {name: loss for name, loss in _losses(usage, shortenings).items() if name != spared_id}
    found = [*_of_queues(losses, is_certain=is_certain)]
    if shortenings and not usage.is_complete:
        sentence = f"Could not count the unfinished jobs of all queues, because {usage.gap_reason}."
        found.append(loss_now(sentence, unfinished_jobs=None))
    elif is_certain or spared_id is None:  # else the spared queue will be the one that reads them
        for topic in [each.topic for each in shortenings if keeps_unread_jobs(usage, each.topic)][:NAMED_MAX]:
            subject = f"Topic {topic.name}" if may_describe_topic(topic.name) else "A topic that you may not describe"
            sentence = f"{subject} {'will' if is_certain else 'can'} lose jobs that no queue has read yet."
            found.append(loss_now(sentence, unfinished_jobs=None))
    for consequence in found:
        consequence.kind = ConsequenceKind.LOSS_NOW if is_certain else ConsequenceKind.LOSS_LATER
    return list(map(confirmed, found))


def endangered_work(usage: Usage, topics: Sequence[Topic], *, spared_id: str | None = None) -> list[Consequence]:
    """Return all jobs and dead letters that wait in these topics, for a change that can bring their deletion nearer."""
    shortenings = [shortening_at(usage, topic) for topic in topics]
    return lost_work(usage, shortenings, spared_id=spared_id, is_certain=False)


def lost_schedules(usage: Usage, topics: Sequence[Topic], fate: str) -> list[Consequence]:
    """Return the pending schedules of these topics. `fate` completes the sentence "3 scheduled records ..."."""
    pending_count = usage.schedules_count(topics)
    if pending_count is None:
        reason = TOO_MANY if usage.is_too_large else "a node did not respond in time"
        return [confirmed(loss_now(f"Could not count the scheduled records, because {reason}.", schedules=None))]
    if not pending_count:
        return []
    if pending_count > (usage.schedules_count([topic for topic in topics if may_describe_topic(topic.name)]) or 0):
        return [confirmed(loss_now(f"An unknown number of scheduled records {fate}.", schedules=None))]
    return [confirmed(loss_now(f"{counted(pending_count, 'scheduled record')} {fate}.", schedules=pending_count))]


def jobs_before(usage: Usage, shortenings: Sequence[Shortening], group_id: str) -> int | None:
    """Return at most how many unfinished jobs one queue has before these starts, or None if it may have any number."""
    if (queue := usage.queues.get(group_id)) is None:
        return 0
    loss = _loss_of_reader(queue, {each.topic.topic_id: each for each in shortenings})
    loss.is_hidden |= not may_describe_group(group_id)
    is_known = loss.is_known and not (loss.is_hidden and loss.jobs_count)
    return loss.jobs_count if is_known else None


def keeps_unread_jobs(usage: Usage, topic: Topic) -> bool:
    """Whether the topic's records are jobs that wait for a queue that does not read the topic yet."""
    return topic.configs.get(RETENTION_JOBS) == "true" and not usage.job_queues(topic)


def _of_queues(losses: Mapping[str, _QueueLoss], *, is_certain: bool) -> Iterator[Consequence]:
    verb = "will" if is_certain else "can"
    named = [group_id for group_id, loss in losses.items() if not loss.is_hidden]
    named.sort(key=lambda group_id: (-losses[group_id].jobs_count, group_id))
    for group_id in named[:NAMED_MAX]:
        loss = losses[group_id]
        if not loss.is_known:
            yield loss_now(f"Queue {group_id} {verb} lose an unknown number of unfinished jobs.", unfinished_jobs=None)
        elif loss.jobs_count:
            jobs = ("" if loss.is_exact else "up to ") + counted(loss.jobs_count, "unfinished job")
            yield loss_now(f"Queue {group_id} {verb} lose {jobs}.", unfinished_jobs=loss.jobs_count)
        if loss.letters_count:
            fate = "can no longer retry" if is_certain else "can lose"
            letters = counted(loss.letters_count, "waiting dead letter")
            yield loss_now(f"Queue {group_id} {fate} up to {letters}.", dead_letters=loss.letters_count)
    if others := [losses[group_id] for group_id in named[NAMED_MAX:]]:
        jobs_count = sum(loss.jobs_count for loss in others) if all(loss.is_known for loss in others) else None
        sentence = f"{counted(len(others), 'more queue')} {verb} lose unfinished jobs or dead letters too."
        yield loss_now(sentence, unfinished_jobs=jobs_count)
    if len(named) < len(losses):
        yield loss_now("A queue that you may not describe is affected.", unfinished_jobs=None)


def _losses(usage: Usage, shortenings: Sequence[Shortening]) -> dict[str, _QueueLoss]:
    """Return the loss of each queue that has one."""
    by_id = {each.topic.topic_id: each for each in shortenings}
    readers = {queue.group_id: queue for each in shortenings for queue in usage.job_queues(each.topic)}
    losses = {group_id: _loss_of_reader(queue, by_id) for group_id, queue in readers.items()}
    for shortening in shortenings:
        for queue in usage.letter_queues(shortening.topic):
            loss = losses.setdefault(queue.group_id, _QueueLoss())
            loss.letters_count = queue.dead_count
            loss.is_hidden |= not may_describe_topic(shortening.topic.name)
    for group_id, loss in losses.items():
        loss.is_hidden |= not may_describe_group(group_id)
    return {name: loss for name, loss in losses.items() if loss.jobs_count or loss.letters_count or not loss.is_known}


def _loss_of_reader(queue: ReadingQueue, by_id: Mapping[UUID, Shortening]) -> _QueueLoss:
    """Return what a queue loses in the topics from which it takes jobs."""
    loss = _QueueLoss()
    for progress in queue.partitions:
        shortening = by_id.get(progress.topic_id)
        if shortening is None or (new_start := shortening.starts.get(progress.partition)) is None:
            continue
        loss.add(progress, new_start)
        loses_only_copy = progress.uncopied_offset is not None and progress.uncopied_offset < new_start.offset
        if shortening.deletes_topic or loses_only_copy:
            loss.letters_count += progress.dead_count
        loss.is_hidden |= not may_describe_topic(shortening.topic.name)
    started = {(progress.topic_id, progress.partition) for progress in queue.partitions}
    for shortening in filter(None, map(by_id.get, queue.topic_ids)):
        # A queue has no progress in a new partition until the leader has chosen its start, but jobs may wait there.
        losing = [(shortening.topic.topic_id, index) for index, start in shortening.starts.items() if start.offset]
        if not started.issuperset(losing):
            loss.is_known = False
            loss.is_hidden |= not may_describe_topic(shortening.topic.name)
    return loss
