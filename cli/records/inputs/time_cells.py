"""Converts a number in a CSV column of Avro dates or times to the count that Avro stores. The module is pure.

Avro stores a time as a count of days or of fractions of a second, so it would take any whole number. But in a file,
20250131 is a date, 45688 is the day number of a spreadsheet, and 1738310400 counts seconds. Each of them would become a
time in January 1970. So a number is refused unless its meaning is clear or the operator names it.
"""

import datetime as dt
import re
from collections.abc import Iterator
from contextlib import suppress
from fractions import Fraction
from typing import Final

from cli.records.inputs.needed_options import CORRECTED, RefusedValueError

_DAY_NS: Final = 86_400 * 10**9
_UNITS_NS: Final = {"seconds": 10**9, "millis": 10**6, "micros": 10**3, "nanos": 1, "spreadsheet": _DAY_NS}
TIME_TYPES: Final = {
    "date": _DAY_NS,
    **{f"time-{unit}": _UNITS_NS[unit] for unit in ("millis", "micros")},
    **{
        f"{form}-{unit}": _UNITS_NS[unit]
        for form in ("timestamp", "local-timestamp")
        for unit in ("millis", "micros", "nanos")
    },
}
"""Avro's logical types for dates and times, each with the nanoseconds of the unit that it counts."""
_EPOCH: Final = dt.date(1970, 1, 1)
_SPREADSHEET_EPOCH_DAY: Final = 25_569
"""The number of 1 January 1970 in Excel and LibreOffice."""
_CLEAR_NS: Final = range(10**18, 10**19)
"""The years 2001 to 2286. A timestamp in this range has a number of digits that no other usual spelling has."""
_PLAIN_NUMBER: Final = re.compile(r"-?\d{1,30}(\.\d{1,30})?", re.ASCII)
_DIGITS_OF_A_TIME: Final = re.compile(r"(\d{4})(\d\d)(\d\d)(?:(\d\d)(\d\d)(\d\d)?)?", re.ASCII)


class AmbiguousTimeError(RefusedValueError, ValueError):
    """A number can mean several times, and `--time-numbers` does not say which."""


def time_count(number: str, time_type: str, meaning: str | None) -> int:
    """Return what Avro stores for `number` in a field of `time_type`. Raise ValueError if that is not clear.

    `meaning` is the value of `--time-numbers`. A date or a day number has no time zone, and counts as UTC.
    """
    if not _PLAIN_NUMBER.fullmatch(number):
        raise ValueError(f"{number[:60]} is not a time: write it in ISO 8601, such as 2025-01-31T08:00:00Z")
    unit_ns = TIME_TYPES[time_type]
    is_time_of_day = time_type.startswith("time-")
    if meaning is None:
        if time_type == "date" and len(number) == len("20250131"):
            meaning = "yyyymmdd"  # ISO 8601 allows this spelling
        elif "timestamp" in time_type and number.isdecimal() and int(number) * unit_ns in _CLEAR_NS:
            return int(number)
        else:
            raise AmbiguousTimeError(
                f"the number {number} can mean several times: say what it is with --time-numbers seconds, millis, "
                "micros, nanos, yyyymmdd or spreadsheet, or write it in ISO 8601",
                needed_options=[*_fitting_options(number, time_type), CORRECTED],
            )
    if meaning == "yyyymmdd":
        time_ns = Fraction(_digits_ns(number))
    elif meaning == "spreadsheet":
        days = Fraction(number) - (0 if is_time_of_day else _SPREADSHEET_EPOCH_DAY)
        time_ns = Fraction(round(days * _DAY_NS, -6))  # a spreadsheet keeps milliseconds, and writes them inexactly
    else:
        time_ns = Fraction(number) * _UNITS_NS[meaning]
    if time_ns % unit_ns or (is_time_of_day and not 0 <= time_ns < _DAY_NS):
        raise ValueError(f"with --time-numbers {meaning}, {number} does not fit the field's type {time_type}")
    if not (dt.date.min - _EPOCH).days <= time_ns // _DAY_NS <= (dt.date.max - _EPOCH).days:
        raise ValueError(f"with --time-numbers {meaning}, {number} is not in the years 1 to 9999")
    return time_ns // unit_ns


def _fitting_options(number: str, time_type: str) -> Iterator[str]:
    """Yield `--time-numbers` with each value with which the number fits the type."""
    for meaning in (*_UNITS_NS, "yyyymmdd"):
        with suppress(ValueError):
            time_count(number, time_type, meaning)
            yield f"--time-numbers {meaning}"


def _digits_ns(number: str) -> int:
    """Return the nanoseconds since 1970 for a date as yyyymmdd, which hhmm or hhmmss may follow."""
    parts = _DIGITS_OF_A_TIME.fullmatch(number)
    try:
        if parts is None:
            raise ValueError  # noqa: TRY301 - the message is the same
        year, month, day, hour, minute, second = map(int, parts.groups("0"))
        return int(dt.datetime(year, month, day, hour, minute, second, tzinfo=dt.UTC).timestamp()) * 10**9
    except ValueError:
        raise ValueError(f"{number} is not a date as yyyymmdd: say what it is with --time-numbers") from None
