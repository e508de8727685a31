"""The consequences of changes that delete or rearrange records: trims, deleted topics, skipped jobs, new partitions."""

import asyncio
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from uuid import UUID

from api.http.previews import usage as usage_module
from api.http.previews.lost_work import NewStart, Shortening, confirmed, lost_work
from api.http.previews.usage import (
    Bounds,
    Usage,
    may_describe_group,
    names_text,
    partitions_of,
    read_bounds,
    read_usage,
)
from api.http.routing.consequences import (
    AddedPartitions,
    Consequence,
    Emptying,
    Proposal,
    Skipping,
    Trimming,
    loss_later,
    loss_now,
    protection_ends,
)
from broker.errors import OutcomeUnknownError
from broker.node import Node
from broker.steps import Pace
from metadata.group_configs import is_ordered
from metadata.image import Topic
from metadata.retention_changes import counted
from metadata.topic_configs import RETENTION_QUEUE, is_protected
from wire.errors import RefusedError


def caused_by(proposals: Iterable[Proposal], consequences: Iterable[Consequence]) -> list[Consequence]:
    """Note in the consequences which changes cause them."""
    indexes = [proposal.change_index for proposal in proposals]
    found = list(consequences)
    for consequence in found:
        consequence.change_indexes = indexes
    return found


def _shortening(topic: Topic, bounds: Bounds, offsets: Mapping[int, int], *, deletes_topic: bool = False) -> Shortening:
    """Return the new starts at these offsets, without those that are known to delete no record."""
    starts = {}
    for index, offset in offsets.items():
        counts = bounds.get((topic.topic_id, index))
        if counts is None or min(offset, counts.end_offset) > counts.start_offset:
            starts[index] = NewStart(offset, has_transactions=counts is not None and counts.has_transactions)
    return Shortening(topic, starts, deletes_topic)


def _records_before(topic: Topic, bounds: Bounds, offsets: Mapping[int, int]) -> tuple[int, int]:
    """Return at most how many records lie before these offsets, and how many partitions could not be counted."""
    # The markers of transactions and the holes of compaction take offsets too.
    known = [(counts, offset) for index, offset in offsets.items() if (counts := bounds.get((topic.topic_id, index)))]
    records_count = sum(max(0, min(offset, counts.end_offset) - counts.start_offset) for counts, offset in known)
    return records_count, len(offsets) - len(known)


def _lost_records(beginning: str, records_count: int, silent_count: int) -> Consequence:
    records = f"up to {counted(records_count, 'record')}" if records_count else "no records"
    if silent_count:
        silent = f"{counted(silent_count, 'partition')} whose leader does not respond"
        return loss_now(f"{beginning} {records}, and {silent}.", records=None)
    return loss_now(f"{beginning} {records}.", records=records_count)


async def judge_emptyings(node: Node, proposals: Sequence[Emptying]) -> list[Consequence]:
    topics = list({proposal.topic.topic_id: proposal.topic for proposal in proposals}.values())
    deleted_ids = {proposal.topic.topic_id for proposal in proposals if proposal.deletes_topic}
    usage, bounds, schedules = await asyncio.gather(
        read_usage(node, topics), read_bounds(node, partitions_of(topics)), _lost_schedules(node, deleted_ids)
    )
    shortenings = []
    records_count = 0
    silent_count = 0
    pace = Pace()
    for topic in topics:
        offsets = dict.fromkeys(range(len(topic.partitions)), NewStart().offset)
        is_deleted = topic.topic_id in deleted_ids
        shortening = _shortening(topic, bounds, offsets, deletes_topic=is_deleted)
        if is_deleted and usage.job_queues(topic):  # the dead letters of a partition wait even if it has no record left
            shortening = shortening._replace(starts={**dict.fromkeys(offsets, NewStart(0)), **shortening.starts})
        shortenings.append(shortening)
        known_count, unknown_count = _records_before(topic, bounds, offsets)
        records_count += known_count
        silent_count += unknown_count
        await pace.pause_if_due()
    subject = f"Topic {topics[0].name} has" if len(topics) == 1 else f"These {len(topics)} topics have"
    records = _lost_records(subject, records_count, silent_count)
    return caused_by(proposals, [records, *schedules, *lost_work(usage, shortenings)])


async def _lost_schedules(node: Node, topic_ids: set[UUID]) -> list[Consequence]:
    if not topic_ids:
        return []
    with suppress(RefusedError, OutcomeUnknownError, TimeoutError):
        async with asyncio.timeout(usage_module.COUNTING_S):
            summaries = await node.coordinators.schedules.client.summaries()
        pending_count = sum(summary.count for summary in summaries if summary.topic_id in topic_ids)
        sentence = f"{counted(pending_count, 'scheduled record')} will never be delivered."
        return [confirmed(loss_now(sentence, schedules=pending_count))] if pending_count else []
    sentence = "Could not count the scheduled records, because a node did not respond in time."
    return [confirmed(loss_now(sentence, schedules=None))]


async def judge_trims(node: Node, proposals: Sequence[Trimming]) -> list[Consequence]:
    topics = {proposal.topic.topic_id: proposal.topic for proposal in proposals}
    offsets = defaultdict[UUID, dict[int, int]](dict)
    for proposal in proposals:
        of_topic = offsets[proposal.topic.topic_id]
        of_topic[proposal.partition] = max(proposal.before_offset, of_topic.get(proposal.partition, 0))
    trimmed = ((topic_id, index) for topic_id, of_topic in offsets.items() for index in of_topic)
    usage, bounds = await asyncio.gather(read_usage(node, topics.values()), read_bounds(node, trimmed))
    found = []
    shortenings = []
    pace = Pace()
    for topic_id, topic in topics.items():
        shortenings.append(_shortening(topic, bounds, offsets[topic_id]))
        if shortenings[-1].starts:
            found.append(_lost_records(f"Topic {topic.name} loses", *_records_before(topic, bounds, offsets[topic_id])))
            if is_protected(topic.configs):
                found.append(loss_now(f"The deletion.protection of topic {topic.name} does not protect its records."))
        await pace.pause_if_due()
    return caused_by(proposals, [*found, *lost_work(usage, shortenings)])


def finished_job_losses(
    usage: Usage, bounds: Bounds, topic: Topic, group_id: str, starts: Mapping[int, int]
) -> Iterator[Consequence]:
    """Yield what `retention.queue` deletes. `starts` has the queue's first unfinished job in each partition."""
    records_count, silent_count = _records_before(topic, bounds, starts)
    if records_count or silent_count:
        records = "An unknown number of records" if silent_count else f"About {counted(records_count, 'record')}"
        sentence = f"{records} will go, even if a mirror or a backup has not copied them."
        yield loss_now(sentence, records=None if silent_count else records_count)
    readers = [name for name, group in usage.groups.items() if topic.name in group.offsets]
    readers += [queue.group_id for queue in usage.job_queues(topic) if queue.group_id != group_id]
    if named := sorted(filter(may_describe_group, readers)):
        yield loss_later(
            f"These groups read {topic.name} too, and lose the records that {group_id} finishes before them: "
            f"{names_text(named)}."
        )
    if len(named) < len(readers):
        yield loss_later(f"A group that you may not describe reads {topic.name} too, and is affected.")
    if not usage.is_complete:
        yield loss_later(f"Other groups may read {topic.name} too: a coordinator does not respond.", groups=None)
    yield from lost_work(usage, [_shortening(topic, bounds, starts)], spared_id=group_id)


async def judge_skips(node: Node, proposals: Sequence[Skipping]) -> list[Consequence]:
    """Return what the topics delete that name the skipping queue in `retention.queue`."""
    skips: list[tuple[Skipping, Topic, dict[int, int]]] = []
    for proposal in proposals:
        by_topic = defaultdict[str, dict[int, int]](dict)
        for (name, index), offset in proposal.offsets.items():
            by_topic[name][index] = offset
        skipped = filter(None, map(node.image.topic, by_topic))
        naming = (topic for topic in skipped if topic.configs.get(RETENTION_QUEUE) == proposal.group_id)
        skips += [(proposal, topic, by_topic[topic.name]) for topic in naming]
    topics = [topic for _, topic, _ in skips]
    usage, bounds = await asyncio.gather(read_usage(node, topics), read_bounds(node, partitions_of(topics)))
    found = []
    for proposal, topic, starts in skips:
        sentence = (
            f"With retention.queue, topic {topic.name} deletes all records before the first unfinished job of queue "
            f"{proposal.group_id}."
        )
        losses = finished_job_losses(usage, bounds, topic, proposal.group_id, starts)
        found += caused_by([proposal], [loss_now(sentence), *losses])
    return found


async def judge_added_partitions(node: Node, proposals: Sequence[AddedPartitions]) -> list[Consequence]:
    ordered_ids = {group_id for group_id, own in node.image.group_configs.items() if is_ordered(own)}
    usage = await read_usage(node, (proposal.topic for proposal in proposals if ordered_ids))
    found = []
    pace = Pace()
    for proposal in proposals:
        ordered = [queue.group_id for queue in usage.job_queues(proposal.topic) if queue.group_id in ordered_ids]
        names = [f"queue '{name}'" for name in ordered if may_describe_group(name)]
        if len(names) < len(ordered):
            names.append("a queue that you may not describe")
        of_queues = (
            f"Keys will move to other partitions, so unfinished jobs lose their order in {names_text(names)}. "
            "To keep it, stop the producers and let those jobs finish first."
        )
        of_keys = "Keys will move: new records of a key may go to another partition than its old records."
        sentences = [of_queues if names else of_keys]
        if ordered_ids and not usage.is_complete:
            sentences.append(
                "Could not check whether an ordered queue reads the topic: a coordinator does not respond."
            )
        found += caused_by([proposal], (protection_ends(text, is_destructive=False) for text in sentences))
        await pace.pause_if_due()
    return found
