"""Decodes and checks the JSON and MessagePack bodies that clients send.

Every error of a decoder becomes a 400 that names the field, whether the cause is the depth, the number of digits,
broken UTF-8 or a wrong type. A number with more than 1,000 digits is refused, because most readers can't parse it. A
repeated field is refused, because a decoder would silently keep only the last value. A byte-order mark at the start is
ignored (RFC 8259, 8.1).

Lists that are too long are refused before they are decoded (`list_limits`). Between the passes over a large body, the
event loop serves other requests.

Invariant: accepted JSON is valid UTF-8. This needs its own check, because `msgspec.Raw` checks only the syntax, and the
raw text is later returned inside other JSON documents.
"""

import re
from collections.abc import Collection, Iterator
from contextlib import suppress
from typing import Any, Final, Protocol, TypeVar

import msgspec

from api.http.protocol import list_limits
from api.http.protocol.errors import BAD_REQUEST, ApiError, SchemaDataError, bad_request
from api.http.protocol.json_outline import without_strings
from api.http.protocol.repeated_fields import encodes_as_given, repeated_field
from api.http.protocol.valid_fields import valid_fields
from broker.steps import Pace

T = TypeVar("T")
T_co = TypeVar("T_co", covariant=True)

DIGITS_MAX: Final = 1000
SAID_BACK_MAX: Final = 200
"""How many characters of a refused name or value an error message repeats."""
BYTE_ORDER_MARK: Final = b"\xef\xbb\xbf"
LINES_BYTES: Final = 256 * 1024
"""The size of the pieces in which NDJSON is decoded.

Each document becomes a Python object and may be only one byte long, so a whole body could make millions at once.
"""
_SAMPLED: Final = 50
_DIGITS_AS_ZEROS: Final = bytes.maketrans(b"123456789", b"0" * 9)
_SAMPLED_DIGITS: Final = b"0" * (DIGITS_MAX // _SAMPLED)
_MANY_DIGITS: Final = b"0" * (DIGITS_MAX + 1)
_SCHEMA_DATA: Final = re.compile(
    r"(Object missing required field `type`|Invalid value '(AVRO|JSONSCHEMA|PROTOBUF)'|Expected `str`, got `null`"
    r"|Object contains unknown field `[^`]*`) - at `[^`]*\.(key|value)(\.type)?`"
)
"""Matches the messages with which the fast decoder of records fails on a key or value that needs a schema.

Any unknown field counts, because only the decoder for schemas knows all the valid fields that the error must list.
"""
_raw: Final = msgspec.json.Decoder(msgspec.Raw)
_TRAILING: Final = re.compile(r"trailing characters \(byte (?P<byte>\d+)\)")
_AT: Final = re.compile(r" - at (?P<key>`key` in )?`(?P<path>[^`]{0,300})`$")
"""The length is limited, because the name of an unknown field can imitate a path. Real paths are much shorter."""
_EXPECTED: Final = re.compile(r"^Expected `(?P<wanted>[^`]*)`, got `(?P<found>[^`]*)`$")
_MISSING: Final = re.compile(r"^Object missing required field `(?P<field>[^`]*)`$")
_CHOICE: Final = re.compile(r"^Invalid (?:enum )?value (?P<found>'.*')$", re.DOTALL)
_UNKNOWN: Final = re.compile(r"^Object contains unknown field `(?P<field>.*)`$", re.DOTALL)


class Decoder(Protocol[T_co]):
    """The part of a msgspec decoder that this module uses."""

    @property
    def type(self) -> Any: ...

    def decode(self, body: bytes, /) -> T_co: ...


async def decode(decoder: Decoder[T], body: bytes) -> T:
    """Decode a JSON body that has no records. Raises ApiError (400) with the mistake and its location in the body."""
    body = body.removeprefix(BYTE_ORDER_MARK)
    pace = Pace()
    await list_limits.check_values(body, pace)
    value = await _decode(decoder, body, pace)
    await check_no_repeats(value, body, stored=())
    return value


async def decode_records(decoder: Decoder[T], body: bytes, *, stored: Collection[str] = ()) -> T:
    """Decode a JSON body that has records. Raises ApiError if the body is invalid or has too many records.

    `stored` names the fields whose JSON text is stored unchanged. Repeated names are allowed inside those fields.
    """
    if len(body) <= DIGITS_MAX:
        # Fast path: such a short body can't exceed any limit. If anything looks wrong with it, the full checks below
        # find the mistake and explain it.
        try:
            value = decoder.decode(body)
        except (msgspec.DecodeError, ValueError, RecursionError):
            pass
        else:
            if (body.isascii() or _is_utf8(body)) and encodes_as_given(value, body):
                return value
    value = await decode_unchecked(decoder, body)
    await check_no_repeats(value, body, stored=stored)
    return value


def _is_utf8(body: bytes) -> bool:
    return body.decode(errors="ignore").encode() == body


async def decode_unchecked(decoder: Decoder[T], body: bytes) -> T:
    """Decode a JSON body that has records, like `decode_records`, but do not check for repeated fields.

    The caller must call `check_no_repeats` afterwards.
    """
    body = body.removeprefix(BYTE_ORDER_MARK)
    await list_limits.check_json_records(body)
    return await _decode(decoder, body, Pace())


async def check_no_repeats(
    value: object, body: bytes, *, stored: Collection[str], quotes_min: int | None = None
) -> None:
    """Raise ApiError (400) if an object in `body` has a field twice, except inside the fields named in `stored`.

    `value` is the decoded body. `quotes_min` is the number of quote characters that `value` needs in JSON, if the
    caller has counted them. A body with exactly that many quotes can't repeat a field, so it needs no search.
    """
    pace = Pace()
    if quotes_min is None or b"\\" in body or body.count(b'"') != quotes_min:
        body = body.removeprefix(BYTE_ORDER_MARK)
        await pace.pause_if_due()
        if not encodes_as_given(value, body) and (repeated := await repeated_field(body, stored)) is not None:
            raise bad_request(f"{_shorten(repeated)} is given twice: leave one out")
    await pace.pause_if_due()


async def _decode(decoder: Decoder[T], body: bytes, pace: Pace) -> T:
    await _check_text(body, pace)
    try:
        value = decoder.decode(body)
    except (msgspec.DecodeError, ValueError, RecursionError) as error:
        raise _decoding_error(error, decoder.type) from None
    await _check_digits(body, pace)
    return value


async def _check_text(body: bytes, pace: Pace) -> None:
    """Raise ApiError (400) unless the body is valid UTF-8."""
    if not body.isascii():
        try:
            body.decode()
        except UnicodeDecodeError as error:
            raise bad_request(f"the body is not valid UTF-8 at byte {error.start}: send JSON in UTF-8") from None
        await pace.pause_if_due()


async def _check_digits(body: bytes, pace: Pace) -> None:
    """Raise ApiError (400) if a number in the body has more than `DIGITS_MAX` digits."""
    # Only every 50th byte is looked at first, which is cheap enough for every body. More than 1,000 digits in a row
    # show up as at least 20 sampled digits in a row, and only then is the whole body searched.
    if _SAMPLED_DIGITS in body[::_SAMPLED].translate(_DIGITS_AS_ZEROS):
        text = b""
        for piece in without_strings(body):
            await pace.pause_if_due()
            # The end of the previous piece is kept, because a number may span two pieces.
            text = text[-DIGITS_MAX:] + piece.translate(_DIGITS_AS_ZEROS)
            if _MANY_DIGITS in text:
                raise _decoding_error(_too_many_digits())
    await pace.pause_if_due()


def _decoding_error(error: Exception, body_type: Any = Any) -> ApiError:
    if isinstance(error, msgspec.ValidationError):
        kind = SchemaDataError if _SCHEMA_DATA.fullmatch(str(error)) else ApiError
        return kind(400, BAD_REQUEST, explain(str(error), body_type))
    if isinstance(error, RecursionError):
        return too_deep_error()
    return bad_request(f"the body is not valid JSON: {_syntax(str(error))}")


def too_deep_error() -> ApiError:
    return bad_request("the body is nested too deeply: use fewer levels of objects and arrays")


async def decode_lines(body: bytes, *, count_max: int) -> list[msgspec.Raw]:
    """Split an NDJSON body into its documents, and return the raw text of each.

    Raises ApiError (400) for invalid JSON, invalid UTF-8 or too many digits. Decoding stops soon after `count_max`
    documents, so the caller must refuse a result that is longer than that.
    """
    body = body.removeprefix(BYTE_ORDER_MARK)
    pace = Pace()
    await _check_text(body, pace)
    documents: list[msgspec.Raw] = []
    try:
        for some in _documents(body):
            documents += some
            if len(documents) > count_max:
                return documents
            await pace.pause_if_due()
    except (msgspec.DecodeError, ValueError, RecursionError) as error:
        raise _decoding_error(error) from None
    await _check_digits(body, pace)
    return documents


def _documents(body: bytes) -> Iterator[list[msgspec.Raw]]:
    """Yield the documents of an NDJSON body in lists, so that the caller can pause between the lists.

    The body is first split at line breaks, into pieces of many lines. If that fails, such as when a document spans
    several lines, the documents are taken one by one until the rest is small.
    """
    text = memoryview(body)
    start = 0
    with suppress(msgspec.DecodeError):
        while start + LINES_BYTES < len(body) and (end := body.rfind(b"\n", start, start + LINES_BYTES) + 1):
            yield _raw.decode_lines(text[start:end])
            start = end
    try:
        while start + LINES_BYTES < len(body) and (end := start + _first_document_bytes(text[start:])) < len(body):
            yield _raw.decode_lines(text[start:end])
            start = end
        yield _raw.decode_lines(text[start:])
    except msgspec.DecodeError:
        # Decoding the whole body raises the same error, but with its position in the body instead of in the piece.
        _raw.decode_lines(body)
        raise


def _first_document_bytes(text: memoryview) -> int:
    """Return the length of the first JSON document in `text`, including the white space around it.

    msgspec reveals this length only in its error about trailing characters, so it is parsed from that message.
    """
    try:
        _raw.decode(text)
    except msgspec.DecodeError as error:
        if (more := _TRAILING.search(str(error))) is not None:
            return int(more["byte"]) - 1
    return len(text)


def is_one_document(body: bytes) -> bool:
    """Return whether the body is exactly one valid JSON document."""
    try:
        _raw.decode(body)
    except (msgspec.DecodeError, RecursionError):
        return False
    return True


async def decode_msgpack(decoder: msgspec.msgpack.Decoder[T], body: bytes) -> T:
    """Decode a MessagePack body that has records. Raises ApiError if it is invalid or has too many records."""
    await list_limits.check_packed_records(body)
    pace = Pace()
    try:
        value = decoder.decode(body)
    except msgspec.ValidationError as error:
        raise bad_request(explain(str(error), decoder.type)) from None
    except RecursionError:
        raise bad_request("the body is nested too deeply: use fewer levels of maps and arrays") from None
    except (msgspec.DecodeError, ValueError) as error:  # UnicodeDecodeError is a ValueError
        raise bad_request(f"the body is not valid MessagePack: {error}") from None
    await pace.pause_if_due()
    return value


def _too_many_digits() -> ValueError:
    return ValueError(f"a number has more than {DIGITS_MAX} digits; send it as a string")


def _syntax(message: str) -> str:
    if message == "Input data was truncated":
        return "it ends inside a value, or a string holds half of a surrogate pair"
    return message.removeprefix("JSON is malformed: ")


def explain(message: str, body_type: Any = Any) -> str:
    """Translate msgspec's message about an invalid body to a message that names the field and says how to fix it."""
    where = _AT.search(message)
    path = where["path"].removeprefix("$").removeprefix(".") if where else ""
    said = message[: where.start()] if where else message
    subject = f"each name in {path}" if where and where["key"] else path or "the body"
    if expected := _EXPECTED.match(said):
        is_record_data = "object" in expected["wanted"] and {"type", "data"} <= set(valid_fields(body_type, path))
        example = '. For example: {"type": "STRING", "data": "hello"}' if is_record_data else ""
        return f"{subject} must be {_type_words(expected['wanted'])}, not {_type_words(expected['found'])}{example}"
    if field_error := _explain_field(path, said, body_type):
        return field_error
    if (choice := _CHOICE.match(said)) and path.endswith("type"):
        kinds = "BINARY, JSON or STRING, or the type of its schema" if path.endswith(".type") else "another one"
        return f"{path} must be {kinds}, not {choice['found'][:64]}"
    said = _shorten(said[0].lower() + said[1:])
    return f"{subject}: {said.replace('`', '')}"


def _explain_field(path: str, said: str, body_type: Any) -> str | None:
    """Return our message for a missing or an unknown field, or None if msgspec's message is about something else."""
    if missing := _MISSING.match(said):
        name = _join(path, missing["field"])
        return f"{name} is missing: it is required"
    if unknown := _UNKNOWN.match(said):
        name = _join(path, _shorten(unknown["field"]))
        valid = ", ".join(valid_fields(body_type, path)) or "none"
        return f"{name} is not a field of this request: {path or 'the body'} takes {valid}"
    return None


def _shorten(text: str) -> str:
    """Shorten a text from the request to the length that an error message may repeat."""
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
