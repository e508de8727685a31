"""The bodies that change settings of a topic or a broker, and how a setting is shown."""

from collections.abc import Iterable
from typing import Annotated, Literal, NamedTuple

from msgspec import Meta, Struct

from api.http.protocol.answers import Answer, Resource
from api.http.protocol.config_values import ConfigText, config_text
from api.http.protocol.errors import bad_request
from metadata.bounds import MAX_CONFIGS
from metadata.requests import ConfigChange
from metadata.topic_configs import ConfigSource, ConfigSynonym, ConfigType


class AlteredConfig(Struct, forbid_unknown_fields=True):
    name: str
    value: ConfigText = None
    operation: Literal["SET", "DELETE"] = "SET"


class AlteredConfigs(Struct, forbid_unknown_fields=True):
    """Changes that take place together or not at all."""

    data: Annotated[list[AlteredConfig], Meta(min_length=1, max_length=MAX_CONFIGS)]
    validate_only: bool = False


class ConfigValue(Struct, forbid_unknown_fields=True):
    value: ConfigText


class ConfigSynonymData(Answer):
    """One of the values that a setting could have in force."""

    name: str
    value: str
    source: ConfigSource


class ConfigData(Resource):
    """What the settings of topics and of brokers have in common."""

    name: str
    value: str | None
    """The value in force; null if there is none, or if it is a secret."""
    type: ConfigType
    is_default: bool
    is_read_only: bool
    """Whether only the configuration file can change it."""
    is_sensitive: bool
    has_effect: bool
    """False for a setting of Kafka that is accepted and ignored."""
    source: ConfigSource
    documentation: str
    synonyms: list[ConfigSynonymData]
    """The values from each source, the one in force first."""


class Alteration(NamedTuple):
    """Changes that take place together or not at all."""

    changes: tuple[ConfigChange, ...]
    validate_only: bool = False


def alteration_of(wanted: AlteredConfigs) -> Alteration:
    """Return the changes of a `configs:alter`."""
    changes = []
    for index, item in enumerate(wanted.data):
        value = config_text(f"data[{index}].value", item.value)
        if item.operation == "SET" and value is None:
            raise bad_request(f"data[{index}].value is missing: give the value to set, or operation DELETE")
        changes.append(ConfigChange(name=item.name, value=value, operation=item.operation))
    return Alteration(tuple(changes), wanted.validate_only)


def alteration_to(name: str, wanted: ConfigValue) -> Alteration:
    """Return the change of a PUT of one setting."""
    return Alteration((ConfigChange(name=name, value=config_text("value", wanted.value)),))


def synonyms_of(synonyms: Iterable[ConfigSynonym]) -> list[ConfigSynonymData]:
    """The values that a setting has from each source, the one in force first."""
    return [ConfigSynonymData(name=one.name, value=one.value, source=one.source) for one in synonyms]
