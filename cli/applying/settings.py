"""Compares the settings of a topic or a group with the files (pure)."""

from collections.abc import Iterable, Mapping
from functools import cache
from typing import Final, NamedTuple

from broker.configuration.units import without_unit
from cli.applying.wanted import DEFAULT, Settings
from kraft_log.api_types import AlteredConfig, GroupConfigData, TopicConfigData
from metadata.consequences import protects_data
from metadata.group_configs import SHARE_DECLARED, SHARE_PAUSED
from metadata.topic_configs import MIRROR_SOURCE, RETENTION_JOBS

LEFT_ALONE: Final = {
    MIRROR_SOURCE: "only kraft mirror and kraft restore change it",
    RETENTION_JOBS: "the producers of tasks set it",
    SHARE_PAUSED: "it would undo an operator's kraft group pause or kraft group resume",
    SHARE_DECLARED: "the queue's code stores it",
}
"""The settings that are a state, and no configuration, each with the reason."""
_UNITS: Final = {".ms": ("d", "h", "m", "s"), ".bytes": ("TB", "TiB", "GB", "GiB", "MB", "MiB")}
_UNITS_MAX: Final = 100_000
"""A value with more of a unit than this is no easier to read than the plain number."""


class Change(NamedTuple):
    """A change of the own value of a topic or a group. None means that there is no such value."""

    name: str
    old: str | None
    new: str | None

    def line(self) -> str:
        return f"{self.name}: {_shown(self.name, self.old)} -> {_shown(self.name, self.new)}"

    def request(self) -> AlteredConfig:
        if self.new is None:
            return {"name": self.name, "operation": "DELETE"}
        return {"name": self.name, "value": self.new, "operation": "SET"}


class Comparison(NamedTuple):
    changes: list[Change]
    drift: list[str]


def own_settings(rows: Iterable[TopicConfigData | GroupConfigData]) -> dict[str, str]:
    """Return the values that a topic or a group has itself, and that a file can have. No secret is among them."""
    own = (row for row in rows if not row["is_default"] and not row["is_sensitive"])
    return {row["name"]: row["value"] or "" for row in own if row["name"] not in LEFT_ALONE}


def compare(own: Mapping[str, str], wanted: Settings) -> Comparison:
    """Return the changes that give the wanted values and reset the others, and the resets that are left out."""
    found = Comparison([], [])
    for name in sorted(own.keys() | wanted.keys()):
        new = wanted[name].value if name in wanted else None
        if new == own.get(name):
            continue
        if name in wanted or not protects_data(name):
            found.changes.append(Change(name, own.get(name), new))
        else:
            value = _shown(name, own[name])
            found.drift.append(f'{name} is {value}, which may protect data: add it to a file, or write "{DEFAULT}"')
    return found


@cache  # many topics get the same values
def with_unit(name: str, value: str) -> str:
    """Return a setting's value in the largest unit that states it exactly, such as `7d`. Other values are unchanged."""
    number = int(value) if value.isascii() and value.isdecimal() else 0
    for unit in _UNITS.get(name[name.rfind(".") :], ()):
        whole, rest = divmod(number, int(without_unit(name, f"1{unit}")))
        if 0 < whole <= _UNITS_MAX and not rest:
            return f"{whole}{unit}"
    return value


def _shown(name: str, value: str | None) -> str:
    if value is None:
        return DEFAULT
    return f'"{value}"' if value in ("", DEFAULT) else with_unit(name, value)
