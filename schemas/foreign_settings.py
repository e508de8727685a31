"""The settings of Confluent's registry that this one lacks. An import names them; `PUT /config` refuses them."""

from collections.abc import Mapping
from typing import Any, Final

_STORED: Final = frozenset({"compatibility", "compatibilityLevel", "normalize"})
_OWN_BEHAVIOUR: Final[Mapping[str, tuple[object, ...]]] = {
    "compatibilityPolicy": ("STRICT",),
    "validateNewSchemas": (True,),
    "validateRules": (True, False),
}
"""The values with which Confluent's registry behaves as this one does. For all other settings that is `false`."""


def unapplied_settings(config: Mapping[str, Any]) -> list[str]:
    """Return the names of the settings in a body of `/config` that would have an effect there, and have none here."""
    return [
        name
        for name, value in config.items()
        if name not in _STORED and not _is_empty(value) and value not in _OWN_BEHAVIOUR.get(name, (False,))
    ]


def _is_empty(value: object) -> bool:
    """Clients send metadata and sets of rules as objects whose parts are all empty."""
    return not any(value.values()) if isinstance(value, dict) else value in (None, "", [])
