"""Judges the settings of topics, of new topics, and of brokers, whose defaults and cleaner act on topics (Q12)."""

import asyncio
from collections.abc import AsyncIterator, Iterable, Iterator, Sequence
from typing import Final

from api.http.previews.effects import TopicChange, Values, default_values, effects_of, topic_values, worded
from api.http.previews.expiry import Expiry, count_expiry, expiry_consequence
from api.http.previews.lost_work import endangered_work, keeps_unread_jobs, lost_schedules, lost_work
from api.http.previews.record_rules import finished_job_losses
from api.http.previews.setting_rules import endangered_unread_jobs, own_broker_effects
from api.http.previews.usage import (
    NAMED_MAX,
    TOO_MANY,
    Usage,
    may_describe_group,
    may_describe_topic,
    names_text,
    partitions_count,
    read_usage,
)
from api.http.routing.consequences import (
    BrokerSettings,
    Consequence,
    TopicCreation,
    TopicSettings,
    caused_by,
    loss_later,
    loss_now,
)
from broker.node import Node
from broker.shares.usage.readers import PARTITIONS_MAX
from broker.steps import Pace
from metadata.broker_settings import CLUSTER_WIDE, dynamic_topic_defaults
from metadata.consequences import (
    IS_NAMED_FOR_LETTERS,
    QUEUE_PRESETS,
    REPLICA_COUNTS,
    Effect,
    SettingChange,
    begins_deleting_finished_jobs,
    is_compacted,
)
from metadata.file_defaults import cautious_topic_defaults
from metadata.group_configs import DEAD_LETTER_COPY, DEAD_LETTER_TOPIC
from metadata.image import Topic
from metadata.retention_changes import changes_text, has_lower_limit, in_words, keep_letters_advice, keeps_less
from metadata.topic_configs import MIN_IN_SYNC, RETENTION_QUEUE, RETENTION_WAITS, TOPIC_CONFIGS
from metadata.topic_names import is_internal

INHERITING: Final = "each topic without a value of its own"


class _Comparison:
    """Compares the values in force of topics before and after a change of their settings or of the defaults."""

    def __init__(self, node: Node, new_defaults: Values) -> None:
        self._old = default_values(node.topic_defaults)
        self._new = default_values(new_defaults)
        self._changed_names = {name for name, value in self._old.items() if value != self._new[name]}
        self._letter_topics = {own.get(DEAD_LETTER_TOPIC) for own in node.image.group_configs.values()}

    def compare(
        self, name: str | None, before: Values, after: Values, replicated: Iterable[Topic] = ()
    ) -> tuple[Values, Values, list[tuple[Effect, SettingChange]]]:
        """Return the values and the effects. The partitions of `replicated` say how many replicas there are."""
        counts = {partition.assigned_count for topic in replicated for partition in topic.partitions}
        facts = {
            IS_NAMED_FOR_LETTERS: "true" if name is not None and name in self._letter_topics else "false",
            REPLICA_COUNTS: " ".join(map(str, counts)),
        }
        old = topic_values(before, self._old, facts)
        new = topic_values(after, self._new, facts)
        names = sorted({*before, *after, *self._changed_names, RETENTION_WAITS} & TOPIC_CONFIGS.keys())
        return old, new, effects_of(map(TOPIC_CONFIGS.__getitem__, names), old, new)

    def of_topic(self, topic: Topic, after: Values) -> TopicChange:
        return TopicChange(topic, *self.compare(topic.name, topic.configs, after, [topic]))


async def judge_topic_settings(node: Node, proposals: Sequence[TopicSettings]) -> AsyncIterator[Consequence]:
    comparison = _Comparison(node, node.topic_defaults)
    pace = Pace()
    changes = await pace.collect(comparison.of_topic(proposal.topic, proposal.after) for proposal in proposals)
    usage, expiries = await _count(node, changes)
    usage.check_size(proposals)
    for proposal, change in zip(proposals, changes, strict=True):
        topic, old, new, effects = change
        subject = f"topic {topic.name}"
        of_today = [next(expiries)] if keeps_less(old, new) else []
        plain = [_worded(effect, setting, topic.name) for effect, setting in effects if not effect.is_risk]
        found = [*_expiring(old, new, topic.name, of_today), *_with_losses(plain, usage, [change], of_today, subject)]
        for consequence in caused_by([proposal], found):
            yield consequence
        await pace.pause_if_due()


async def judge_broker_settings(node: Node, proposals: Sequence[BrokerSettings]) -> AsyncIterator[Consequence]:
    pace = Pace()
    for proposal in proposals:
        own = own_broker_effects(node, proposal)
        subject = "the nodes" if proposal.broker_id == CLUSTER_WIDE else f"node {proposal.broker_id}"
        found = [worded(effect, setting, subject) for effect, setting in own if not effect.is_risk]
        if any(effect in QUEUE_PRESETS for effect, _ in own):
            found += await endangered_unread_jobs(node)
        if of_cleaner := [(effect, setting) for effect, setting in own if effect.is_risk]:
            found += await _of_cleaner(node, of_cleaner)
        if proposal.broker_id == CLUSTER_WIDE:
            found += await _of_defaults(node, proposal.after)
        for consequence in caused_by([proposal], found):
            yield consequence
        await pace.pause_if_due()


async def _of_cleaner(node: Node, risks: Sequence[tuple[Effect, SettingChange]]) -> list[Consequence]:
    defaults = default_values(node.topic_defaults)
    topics = (topic for topic in node.image.topics.values() if not is_internal(topic))
    compacted = (topic for topic in topics if is_compacted(topic_values(topic.configs, defaults, {})))
    changes = await Pace().collect(TopicChange(topic, defaults, defaults, risks) for topic in compacted)
    if partitions_count(change.topic for change in changes) > PARTITIONS_MAX:
        return [_uncounted(changes)]
    usage, _ = await _count(node, changes)
    return _with_losses([], usage, changes, [], "a compacted topic")


async def _of_defaults(node: Node, after: Values) -> list[Consequence]:
    image = node.image
    of_files = cautious_topic_defaults(node.config.topic_defaults, image)
    comparison = _Comparison(node, of_files | dynamic_topic_defaults({CLUSTER_WIDE: after}))
    inheriting = [topic for topic in image.topics.values() if MIN_IN_SYNC not in topic.configs]
    old, new, of_all = comparison.compare(None, {}, {}, inheriting)
    found = [_worded(effect, setting, None) for effect, setting in of_all if not effect.is_risk]
    general = {effect for effect, _ in of_all}
    named_count = 0
    changes: list[TopicChange] = []
    counted_count = 0
    pace = Pace()
    for topic in (topic for topic in image.topics.values() if not is_internal(topic)):
        change = comparison.of_topic(topic, topic.configs)
        for effect, setting in change.effects:
            if not effect.is_risk and effect not in general:
                is_named = named_count < NAMED_MAX and may_describe_topic(topic.name)
                named_count += is_named
                general.update([] if is_named else [effect])
                found.append(_worded(effect, setting, topic.name if is_named else None))
        if _needs_counts(change):
            if counted_count <= PARTITIONS_MAX or (_endangers_work(change) and not _endangers_work(changes[-1])):
                changes.append(change)
            counted_count += len(topic.partitions)
        await pace.pause_if_due()
    if counted_count > PARTITIONS_MAX:
        return [_uncounted(changes, changes_text(old, new, None), uncounted_partitions=counted_count), *found]
    usage, expiries = await _count(node, changes)
    of_today = list(expiries)
    return [*_expiring(old, new, None, of_today), *_with_losses(found, usage, changes, of_today, INHERITING)]


def _has_risk(change: TopicChange) -> bool:
    return any(effect.is_risk for effect, _ in change.effects)


def _endangers_work(change: TopicChange) -> bool:
    return _has_risk(change) or begins_deleting_finished_jobs(change.old, change.new)


def _needs_counts(change: TopicChange) -> bool:
    return _endangers_work(change) or keeps_less(change.old, change.new)


def _uncounted(changes: Sequence[TopicChange], opening: str = "", **counts: int) -> Consequence:
    sentence = f"{opening} Could not count the records and jobs that this can delete, because {TOO_MANY}."
    consequence = loss_now(sentence.lstrip(), records=None, **counts)
    consequence.needs_confirmation = any(map(_endangers_work, changes))
    return consequence


async def _count(node: Node, changes: Sequence[TopicChange]) -> tuple[Usage, Iterator[Expiry]]:
    """Ask the other nodes once for all changes. Return an expiry for each change that keeps less, in their order."""
    topics = [change.topic for change in changes if _needs_counts(change)]
    queue_ids = [new[RETENTION_QUEUE] for _, old, new, _ in changes if begins_deleting_finished_jobs(old, new)]
    usage, expiries = await asyncio.gather(
        read_usage(node, topics, queue_ids, with_schedules=any(map(_endangers_work, changes))),
        count_expiry(node, [change for change in changes if keeps_less(change.old, change.new)]),
    )
    return usage, iter(expiries)


def _expiring(old: Values, new: Values, topic_name: str | None, expiries: Sequence[Expiry]) -> Iterator[Consequence]:
    """Yield how the retention of a topic or the default changes, and how many records that deletes today."""
    if (today := expiry_consequence(expiries)) is None and has_lower_limit(old, new):
        subject = INHERITING if topic_name is None else f"topic {topic_name}"
        today = loss_later(f"No record is deleted now, but {subject} will keep less than before.", records=0)
    if today is not None:
        today.sentence = f"{changes_text(old, new, topic_name)} {today.sentence}".lstrip()
        yield today


def _with_losses(
    plain: list[Consequence], usage: Usage, changes: Sequence[TopicChange], expiries: Sequence[Expiry], subject: str
) -> list[Consequence]:
    """Add to the `plain` effects the risks of these changes, and the work that they delete today or else endanger."""
    risks: dict[tuple[Effect, str], tuple[SettingChange, list[Topic]]] = {}
    for change in changes:
        for effect, setting in change.effects:
            if effect.is_risk:
                risks.setdefault((effect, setting.name), (setting, []))[1].append(change.topic)
    lost_today = lost_work(usage, [expiry.shortening for expiry in expiries])
    found = lost_today + plain
    found += [
        worded(effect, setting, subject, work=work)
        for (effect, _), (setting, topics) in risks.items()
        if (work := _work_text(usage, topics))
    ]
    endangered = [change.topic for change in changes if _has_risk(change)]
    if not lost_today:
        found += endangered_work(usage, endangered)
    found += lost_schedules(usage, endangered, "will be subject to that after delivery")
    for topic, old, new, _ in changes:
        if begins_deleting_finished_jobs(old, new):
            found += _named_queue_losses(usage, topic, new[RETENTION_QUEUE])
    return found


def _worded(effect: Effect, setting: SettingChange, topic_name: str | None) -> Consequence:
    return worded(
        effect,
        setting,
        INHERITING if topic_name is None else f"topic {topic_name}",
        retention=in_words("retention.ms", setting.new["retention.ms"]),
        queue=setting.new[RETENTION_QUEUE] if topic_name else "that the topic names",
        keep_letters=keep_letters_advice(topic_name or "TOPIC"),
    )


def _work_text(usage: Usage, topics: Sequence[Topic]) -> str:
    """Return words for the work that these topics can have, or "" if nothing uses them."""
    parts = []
    for work, queues_of in {"unfinished jobs": usage.job_queues, "dead letters": usage.letter_queues}.items():
        pairs = [(topic.name, queue.group_id) for topic in topics for queue in queues_of(topic)]
        shown = [group_id for name, group_id in pairs if may_describe_topic(name) and may_describe_group(group_id)]
        if names := sorted(set(shown)):
            parts.append(f"the {work} of queue{'s' * (len(names) > 1)} {names_text(names)}")
        if len(shown) < len(pairs):
            parts.append("the work of a queue that you may not describe")
    if not usage.is_complete:
        parts.append("the work of queues whose coordinator does not respond")
    elif any(keeps_unread_jobs(usage, topic) for topic in topics):
        parts.append("the jobs that wait for their queue")
    if not parts and usage.schedules_count(topics) != 0:
        parts.append("scheduled records")
    return " and ".join(dict.fromkeys(parts))


def _named_queue_losses(usage: Usage, topic: Topic, group_id: str) -> Iterator[Consequence]:
    queue = usage.queues.get(group_id)
    if not usage.is_complete or any(other.group_id != group_id for other in usage.job_queues(topic)):
        yield from lost_schedules(usage, [topic], "can be deleted after delivery, although another queue needs them")
    if not (may_describe_group(group_id) and may_describe_topic(topic.name)):
        hidden = "the topic" if may_describe_group(group_id) else "the queue"
        yield loss_later(f"You may not describe {hidden}, so its finished jobs are not counted.", records=None)
        yield from endangered_work(usage, [topic], spared_id=group_id)
        return
    if queue is None and usage.knows(group_id):
        yield loss_later(
            f"There is no queue {group_id}, so check the name. The setting deletes nothing until that queue exists."
        )
    yield from _failed_job_losses(usage, topic.name, group_id)
    partitions = () if queue is None else queue.partitions
    starts = {each.partition: each.start_offset for each in partitions if each.topic_id == topic.topic_id}
    found = list(finished_job_losses(usage, topic, group_id, starts))
    yield from found
    if not any(consequence.needs_confirmation for consequence in found):
        yield from endangered_work(usage, [topic], spared_id=group_id)


def _failed_job_losses(usage: Usage, topic_name: str, group_id: str) -> Iterator[Consequence]:
    remedy = f"To keep them, set the group's {DEAD_LETTER_TOPIC}, and {DEAD_LETTER_COPY}=true."
    if (queue := usage.queues.get(group_id)) is None:
        yield loss_later(
            f"If Kafka's share consumers create queue {group_id} without presets, it has no dead letters, so its "
            f"failed jobs will be deleted too. {remedy}"
        )
    elif queue.letter_topic in ("", topic_name):
        yield loss_later(f"Queue {group_id} has no dead-letter queue, so its failed jobs will be deleted too. {remedy}")


async def judge_topic_creations(node: Node, proposals: Sequence[TopicCreation]) -> AsyncIterator[Consequence]:
    """Return the few effects that a topic has from its start. A new topic is meant to differ from the defaults."""
    comparison = _Comparison(node, node.topic_defaults)
    named_ids = filter(None, (proposal.configs.get(RETENTION_QUEUE) for proposal in proposals))
    usage = await read_usage(node, group_ids=filter(may_describe_group, named_ids))
    usage.check_size(proposals)
    pace = Pace()
    for proposal in proposals:
        name = proposal.name
        _, _, effects = comparison.compare(name, {}, proposal.configs)
        of_topic = [_worded(effect, setting, name) for effect, setting in effects if effect.at_creation]
        if (group_id := proposal.configs.get(RETENTION_QUEUE)) and may_describe_group(group_id):
            for consequence in _failed_job_losses(usage, name, group_id):
                consequence.is_destructive = False  # a later change of the same request may give it dead letters
                of_topic.append(consequence)
        for consequence in caused_by([proposal], of_topic):
            yield consequence
        await pace.pause_if_due()
