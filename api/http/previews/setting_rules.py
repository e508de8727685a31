"""Finds the effects that a change of settings has, and judges the settings of groups and brokers.

The tables of the settings say which effects there are (`metadata/consequences.py`). `topic_rules.py` judges topics.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from api.http.previews.lost_work import confirmed
from api.http.previews.record_rules import caused_by
from api.http.previews.usage import Usage, may_describe_group, may_describe_topic, read_usage
from api.http.routing.consequences import BrokerSettings, Consequence, GroupSettings
from broker.configuration.broker_configs import describe_setting
from broker.groups.share.settings import safe_presets, values_in_force
from broker.node import Node
from broker.steps import Pace
from metadata import features
from metadata.broker_settings import CLUSTER_WIDE, DYNAMIC_SETTINGS, REPLICA_MOVES, WANTED_VOTERS
from metadata.consequences import VOTERS_COUNT, Effect, Needs, SettingChange, ignores_queues
from metadata.group_configs import GROUP_CONFIGS
from metadata.integers import MAX_INT64
from metadata.keeping import keeping_settings
from metadata.retention_changes import counted, in_words, keep_letters_advice
from metadata.topic_configs import RETENTION_WAITS, TOPIC_CONFIGS, TopicConfig, in_force, retention_waits

Values = Mapping[str, str]


class Triggered(NamedTuple):
    """An effect that applies to a change of one setting."""

    effect: Effect
    change: SettingChange

    def consequence(self, subject: str, counts: dict[str, int | None] | None = None, **words: str) -> Consequence:
        """Fill in the effect's sentence."""
        name, old, new = self.change
        values = {"name": name, "old": in_words(name, old[name]), "new": in_words(name, new[name])}
        return Consequence(
            kind=self.effect.kind,
            sentence=self.effect.sentence.format(subject=subject, **values, **words),
            counts=counts or {},
            is_destructive=self.effect.is_destructive,
        )


def triggered_effects(configs: Iterable[TopicConfig], old: Values, new: Values) -> list[Triggered]:
    """Return the effects of the settings whose values differ. An effect that they share for one sentence comes once."""
    found: dict[tuple[Effect, str], Triggered] = {}
    for config in configs:
        if old[config.name] != new[config.name]:
            change = SettingChange(config.name, old, new)
            for effect in config.effects:
                if effect.applies(change):
                    name = config.name if "{name}" in effect.sentence else ""
                    found.setdefault((effect, name), Triggered(effect, change))
    return list(found.values())


def topic_values(own: Values, defaults: Values) -> dict[str, str]:
    """Return a topic's values in force. `retention.waits` says whether its `retention.ms` waits, for any reason."""
    values = {name: in_force(name, own, defaults) for name in TOPIC_CONFIGS}
    values[RETENTION_WAITS] = "true" if retention_waits(own) else "false"
    return values


async def judge_group_settings(node: Node, proposals: Sequence[GroupSettings]) -> list[Consequence]:
    def may_matter(proposal: GroupSettings) -> bool:
        own = node.image.group_configs.get(proposal.group_id, {})
        return any(
            config.effects and own.get(name) != proposal.after.get(name) for name, config in GROUP_CONFIGS.items()
        )

    pace = Pace()
    proposals = await pace.collect(filter(may_matter, proposals))
    usage = await read_usage(node, group_ids=(proposal.group_id for proposal in proposals))
    found = []
    for proposal in proposals:
        found += caused_by([proposal], _of_group(node, usage, proposal))
        await pace.pause_if_due()
    return found


def _of_group(node: Node, usage: Usage, proposal: GroupSettings) -> Iterator[Consequence]:
    group_id = proposal.group_id
    queue = usage.queues.get(group_id)
    # A future queue counts with the presets that it will get, and so does one whose coordinator does not respond.
    presets = safe_presets(group_id) if queue is None or queue.presets is None else queue.presets

    def values(own: Values) -> Values:
        of_consumers = {name: own.get(name, config.default) for name, config in GROUP_CONFIGS.items()}
        return of_consumers | values_in_force(own, presets, node.groups.settings, node.image)

    old = values(node.image.group_configs.get(group_id, {}))
    subject = f"group {group_id}" if queue is None else f"queue {group_id}"
    for triggered in triggered_effects(GROUP_CONFIGS.values(), old, values(proposal.after)):
        name, _, new = triggered.change
        if triggered.effect.needs is Needs.WAITING_LETTERS:
            if node.image.cluster_metadata_version >= features.GUARDED_LETTER_TOPICS:
                continue  # the change is refused while dead letters wait
            dead_count = queue.dead_count if queue else 0
            if dead_count and may_describe_group(group_id):
                letters = counted(dead_count, "waiting dead letter")
                yield confirmed(triggered.consequence(subject, {"dead_letters": dead_count}, letters=letters))
            elif dead_count or not usage.knows(group_id):
                letters = "unknown number of waiting dead letters"
                yield confirmed(triggered.consequence(subject, {"dead_letters": None}, letters=letters))
        elif triggered.effect.needs is Needs.LETTER_TOPIC:
            # A client that may name the topic may also describe it. Any other must not learn that it exists.
            topic = node.image.topic(new[name]) if may_describe_topic(new[name]) else None
            if topic is not None and ignores_queues(topic_values(topic.configs, node.topic_defaults)):
                yield triggered.consequence(subject, keep_letters=keep_letters_advice(topic.name))
        else:
            yield triggered.consequence(subject)


def own_broker_effects(node: Node, proposal: BrokerSettings) -> list[Consequence]:
    """Return the consequences of the settings that are no defaults of topics."""
    configs = [setting.config for setting in DYNAMIC_SETTINGS.values() if setting.topic_key is None]
    configs = [config for config in configs if config.effects]
    of_all = node.image.broker_configs.get(CLUSTER_WIDE, {})
    is_for_all = proposal.broker_id == CLUSTER_WIDE
    # Only this node's file is known here, so it stands for the files of the others.
    inherited = {
        config.name: describe_setting(config.name, node.config, {}).value or str(MAX_INT64) for config in configs
    }
    keeping = keeping_settings(replace(node.image, broker_configs={}), node.config.stated)
    inherited |= {WANTED_VOTERS: str(keeping.wanted_voters), REPLICA_MOVES: keeping.replica_moves}
    inherited[VOTERS_COUNT] = str(len(node.quorum.status().voter_ids))
    if not is_for_all:
        inherited |= of_all
    old = {**inherited, **node.image.broker_configs.get(proposal.broker_id, {})}
    subject = "the nodes" if is_for_all else f"node {proposal.broker_id}"
    effects = triggered_effects(configs, old, {**inherited, **proposal.after})
    return caused_by([proposal], (triggered.consequence(subject) for triggered in effects))
