"""Units in the values of settings, `7d` and `1GB`, and in rates, `10MiB/s`.

Units of size are powers of 1000, those with an `i` powers of 1024. A fraction needs a unit, since `1.000` is a thousand
in many countries. The functions raise a ValueError whose text completes "expected ...".
"""

import re
from typing import Final

_NUMBER: Final = r"(?P<number>\d{1,12}(?:\.\d{1,6}(?=\s*[ac-z]))?)\s*"
_SIZE: Final = re.compile(_NUMBER + r"(?P<unit>[kmgt]i?)?b?(?P<rate>/s)?", re.IGNORECASE)
_POWERS: Final = {"k": 1, "m": 2, "g": 3, "t": 4}
_DURATION: Final = re.compile(_NUMBER + r"(?P<unit>ms|s|m|h|d|w)", re.IGNORECASE)
_UNIT_MS: Final = {"ms": 1, "s": 1_000, "m": 60_000, "h": 3_600_000, "d": 86_400_000, "w": 604_800_000}
_PLAIN: Final = re.compile(r"[+-]?\d*")
_DOUBLE: Final = re.compile(r"[\d.]+([eE][+-]?\d+)?")
"""Kafka writes the cleaner's rate in this form."""
_SIZE_KEYS: Final = (".bytes", ".buffer.size", ".receive.size")
_RATE_KEYS: Final = (".bytes.per.second", ".throttled.rate")


class AmbiguousUnitError(ValueError):
    """A duration has the unit `M`, which many read as months. `minutes_ms` is its value if `M` means minutes."""

    def __init__(self, minutes_ms: int) -> None:
        super().__init__(
            "m for minutes or d for days, such as 180d for six months, because M could mean minutes or months"
        )
        self.minutes_ms = minutes_ms


def without_unit(key: str, value: str) -> str:
    """Return the value with its unit converted: to milliseconds for a key `*.ms`, and to bytes for a size or a rate.

    The values of other keys are returned unchanged.
    """
    if _PLAIN.fullmatch(value):
        return value
    if key.endswith(".ms"):
        return str(parse_milliseconds(value))
    if key.endswith(_SIZE_KEYS):
        return str(_size(value))
    if key.endswith(_RATE_KEYS) and not _DOUBLE.fullmatch(value):
        return str(parse_bytes_per_s(value))
    return value


def parse_bytes_per_s(text: str) -> int:
    """Parse a rate such as `50MB` or `10MiB/s`, and return it in bytes a second."""
    match = _SIZE.fullmatch(text.strip())
    if match is None or (number := _bytes(match)) < 1:
        raise ValueError("a rate in bytes a second, such as 50MB, 10MiB/s or 500k")
    return number


def parse_milliseconds(text: str) -> int:
    """Add up the parts of a duration such as `1h30m`. Their units must fall, because `1m1h` is probably a mistake."""
    parts = list(_DURATION.finditer(text))
    units_ms = [_UNIT_MS[part["unit"].lower()] for part in parts]
    if not parts or "".join(part[0] for part in parts) != text or units_ms != sorted(set(units_ms), reverse=True):
        raise ValueError("milliseconds, or a time such as 90s, 30m, 12h or 7d")
    total_ms = round(sum(float(part["number"]) * unit_ms for part, unit_ms in zip(parts, units_ms, strict=True)))
    if any(part["unit"] == "M" for part in parts):
        raise AmbiguousUnitError(total_ms)
    return total_ms


def _size(text: str) -> int:
    match = _SIZE.fullmatch(text)
    if match is None or match["rate"]:
        raise ValueError("bytes, or a size such as 500MB, 1GB or 64MiB")
    return _bytes(match)


def _bytes(match: re.Match[str]) -> int:
    unit = (match["unit"] or "").lower()
    base = 1024 if unit.endswith("i") else 1000
    return int(float(match["number"]) * base ** _POWERS.get(unit[:1], 0))
