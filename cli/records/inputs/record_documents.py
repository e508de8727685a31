"""Converts lines of JSON back to records, as `kraft consume --format ndjson`, `kcat -J` or `records:stream` print them.

Usual documents are decoded in blocks. Any other line is parsed by itself, which alone reports errors.

Invariants: a record that any of these has printed comes back byte for byte. A key or value that is JSON keeps its
spelling.
"""

import base64
import binascii
import json
import re
from collections.abc import Callable, Collection, Sequence
from typing import TYPE_CHECKING, Annotated, Any, Final

import msgspec
from msgspec import UNSET, Meta, Struct

from cli.records.inputs.key_partitions import SplitKeysFailure
from cli.records.inputs.line_runs import InputRun, Line
from cli.records.inputs.record_times import parse_moment, timestamp_of
from cli.records.inputs.text_encoding import not_text, other_encodings
from cli.terminal.failure import Failure

if TYPE_CHECKING:
    from cli.records.inputs.document_checks import DocumentChecks

_OWN_FIELDS: Final = frozenset({"topic_name", "partition_id", "offset", "timestamp", "key", "value", "headers"})
_LABEL_FIELDS: Final = frozenset({"key_schema", "value_schema", "key_schema_id", "partitions_count"})
_STREAM_FIELDS: Final = _OWN_FIELDS | {"timestamp_type"}
_KCAT_FIELDS: Final = frozenset({"topic", "partition", "offset", "tstype", "ts", "broker", "headers", "key", "payload"})
_KCAT_LINE: Final = re.compile(rb'\s*\{\s*"topic"\s*:\s*"[\w.-]+"\s*,\s*"partition"\s*:\s*\d')
_SERVER_SENT: Final = re.compile(r"(?P<field>retry|id|event|data): ?(?P<text>.*)|:.*")
_NOTICES: Final = ("start", "progress", "gap", "end")
_TYPES: Final = ("STRING", "JSON", "BINARY")
_MEMBER: Final = re.compile(r'\s*[{,]\s*(?P<name>"(?:[^"\\]|\\.)*")\s*:\s*')
_LEAVE_OUT: Final = "to write each line as a value, leave out --input ndjson"
_TIMESTAMP_MS_MAX: Final = 1 << 61
"""How far a timestamp may lie before or after 1970, so that the difference of any two fits into a record batch."""
_SECONDS: Final = range(10**8, 10**10)
"""The years 1973 to 2286 in seconds. As milliseconds, all of these are in the first four months of 1970."""
_PARTITION_MAX: Final = 2**31 - 1


class _TextHeader(Struct, gc=False, forbid_unknown_fields=True):
    name: str
    value: str | None


class _UsualDocument(Struct, gc=False, forbid_unknown_fields=True, omit_defaults=True):
    """A document with only the fields of `kraft consume`, no labels of schemas, and text or null in its headers."""

    value: Any
    key: Any = UNSET
    headers: tuple[_TextHeader, ...] | None = None
    timestamp: Annotated[int, Meta(ge=-_TIMESTAMP_MS_MAX, le=_TIMESTAMP_MS_MAX)] | None = None
    partition_id: Annotated[int, Meta(ge=0, le=_PARTITION_MAX)] | None = None
    topic_name: str | None = None
    offset: int | None = None
    partitions_count: Annotated[int, Meta(ge=1, le=_PARTITION_MAX)] | None = None


class _Spellings(Struct, gc=False):
    value: msgspec.Raw
    key: msgspec.Raw = msgspec.Raw()


_decode_usual: Final = msgspec.json.Decoder(_UsualDocument).decode
_decode_spellings: Final = msgspec.json.Decoder(_Spellings).decode


class DocumentFormat:
    """The `Parser` of `--input ndjson`, which converts a JSON document to a record. Only the value is required.

    If the input comes from a stream that reports missing records, `notice` is called with that report.
    Without `checks`, what a document says about its schemas and its topic is ignored.
    """

    def __init__(self, notice: Callable[[str], None] = lambda _: None, checks: "DocumentChecks | None" = None) -> None:
        self._notice = notice
        self.checks = checks
        self._stream_count: int | None = None
        """How many partitions the last stream has followed. A stream of one partition does not show its topic's."""
        self._event: str | None = None
        """The name of the Server-Sent Event that the next `data:` line belongs to. None if that line is a record."""

    def parse(self, number: int, text: bytes) -> Line | None:
        """Return the record of one line, or None if the line has none. Raise Failure for an invalid document."""
        if (run := self._usual_run(number, [text])) is not None:
            return next(iter(run))
        try:
            errors = "surrogateescape" if _KCAT_LINE.match(text) else "strict"  # kcat prints any bytes as they are
            return self._parse(number, text.decode("utf-8-sig", errors).strip(), errors)
        except UnicodeDecodeError:
            raise Failure(f"line {number} {not_text('utf-8')}", needed_options=other_encodings("utf-8")) from None
        except json.JSONDecodeError as error:
            if text.lstrip().startswith(b"["):
                raise Failure(
                    f"line {number} begins an array: expected documents of kraft consume --format ndjson"
                ) from None
            cause = error.msg.removesuffix(" at")
            raise Failure(f"line {number} is not JSON: {cause} at character {error.pos + 1}") from None
        except RecursionError:
            raise Failure(f"line {number} is nested too deeply") from None
        except ValueError as error:
            raise Failure(f"line {number}: {error}") from None

    def parse_block(self, first_number: int, texts: list[bytes]) -> InputRun | None:
        """Return the records of these lines if all are usual documents that may be written, and otherwise None."""
        try:
            return self._usual_run(first_number, texts)
        except SplitKeysFailure:
            return None

    def _usual_run(self, first_number: int, texts: list[bytes]) -> InputRun | None:
        """Return the records of these lines, or None if any line needs `_parse`. Raise SplitKeysFailure."""
        if self._event is not None or (documents := _usual_documents(texts)) is None:
            return None
        keys = _contents("key", [document.key for document in documents], texts)
        values = _contents("value", [document.value for document in documents], texts)
        timestamps_ms = [document.timestamp for document in documents]
        has_seconds = any(timestamps_ms) and any(
            _is_in_seconds(it.timestamp, it.offset is not None) for it in documents
        )
        if keys is None or values is None or has_seconds:
            return None
        numbers = range(first_number, first_number + len(texts))
        partitions = [document.partition_id for document in documents]
        if self.checks is not None and partitions.count(None) < len(partitions):
            for number, key, document in zip(numbers, keys, documents, strict=True):
                if key is not None and document.partition_id is not None:
                    self.checks.check_plain_key(
                        number, document.partitions_count, is_export=document.offset is not None
                    )
        headers = [_text_headers(document.headers) if document.headers else () for document in documents]
        return InputRun.of_columns(numbers, keys, values, (headers, timestamps_ms, partitions))

    def advice(self, first: bytes, delimiter: bytes, encoding: str | None) -> str | None:  # noqa: ARG002 - a Parser's
        """Return None, because JSON documents never need a hint at another option."""
        return None

    def _parse(self, number: int, text: str, errors: str) -> Line | None:
        if (sent := _SERVER_SENT.fullmatch(text)) is not None:
            self._event = sent["text"] if sent["field"] == "event" else self._event
            if sent["field"] == "id":
                self._note_offsets(sent["text"])
            text = sent["text"] if sent["field"] == "data" else ""
        if not text:
            return None
        document = _decoder.decode(text)
        if not isinstance(document, dict):
            raise ValueError(f'expected an object a line, as {{"key":"k","value":"v"}}; {_LEAVE_OUT}')  # noqa: TRY004 - bad input
        event, self._event = self._event, None
        if event is not None or _is_notice(document):
            if event is None:
                self._note_offsets(document["id"])
            if "message" in document or document.get("reason", "finished") != "finished":
                self._notice(
                    f"line {number}: the stream lacks records: {document.get('message') or document['reason']}"
                )
            return None
        source_count = document.get("partitions_count")
        if source_count is not None and not (type(source_count) is int and source_count > 0):
            raise ValueError("partitions_count must be a whole number")
        is_export = True
        if "payload" in document:
            line = _kcat_line(number, document, text, errors)
        elif _is_of_stream(document):
            line = _stream_line(number, document, text)
            source_count = self._stream_count
        else:
            line = _own_line(number, document, text)
            is_export = not document.keys().isdisjoint(("offset", "key_schema_id"))
        return line if self.checks is None else self.checks.apply(line, document, source_count, is_export=is_export)

    def _note_offsets(self, offsets: str) -> None:
        """Take note of a stream's id, which has an offset for each partition."""
        self._stream_count = offsets.count(",") + 1 if "," in offsets else None


def begins_other_export(first: bytes) -> bool:
    """Return whether an input with this first line is an export of kcat, of a stream or of the console."""
    text = first.decode("utf-8-sig", "replace").strip()
    if _SERVER_SENT.fullmatch(text):
        return True
    try:
        document = json.loads(text)
    except (ValueError, RecursionError):
        return False
    if not isinstance(document, dict):
        return False
    # The console saves the fields of `kraft consume`, which leaves this one out unless it has a number.
    is_of_console = "key_schema_id" in document and document["key_schema_id"] is None
    return is_of_console or "payload" in document or _is_notice(document) or _is_of_stream(document)


def _own_line(number: int, document: dict[str, Any], text: str) -> Line:
    _check_fields(document, _OWN_FIELDS | _LABEL_FIELDS)
    key, value = (_own_content(name, document.get(name), text) for name in ("key", "value"))
    headers = tuple(
        (name, _own_content("the value of a header", content, None)) for name, content in _headers(document)
    )
    return Line(number, key, value, headers, *_metadata(document, "timestamp", "partition_id"))


def _usual_documents(texts: list[bytes]) -> list[_UsualDocument] | None:
    """Decode the lines, far sooner than `_parse` does. Return None unless each is a usual document."""
    try:
        documents = list(map(_decode_usual, texts))
        decoded = msgspec.json.encode(documents)
    except (msgspec.DecodeError, ValueError, RecursionError):
        return None
    # The decoder overlooks a name that is given twice. The lines then have more quotes than what was decoded, unless
    # they make up for that by spelling other quotes as numbers.
    given = b"".join(texts)
    if given.count(b'"') != decoded.count(b'"'):
        return None
    # A text with a zero byte can have a schema id.
    return None if b"\\u00" in given and (b"\\u0022" in given or b"\\u0000" in given) else documents


def _contents(name: str, found: list[Any], texts: list[bytes]) -> Sequence[bytes | None] | None:
    """Return the bytes of the keys or values that were `found` in these lines, or None if one needs `_parse`."""
    if set(map(type, found)) == {str}:
        return list(map(str.encode, found))
    contents: list[bytes | None] = []
    for content, text in zip(found, texts, strict=True):
        if isinstance(content, str):
            contents.append(content.encode())
        elif content is None or content is UNSET:
            contents.append(None)
        elif _is_typed(content):
            return None
        elif not _is_base64(content):
            contents.append(bytes(getattr(_decode_spellings(text), name)))
        elif (binary := _plain_binary(content["base64"])) is not None:
            contents.append(binary)
        else:
            return None
    return contents


def _plain_binary(text: Any) -> bytes | None:
    """Return the bytes that a text spells in base64, or None if it is invalid or they may begin with a schema id."""
    try:
        content = _from_base64("", text)
    except ValueError:
        return None
    return None if content is None or content.startswith(b"\0") else content


def _text_headers(headers: Sequence[_TextHeader]) -> tuple[tuple[str, bytes | None], ...]:
    return tuple([(header.name, None if header.value is None else header.value.encode()) for header in headers])


def unique_fields(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    """An `object_pairs_hook` that raises ValueError for a name that occurs twice."""
    found: dict[str, Any] = {}
    for name, value in pairs:
        if name in found:
            raise ValueError(f"{name[:60]} is given twice")
        found[name] = value
    return found


_decoder: Final = json.JSONDecoder(object_pairs_hook=unique_fields)


def _is_notice(document: dict[str, Any]) -> bool:
    """Return whether the document is a status line of a stream, and not a record. Such a line has offsets as its id."""
    offsets = document.get("id")
    return document.get("event") in _NOTICES and isinstance(offsets, str) and not offsets.strip("0123456789,-")


def _is_of_stream(document: dict[str, Any]) -> bool:
    return "timestamp_type" in document or any(_is_typed(document.get(name)) for name in ("key", "value"))


def _is_typed(content: Any) -> bool:
    if not isinstance(content, dict) or "data" not in content:
        return False
    return content.keys() - {"size"} == {"type", "data"} and content["type"] in _TYPES


def _is_base64(content: Any) -> bool:
    return isinstance(content, dict) and len(content) == 1 and "base64" in content


def _check_fields(document: dict[str, Any], known: Collection[str]) -> None:
    if unknown := sorted(name for name in document if name not in known):
        raise ValueError(f"{unknown[0][:60]} is none of {', '.join(sorted(known))}; {_LEAVE_OUT}")
    if "value" in known and "value" not in document:
        raise ValueError(f"value is missing: null writes a tombstone; {_LEAVE_OUT}")


def _member_text(text: str, name: str) -> str:
    """Return the original text of the member `name` in the JSON object `text`, so that `1.50` stays `1.50`."""
    end = 0
    while member := _MEMBER.match(text, end):
        _, end = _decoder.raw_decode(text, member.end())
        if json.loads(member["name"]) == name:
            return text[member.end() : end]
    raise AssertionError("the caller has found it in the decoded object")


def _own_content(name: str, content: Any, document_text: str | None) -> bytes | None:
    """Return the bytes of a key, value or header value in a document of `kraft consume`. This reverses `json_value`.

    Any other JSON is copied from `document_text` with its spelling. If `document_text` is None, such JSON is an error.
    """
    if content is None or isinstance(content, str):
        return _encode(name, content)
    if _is_base64(content):
        return _from_base64(name, content["base64"])
    if document_text is None:
        raise ValueError(f'{name} must be text, null or {{"base64":"..."}}')
    return _encode(name, _member_text(document_text, name))


def _stream_line(number: int, document: dict[str, Any], text: str) -> Line:
    def content(name: str) -> bytes | None:
        if (typed := document.get(name)) is None:
            return None
        if not _is_typed(typed):
            raise ValueError(f'{name} must be null or {{"type":"STRING","data":"..."}}, as in a stream')
        if "size" in typed:
            raise ValueError(f"{name} is only the beginning of the record's: read the stream without max_value_bytes")
        if typed["type"] == "JSON":
            return _encode(name, _member_text(_member_text(text, name), "data"))
        return (_encode if typed["type"] == "STRING" else _from_base64)(name, typed["data"])

    _check_fields(document, _STREAM_FIELDS)
    headers = tuple((name, _from_base64("the value of a header", content)) for name, content in _headers(document))
    return Line(number, content("key"), content("value"), headers, *_metadata(document, "timestamp", "partition_id"))


def _kcat_line(number: int, document: dict[str, Any], text: str, errors: str) -> Line:
    def content(name: str) -> bytes | None:
        found = document.get(name)
        return _encode(name, found if found is None or isinstance(found, str) else _member_text(text, name), errors)

    _check_fields(document, _KCAT_FIELDS)
    if "partition" not in document and "key" not in document:  # many events have a payload and a topic
        raise ValueError(f"a line of kcat -J has a key or a partition beside its payload; {_LEAVE_OUT}")
    flat = document.get("headers") or []
    if not isinstance(flat, list) or len(flat) % 2:
        raise ValueError('headers must be a list of names and values, as ["n","v"]')
    headers = tuple(
        (_header_name(name), _encode("the value of a header", value, errors))
        for name, value in zip(flat[::2], flat[1::2], strict=True)
    )
    return Line(number, content("key"), content("payload"), headers, *_metadata(document, "ts", "partition"))


def _headers(document: dict[str, Any]) -> list[tuple[str, Any]]:
    headers = document.get("headers") or []
    if not isinstance(headers, list):
        raise ValueError('headers must be a list of {"name":"n","value":"v"}')  # noqa: TRY004 - bad input
    if not all(isinstance(header, dict) and header.keys() == {"name", "value"} for header in headers):
        raise ValueError('a header must be {"name":"n","value":"v"}')
    return [(_header_name(header["name"]), header["value"]) for header in headers]


def _header_name(name: Any) -> str:
    if not isinstance(name, str):
        raise ValueError("a header must be named by a text")  # noqa: TRY004 - bad input
    _encode("the name of a header", name)
    return name


def _encode(name: str, text: Any, errors: str = "strict") -> bytes | None:
    if text is None:
        return None
    if not isinstance(text, str):
        raise ValueError(f"{name} must be text")  # noqa: TRY004 - bad input
    try:
        return text.encode(errors=errors)
    except UnicodeEncodeError:
        raise ValueError(f"{name} holds half of a surrogate pair") from None


def _from_base64(name: str, text: Any) -> bytes | None:
    try:
        return None if text is None else base64.b64decode(text, validate=True)
    except (binascii.Error, TypeError):
        raise ValueError(f"{name} is not valid base64") from None


def _metadata(document: dict[str, Any], timestamp: str, partition: str) -> tuple[int | None, int | None]:
    """Return the record's timestamp and partition, read from the document's fields with these names, and check them."""
    if (number := document.get(partition)) is not None and not (type(number) is int and 0 <= number <= _PARTITION_MAX):
        raise ValueError(f"{partition} must be a whole number")
    given = document.get(timestamp)
    if isinstance(given, str) and not given.isdecimal():
        return timestamp_of(parse_moment(given)), number
    if given is not None and not (type(given) is int and abs(given) <= _TIMESTAMP_MS_MAX):
        raise ValueError(f"{timestamp} must be a whole number of milliseconds, or a time such as 2025-01-31T08:00:00Z")
    if _is_in_seconds(given, "offset" in document):
        raise ValueError(
            f"{timestamp} {given} looks like seconds, but counts milliseconds, and would be a time in early 1970: "
            f"write {given}000, or a time in ISO 8601"
        )
    return given, number


def _is_in_seconds(timestamp: int | None, has_offset: bool) -> bool:  # noqa: FBT001 - a keyword slows down each line
    """Return whether a document's timestamp seems to count seconds by mistake.

    A document with an offset is the export of a record that has this timestamp, and its copy must be exact.
    """
    return not has_offset and timestamp is not None and timestamp in _SECONDS
