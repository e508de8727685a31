"""Rewrites a JSON key as the JSON library of a REST proxy does, because a key's bytes choose its partition (pure).

All these libraries drop white space and needless escapes, and keep the order of an object's fields. They differ in the
escapes that remain, and in numbers with a fraction or an exponent.
"""

import math
import re
from dataclasses import dataclass
from decimal import Decimal
from typing import Final

import msgspec

_TOKEN: Final = re.compile(r'(?P<string>"[^"\\]*(?:\\.[^"\\]*)*")|(?P<number>-?[0-9][0-9.eE+-]*)|[ \t\r\n]+')
_SPECIAL: Final = re.compile(r'["\\\x00-\x1f]')
_SPECIAL_OR_BEYOND_16_BITS: Final = re.compile(r'["\\\x00-\x1f\U00010000-\U0010ffff]')
_SHORT_ESCAPES: Final = {'"': r"\"", "\\": r"\\", "\b": r"\b", "\f": r"\f", "\n": r"\n", "\r": r"\r", "\t": r"\t"}
_INTEGERS_OF_64_BITS: Final = range(-(2**63), 2**64)
_decode_string: Final = msgspec.json.Decoder(str).decode


@dataclass(frozen=True, slots=True, kw_only=True)
class JsonStyle:
    """The way in which one library writes JSON."""

    escaped: re.Pattern[str]
    """Matches each character that a string has as an escape."""
    escape_format: str
    has_big_integers: bool
    """Whether an integer beyond 64 bits stays exact. Otherwise it becomes a float."""
    plain_exponents: range
    """The powers of ten at which a float is written without an exponent."""
    exponent_format: str
    empty_fraction: str = ""
    """What stands between a single digit and its exponent."""

    def rewrite(self, key: bytes) -> bytes:
        """Return the key, which must be valid JSON, as this library writes it."""
        return _TOKEN.sub(self._rewrite_token, key.decode()).encode()

    def _rewrite_token(self, token: re.Match[str]) -> str:
        if token["string"]:
            return '"' + self.escaped.sub(self._escape, _decode_string(token["string"])) + '"'
        return self._rewrite_number(token["number"]) if token["number"] else ""

    def _escape(self, found: re.Match[str]) -> str:
        character = found[0]
        if character in _SHORT_ESCAPES:
            return _SHORT_ESCAPES[character]
        units = character.encode("utf-16-be").hex(" ", 2).split()
        return "".join(self.escape_format.format(int(unit, 16)) for unit in units)

    def _rewrite_number(self, text: str) -> str:
        is_integer = text.removeprefix("-").isdigit()
        if is_integer and (self.has_big_integers or int(text) in _INTEGERS_OF_64_BITS):
            return str(int(text))
        number = float(text)
        if math.isinf(number):
            return text  # JSON has no infinity
        shortest = Decimal(repr(number)).normalize()
        exponent = shortest.adjusted()
        if exponent in self.plain_exponents:
            return _with_fraction(shortest, ".0")
        return _with_fraction(shortest.scaleb(-exponent), self.empty_fraction) + self.exponent_format.format(exponent)


def _with_fraction(number: Decimal, empty_fraction: str) -> str:
    text = f"{number:f}"
    return text if "." in text else text + empty_fraction


JACKSON: Final = JsonStyle(
    escaped=_SPECIAL_OR_BEYOND_16_BITS,
    escape_format=r"\u{:04X}",
    has_big_integers=True,
    plain_exponents=range(-3, 7),
    exponent_format="E{}",
    empty_fraction=".0",
)
ORJSON: Final = JsonStyle(
    escaped=_SPECIAL,
    escape_format=r"\u{:04x}",
    has_big_integers=False,
    plain_exponents=range(-5, 16),
    exponent_format="e{:+}",
)
RAPIDJSON: Final = JsonStyle(
    escaped=_SPECIAL,
    escape_format=r"\u{:04X}",
    has_big_integers=False,
    plain_exponents=range(-6, 21),
    exponent_format="e{}",
)
