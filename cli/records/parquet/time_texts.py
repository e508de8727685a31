"""Converts between the numbers that Arrow stores for times and their text in JSON. The module is pure."""

import datetime as dt
import re
from typing import Final

DIGITS: Final = {"s": 0, "ms": 3, "us": 6, "ns": 9}
"""The digits after the seconds for each unit of Arrow."""
DAY_S: Final = 86_400
_EPOCH: Final = dt.datetime(1970, 1, 1)  # noqa: DTZ001 - the callers add the zone
_SECOND: Final = dt.timedelta(seconds=1)
_FRACTION: Final = re.compile(r"\.(\d+)")


def date_text(days: int) -> str:
    """Return a date as text. Like `timestamp_text`, raise OverflowError outside the years 1 to 9999."""
    return (_EPOCH + dt.timedelta(days=days)).date().isoformat()


def timestamp_text(number: int, digits: int) -> str:
    """Return a timestamp as text without a zone."""
    seconds, fraction = divmod(number, 10**digits)
    return (_EPOCH + dt.timedelta(seconds=seconds)).isoformat() + _fraction_text(fraction, digits)


def time_text(number: int, digits: int) -> str:
    """Return a time of day as text. Raise OverflowError if it is not within a day."""
    if not 0 <= number < DAY_S * 10**digits:
        raise OverflowError
    return timestamp_text(number, digits).partition("T")[2]


def duration_text(number: int, digits: int) -> str:
    """Return a duration as Protobuf writes it, such as `-1.500s`."""
    seconds, fraction = divmod(abs(number), 10**digits)
    return f"{'-' if number < 0 else ''}{seconds}{_fraction_text(fraction, digits)}s"


def interval_text(months: int, days: int, nanoseconds: int) -> str:
    """Return an interval as in ISO 8601, such as `P14M3DT1H30M`. Only its months may be negative, and then alone."""
    seconds, fraction = divmod(nanoseconds, 10**9)
    minutes, seconds = divmod(seconds, 60)
    hours, minutes = divmod(minutes, 60)
    date = "".join(f"{count}{unit}" for count, unit in ((abs(months), "M"), (days, "D")) if count)
    time = "".join(f"{count}{unit}" for count, unit in ((hours, "H"), (minutes, "M")) if count)
    if seconds or fraction or not (date or time):
        time += f"{seconds}{_fraction_text(fraction, 9)}S"
    return f"{'-' if months < 0 else ''}P{date}{time and 'T'}{time}"


def _fraction_text(fraction: int, digits: int) -> str:
    """Return a fraction of a second with as few groups of three digits as it needs."""
    if not fraction:
        return ""
    text = f".{fraction:0{digits}}"
    return text.removesuffix("000").removesuffix("000")


def parse_date(text: str) -> int:
    """Return the days since 1970. Like the other parsers, raise ValueError for a malformed text."""
    return (dt.date.fromisoformat(text) - _EPOCH.date()).days


def parse_timestamp(text: str, digits: int) -> int:
    """Return the units since 1970, without any further digits. A text without a zone counts as UTC."""
    moment = dt.datetime.fromisoformat(_FRACTION.sub("", text))
    seconds = (moment.replace(tzinfo=None) - _EPOCH - (moment.utcoffset() or dt.timedelta())) // _SECOND
    return _with_fraction(seconds, text, digits)


def has_finer_digits(text: str, digits: int) -> bool:
    """Return whether a parser would leave out digits of this text that are not zero."""
    found = _FRACTION.search(text)
    return found is not None and len(found[1].rstrip("0")) > digits


def parse_time(text: str, digits: int) -> int:
    return parse_timestamp(f"1970-01-01T{text}", digits)


def parse_duration(text: str, digits: int) -> int:
    number = _with_fraction(abs(int(_FRACTION.sub("", text).removesuffix("s"))), text, digits)
    return -number if text.startswith("-") else number


def _with_fraction(seconds: int, text: str, digits: int) -> int:
    found = _FRACTION.search(text)
    fraction = found[1][:digits] if found else ""
    return int(seconds * 10**digits) + int(fraction.ljust(digits, "0") or 0)
