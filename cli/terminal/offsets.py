"""Parses the option `-o` of `kraft consume`, which names the first offset to read or a range of offsets.

start  end  47  +2 (from the start)  -3 (before the end)
10:20  :end  +2:  (a range; the end is not included)
@1735689600000  @2025-01-01T00:00:00Z  @-1h  @-1h:end  (by timestamp)
"""

import datetime as dt
import re
from typing import Final, NamedTuple

from broker.configuration.units import AmbiguousUnitError, parse_milliseconds
from kraft_log.core.consuming.time_spans import milliseconds_of

_SECONDS_MAX: Final = 100_000_000_000  # a larger number is milliseconds: as seconds it would be the year 5138
_YEAR_S: Final = 365 * 86_400
_COMPACT_DATE: Final = re.compile(r"((?:19|20)\d\d)(\d\d)(\d\d)(?:(\d\d)(?:(\d\d)(?:(\d\d)(?:\d{3})*)?)?)?")


class Point(NamedTuple):
    """A position that can be looked up in every partition.

    `kind` says what `value` means. For "start" and "end" it is the distance from that end of the partition, for
    "offset" an absolute offset, and for "timestamp" a time in milliseconds since 1970.
    """

    kind: str
    value: int = 0


class Span(NamedTuple):
    """The range of records from `start` up to, but not including, `until`. If `until` is None, the range has no end."""

    start: Point
    until: Point | None = None


START: Final = Point("start")
END: Final = Point("end")


def parse_span(text: str, *, now_ms: int) -> Span:
    """Parse the value of `-o`. Raise ValueError, with a message that lists the valid forms, if it is invalid."""
    span = _parse_times(text[1:], now_ms) if text.startswith("@") else _parse_offsets(text)
    if span.until is not None and span.until.kind == span.start.kind and span.until.value < span.start.value:
        raise ValueError("it ends before it begins")
    return span


def _parse_offsets(text: str) -> Span:
    first, colon, last = text.partition(":")
    if not colon:
        return Span(_parse_point(first))
    return Span(_parse_point(first) if first else START, _parse_point(last) if last else None)


def _parse_point(text: str) -> Point:
    if text in ("start", "beginning", "earliest"):
        return START
    if text in ("end", "latest"):
        return END
    if re.fullmatch(r"[+-]?\d{1,19}", text):
        number = int(text)
        if text[0] == "+":
            return Point("start", number)
        if text[0] == "-":
            return Point("end", number)
        return Point("offset", number)
    raise ValueError(f"{text!r} is not an offset: start, end, 47, +2, -3, a range such as 10:20, or @ and a time")


def _parse_times(text: str, now_ms: int) -> Span:
    """Parse a time or a range. Times can have colons too, so try each colon as the separator."""
    for position in [len(text), *(match.start() for match in re.finditer(":", text))]:
        first = text[:position]
        last = text[position + 1 :]
        start = _parse_time(first, now_ms)
        until = _parse_time(last.removeprefix("@"), now_ms) if last else None
        if start is not None and (until is not None or not last):
            return Span(start, until)
    raise ValueError(f"@{text} is not a time: @1735689600000, @2025-01-01T00:00:00Z, @-1h, or a range such as @-1h:end")


def parse_moment_ms(text: str, now_ms: int) -> int | None:
    """Parse a time in any form that `-o` accepts after `@`.

    Return milliseconds since 1970, or None if it is no time. Raise ValueError for the unit `M` or a compact date.
    """
    point = _parse_time(text, now_ms)
    return point.value if point is not None and point.kind == "timestamp" else None


def as_unix_time_ms(number: int, *, now_s: float) -> int | None:
    """Return the time in milliseconds that a number may stand for, or None if it is no plausible Unix time.

    It is plausible if, in seconds or in milli-, micro- or nanoseconds, it is within the last 20 years or the next year.
    """
    for per_second in (1, 10**3, 10**6, 10**9):
        if now_s - 20 * _YEAR_S <= number / per_second <= now_s + _YEAR_S:
            return number * 1000 // per_second
    return None


def is_far_ahead(time_ms: int, *, now_ms: int) -> bool:
    """Return whether a time is more than a year ahead, which no plausible Unix time is."""
    return time_ms > now_ms + 1000 * _YEAR_S


def _parse_digits(text: str, now_ms: int) -> Point | None:
    """Parse a Unix time. Raise ValueError for a compact date, which as a number would be quite another time."""
    if len(text) <= 19 and (time_ms := as_unix_time_ms(int(text), now_s=now_ms / 1000)) is not None:
        return Point("timestamp", time_ms)
    if (date := _as_date(text)) is not None:
        raise ValueError(f"a date needs dashes, as in @{date.isoformat().removesuffix('T00:00:00')}")
    if len(text) > 18:
        return None
    number = int(text)
    return Point("timestamp", number if number >= _SECONDS_MAX else number * 1000)


def _as_date(digits: str) -> dt.datetime | None:
    """Return the local time that digits such as 20250131 or 20250131080000 spell, or None if they spell none."""
    if (match := _COMPACT_DATE.fullmatch(digits)) is None:
        return None
    try:
        return dt.datetime.fromisoformat("{}-{}-{}T{}:{}:{}".format(*match.groups("00")))
    except ValueError:
        return None


def _parse_time(text: str, now_ms: int) -> Point | None:
    if text in ("start", "end"):
        return Point(text)
    if text.isdecimal():
        return _parse_digits(text, now_ms)
    try:
        if text.startswith("-") and text[-1].isalpha():
            return Point("timestamp", now_ms - parse_milliseconds(text[1:]))
        moment = dt.datetime.fromisoformat(text)
    except AmbiguousUnitError as error:
        raise ValueError(f"expected {error}") from None
    except ValueError:
        return None
    return Point("timestamp", milliseconds_of(moment))
