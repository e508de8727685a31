"""Judges the settings of topics, of new topics, and the brokers' defaults for topics."""

import asyncio
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final, NamedTuple
from uuid import UUID

from api.http.previews.expiry import Expiry, RetentionChange, count_expiry, expiry_consequence
from api.http.previews.lost_work import NewStart, Shortening, lost_work
from api.http.previews.record_rules import caused_by, finished_job_losses
from api.http.previews.setting_rules import Triggered, Values, own_broker_effects, topic_values, triggered_effects
from api.http.previews.usage import (
    NAMED_MAX,
    Bounds,
    Usage,
    may_describe_group,
    may_describe_topic,
    names_text,
    partitions_of,
    read_bounds,
    read_usage,
)
from api.http.routing.consequences import (
    BrokerSettings,
    Consequence,
    Proposal,
    TopicCreation,
    TopicSettings,
    loss_later,
)
from broker.node import Node
from broker.steps import Pace
from metadata.broker_settings import CLUSTER_WIDE, dynamic_topic_defaults
from metadata.consequences import IS_NAMED_FOR_LETTERS, Effect, Needs
from metadata.file_defaults import cautious_topic_defaults
from metadata.group_configs import DEAD_LETTER_COPY, DEAD_LETTER_TOPIC
from metadata.image import Topic
from metadata.retention_changes import changes_text, has_lower_limit, in_words, keep_letters_advice
from metadata.topic_configs import RETENTION_QUEUE, TOPIC_CONFIGS
from metadata.topic_names import is_internal

INHERITING: Final = "each topic without a value of its own"


@dataclass(slots=True)
class _Finding:
    """An effect of one proposal, with the topics on which it has it."""

    triggered: Triggered
    topics: list[RetentionChange] = field(default_factory=list)


class _Case(NamedTuple):
    """The change of one topic, or of the defaults."""

    proposal: Proposal
    findings: Sequence[_Finding]
    topic_name: str | None
    """None for the defaults."""
    opening: str
    """The sentences that say how the retention changes."""


class _Facts(NamedTuple):
    usage: Usage
    bounds: Bounds
    expiries: Mapping[tuple[int, UUID], Expiry]
    """By the index of the change and the topic's id."""


class _Comparison:
    """Compares the values in force of topics before and after a change. Most topics are like many others."""

    def __init__(self, node: Node, new_defaults: Values) -> None:
        self._node = node
        self._new_defaults = new_defaults
        self._letter_topics = {own.get(DEAD_LETTER_TOPIC) for own in node.image.group_configs.values()}
        self._known: dict[object, tuple[Values, Values, list[Triggered]]] = {}

    def compare(self, name: str | None, before: Values, after: Values) -> tuple[Values, Values, list[Triggered]]:
        is_named = name is not None and name in self._letter_topics
        key = is_named, frozenset(before.items()), frozenset(after.items())
        if key not in self._known:
            facts = {IS_NAMED_FOR_LETTERS: "true" if is_named else "false"}
            old = topic_values(before, self._node.topic_defaults) | facts
            new = topic_values(after, self._new_defaults) | facts
            self._known[key] = old, new, triggered_effects(TOPIC_CONFIGS.values(), old, new)
        return self._known[key]


async def judge_topic_settings(node: Node, proposals: Sequence[TopicSettings]) -> list[Consequence]:
    comparison = _Comparison(node, node.topic_defaults)

    def case(proposal: TopicSettings) -> _Case:
        topic = proposal.topic
        old, new, effects = comparison.compare(topic.name, topic.configs, proposal.after)
        findings = [_Finding(triggered, [RetentionChange(topic, old, new)]) for triggered in effects]
        return _Case(proposal, findings, topic.name, changes_text(old, new, topic.name))

    return await _judge(node, await Pace().collect(map(case, proposals)))


async def judge_broker_settings(node: Node, proposals: Sequence[BrokerSettings]) -> list[Consequence]:
    found = []
    pace = Pace()
    for proposal in proposals:
        found += own_broker_effects(node, proposal)
        if proposal.broker_id == CLUSTER_WIDE:
            found += await _judge(node, [await _case_of_defaults(node, proposal)])
        await pace.pause_if_due()
    return found


async def _case_of_defaults(node: Node, proposal: BrokerSettings) -> _Case:
    of_files = cautious_topic_defaults(node.config.topic_defaults, node.image)
    comparison = _Comparison(node, of_files | dynamic_topic_defaults({CLUSTER_WIDE: proposal.after}))
    plain_old, plain_new, effects = comparison.compare(None, {}, {})
    findings: dict[tuple[Effect, str], _Finding] = {(each.effect, each.change.name): _Finding(each) for each in effects}
    pace = Pace()
    for topic in node.image.topics.values():
        old, new, effects = comparison.compare(topic.name, topic.configs, topic.configs)
        for triggered in () if is_internal(topic) else effects:
            finding = findings.setdefault((triggered.effect, triggered.change.name), _Finding(triggered))
            finding.topics.append(RetentionChange(topic, old, new))
        await pace.pause_if_due()
    return _Case(proposal, list(findings.values()), None, changes_text(plain_old, plain_new, None))


async def _judge(node: Node, cases: Sequence[_Case]) -> list[Consequence]:
    """Ask the other nodes once for what the effects of all cases need, and word the effects."""
    changed = defaultdict[Needs, dict[tuple[int, UUID], RetentionChange]](dict)
    for case in cases:
        for finding in case.findings:
            of_need = changed[finding.triggered.effect.needs]
            of_need.update(((case.proposal.change_index, each.topic.topic_id), each) for each in finding.topics)
    used = [each.topic for needs, of_need in changed.items() if needs is not Needs.NOTHING for each in of_need.values()]
    naming_queues = changed[Needs.FINISHED_JOBS].values()
    facts = _Facts(
        *await asyncio.gather(
            read_usage(node, used, (each.new[RETENTION_QUEUE] for each in naming_queues)),
            read_bounds(node, partitions_of(each.topic for each in naming_queues)),
            count_expiry(node, changed[Needs.EXPIRING_RECORDS]),
        )
    )
    found = []
    pace = Pace()
    for case in cases:
        for finding in case.findings:
            found += caused_by([case.proposal], _consequences(case, finding, facts))
        await pace.pause_if_due()
    return found


def _consequences(case: _Case, finding: _Finding, facts: _Facts) -> Iterator[Consequence]:
    triggered = finding.triggered
    subject = INHERITING if case.topic_name is None else f"topic {case.topic_name}"
    topics = [each.topic for each in finding.topics]
    match triggered.effect.needs:
        case Needs.EXPIRING_RECORDS:
            expiries = [facts.expiries[case.proposal.change_index, topic.topic_id] for topic in topics]
            if (today := expiry_consequence(expiries)) is None and has_lower_limit(*triggered.change[1:]):
                today = triggered.consequence(subject, {"records": 0})
            if today is not None:
                today.sentence = f"{case.opening} {today.sentence}".lstrip()
                yield today
            yield from lost_work(facts.usage, [expiry.shortening for expiry in expiries])
        case Needs.QUEUES | Needs.LETTER_QUEUES:
            if work := _work_text(facts.usage, topics, has_jobs=triggered.effect.needs is Needs.QUEUES):
                yield triggered.consequence(subject, work=work)
        case Needs.FINISHED_JOBS:
            yield triggered.consequence(subject)
            yield from _named_queue_losses(facts, topics[0], triggered.change.new[RETENTION_QUEUE])
        case Needs.REMOTE_JOBS:
            yield triggered.consequence(subject)
            yield from lost_work(facts.usage, [_all_at_risk(topics[0])])
        case _ if case.topic_name is None and "{keep_letters}" in triggered.effect.sentence:
            for name in [topic.name for topic in topics if may_describe_topic(topic.name)][:NAMED_MAX]:
                yield _plain(triggered, name, f"topic {name}")
        case _:
            yield _plain(triggered, case.topic_name or "", subject)


def _all_at_risk(topic: Topic) -> Shortening:
    """Return the shortening of a topic that may lose any of its records."""
    return Shortening(topic, dict.fromkeys(range(len(topic.partitions)), NewStart(keeps_some=True)))


def _plain(triggered: Triggered, topic_name: str, subject: str) -> Consequence:
    retention = in_words("retention.ms", triggered.change.new["retention.ms"])
    return triggered.consequence(subject, retention=retention, keep_letters=keep_letters_advice(topic_name))


def _work_text(usage: Usage, topics: Sequence[Topic], *, has_jobs: bool) -> str:
    """Return words for the jobs and dead letters that queues have in these topics, or "" if no queue uses them."""
    parts = []
    uses = {"unfinished jobs": usage.job_queues} if has_jobs else {}
    for work, queues_of in (uses | {"dead letters": usage.letter_queues}).items():
        pairs = [(topic.name, queue.group_id) for topic in topics for queue in queues_of(topic)]
        shown = [group_id for name, group_id in pairs if may_describe_topic(name) and may_describe_group(group_id)]
        if names := sorted(set(shown)):
            parts.append(f"the {work} of queue{'s' * (len(names) > 1)} {names_text(names)}")
        if len(shown) < len(pairs):
            parts.append("the work of a queue that you may not describe")
    if topics and not usage.is_complete:
        parts.append("the work of queues whose coordinator does not respond")
    return " and ".join(dict.fromkeys(parts))


def _named_queue_losses(facts: _Facts, topic: Topic, group_id: str) -> Iterator[Consequence]:
    queue = facts.usage.queues.get(group_id)
    if not (may_describe_group(group_id) and may_describe_topic(topic.name)):
        hidden = f"topic {topic.name}" if may_describe_group(group_id) else f"queue {group_id}"
        yield loss_later(f"You may not describe {hidden}, so its finished jobs are not counted.", records=None)
        yield from lost_work(facts.usage, [_all_at_risk(topic)], spared_id=group_id)
        return
    if queue is None and facts.usage.knows(group_id):
        yield loss_later(
            f"There is no queue {group_id}, so check the name. The setting deletes nothing until that queue exists."
        )
    yield from _failed_job_losses(facts.usage, topic.name, group_id)
    partitions = () if queue is None else queue.partitions
    starts = {each.partition: each.start_offset for each in partitions if each.topic_id == topic.topic_id}
    yield from finished_job_losses(facts.usage, facts.bounds, topic, group_id, starts)


def _failed_job_losses(usage: Usage, topic_name: str, group_id: str) -> Iterator[Consequence]:
    remedy = f"To keep them, set the group's {DEAD_LETTER_TOPIC}, and {DEAD_LETTER_COPY}=true."
    if (queue := usage.queues.get(group_id)) is None:
        yield loss_later(
            f"If Kafka's share consumers create queue {group_id} without presets, it has no dead letters, so its "
            f"failed jobs will be deleted too. {remedy}"
        )
    elif queue.letter_topic in ("", topic_name):
        yield loss_later(f"Queue {group_id} has no dead-letter queue, so its failed jobs will be deleted too. {remedy}")


async def judge_topic_creations(node: Node, proposals: Sequence[TopicCreation]) -> list[Consequence]:
    """Return the few effects that a topic has from its start. A new topic is meant to differ from the defaults."""
    comparison = _Comparison(node, node.topic_defaults)
    named_ids = filter(None, (proposal.configs.get(RETENTION_QUEUE) for proposal in proposals))
    usage = await read_usage(node, group_ids=filter(may_describe_group, named_ids))
    found = []
    pace = Pace()
    for proposal in proposals:
        name = proposal.name
        _, _, effects = comparison.compare(name, {}, proposal.configs)
        of_topic = [_plain(triggered, name, f"topic {name}") for triggered in effects if triggered.effect.at_creation]
        if (group_id := proposal.configs.get(RETENTION_QUEUE)) and may_describe_group(group_id):
            for consequence in _failed_job_losses(usage, name, group_id):
                consequence.is_destructive = False  # a later change of the same request may give it dead letters
                of_topic.append(consequence)
        found += caused_by([proposal], of_topic)
        await pace.pause_if_due()
    return found
