"""The request bodies that change the settings of a topic or a broker, and the answers that show a setting."""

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
    """Changes of settings. Either all of them are made, or none."""

    data: Annotated[list[AlteredConfig], Meta(min_length=1, max_length=MAX_CONFIGS)]
    validate_only: bool = False


class ConfigValue(Struct, forbid_unknown_fields=True):
    value: ConfigText


class ConfigSynonymData(Answer):
    """The value that one source gives to a setting. It may be overridden by the value from another source."""

    name: str
    value: str
    source: ConfigSource


class ConfigData(Resource):
    """The fields of a setting that are the same for topics and for brokers."""

    name: str
    value: str | None
    """The value that applies, or null if the setting has no value or is a secret."""
    type: ConfigType
    is_default: bool
    is_read_only: bool
    """Whether the setting can be changed only in the configuration file."""
    is_sensitive: bool
    has_effect: bool
    """False for a setting of Kafka that Kraft accepts but ignores."""
    source: ConfigSource
    documentation: str
    synonyms: list[ConfigSynonymData]
    """The values that the setting has from each source. The value that applies comes first."""


class Alteration(NamedTuple):
    """The checked changes of settings that one request asks for. Either all of them are made, or none."""

    changes: tuple[ConfigChange, ...]
    validate_only: bool = False


def alteration_of(wanted: AlteredConfigs) -> Alteration:
    """Convert the body of `configs:alter` to an `Alteration`. Raises ApiError (400) if a SET has no value."""
    changes = []
    for index, item in enumerate(wanted.data):
        value = config_text(f"data[{index}].value", item.value)
        if item.operation == "SET" and value is None:
            raise bad_request(f"data[{index}].value is missing: give the value to set, or operation DELETE")
        changes.append(ConfigChange(name=item.name, value=value, operation=item.operation))
    return Alteration(tuple(changes), wanted.validate_only)


def alteration_to(name: str, wanted: ConfigValue) -> Alteration:
    """Convert the body of a PUT, which sets the one setting `name`, to an `Alteration`."""
    return Alteration((ConfigChange(name=name, value=config_text("value", wanted.value)),))


def synonyms_of(synonyms: Iterable[ConfigSynonym]) -> list[ConfigSynonymData]:
    """Convert the values that a setting has from each source to the type for answers, and keep their order."""
    return [ConfigSynonymData(name=synonym.name, value=synonym.value, source=synonym.source) for synonym in synonyms]
