"""Decode JSON that clients send.

Turns every error of a decoder (depth, digits, broken UTF-8, wrong types) into a 400 that names the field. Also refuses
numbers with more than 1,000 digits, which most readers cannot parse, and repeated fields, of which a decoder silently
keeps the last. Ignores a byte-order mark at the start (RFC 8259, 8.1).

Invariant: accepted JSON is valid UTF-8. `msgspec.Raw` checks only the syntax, and its text is later returned inside
other JSON documents.
"""

import re
from collections.abc import Collection
from typing import Final, Generic, Protocol, TypeVar

import msgspec

from api.http.protocol.errors import NEEDS_REGISTRY, bad_request
from api.http.protocol.repeated_fields import encodes_as_given, repeated_field

T = TypeVar("T")
T_co = TypeVar("T_co", covariant=True)

DIGITS_MAX: Final = 1000
SAID_BACK_MAX: Final = 200
"""The longest quote, in characters, of a refused name or value."""
BYTE_ORDER_MARK: Final = b"\xef\xbb\xbf"
_SAMPLED: Final = 50
_DIGITS_AS_ZEROS: Final = bytes.maketrans(b"123456789", b"0" * 9)
_SAMPLED_DIGITS: Final = b"0" * (DIGITS_MAX // _SAMPLED)
_MANY_DIGITS: Final = re.compile(rb"[0-9]{%d}" % (DIGITS_MAX + 1))
_SCHEMA_TYPES: Final = frozenset({"AVRO", "JSONSCHEMA", "PROTOBUF"})
_SCHEMA_FIELDS: Final = frozenset({"subject", "subject_name_strategy", "schema_id", "schema_version", "schema"})
"""What Confluent's API has for a key or value that is encoded by its schema."""
_STRING: Final = re.compile(rb'"[^"\\]*(?:\\.[^"\\]*)*"', re.DOTALL)
_AT: Final = re.compile(r" - at (?P<key>`key` in )?`(?P<path>[^`]*)`$")
_EXPECTED: Final = re.compile(r"^Expected `(?P<wanted>[^`]*)`, got `(?P<found>[^`]*)`$")
_MISSING: Final = re.compile(r"^Object missing required field `(?P<field>[^`]*)`$")
_CHOICE: Final = re.compile(r"^Invalid (?:enum )?value (?P<found>'.*')$", re.DOTALL)
_UNKNOWN: Final = re.compile(r"^Object contains unknown field `(?P<field>[^`]*)`$")


class Decoder(Protocol[T_co]):
    """The part of a msgspec decoder that is used here."""

    def decode(self, body: bytes, /) -> T_co: ...


def decode(decoder: Decoder[T], body: bytes, *, stored: Collection[str] = ()) -> T:
    """Decode the body, or raise the ApiError (400) that names the mistake and its place.

    `stored`: fields whose JSON text is stored unchanged; repeated names are allowed inside them.
    """
    value = decode_unchecked(decoder, body)
    check_no_repeats(value, body, stored=stored)
    return value


def decode_unchecked(decoder: Decoder[T], body: bytes) -> T:
    """The first half of `decode`; the caller must go on with `check_no_repeats`."""
    return _decode(decoder, body.removeprefix(BYTE_ORDER_MARK))


def check_no_repeats(value: object, body: bytes, *, stored: Collection[str], quotes_min: int | None = None) -> None:
    """Refuse a repeated field. `quotes_min`: how many quotes any body has that decodes to `value`, if that is known."""
    if quotes_min is not None and b"\\" not in body and body.count(b'"') == quotes_min:
        return
    body = body.removeprefix(BYTE_ORDER_MARK)
    if not encodes_as_given(value, body) and (repeated := repeated_field(body, stored)) is not None:
        raise bad_request(f"{_shorten(repeated)} is given twice: leave one out")


def _decode(decoder: Decoder[T], body: bytes) -> T:
    try:
        if not body.isascii():
            body.decode()
        value = decoder.decode(body)
        # More than 1,000 digits show in at least 20 samples in a row, and a sample is cheap enough for every body.
        sample = body[::_SAMPLED].translate(_DIGITS_AS_ZEROS)
        if _SAMPLED_DIGITS in sample and _MANY_DIGITS.search(_STRING.sub(b'""', body)):
            raise _too_many_digits()
    except msgspec.ValidationError as error:
        raise bad_request(explain(str(error))) from None
    except UnicodeDecodeError as error:
        raise bad_request(f"the body is not valid UTF-8 at byte {error.start}: send JSON in UTF-8") from None
    except RecursionError:
        raise bad_request("the body is nested too deeply: use fewer levels of objects and arrays") from None
    except (msgspec.DecodeError, ValueError) as error:
        raise bad_request(f"the body is not valid JSON: {_syntax(str(error))}") from None
    return value


def decode_lines(decoder: msgspec.json.Decoder[T], body: bytes) -> list[T]:
    """Decode many documents (NDJSON) that are stored unchanged, as `decode` does."""
    return _decode(_LinesDecoder(decoder), body.removeprefix(BYTE_ORDER_MARK))


class _LinesDecoder(Generic[T]):
    """Decodes many documents through the interface for one."""

    def __init__(self, decoder: msgspec.json.Decoder[T]) -> None:
        self.decode = decoder.decode_lines


def decode_msgpack(decoder: msgspec.msgpack.Decoder[T], body: bytes) -> T:
    try:
        return decoder.decode(body)
    except msgspec.ValidationError as error:
        raise bad_request(explain(str(error))) from None
    except RecursionError:
        raise bad_request("the body is nested too deeply: use fewer levels of maps and arrays") from None
    except (msgspec.DecodeError, ValueError) as error:  # UnicodeDecodeError is a ValueError
        raise bad_request(f"the body is not valid MessagePack: {error}") from None


def _too_many_digits() -> ValueError:
    return ValueError(f"a number has more than {DIGITS_MAX} digits; send it as a string")


def _syntax(message: str) -> str:
    if message == "Input data was truncated":
        return "it ends inside a value, or a string holds half of a surrogate pair"
    return message.removeprefix("JSON is malformed: ")


def explain(message: str) -> str:
    """Translate a message of msgspec about a wrong type into one that names the field and the fix."""
    where = _AT.search(message)
    path = where["path"].removeprefix("$").removeprefix(".") if where else ""
    said = message[: where.start()] if where else message
    subject = f"each name in {path}" if where and where["key"] else path or "the body"
    if expected := _EXPECTED.match(said):
        return f"{subject} must be {_type_words(expected['wanted'])}, not {_type_words(expected['found'])}"
    if field_error := _explain_field(path, said):
        return field_error
    if (choice := _CHOICE.match(said)) and path.endswith("type"):
        reason = f": with that {NEEDS_REGISTRY}" if choice["found"].strip("'") in _SCHEMA_TYPES else ""
        return f"{path} must be BINARY, JSON or STRING, not {choice['found'][:64]}{reason}"
    said = _shorten(said[0].lower() + said[1:])
    return f"{subject}: {said.replace('`', '')}"


def _explain_field(path: str, said: str) -> str | None:
    """Explain a missing or an unknown field; None if it is neither."""
    if missing := _MISSING.match(said):
        name = _join(path, missing["field"])
        if missing["field"] == "type":
            return f"{name} is missing: name BINARY, JSON or STRING. Without a type {NEEDS_REGISTRY}"
        return f"{name} is missing: it is required"
    if unknown := _UNKNOWN.match(said):
        name = _join(path, _shorten(unknown["field"]))
        if unknown["field"] in _SCHEMA_FIELDS:
            return f"{name} cannot be used here: with it {NEEDS_REGISTRY}"
        return f"{name} is not a field of this request: check its spelling or leave it out"
    return None


def _shorten(text: str) -> str:
    """Limit the length of a quote from the request."""
    return text if len(text) <= SAID_BACK_MAX else f"{text[:SAID_BACK_MAX]}..."


def _join(path: str, field: str) -> str:
    return f"{path}.{field}" if path else field


_WORDS: Final = {
    "str": "a string",
    "int": "an integer",
    "float": "a number with a fraction",
    "bool": "true or false",
    "null": "null",
    "object": "an object",
    "array": "an array",
    "bytes": "a base64 string",
}


def _type_words(types: str) -> str:
    return " or ".join(_WORDS.get(name, name) for name in types.split(" | "))
