"""The interface that parsed schemas of all three formats share, and functions that read and write JSON for them."""

import json
from abc import ABC, abstractmethod
from collections import Counter
from typing import Any, Final, NoReturn, Self

import msgspec

from schemas.errors import MismatchError, invalid_schema, shorten
from schemas.model import DEPTH_MAX
from schemas.value_types import SchemaTypes


class ParsedSchema(ABC):
    """A parsed schema, which can be compared with other schemas, and can convert and validate payloads.

    The constructor raises RegistryError(INVALID_SCHEMA) for an invalid schema. `encode`, `decode` and `validate` raise
    MismatchError for data that does not fit the schema. `is_v2` selects the JSON form of Confluent's REST proxy v2,
    where that differs from Kraft's own JSON form.
    """

    canonical: bytes
    """The schema in one standard spelling, without the schemas that it refers to.

    The way in which it is computed must never change, because stored fingerprints are made from it.
    """
    text: str
    """The text of the schema, as the registry stores and serves it."""
    descriptor = b""

    def check_new(self) -> None:  # noqa: B027 - most formats have no such faults
        """Raise RegistryError if the schema can be parsed, but has a fault that a new version must not have.

        An import skips this check, and so keeps such schemas.
        """

    @abstractmethod
    def normal_form(self) -> bytes:
        """Return a form of the schema that stays the same when a client's library parses and prints the schema.

        Look-ups compare these forms. Unlike `canonical`, the normal form is never stored, so a release may change it.
        """

    @abstractmethod
    def problems_reading(self, writer: Self) -> list[str]:
        """Return the reasons why a reader with this schema could fail on records that were written with `writer`.

        It also fails if it would certainly get other values than were written. Each reason names its path in the
        schema. An empty list means that the schemas are compatible.
        """

    @abstractmethod
    def value_types(self) -> SchemaTypes:
        """Return the types of the schema's values, with all names and references resolved."""

    @abstractmethod
    def encode(self, document: bytes, *, is_v2: bool) -> bytes:
        """Turn JSON into a payload."""

    @abstractmethod
    def decode(self, payload: bytes, *, is_v2: bool) -> bytes:
        """Turn a payload into JSON on one line."""

    def decode_together(self, payloads: list[bytes], *, is_v2: bool) -> list[bytes] | None:  # noqa: ARG002 - a default
        """Return what `decode` gives for each payload, but faster.

        If this returns None or raises any exception, the caller must use `decode` for each of them.
        """
        return None

    @abstractmethod
    def validate(self, payload: bytes) -> None: ...

    def check_whole(self, payload: bytes) -> None:  # noqa: B027 - only Protobuf skips what it does not know
        """Raise MismatchError if `decode` leaves out a part of the payload."""


def changed_values(difference: str) -> str:
    """Return the problem for a difference with which a reader gets wrong values, and no error."""
    return (
        f"{difference}, which changes the values: add a new field instead, "
        "or set the level NONE if a connector such as Debezium registers the schema by itself"
    )


def parse_json(text: str, name: str) -> Any:
    """Parse the JSON text of a schema. Raise INVALID_SCHEMA if the text is not JSON or is nested too deeply.

    `name` is the name of the reference that has this text, for the error message. It is empty for the main schema.
    """
    where = f"in the reference {shorten(name)!r}: " if name else ""
    try:
        document = json.loads(text, parse_constant=_refuse_constant)
    except RecursionError:
        raise invalid_schema(f"{where}it is nested more than {DEPTH_MAX} levels deep") from None
    except ValueError as error:
        raise invalid_schema(f"{where}it is not JSON: {shorten(str(error))}") from None
    level = [document]
    depth = 0
    while containers := [value for value in level if isinstance(value, dict | list)]:
        if (depth := depth + 1) > DEPTH_MAX:
            raise invalid_schema(f"{where}it is nested more than {DEPTH_MAX} levels deep")
        level = []
        for container in containers:
            level.extend(container.values() if isinstance(container, dict) else container)
    return document


class WrittenNumber(float):
    """A JSON number with a decimal point or an exponent, as a float that remembers its original text.

    `str` returns that text, which may have more digits than the float can hold.
    """

    __slots__ = ("_text",)

    def __init__(self, text: str) -> None:
        self._text = text

    def __str__(self) -> str:
        return self._text


def _unique_members(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    members = dict(pairs)
    if len(members) < len(pairs):
        [(name, _)] = Counter(name for name, _ in pairs).most_common(1)
        raise MismatchError(f"an object has the name {quote(name)} twice")
    return members


def _refuse_constant(name: str) -> NoReturn:
    raise ValueError(f"{name} is not a number of JSON")


_COMPACT: Final = json.JSONEncoder(ensure_ascii=False, allow_nan=False, separators=(",", ":"), check_circular=False)
_PLAIN: Final = json.JSONDecoder(parse_constant=_refuse_constant)
_EXACT: Final = json.JSONDecoder(
    parse_constant=_refuse_constant, parse_float=WrittenNumber, object_pairs_hook=_unique_members
)
_decode_compact: Final = msgspec.json.Decoder(float_hook=WrittenNumber).decode
_encode_compact: Final = msgspec.json.Encoder(enc_hook=lambda number: msgspec.Raw(str(number))).encode


def parse_value(document: bytes, *, is_exact: bool = False) -> Any:
    """Parse the JSON of a record's key or value. Raise MismatchError if it is not JSON.

    `is_exact` is for JSON that is converted, and so must lose nothing here. Each fraction is then a `WrittenNumber`,
    and an object that has a name twice is refused.
    """
    if is_exact:
        try:
            # This parser is faster, but drops a name that comes twice. It has lost nothing if the same text results.
            if _encode_compact(value := _decode_compact(document)) == document:
                return value
        except (ValueError, RecursionError):
            pass  # the other parser decides, and explains
    try:
        return (_EXACT if is_exact else _PLAIN).decode(document.decode())
    except ValueError as error:
        raise MismatchError(f"it is not JSON: {shorten(str(error))}") from None


def canonical_json(document: Any) -> bytes:
    return json.dumps(document, sort_keys=True, separators=(",", ":")).encode()


def with_whole_numbers(document: Any) -> Any:
    """Return the document with each whole float as an integer (`1` for `1.0`), as JavaScript and Go print it."""
    if isinstance(document, dict):
        return {key: with_whole_numbers(value) for key, value in document.items()}
    if isinstance(document, list):
        return [with_whole_numbers(item) for item in document]
    return int(document) if isinstance(document, float) and document.is_integer() else document


def compact_json(value: Any) -> bytes:
    return _COMPACT.encode(value).encode()


def quote(value: Any) -> str:
    """Return a value as shortened JSON text, for use in an error message."""
    return shorten(str(value) if isinstance(value, WrittenNumber) else json.dumps(value, ensure_ascii=False), 60)
