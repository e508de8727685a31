"""Converts the times in an input to the timestamps of records, for `--time-field` and `--input ndjson`.

A time without a zone is in UTC, as in the HTTP API. A timestamp has milliseconds, so finer digits are dropped.
"""

import datetime as dt
import re
from collections.abc import Callable
from typing import Final

from cli.records.inputs.time_cells import time_count

_EPOCH: Final = dt.datetime(1970, 1, 1, tzinfo=dt.UTC)
_MILLISECOND: Final = dt.timedelta(milliseconds=1)
_NUMBER: Final = re.compile(r"[+-]?[\d.]+([eE][+-]?\d+)?", re.ASCII)


class TimeField:
    """The field or column from which each record gets its timestamp. It serves any input that has fields."""

    def __init__(self, name: str, numbers: str | None, notice: Callable[[str], None]) -> None:
        """`numbers` is the value of `--time-numbers`."""
        self.name = name
        self._numbers = numbers
        self._notice = notice
        self._has_noticed_zone = False

    def timestamp_ms(self, value: object) -> int:
        """Return the timestamp for a value of the field, or raise ValueError.

        The value is a date or datetime, a text in ISO 8601, or a number, which may be a text too.
        """
        text = "" if value is None else str(value).strip()
        if not text:
            raise ValueError("--time-field needs a time in every record, but this one has none")
        if _NUMBER.fullmatch(text):
            return _checked(self._of_number(re.sub(r"\.0+$", "", text)), text)
        moment = parse_moment(text)
        if moment.tzinfo is None and not self._has_noticed_zone:
            self._has_noticed_zone = True
            self._notice(f"{self.name} has times without a zone, such as {moment.isoformat()}: they are read as UTC")
        return timestamp_of(moment)

    def _of_number(self, number: str) -> int:
        if self._numbers is None:
            return time_count(number, "timestamp-millis", None)
        return time_count(number, "timestamp-nanos", self._numbers) // 1_000_000


def parse_moment(text: str) -> dt.datetime:
    """Parse a time in ISO 8601, or raise ValueError."""
    try:
        return dt.datetime.fromisoformat(text)
    except ValueError:
        raise ValueError(f"{text[:60]} is not a time: write it in ISO 8601, such as 2025-01-31T08:00:00Z") from None


def timestamp_of(moment: dt.datetime) -> int:
    """Return the timestamp of a record with this time. Raise ValueError for a time before 1970."""
    since_epoch = moment.replace(tzinfo=moment.tzinfo or dt.UTC) - _EPOCH
    return _checked(since_epoch // _MILLISECOND, moment.isoformat())


def _checked(timestamp_ms: int, shown: str) -> int:
    if timestamp_ms < 0:  # readers take a negative timestamp for none
        raise ValueError(f"{shown} is before 1970, which the timestamp of a record can't be")
    return timestamp_ms
