"""Convert Avro's dates, times and decimals to text and back, without rounding.

Values of other logical types are not converted, and appear as the type in which they are stored.
"""

import datetime as dt
import re
from decimal import Decimal
from typing import Any, Final

from schemas.errors import MismatchError
from schemas.formats.avro_types import AvroType
from schemas.formats.json_numbers import NUMBER_TEXT
from schemas.formats.parsed import WrittenNumber, quote

DIGITS_MAX: Final = 1000
_EPOCH: Final = dt.datetime(1970, 1, 1)  # noqa: DTZ001 - local timestamps have no zone, and the others get a Z
_DIGITS: Final = {"millis": 3, "micros": 6, "nanos": 9}
_TIMES: Final = {
    ("int", "date"): ("date", 0),
    ("int", "time-millis"): ("time", 3),
    ("long", "time-micros"): ("time", 6),
    **{
        ("long", f"{form}-{unit}"): (form, digits)
        for form in ("timestamp", "local-timestamp")
        for unit, digits in _DIGITS.items()
    },
}
"""For each pair of Avro type and logical type: the form of the text, and the number of digits after the seconds."""
_UNITS: Final = {0: "days", 3: "milliseconds", 6: "microseconds", 9: "nanoseconds"}
"""The unit of a stored date or time, by its number of digits after the seconds."""
_DEBEZIUM_DIGITS: Final = {
    "io.debezium.time.Date": 0,
    **{
        f"io.debezium.time.{prefix}{form}": digits
        for form in ("Time", "Timestamp")
        for prefix, digits in (("", 3), ("Micro", 6), ("Nano", 9))
    },
}
"""Debezium gives its times no logical type, but one of these names in the attribute `connect.name`."""
_EXAMPLES: Final = {
    "date": "2026-01-31",
    "time": "12:30:00",
    "timestamp": "2026-01-31T12:30:00Z",
    "local-timestamp": "2026-01-31T12:30:00",
}
_FRACTION: Final = re.compile(r"(?<=:\d\d:\d\d)[.,](\d+)", re.ASCII)
_OTHER_FRACTION: Final = re.compile(r"[.,]\d*[1-9]")
"""Matches a fraction in another place, which `datetime` would truncate."""


def to_logical(kind: AvroType, value: Any) -> str | None:
    """Return a stored date, time or decimal as text.

    Return None for other logical types, and for a value that has no text, such as a time after the year 9999.
    """
    if (scale := _scale_of(kind)) is not None:
        is_short = len(value) <= DIGITS_MAX
        return f"{Decimal(f'{int.from_bytes(value, signed=True)}e-{scale}'):f}" if is_short else None
    form, digits = _time_form(kind)
    return _time_text(form, digits, value) if form else None


def _time_text(form: str, digits: int, value: int) -> str | None:
    seconds, fraction = divmod(value, 10**digits)
    try:
        moment = _EPOCH + (dt.timedelta(days=value) if form == "date" else dt.timedelta(seconds=seconds))
    except OverflowError:
        return None
    if form == "date":
        return moment.date().isoformat()
    if form == "time":
        return f"{moment.time().isoformat()}.{fraction:0{digits}}" if moment.date() == _EPOCH.date() else None
    return f"{moment.isoformat()}.{fraction:0{digits}}{'Z' if form == 'timestamp' else ''}"


def from_logical(kind: AvroType, value: Any) -> int | bytes | None:
    """Convert a date, time or decimal from its JSON form to the value that Avro stores.

    Return None if there is nothing to convert, as for a time that is given as its stored number. Raise MismatchError if
    the value is malformed or has too many digits.
    """
    if (scale := _scale_of(kind)) is not None and type(value) in (str, int, WrittenNumber):
        return _unscaled(kind, str(value), scale)
    form, digits = _time_form(kind)
    if not form or not isinstance(value, str):
        return None
    # The fraction of a second is parsed separately, because `datetime` holds only microseconds.
    found = _FRACTION.search(value)
    fraction = found[1].rstrip("0") if found else ""
    try:
        seconds = _seconds(form, _FRACTION.sub("", value, count=1))
    except (ValueError, OverflowError):
        raise MismatchError(f"must be a number or like {_EXAMPLES[form]}, not {quote(value)}") from None
    if len(fraction) > digits:
        raise MismatchError(f"has more than {digits} digits of a second: {quote(value)}")
    return seconds // 86_400 if form == "date" else seconds * 10**digits + int(fraction.ljust(digits, "0"))


def _seconds(form: str, text: str) -> int:
    """Return the seconds from the epoch, or for a time of day from midnight, to an ISO 8601 text without a fraction.

    Raise ValueError if the text is malformed. A timestamp must have a time zone, and the other forms must not.
    """
    if form == "date":
        moment = dt.datetime.combine(dt.date.fromisoformat(text), dt.time())
    elif form == "time":
        moment = dt.datetime.combine(_EPOCH, dt.time.fromisoformat(text))
    else:
        moment = dt.datetime.fromisoformat(text)
    offset = moment.utcoffset()
    if (offset is not None) != (form == "timestamp") or _OTHER_FRACTION.search(text):
        raise ValueError(text)
    return (moment.replace(tzinfo=None) - _EPOCH - (offset or dt.timedelta())) // dt.timedelta(seconds=1)


def _unscaled(kind: AvroType, text: str, scale: int) -> bytes:
    """Return the bytes that Avro stores for a decimal: the number times 10^scale, in two's complement."""
    precision = kind.attributes["precision"]
    number = Decimal(text if NUMBER_TEXT.fullmatch(text) else "NaN")
    unscaled = 0
    rest = 1
    if number.is_finite() and abs(number.adjusted()) <= 2 * DIGITS_MAX:
        numerator, denominator = number.as_integer_ratio()
        unscaled, rest = divmod(numerator * 10**scale, denominator)
    if rest or abs(unscaled) >= 10**precision:
        raise MismatchError(
            f"must be a number with {precision} digits at most, {scale} after the point, not {quote(text)}"
        )
    length = (unscaled if unscaled >= 0 else ~unscaled).bit_length() // 8 + 1
    return unscaled.to_bytes(max(length, kind.attributes["size"] if kind.kind == "fixed" else 0), signed=True)


def is_time(kind: AvroType) -> bool:
    return "logicalType" in kind.attributes and bool(_time_form(kind)[0])


def is_decimal(kind: AvroType) -> bool:
    return "logicalType" in kind.attributes and _scale_of(kind) is not None


def unit_of(kind: AvroType) -> str | None:
    """Return in words what the stored number of a date, time or decimal counts. Return None for any other type."""
    if is_decimal(kind):
        return f"the scale {_scale_of(kind)}"
    digits = _time_form(kind)[1] if is_time(kind) else _DEBEZIUM_DIGITS.get(str(kind.attributes.get("connect.name")))
    return None if digits is None else _UNITS[digits]


def _time_form(kind: AvroType) -> tuple[str, int]:
    return _TIMES.get((kind.kind, str(kind.attributes["logicalType"])), ("", 0))


def _scale_of(kind: AvroType) -> int | None:
    """Return the scale if the type is a valid decimal, and otherwise None, as Avro ignores an invalid logical type."""
    if kind.attributes["logicalType"] != "decimal" or kind.kind not in ("bytes", "fixed"):
        return None
    scale = kind.attributes.get("scale", 0)
    precision = kind.attributes.get("precision")
    is_valid = type(scale) is int and type(precision) is int and 0 <= scale <= precision and 0 < precision <= DIGITS_MAX
    return scale if is_valid else None
