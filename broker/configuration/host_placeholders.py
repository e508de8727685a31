"""Puts the name of the machine into settings, so that all pods of a StatefulSet can have the same settings.

`{hostname}` is the name up to its first dot, such as `kraft-2`, and `{ordinal}` is the number at its end, such as `2`.
The placeholders are replaced only in the node's id and in advertised addresses, where no valid value has braces.
"""

import re
from typing import Final

from broker.configuration.config_values import ConfigError

KEYS_WITH_PLACEHOLDERS: Final = (
    "node.id",
    "broker.id",
    "advertised.listeners",
    "advertised.http.listeners",
    "advertised.peer.listeners",
)


def with_host_name(key: str, value: str, host_name: str) -> str:
    """Return the value of a setting with its placeholders replaced.

    Raise ConfigError if the value has `{ordinal}` and the host name does not end with a number.
    """
    if key not in KEYS_WITH_PLACEHOLDERS:
        return value
    name = host_name.partition(".")[0]
    if (ordinal := re.search(r"[0-9]+$", name)) is not None:
        value = value.replace("{ordinal}", str(int(ordinal[0])))
    elif "{ordinal}" in value:
        raise ConfigError(f"{key}={value}: the host name {name} does not end with a number; write the number itself")
    return value.replace("{hostname}", name)
