"""Finds the effects that a change of settings has, and fills in their sentences.

The tables of the settings say which effects there are (`metadata/consequences.py`).
"""

from collections import ChainMap
from collections.abc import Iterable, Mapping, Sequence
from typing import NamedTuple

from api.http.routing.consequences import Consequence
from metadata.consequences import Effect, SettingChange
from metadata.image import Topic
from metadata.retention_changes import in_words
from metadata.topic_configs import RETENTION_WAITS, TOPIC_CONFIGS, TopicConfig, in_force, retention_waits

Values = Mapping[str, str]


class TopicChange(NamedTuple):
    """A topic with its values in force before and after a change, and the effects of that."""

    topic: Topic
    old: Values
    new: Values
    effects: Sequence[tuple[Effect, SettingChange]]


def effects_of(configs: Iterable[TopicConfig], old: Values, new: Values) -> list[tuple[Effect, SettingChange]]:
    """Return the effects of those of these settings whose values differ, each with its setting."""
    found = []
    for config in configs:
        if old[config.name] != new[config.name]:
            change = SettingChange(config.name, old, new)
            found += [(effect, change) for effect in config.effects if effect.applies(change)]
    return found


def worded(effect: Effect, change: SettingChange, subject: str, **words: str) -> Consequence:
    name, old, new = change
    values = {"name": name, "old": in_words(name, old[name]), "new": in_words(name, new[name])}
    sentence = effect.sentence.format(subject=subject, **values, **words)
    return Consequence(kind=effect.kind, sentence=sentence, is_destructive=effect.is_destructive)


def default_values(defaults: Values) -> dict[str, str]:
    """Return the values in force of a topic without settings of its own, given the brokers' defaults."""
    return {name: in_force(name, {}, defaults) for name in TOPIC_CONFIGS}


def topic_values(own: Values, defaults: dict[str, str], facts: Values) -> Values:
    """Return a topic's values in force. `retention.waits` says whether its `retention.ms` waits, for any reason.

    `defaults` is a result of `default_values`. It is not copied, because a preview may hold thousands of these.
    """
    return ChainMap({**own, **facts, RETENTION_WAITS: "true" if retention_waits(own) else "false"}, defaults)
