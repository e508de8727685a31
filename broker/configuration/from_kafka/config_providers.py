"""Replaces variables in settings by what Kafka's config providers would find (KIP-421): `${NAME:PATH:KEY}`.

`config.providers=NAME` and `config.providers.NAME.class` declare a provider. The three providers that come with Kafka
are built in. Text that names no declared provider is not a variable, and stays as it is. Kafka also leaves a variable
without a value as it is. Here that is an error, because the text could become a password or a folder.
"""

import os
import re
from collections.abc import Mapping
from pathlib import Path
from typing import Final

from broker.configuration.config_file import Setting, properties_settings, read_text
from broker.configuration.config_values import ConfigError, split_list

PROVIDERS: Final = "config.providers"
_PACKAGE: Final = "org.apache.kafka.common.config.provider."
_VARIABLE: Final = re.compile(r"\$\{(?P<provider>[^}:]*):(?:(?P<path>[^}:]*):)?(?P<key>[^}]*)\}")


def is_of_providers(key: str) -> bool:
    return key == PROVIDERS or key.startswith(f"{PROVIDERS}.")


class ConfigProviders:
    """Resolves variables with the providers that `settings` declare. Relative paths start at `folder`."""

    def __init__(self, settings: Mapping[str, Setting], environ: Mapping[str, str], folder: Path) -> None:
        self._settings = {key: setting.value for key, setting in settings.items() if is_of_providers(key)}
        self._names = split_list(self._settings.get(PROVIDERS, ""))
        self._environ = environ
        self._folder = folder

    def resolve(self, setting: Setting) -> Setting:
        """Return the setting with its variables replaced by their values. Raise ConfigError if a variable has none."""

        def value_of(variable: re.Match[str]) -> str:
            if variable["provider"] not in self._names:
                return variable[0]
            try:
                return self._look_up(variable["provider"], variable["path"] or "", variable["key"])
            except ConfigError as error:
                raise ConfigError(f"{setting.key} ({setting.source}): {variable[0]}: {error}") from None

        value = _VARIABLE.sub(value_of, setting.value)
        return setting if value == setting.value else Setting(setting.key, value.strip(), setting.source)

    def _look_up(self, name: str, path: str, key: str) -> str:
        match self._settings.get(f"{PROVIDERS}.{name}.class", "").removeprefix(_PACKAGE):
            case "EnvVarConfigProvider":
                return self._from_environment(name, path, key)
            case "FileConfigProvider":
                file = self._allowed_path(name, path)
                found = {setting.key: setting.value for setting in properties_settings(read_text(file), file)}
                if key not in found:
                    raise ConfigError(f"{file} has no {key}")
                return found[key]
            case "DirectoryConfigProvider":
                if "/" in key:
                    raise ConfigError("expected the name of a file in that folder")
                return read_text(self._allowed_path(name, path) / key)
        raise ConfigError(
            f"{PROVIDERS}.{name}.class must be {_PACKAGE}FileConfigProvider, DirectoryConfigProvider or "
            "EnvVarConfigProvider"
        )

    def _from_environment(self, name: str, path: str, variable: str) -> str:
        limit = f"{PROVIDERS}.{name}.param.allowlist.pattern"
        try:
            is_allowed = re.fullmatch(self._settings.get(limit, ".*"), variable) is not None
        except re.error as error:
            raise ConfigError(f"{limit} is no regular expression: {error}") from None
        if not is_allowed:
            raise ConfigError(f"{limit} does not allow it")
        if path or variable not in self._environ:
            raise ConfigError("the environment has no such variable")
        return self._environ[variable]

    def _allowed_path(self, name: str, text: str) -> Path:
        if not text:
            raise ConfigError(f"expected ${{{name}:PATH:KEY}}")
        limit = f"{PROVIDERS}.{name}.param.allowed.paths"
        path, *allowed = (
            Path(os.path.normpath(self._folder / written))
            for written in (text, *split_list(self._settings.get(limit, "")))
        )
        if allowed and not any(path.is_relative_to(allowed_path) for allowed_path in allowed):
            raise ConfigError(f"{limit} does not allow it")
        return path
