"""Judges the settings of groups, and those of brokers that are no defaults of topics."""

from collections.abc import AsyncIterator, Iterator, Sequence

from msgspec.structs import replace

from api.http.previews.effects import Values, default_values, effects_of, topic_values, worded
from api.http.previews.lost_work import endangered_work, jobs_before, keeps_unread_jobs, lost_schedules, shortening_at
from api.http.previews.usage import Usage, may_describe_group, may_describe_topic, partitions_of, read_usage
from api.http.routing.consequences import BrokerSettings, Consequence, GroupSettings, caused_by
from broker.configuration.broker_configs import describe_setting
from broker.groups.share.settings import safe_presets, values_in_force
from broker.node import Node
from broker.steps import Pace
from metadata.broker_settings import CLUSTER_WIDE, DYNAMIC_SETTINGS, REPLICA_MOVES, WANTED_VOTERS
from metadata.consequences import LOSES_LETTERS, QUEUE_START, VOTERS_COUNT, Effect, SettingChange, ignores_queues
from metadata.group_configs import DEAD_LETTER_TOPIC, GROUP_CONFIGS
from metadata.integers import MAX_INT64
from metadata.keeping import keeping_settings
from metadata.retention_changes import keep_letters_advice
from metadata.topic_configs import RETENTION_JOBS


async def judge_group_settings(node: Node, proposals: Sequence[GroupSettings]) -> AsyncIterator[Consequence]:
    def may_matter(proposal: GroupSettings) -> bool:
        own = node.image.group_configs.get(proposal.group_id, {})
        return any(
            config.effects and own.get(name) != proposal.after.get(name) for name, config in GROUP_CONFIGS.items()
        )

    pace = Pace()
    proposals = await pace.collect(filter(may_matter, proposals))
    usage = await read_usage(node, group_ids=(proposal.group_id for proposal in proposals))
    usage.check_size(proposals)
    await usage.read_work_of_queues()
    unread: list[Consequence] | None = None
    for proposal in proposals:
        name = proposal.group_id
        found = []
        meets_unread_jobs = False
        for effect, consequence in _of_group(node, usage, proposal):
            if effect.is_risk:
                is_start = effect in QUEUE_START
                may_have_jobs = _may_have_jobs(usage, name, only_unstarted=is_start)
                consequence.needs_confirmation = may_have_jobs or not may_describe_group(name)
                meets_unread_jobs |= name not in usage.groups and (is_start or name not in usage.queues)
            found.append(consequence)
        if meets_unread_jobs:
            unread = await endangered_unread_jobs(node) if unread is None else unread
            found += unread
        for consequence in caused_by([proposal], found):
            yield consequence
        await pace.pause_if_due()


async def endangered_unread_jobs(node: Node) -> list[Consequence]:
    """Return the work in the topics that wait for their first queue. Any queue may turn out to be that one (Q12)."""
    topics = [topic for topic in node.image.topics.values() if topic.configs.get(RETENTION_JOBS) == "true"]
    usage = await read_usage(node, topics, with_schedules=bool(topics))
    unread = [topic for topic in topics if keeps_unread_jobs(usage, topic)]
    return [*endangered_work(usage, unread), *lost_schedules(usage, unread, "will wait for a queue after delivery")]


def _may_have_jobs(usage: Usage, group_id: str, *, only_unstarted: bool) -> bool:
    """Whether the queue has unfinished jobs or schedules, or only whether it has some where it has not started."""
    if (queue := usage.queues.get(group_id)) is None:
        return not usage.knows(group_id)
    topics = usage.topics_of(queue)
    if not only_unstarted:
        jobs_count = jobs_before(usage, [shortening_at(usage, topic) for topic in topics], group_id)
        return jobs_count != 0 or usage.schedules_count(topics) != 0
    started = {(progress.topic_id, progress.partition) for progress in queue.partitions}
    for topic in topics:
        unstarted = {key[1]: MAX_INT64 for key in partitions_of([topic]) if key not in started}
        if unstarted and (shortening_at(usage, topic, unstarted).starts or usage.schedules_count([topic]) != 0):
            return True
    return False


def _of_group(node: Node, usage: Usage, proposal: GroupSettings) -> Iterator[tuple[Effect, Consequence]]:
    group_id = proposal.group_id
    queue = usage.queues.get(group_id)
    # A future queue counts with the presets that it will get, and so does one whose coordinator does not respond.
    presets = safe_presets(group_id) if queue is None or queue.presets is None else queue.presets

    def values(own: Values) -> Values:
        of_consumers = {name: own.get(name, config.default) for name, config in GROUP_CONFIGS.items()}
        found = of_consumers | values_in_force(own, presets, node.groups.settings, node.image)
        return found | {LOSES_LETTERS: "true" if _loses_letters(node, found[DEAD_LETTER_TOPIC]) else "false"}

    old = values(node.image.group_configs.get(group_id, {}))
    new = values(proposal.after)
    subject = f"group {group_id}" if queue is None else f"queue {group_id}"
    for effect, change in effects_of(GROUP_CONFIGS.values(), old, new):
        yield effect, worded(effect, change, subject, keep_letters=keep_letters_advice(new[DEAD_LETTER_TOPIC]))


def _loses_letters(node: Node, name: str) -> bool:
    # A client that may name the topic may also describe it. Any other must not learn that it exists.
    topic = node.image.topic(name) if may_describe_topic(name) else None
    return topic is not None and ignores_queues(topic_values(topic.configs, default_values(node.topic_defaults), {}))


def own_broker_effects(node: Node, proposal: BrokerSettings) -> list[tuple[Effect, SettingChange]]:
    """Return the effects of the settings that are no defaults of topics."""
    configs = [setting.config for setting in DYNAMIC_SETTINGS.values() if setting.topic_key is None]
    configs = [config for config in configs if config.effects]
    of_all = node.image.broker_configs.get(CLUSTER_WIDE, {})
    # Only this node's file is known here, so it stands for the files of the others.
    inherited = {
        config.name: describe_setting(config.name, node.config, {}).value or str(MAX_INT64) for config in configs
    }
    keeping = keeping_settings(replace(node.image, broker_configs={}), node.config.stated)
    inherited |= {WANTED_VOTERS: str(keeping.wanted_voters), REPLICA_MOVES: keeping.replica_moves}
    inherited[VOTERS_COUNT] = str(len(node.quorum.status().voter_ids))
    if proposal.broker_id != CLUSTER_WIDE:
        inherited |= of_all
    old = {**inherited, **node.image.broker_configs.get(proposal.broker_id, {})}
    return effects_of(configs, old, {**inherited, **proposal.after})
