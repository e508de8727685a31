"""Declares settings at the dataclass fields that they fill.

A field gets `setting(...)` as its default, with the key, parser, default value and meaning. The keys of configuration
files (`config_keys.py`), DescribeConfigs and the manual's tables are all made from these declarations.
"""

from collections.abc import Callable, Iterator
from dataclasses import dataclass, field, fields
from typing import Any, Final

from broker.configuration.config_values import Integer, boolean
from metadata.broker_settings import DYNAMIC_SETTINGS
from metadata.integers import MAX_INT64

KEY: Final = "key"
HIDDEN: Final = "password"
"""The kind of settings whose values are never shown."""


@dataclass(frozen=True, slots=True)
class Key:
    """The declaration of one setting, and where its value goes.

    The value fills `field` of `NodeConfig`, or `field` of the part that `part` names. If `topic_key` is set, the value
    is the default of that topic setting instead.
    """

    name: str
    parse: Callable[[str], object]
    meaning: str
    default: object = None
    default_text: str = ""
    """The default as the manual describes it, for a default that depends on other settings."""
    kind: str = ""
    part: str = ""
    field: str = ""
    topic_key: str = ""

    @property
    def type(self) -> str:
        """The type's name in the manual."""
        if isinstance(self.parse, Integer):
            return "long" if self.parse.maximum == MAX_INT64 else "int"
        return self.kind or ("boolean" if self.parse is boolean else "text")

    @property
    def default_value(self) -> object:
        """The default in the unit of a configuration file, or None if there is none or it depends on other settings."""
        if isinstance(self.parse, Integer) and isinstance(self.default, int):
            return self.default // self.parse.factor
        return self.default


def setting(
    name: str, parse: Callable[[str], object], default: object, meaning: str, *, default_text: str = "", kind: str = ""
) -> Any:
    """Return a dataclass field that declares the setting `name`, with its parser, default and meaning."""
    return field(default=default, metadata={KEY: Key(name, parse, meaning, default, default_text, kind)})


def switch(name: str, meaning: str, *, default: bool) -> Any:
    """Return a dataclass field that declares the boolean setting `name`."""
    return setting(name, boolean, default, meaning)


def dynamic_setting(name: str, *, default_text: str = "") -> Any:
    """Return a dataclass field for a number that can change at run time, as `metadata.broker_settings` declares it."""
    config = DYNAMIC_SETTINGS[name].config
    parse = Integer(config.minimum, config.maximum)
    default = int(config.default) if config.default else None
    return setting(name, parse, default, config.documentation, default_text=default_text)


def declared_keys(settings: type, part: str = "") -> Iterator[Key]:
    """The settings that are declared at the fields of a dataclass."""
    for attribute in fields(settings):
        if (key := attribute.metadata.get(KEY)) is not None:
            yield Key(key.name, key.parse, key.meaning, key.default, key.default_text, key.kind, part, attribute.name)
