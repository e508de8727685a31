"""The type of every option that takes a duration: a number of seconds, or a time with units such as `1h30m`."""

import math
from dataclasses import dataclass
from typing import Final

import click

from broker.configuration.units import AmbiguousUnitError, parse_milliseconds

SECONDS_MAX: Final = 1e9


@dataclass(frozen=True)
class Duration(click.ParamType):  # type: ignore[type-arg]  # older releases of click have no generic ParamType
    """Converts a duration to seconds, within the limits. Without `seconds_min`, the duration must be above 0."""

    name = "duration"
    seconds_min: float | None = None
    seconds_max: float = SECONDS_MAX

    def convert(self, value: str | float, param: click.Parameter | None, ctx: click.Context | None) -> float:
        try:
            found = _parse(str(value))
        except AmbiguousUnitError as error:
            self.fail(f"{value}: expected {error}.", param, ctx)
        except ValueError:
            found = math.nan
        if found > self.seconds_max:
            self.fail(f"{value} is too long: at most {self.seconds_max:,.0f} seconds.", param, ctx)
        if self.seconds_min and found < self.seconds_min:
            self.fail(f"{value} is too short: at least {self.seconds_min:g} s.", param, ctx)
        if not (found > 0 or found == self.seconds_min):
            number = "a number of seconds above 0" if self.seconds_min is None else "a number of seconds"
            self.fail(f"{value}: expected {number}, or a time such as 90s, 5m, 1h30m or 7d.", param, ctx)
        return found


def is_duration(text: str) -> bool:
    """Whether the text has the form of a duration, even if `Duration` would refuse its value or its unit."""
    try:
        _parse(text)
    except ValueError as error:
        return isinstance(error, AmbiguousUnitError)
    return True


def _parse(text: str) -> float:
    try:
        return float(text)
    except ValueError:
        return parse_milliseconds(text) / 1000
