"""Reads a node's configuration from `--set`, the environment, the file and the defaults, in this order of precedence.

Unknown keys, invalid values and contradictory settings (`config_rules.py`) are refused with one line that names the
key, the value, its source and what is allowed. The module imports nothing slow, because the command line checks a
configuration before it starts a process.
"""

import os
import socket
from collections.abc import Iterable, Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any, Final

from broker.configuration.config_file import Setting, read_config_file, refuse, shown
from broker.configuration.config_keys import (
    KAFKA_ONLY_KEYS,
    KAFKA_ONLY_PREFIXES,
    KAFKA_SCRIPT_VARIABLES,
    KEYS,
    PATH_KEYS,
    is_kafka_only,
)
from broker.configuration.config_rules import assemble
from broker.configuration.config_values import ConfigError, Listener, split_list
from broker.configuration.declaration import HIDDEN
from broker.configuration.from_kafka.config_providers import ConfigProviders, is_of_providers
from broker.configuration.from_kafka.jaas import is_jaas
from broker.configuration.from_kafka.prohibitions import is_only_reported, unmet_prohibitions, with_valid_values
from broker.configuration.from_kafka.start_refusals import start_refusals
from broker.configuration.host_placeholders import with_host_name
from broker.configuration.kafka_defaults import adapt_kafka_defaults
from broker.configuration.listener_keys import LISTENER_KEYS, is_path, is_secret, listener_key
from broker.configuration.node_config import NodeConfig, PeerTlsFiles, TlsFiles
from broker.configuration.units import AmbiguousUnitError, without_unit
from kraft_log.core.access.properties import unescaped
from metadata.setting_hints import similar_name
from metadata.topic_configs import TOPIC_CONFIGS

__all__ = ["ConfigError", "Listener", "NodeConfig", "PeerTlsFiles", "TlsFiles", "load_config"]

ENVIRONMENT_PREFIX: Final = "KAFKA_"
STORE_URL: Final = "remote.storage.url"


def load_config(
    file: str | Path | None, environ: Mapping[str, str], overrides: Iterable[str]
) -> tuple[NodeConfig, list[str]]:
    """Read and check a node's configuration, and return it with a list of one-line warnings. Raise ConfigError.

    `overrides` are the `key=value` texts of `--set`. Relative paths in a file start at the file's folder, so that a
    data directory can be moved as a whole. Other relative paths start at the working directory.
    """
    warnings: list[str] = []
    settings: dict[str, Setting] = {}
    jaas: list[Setting] = []
    reported: dict[str, Setting] = {}
    unmet: list[str] = []
    for setting in _read_settings(None if file is None else Path(file), environ, overrides, warnings):
        if is_only_reported(setting.key):
            reported[setting.key] = setting
        elif is_jaas(setting.key) and "user_" in setting.value:
            jaas.append(setting)
        elif _is_known(setting, warnings):
            settings[setting.key] = _without_unit(setting, unmet)
    settings = with_valid_values(adapt_kafka_defaults(settings, warnings), unmet)
    values, topic_defaults = _parse(settings)
    split_warnings: list[str] = []
    if file is not None and any("," in path for path in values.get("log_directories", ())):
        from broker.configuration.split_paths import directories_in_use  # noqa: PLC0415 - few paths have a comma

        values["log_directories"] = directories_in_use(
            values["log_directories"], values.get("node_directory"), Path(file).absolute(), split_warnings
        )
        warnings += split_warnings
    config = assemble(values, topic_defaults, settings, warnings)
    hidden = {name for name, key in KEYS.items() if key.kind == HIDDEN}
    stated = {key: setting.value for key, setting in settings.items() if not (is_secret(key) or key in hidden)}
    refusals = list(start_refusals(stated, warnings))
    for prohibition in unmet_prohibitions(settings | reported, config):
        (refusals if prohibition.is_protection else unmet).append(prohibition.text)
    config = replace(
        config,
        stated=stated,
        jaas=tuple(jaas),
        unmet_prohibitions=tuple(dict.fromkeys(unmet)),
        start_refusals=tuple(dict.fromkeys(refusals)),
        split_warnings=tuple(split_warnings),
    )
    return config, warnings


def _read_settings(
    file: Path | None, environ: Mapping[str, str], overrides: Iterable[str], warnings: list[str]
) -> list[Setting]:
    """Return for each key the setting from the source with the highest precedence.

    Variables and placeholders in the values are replaced, and paths from the file are made absolute.
    """
    folder = Path() if file is None else file.absolute().parent
    file_settings = [] if file is None else read_config_file(file)
    in_file = {setting.key: setting for setting in file_settings}
    others = {
        setting.key: setting for setting in (*_from_environment(environ, warnings), *map(_from_override, overrides))
    }
    providers = ConfigProviders(in_file | others, environ, folder)
    found = []
    for key, stated in (in_file | others).items():
        if is_of_providers(key):
            continue
        try:
            setting = providers.resolve(stated)
        except ConfigError as error:
            if key in KEYS or listener_key(key) is not None:
                raise
            warnings.append(str(error))
            setting = stated if is_only_reported(key) else stated._replace(value="")
        if len(stated.written) > 1 and stated.written[0] == stated.written[-1] and stated.written[0] in "\"'":
            warnings.append(f"{key} ({stated.source}): the quotes are part of the value, as in Java")
        setting = setting._replace(value=with_host_name(key, setting.value, socket.gethostname()))
        has_paths = key not in others and (key in PATH_KEYS or is_path(key))
        if key == STORE_URL and key not in others and setting.value and ":" not in setting.value:
            setting = setting._replace(value=os.path.normpath(folder / setting.value))
        found.append(_with_paths_from(folder, setting) if has_paths else setting)
    return found


def _with_paths_from(folder: Path, setting: Setting) -> Setting:
    """Return the setting with its paths made absolute, starting at `folder`.

    A backslash counts as an escape, unless a path with that backslash in its name exists.
    """
    paths = split_list(setting.value)
    if "\\" in setting.written:
        paths = []
        for written in split_list(setting.written):
            if os.path.lexists(folder / written):
                paths.append(written)
            else:
                paths.extend(split_list(unescaped(written)))
    absolute = tuple(os.path.normpath(folder / path) for path in paths)
    joined = ",".join(absolute)
    if setting.key in KEYS and KEYS[setting.key].kind == "paths":
        return setting._replace(value=joined, paths=absolute)
    # Releases before 0.8.0 split a single path too. A folder that they have created under the result stays in use.
    is_whole = len(paths) < 2 or os.path.lexists(joined)
    return setting._replace(value=joined if is_whole else os.path.normpath(folder / setting.value))


def _without_unit(setting: Setting, unmet: list[str]) -> Setting:
    """Convert the value's unit. The unit `M` is only noted in `unmet`, because a node that has it must still start."""
    try:
        return setting._replace(value=without_unit(setting.key, setting.value))
    except AmbiguousUnitError as error:
        unmet.append(f"{shown(setting)} counts as minutes, not months: write m for minutes or d for days")
        return setting._replace(value=str(error.minutes_ms))
    except ValueError as error:
        raise refuse(setting, f"expected {error}") from None


def _from_environment(environ: Mapping[str, str], warnings: list[str]) -> list[Setting]:
    names = {_variable(key): key for key in (*KAFKA_ONLY_KEYS, *KEYS)}
    kafka_only = tuple(_variable(prefix) for prefix in KAFKA_ONLY_PREFIXES)
    found = []
    for variable, value in environ.items():
        if not variable.startswith(ENVIRONMENT_PREFIX) or variable in KAFKA_SCRIPT_VARIABLES:
            continue
        if (key := names.get(variable)) is not None:
            found.append(Setting(key, value, f"environment, {variable}"))
        elif (
            listener_key(name := _key_of(variable)) is not None
            or is_of_providers(name)
            or is_only_reported(name)
            or is_jaas(name)
        ):
            found.append(Setting(name, value, f"environment, {variable}"))
        elif variable.startswith(kafka_only):
            warnings.append(f"{variable} (environment) is a setting of Kafka that has no effect here")
        else:
            # An unknown variable is not an error, because other programs use the same prefix. It gets a warning because
            # it may be a typo.
            meant = _did_you_mean(variable, names)
            warnings.append(f"{variable} in the environment is no setting of a node and is ignored{meant}")
    return found


def _variable(key: str) -> str:
    return ENVIRONMENT_PREFIX + key.upper().replace(".", "_").replace("-", "_")


def _key_of(variable: str) -> str:
    """Return the key that an environment variable sets.

    As in Kafka's images, `_` is a dot, `__` is `_`, `___` is `-`.
    """
    words = variable.removeprefix(ENVIRONMENT_PREFIX).replace("___", "-").replace("__", "\0")
    return words.replace("_", ".").replace("\0", "_").lower()


def _from_override(text: str) -> Setting:
    key, equals, value = text.partition("=")
    if not equals or not key.strip():
        raise ConfigError(f"--set {text}: expected key=value")
    return Setting(key.strip(), value.strip(), "--set")


def _is_known(setting: Setting, warnings: list[str]) -> bool:
    if setting.key in KEYS or listener_key(setting.key) is not None:
        return True
    if is_kafka_only(setting.key):
        warnings.append(f"{setting.key} ({setting.source}) is a setting of Kafka that has no effect here")
        return False
    meant = _did_you_mean(setting.key, KEYS)
    if setting.key in TOPIC_CONFIGS and (of_brokers := TOPIC_CONFIGS[setting.key].broker_key) in KEYS:
        meant = f"; the default for all topics is {of_brokers}"
    raise ConfigError(f"{setting.key} ({setting.source}): no such setting{meant}")


def _did_you_mean(name: str, known: Iterable[str]) -> str:
    meant = similar_name(name, known, similarity_min=0.75)
    return "" if meant is None else f"; did you mean {meant}?"


def _parse(settings: Mapping[str, Setting]) -> tuple[dict[str, Any], dict[str, str]]:
    """Parse the settings that are set, and return their values by field of `NodeConfig`, and the topic defaults.

    The values of a part are in a nested dict under the part's name. The topic defaults stay texts.
    """
    values: dict[str, Any] = {}
    topic_defaults: dict[str, str] = {}
    for name, key in KEYS.items():
        if (setting := settings.get(name)) is None or name in LISTENER_KEYS:  # parsed where a listener uses them
            continue
        try:
            value: Any = setting.paths or key.parse(setting.value)
        except ValueError as error:
            raise refuse(setting, f"expected {error}") from None
        if key.topic_key:
            topic_defaults[key.topic_key] = str(value)
        elif key.part:
            values.setdefault(key.part, {})[key.field] = value
        elif key.field:  # the others are read from `stated`
            values[key.field] = value
    return values, topic_defaults
