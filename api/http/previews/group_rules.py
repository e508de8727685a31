"""The consequences of deleting or moving a group (Q12).

Retention waits for a queue's jobs only until the queue is deleted or skips them (S37).
"""

import asyncio
from collections import defaultdict
from collections.abc import AsyncIterator, Container, Iterator, Sequence
from contextlib import suppress
from typing import NamedTuple
from uuid import UUID

from api.http.previews import usage as usage_module
from api.http.previews.lost_work import jobs_before, keeps_unread_jobs, lost_schedules, shortening_at
from api.http.previews.record_rules import finished_job_losses
from api.http.previews.usage import (
    TOO_MANY,
    Usage,
    may_describe_group,
    may_describe_topic,
    partitions_count,
    read_usage,
)
from api.http.protocol.errors import ApiError
from api.http.routing.consequences import (
    CommitReplacement,
    Consequence,
    GroupDeletion,
    Replaying,
    Seeking,
    Skipping,
    caused_by,
    clients_stop,
    confirmed,
    loss_later,
    loss_now,
    protection_ends,
)
from broker.groups.lag.standstill import total_lag
from broker.node import Node
from broker.shares.usage.readers import PARTITIONS_MAX, ReadingGroup, ReadingQueue
from broker.steps import Pace
from metadata.image import Topic
from metadata.integers import MAX_INT64
from metadata.retention_changes import counted
from metadata.topic_configs import RETENTION_QUEUE
from wire.errors import RefusedError


class _Skips(NamedTuple):
    """The topics in which a queue moves forward, and its new offsets there. An unknown one is the end."""

    topics: list[Topic]
    offsets: dict[str, dict[int, int]]


def _why_unknown(usage: Usage) -> str:
    return TOO_MANY if usage.is_too_large else "its coordinator does not respond"


async def judge_group_deletions(node: Node, proposals: Sequence[GroupDeletion]) -> AsyncIterator[Consequence]:
    proposals = [proposal for proposal in proposals if may_describe_group(proposal.group_id)]
    usage = await read_usage(node, group_ids=(proposal.group_id for proposal in proposals))
    usage.check_size(proposals)
    await usage.read_work_of_queues()
    pace = Pace()
    for proposal in proposals:
        name = proposal.group_id
        found: list[Consequence] = []
        if name in usage.queues and proposal.only is None:
            found += _of_queue(usage, usage.queues[name], usage.topics_of(usage.queues[name]))
        elif name in usage.groups:
            found.append(_of_consumer_group(usage.groups[name], proposal.only))
        elif not usage.knows(name):
            sentence = f"Could not count the offsets or jobs of group {name}, because {_why_unknown(usage)}."
            found.append(confirmed(loss_now(sentence, unfinished_jobs=None)))
        for consequence in caused_by([proposal], found):
            yield consequence
        await pace.pause_if_due()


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
    outlook = "Without its offsets, its consumers will skip records or read them again."
    if group.is_inbox:
        outlook = (
            "It belongs to an inbox, whose positions and parked records stay in its database. Until its next commit, "
            "the inbox can't notice a restore of that database."
        )
    return loss_now(
        f"Group {group.group_id} has offsets in {where}, and {unread}. {outlook}", unread_records=unread_count
    )


def _of_queue(usage: Usage, queue: ReadingQueue, topics: Sequence[Topic]) -> Iterator[Consequence]:
    name = queue.group_id
    hidden_ids = {topic.topic_id for topic in topics if not may_describe_topic(topic.name)}
    partitions = [progress for progress in queue.partitions if progress.topic_id not in hidden_ids]
    if dead_count := sum(progress.dead_count for progress in partitions):
        letters = counted(dead_count, "dead letter")
        sentence = f"Queue {name} has {letters}, which can't be retried or resent afterwards."
        yield confirmed(loss_now(sentence, dead_letters=dead_count))
    yield from lost_schedules(usage, topics, f"will no longer wait for queue {name} after delivery")
    known = [(each, counts) for each in partitions if (counts := usage.bounds.get((each.topic_id, each.partition)))]
    finished_count = sum(max(0, progress.start_offset - counts.start_offset) for progress, counts in known)
    lag = None if hidden_ids else jobs_before(usage, [shortening_at(usage, topic) for topic in topics], name)
    if hidden_ids:
        jobs = "may have jobs in topics that you may not describe"
    elif finished_count or lag != 0:
        unfinished = "an unknown number of unfinished jobs" if lag is None else counted(lag, "unfinished job")
        if lag and any(progress.lag and counts.has_transactions for progress, counts in known):
            unfinished = f"up to {unfinished}"  # the lag includes markers and aborted records
        jobs = f"has {unfinished}"
        if finished_count:
            jobs += f", and its topics still hold about {counted(finished_count, 'finished job')}"
    else:
        return
    replay = "run the finished jobs again, or " if finished_count or hidden_ids else ""
    outlook = f"will {replay}skip the unfinished jobs if it starts at the end of a topic"
    sentence = f"Queue {name} {jobs}. Its next worker {outlook}."
    if lag == 0:
        yield loss_now(sentence, unfinished_jobs=0)
    else:
        sentence += " Without the queue, retention can delete the unfinished jobs at once."
        yield confirmed(loss_now(sentence, unfinished_jobs=lag))


async def judge_commit_replacements(node: Node, proposals: Sequence[CommitReplacement]) -> AsyncIterator[Consequence]:
    """Yield what a seek does to the groups that belong to an inbox."""
    proposals = [proposal for proposal in proposals if may_describe_group(proposal.group_id)]
    usage = await read_usage(node, group_ids=(proposal.group_id for proposal in proposals))
    usage.check_size(proposals)
    pace = Pace()
    for proposal in proposals:
        name = proposal.group_id
        sentences = []
        if not usage.knows(name):
            sentences.append(
                f"Could not check whether group {name} belongs to an inbox, because {_why_unknown(usage)}."
            )
        elif name in usage.groups and usage.groups[name].is_inbox:
            sentences.append(
                f"Group {name} belongs to an inbox, which a seek does not move: use `kraft inbox resume` or "
                "`kraft inbox reset` instead. After a seek forwards, its partitions stop until "
                "`kraft inbox resume --at group` or `--at stored`. After any seek, the inbox can't notice a restore of "
                "its database until its next commit."
            )
        for consequence in caused_by([proposal], map(clients_stop, sentences)):
            yield consequence
        await pace.pause_if_due()


async def judge_skips(node: Node, proposals: Sequence[Skipping]) -> AsyncIterator[Consequence]:
    """Yield the jobs that the queues skip, and what the topics delete that name such a queue in `retention.queue`."""
    groups = await _read_seeking_groups(node, proposals)
    deadline_s = asyncio.get_running_loop().time() + usage_module.COUNTING_S
    pace = Pace()
    resolved = []
    passed = set[tuple[UUID, int]]()
    for proposal in proposals:
        resolved.append(skips := await _resolve(node, groups, proposal, deadline_s))
        passed.update((topic.topic_id, index) for topic in skips.topics for index in skips.offsets[topic.name])
        await pace.pause_if_due()
    topics = [topic for skips in resolved for topic in skips.topics]
    usage = await read_usage(node, topics, counted=list(passed))
    usage.check_size(proposals)
    for proposal, skips in zip(proposals, resolved, strict=True):
        name = proposal.group_id
        if groups.knows(name):
            found = _of_skip(usage, name, *skips)
        else:
            sentence = f"Could not count the jobs that group {name} skips, because {_why_unknown(groups)}."
            found = [confirmed(loss_later(sentence, unfinished_jobs=None))]
        for consequence in caused_by([proposal], found):
            yield consequence
        await pace.pause_if_due()


def _of_skip(usage: Usage, name: str, topics: list[Topic], skips: dict[str, dict[int, int]]) -> list[Consequence]:
    shortenings = [shortening_at(usage, topic, skips[topic.name]) for topic in topics]
    has_unread_jobs = any(each.starts and keeps_unread_jobs(usage, each.topic) for each in shortenings)
    is_unknown = has_unread_jobs or (topics and not usage.knows(name))
    found = []
    if (jobs_count := None if is_unknown else jobs_before(usage, shortenings, name)) != 0:
        jobs = "the unfinished jobs" if jobs_count is None else f"up to {counted(jobs_count, 'unfinished job')}"
        sentence = f"Retention can then delete {jobs} that queue {name} skips."
        found.append(confirmed(loss_later(sentence, unfinished_jobs=jobs_count)))
    for topic in (topic for topic in topics if topic.configs.get(RETENTION_QUEUE) == name):
        if not may_describe_topic(topic.name):
            found.append(confirmed(loss_now("A topic that you may not describe deletes the skipped records.")))
            continue
        sentence = f"With retention.queue, topic {topic.name} deletes all records before the first unfinished job of"
        found.append(loss_now(f"{sentence} queue {name}."))
        found += finished_job_losses(usage, topic, name, skips[topic.name])
    return found


async def _resolve(node: Node, groups: Usage, proposal: Skipping, deadline_s: float) -> _Skips:
    queue = groups.queues.get(proposal.group_id)
    if queue is None and not (proposal.creates_queue and groups.knows(proposal.group_id)):
        return _Skips([], {})
    present = _starts_of(queue)
    topics = {}
    skips = defaultdict[str, dict[int, int]](dict)
    pace = Pace()
    for topic, index in _moving(node, groups, proposal):
        old_offset = present.get((topic.topic_id, index), 0)
        new_offset = await _new_offset(proposal, topic, index, old_offset, deadline_s)
        if new_offset is None or new_offset > old_offset:
            topics[topic.name] = topic
            skips[topic.name][index] = MAX_INT64 if new_offset is None else new_offset
        await pace.pause_if_due()
    return _Skips(list(topics.values()), skips)


async def judge_replays(node: Node, proposals: Sequence[Replaying]) -> AsyncIterator[Consequence]:
    """Yield the cancelled jobs that the queues may run, because they have forgotten the cancels (Q2)."""
    usage = await _read_seeking_groups(node, proposals)
    forgotten = (each for queue in usage.queues.values() for each in queue.forgotten_cancels or ())
    await usage.read_bounds((each.topic_id, each.partition) for each in forgotten)
    deadline_s = asyncio.get_running_loop().time() + usage_module.COUNTING_S
    pace = Pace()
    for proposal in proposals:
        name = proposal.group_id
        jobs_count = 0 if usage.knows(name) else None
        if name in usage.queues:
            jobs_count = await _count_cancelled(node, usage, proposal, deadline_s)
        if jobs_count != 0:
            sentence = f"Could not count the cancelled jobs that group {name} runs if it has forgotten their cancels."
            if jobs_count is not None:
                jobs = counted(jobs_count, "cancelled job")
                sentence = f"This runs up to {jobs}, because queue {name} has forgotten its oldest cancels."
            (consequence,) = caused_by([proposal], [protection_ends(sentence, cancelled_jobs=jobs_count)])
            yield confirmed(consequence)
        await pace.pause_if_due()


async def _count_cancelled(node: Node, usage: Usage, proposal: Replaying, deadline_s: float) -> int | None:
    """Return at most how many cancelled jobs a replay runs, or None if it may run any number."""
    queue = usage.queues[proposal.group_id]
    present = _starts_of(queue)
    forgotten = {(each.topic_id, each.partition): each for each in queue.forgotten_cancels or ()}
    jobs_count = 0
    pace = Pace()
    for topic, index in _moving(node, usage, proposal):
        await pace.pause_if_due()
        if (key := (topic.topic_id, index)) not in forgotten:
            continue
        old_offset = present.get(key, 0)
        new_offset = await _new_offset(proposal, topic, index, old_offset, deadline_s) or 0
        if new_offset >= old_offset and not proposal.is_forced:
            continue
        if not may_describe_topic(topic.name):
            return None
        first_offset = max(new_offset, usage.bounds[key].start_offset if key in usage.bounds else 0)
        jobs_count += min(forgotten[key].jobs_count, max(0, forgotten[key].end_offset - first_offset))
    return jobs_count


async def _read_seeking_groups(node: Node, proposals: Sequence[Seeking]) -> Usage:
    """Return the groups that move. Raises ApiError (413) if several seeks concern too many partitions."""
    usage = await read_usage(node, group_ids=(proposal.group_id for proposal in proposals))
    sizes = {name: partitions_count(usage.topics_of(queue)) for name, queue in usage.queues.items()}
    if sum(sizes.get(proposal.group_id, 0) for proposal in proposals) > PARTITIONS_MAX:
        usage.give_up()
    usage.check_size(proposals)
    return usage


def _starts_of(queue: ReadingQueue | None) -> dict[tuple[UUID, int], int]:
    return {(each.topic_id, each.partition): each.start_offset for each in (queue.partitions if queue else ())}


def _moving(node: Node, usage: Usage, proposal: Seeking) -> Iterator[tuple[Topic, int]]:
    """Yield the existing partitions that a seek concerns."""
    if proposal.partitions is None:
        topics = usage.topics_of(usage.queues.get(proposal.group_id))
        yield from ((topic, index) for topic in topics for index in range(len(topic.partitions)))
        return
    for name, index in proposal.partitions:
        if (topic := node.image.topic(name)) is not None and index < len(topic.partitions):
            yield topic, index


async def _new_offset(proposal: Seeking, topic: Topic, index: int, old_offset: int, deadline_s: float) -> int | None:
    """Return where a seek leads in one partition, or None if its leader does not say that in time."""
    with suppress(ApiError, RefusedError, TimeoutError):
        async with asyncio.timeout_at(deadline_s):
            return await proposal.new_offset(topic, index, old_offset)
    return None
