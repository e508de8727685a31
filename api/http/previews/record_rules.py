"""The consequences of changes that delete or rearrange records: trims, deleted topics and new partitions."""

from collections import Counter, defaultdict
from collections.abc import AsyncIterator, Iterator, Mapping, Sequence
from uuid import UUID

from api.http.previews.lost_work import NewStart, Shortening, ends_of, lost_schedules, lost_work, shortening_at
from api.http.previews.usage import NAMED_MAX, Usage, may_describe_group, may_describe_topic, names_text, read_usage
from api.http.routing.consequences import (
    AddedPartitions,
    Consequence,
    Emptying,
    Trimming,
    caused_by,
    loss_later,
    loss_now,
    protection_ends,
)
from broker.node import Node
from broker.steps import Pace
from metadata.group_configs import is_ordered
from metadata.image import Topic
from metadata.retention_changes import counted
from metadata.topic_configs import is_protected


def _records_before(usage: Usage, shortenings: Sequence[Shortening]) -> tuple[int, int]:
    """Return at most how many records lie before the new starts, and how many partitions could not be counted."""
    # The markers of transactions and the holes of compaction take offsets too.
    records_count = 0
    silent_count = 0
    for shortening in shortenings:
        for index, start in shortening.starts.items():
            if (counts := usage.bounds.get((shortening.topic.topic_id, index))) is None:
                silent_count += 1
            else:
                records_count += max(0, min(start.offset, counts.end_offset) - counts.start_offset)
    return records_count, silent_count


def _lost_records(beginning: str, usage: Usage, shortenings: Sequence[Shortening]) -> Consequence:
    records_count, silent_count = _records_before(usage, shortenings)
    records = f"up to {counted(records_count, 'record')}" if records_count else "no records"
    if usage.is_too_large:
        return loss_now(f"{beginning} an unknown number of records.", records=None)
    if silent_count:
        silent = f"{counted(silent_count, 'partition')} whose leader does not respond"
        return loss_now(f"{beginning} {records}, and {silent}.", records=None)
    return loss_now(f"{beginning} {records}.", records=records_count)


def _unread_records(usage: Usage, shortenings: Sequence[Shortening]) -> list[Consequence]:
    """Return what the consumer groups have not read yet. They hold no records, so that stops no script."""
    unread_counts = Counter[str]()
    for topic, starts, _ in (each for each in shortenings if may_describe_topic(each.topic.name)):
        for group in usage.consumer_groups(topic):
            for index, offset in group.offsets[topic.name].items():
                if index in starts and (counts := usage.bounds.get((topic.topic_id, index))):
                    end_offset = min(starts[index].offset, counts.end_offset)
                    unread_counts[group.group_id] += max(0, end_offset - max(offset, counts.start_offset))
    losers = [(name, count) for name, count in unread_counts.most_common() if count and may_describe_group(name)]
    found = [
        loss_now(f"Group {name} will lose up to {counted(count, 'unread record')}.", unread_records=count)
        for name, count in losers[:NAMED_MAX]
    ]
    if others := losers[NAMED_MAX:]:
        sentence = f"{counted(len(others), 'more group')} will lose unread records too."
        found.append(loss_now(sentence, unread_records=sum(count for _, count in others)))
    for consequence in found:
        consequence.is_destructive = False
    return found


async def judge_emptyings(node: Node, proposals: Sequence[Emptying]) -> AsyncIterator[Consequence]:
    topics = list({proposal.topic.topic_id: proposal.topic for proposal in proposals}.values())
    deleted = {proposal.topic.topic_id: proposal.topic for proposal in proposals if proposal.deletes_topic}
    usage = await read_usage(node, topics, with_schedules=bool(deleted))

    def emptying(topic: Topic) -> Shortening:
        starts = shortening_at(usage, topic).starts
        is_deleted = topic.topic_id in deleted
        if is_deleted and usage.job_queues(topic):  # the dead letters of a partition wait even if it has no record left
            starts = {**dict.fromkeys(ends_of(topic), NewStart(0)), **starts}
        return Shortening(topic, starts, is_deleted)

    shortenings = await Pace().collect(map(emptying, topics))
    subject = f"Topic {topics[0].name} has" if len(topics) == 1 else f"These {len(topics)} topics have"
    found = [
        _lost_records(subject, usage, shortenings),
        *_unread_records(usage, shortenings),
        *lost_schedules(usage, list(deleted.values()), "will never be delivered"),
        *lost_work(usage, shortenings),
    ]
    for consequence in caused_by(proposals, found):
        yield consequence


async def judge_trims(node: Node, proposals: Sequence[Trimming]) -> AsyncIterator[Consequence]:
    by_topic = defaultdict[UUID, list[Trimming]](list)
    for proposal in proposals:
        by_topic[proposal.topic.topic_id].append(proposal)
    trimmed = list({(proposal.topic.topic_id, proposal.partition) for proposal in proposals})
    usage = await read_usage(node, (proposal.topic for proposal in proposals), counted=trimmed)
    shortenings = []
    pace = Pace()
    for trims in by_topic.values():
        topic = trims[0].topic
        offsets = {trim.partition: trim.before_offset for trim in sorted(trims, key=lambda trim: trim.before_offset)}
        shortenings.append(shortening_at(usage, topic, offsets))
        if shortenings[-1].starts:
            found = [_lost_records(f"Topic {topic.name} loses", usage, shortenings[-1:])]
            if is_protected(topic.configs):
                found.append(loss_now(f"The deletion.protection of topic {topic.name} does not protect its records."))
            for consequence in caused_by(trims, found):
                yield consequence
        await pace.pause_if_due()
    for consequence in caused_by(proposals, [*_unread_records(usage, shortenings), *lost_work(usage, shortenings)]):
        yield consequence


def finished_job_losses(usage: Usage, topic: Topic, group_id: str, starts: Mapping[int, int]) -> Iterator[Consequence]:
    """Yield what `retention.queue` deletes. `starts` has the queue's first unfinished job in each partition."""
    shortening = shortening_at(usage, topic, starts)
    records_count, silent_count = _records_before(usage, [shortening])
    if records_count or silent_count:
        records = "An unknown number of records" if silent_count else f"About {counted(records_count, 'record')}"
        sentence = f"{records} will go, even if a mirror or a backup has not copied them."
        yield loss_now(sentence, records=None if silent_count else records_count)
    readers = [group.group_id for group in usage.consumer_groups(topic)]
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
    yield from lost_work(usage, [shortening], spared_id=group_id)


async def judge_added_partitions(node: Node, proposals: Sequence[AddedPartitions]) -> AsyncIterator[Consequence]:
    ordered_ids = {group_id for group_id, own in node.image.group_configs.items() if is_ordered(own)}
    usage = await read_usage(node, (proposal.topic for proposal in proposals if ordered_ids), counted=())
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
        for consequence in caused_by([proposal], (protection_ends(text, is_destructive=False) for text in sentences)):
            yield consequence
        await pace.pause_if_due()
