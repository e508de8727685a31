"""Reads configuration files, Kafka's `.properties` and `.toml`, into a flat list of settings with their source.

The module does not check the keys. In TOML, the table `[log.segment]` with `bytes = 1` is the setting
`log.segment.bytes=1`.
"""

import re
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import NamedTuple

from broker.configuration.config_values import ConfigError
from kraft_log.core.access import properties

_SECRET_KEY = re.compile(r"\.(password|secret|jaas\.config|keystore\.key|secret\.key|master\.key|registry\.url)$")


class Setting(NamedTuple):
    """One setting as text, and its source for error messages."""

    key: str
    value: str
    source: str
    written: str = ""
    """The value as it is written in a properties file, with its escapes. It is empty for other sources."""
    paths: tuple[str, ...] = ()
    """The absolute paths of a list of folders in a file. They may have commas, so `value` must not be split again."""


def refuse(setting: Setting, reason: str) -> ConfigError:
    """Return the ConfigError for an invalid setting, which names the setting, its source and `reason`."""
    return ConfigError(f"{shown(setting)}: {reason}")


def shown(setting: Setting) -> str:
    """Format a setting and its source for a message. The value is left out if it may contain a secret."""
    is_secret = _SECRET_KEY.search(setting.key) or (setting.key.endswith(".url") and re.search("[@?]", setting.value))
    return f"{setting.key}{'' if is_secret else f'={setting.value}'} ({setting.source})"


def read_config_file(path: Path) -> list[Setting]:
    """All settings of a file, in order; raises ConfigError if it is missing or invalid."""
    text = read_text(path)
    return list(_toml_settings(text, path) if path.suffix.lower() == ".toml" else properties_settings(text, path))


def read_text(path: Path) -> str:
    """Return the text of a configuration file, with Unix newlines, or raise ConfigError."""
    try:
        return properties.read_text(path)
    except ValueError as error:
        raise ConfigError(str(error)) from None


def properties_settings(text: str, path: Path) -> Iterator[Setting]:
    """Yield the settings in the text of a properties file, or raise ConfigError."""
    try:
        for key, value, line, written in properties.parse_properties(text, path):
            yield Setting(key, value, f"{path.name}, line {line}", written)
    except ValueError as error:
        raise ConfigError(str(error)) from None


def escaped(text: str) -> str:
    """Return the text with its backslashes and line ends escaped, for a value in a properties file."""
    return text.replace("\\", "\\\\").replace("\n", "\\n").replace("\r", "\\r")


def with_lines(text: str, lines: list[str]) -> str:
    """The text of a properties file with more lines at its end."""
    before = text.removesuffix("\n")
    if properties.is_continued(before):
        ends = "\n\n"
    elif before:
        ends = "\n"
    else:
        ends = ""
    return before + ends + "\n".join([*lines, ""])


def _toml_settings(text: str, path: Path) -> Iterator[Setting]:
    import tomllib  # noqa: PLC0415 - only those who write TOML pay for its parser

    try:
        tables = tomllib.loads(text)
    except tomllib.TOMLDecodeError as error:
        raise ConfigError(f"{path}: not valid TOML: {error}") from None
    yield from _flatten(tables, "", path)


def _flatten(table: Mapping[str, object], prefix: str, path: Path) -> Iterator[Setting]:
    for name, value in table.items():
        if isinstance(value, dict):
            yield from _flatten(value, f"{prefix}{name}.", path)
        else:
            yield Setting(prefix + name, _toml_text(value), path.name)


def _toml_text(value: object) -> str:
    if isinstance(value, bool):
        return "true" if value else "false"
    if isinstance(value, list):
        return ",".join(_toml_text(item) for item in value)
    return str(value)
