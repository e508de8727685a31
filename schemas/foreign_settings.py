"""Find the settings of Confluent's registry that Kraft's registry does not support.

An import reports such settings to the user, and `PUT /config` refuses them.
"""

from collections.abc import Mapping
from typing import Any, Final

_STORED: Final = frozenset({"compatibility", "compatibilityLevel", "normalize"})
_OWN_BEHAVIOUR: Final[Mapping[str, tuple[object, ...]]] = {
    "compatibilityPolicy": ("STRICT",),
    "validateNewSchemas": (True,),
    "validateRules": (True, False),
}
"""For each setting, the values with which Confluent's registry behaves like Kraft's.

For a setting that is not listed here, that value is `false`.
"""


def unapplied_settings(config: Mapping[str, Any]) -> list[str]:
    """Return the settings in a `/config` body that have an effect in Confluent's registry, but none in Kraft's."""
    return [
        name
        for name, value in config.items()
        if name not in _STORED and not _is_empty(value) and value not in _OWN_BEHAVIOUR.get(name, (False,))
    ]


def _is_empty(value: object) -> bool:
    """Return whether a setting's value says nothing.

    An object whose parts are all empty counts as empty, because clients send unset metadata and rule sets that way.
    """
    return not any(value.values()) if isinstance(value, dict) else value in (None, "", [])
