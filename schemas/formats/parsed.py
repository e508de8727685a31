"""What a parsed schema of any format can do, and the reading of schemas that are JSON."""

import json
from abc import ABC, abstractmethod
from collections.abc import Callable
from decimal import Decimal
from typing import Any, NoReturn, Self

from schemas.errors import MismatchError, invalid_schema, shorten
from schemas.model import DEPTH_MAX


class ParsedSchema(ABC):
    """Its constructor raises RegistryError(INVALID_SCHEMA). Methods for payloads raise MismatchError.

    `is_v2` selects the JSON of Confluent's REST proxy v2, where it differs from ours.
    """

    canonical: bytes
    """The schema without what it refers to, in one spelling. It must never change: stored fingerprints have it."""
    text: str
    descriptor = b""

    def check_new(self) -> None:  # noqa: B027 - most formats have no such faults
        """Refuse faults that do not prevent reading. An import keeps schemas that have them."""

    @abstractmethod
    def normal_form(self) -> bytes:
        """Return what is equal also for the spellings that clients' libraries print. It is never stored."""

    @abstractmethod
    def problems_reading(self, writer: Self) -> list[str]:
        """Why a reader with this schema could fail on records of the writer's; each with its place."""

    @abstractmethod
    def encode(self, document: bytes, *, is_v2: bool) -> bytes:
        """Turn JSON into a payload."""

    @abstractmethod
    def decode(self, payload: bytes, *, is_v2: bool) -> bytes:
        """Turn a payload into JSON on one line."""

    @abstractmethod
    def validate(self, payload: bytes) -> None: ...


def parse_json(text: str, name: str) -> Any:
    """Parse the text of a schema; `name` is that of the reference, if it is one."""
    where = f"in the reference {shorten(name)!r}: " if name else ""
    try:
        document = json.loads(text, parse_constant=_refuse_constant)
    except RecursionError:
        raise invalid_schema(f"{where}it is nested more than {DEPTH_MAX} levels deep") from None
    except ValueError as error:
        raise invalid_schema(f"{where}it is not JSON: {shorten(str(error))}") from None
    level, depth = [document], 0
    while level := [one for one in level if isinstance(one, dict | list)]:
        if (depth := depth + 1) > DEPTH_MAX:
            raise invalid_schema(f"{where}it is nested more than {DEPTH_MAX} levels deep")
        level = [inner for one in level for inner in (one.values() if isinstance(one, dict) else one)]
    return document


class WrittenNumber(float):
    """A number with a point or an exponent. Its text may have more digits than the float, and `str` returns them."""

    __slots__ = ("_text",)

    def __init__(self, text: str) -> None:
        self._text = text

    def __str__(self) -> str:
        return self._text

    def is_integer(self) -> bool:
        """Protobuf asks this before it takes the float for a whole number, so a rounded one must say no."""
        return super().is_integer() and Decimal(self._text) == Decimal(self)


def parse_value(document: bytes, parse_float: Callable[[str], float] = float) -> Any:
    """Parse the JSON of a key or value."""
    try:
        return json.loads(document.decode(), parse_float=parse_float, parse_constant=_refuse_constant)
    except ValueError as error:
        raise MismatchError(f"it is not JSON: {shorten(str(error))}") from None


def canonical_json(document: Any) -> bytes:
    return json.dumps(document, sort_keys=True, separators=(",", ":")).encode()


def with_whole_numbers(document: Any) -> Any:
    """Return the document with `1` for `1.0`, as JavaScript and Go print it."""
    if isinstance(document, dict):
        return {key: with_whole_numbers(value) for key, value in document.items()}
    if isinstance(document, list):
        return [with_whole_numbers(item) for item in document]
    return int(document) if isinstance(document, float) and document.is_integer() else document


def compact_json(value: Any) -> bytes:
    return json.dumps(value, ensure_ascii=False, allow_nan=False, separators=(",", ":")).encode()


def quote(value: Any) -> str:
    """A value for a message."""
    return shorten(str(value) if isinstance(value, WrittenNumber) else json.dumps(value, ensure_ascii=False), 60)


def _refuse_constant(name: str) -> NoReturn:
    raise ValueError(f"{name} is not a number of JSON")
