"""The output formats of `kraft consume`: `-f` templates, JSON documents and plain values.

The formatters take many records at once, column by column, so that their loops run in C. Templates print values as
bytes, without decoding them. Invariant: `inputs/record_documents.py` converts a document of `json_document` back to the
same record, byte for byte.
"""

from __future__ import annotations

import base64
import re
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from functools import partial
from itertools import chain, compress, repeat
from json.encoder import encode_basestring
from typing import TYPE_CHECKING, Any, Final, NamedTuple, cast

from cli.terminal.plain_text import printable_lines
from cli.terminal.rendering import escape_late_controls, json_text
from schemas.framing import KEY_HEADER, VALUE_HEADER

if TYPE_CHECKING:
    from kraft_log.core.consuming.columns import Columns

Contents = Sequence[bytes | None]
Headers = Sequence[tuple[str, bytes | None]]
_SCHEMA_HEADERS: Final = (KEY_HEADER, VALUE_HEADER)


class JsonBytes(bytes):
    """Marks a key or value as JSON text, as when a node has decoded it. JSON output embeds it instead of quoting it."""

    schema_id: int | None = None
    """The schema with which a node has decoded it."""


class ConsumedRecord(NamedTuple):
    """A record read from the cluster."""

    topic: str
    partition: int
    offset: int
    timestamp_ms: int
    key: bytes | None
    value: bytes | None
    headers: tuple[tuple[str, bytes | None], ...]


@dataclass(frozen=True, slots=True)
class ConsumedRecords:
    """Records of one partition in the order of their offsets, as a column for each field."""

    topic: str
    partition: int
    offsets: Sequence[int]
    timestamps_ms: Sequence[int]
    keys: Contents
    values: Contents
    headers: Sequence[Headers]
    partitions_count: int | None = None
    """How many partitions the topic has, if the reader knows that. An import compares it with its own topic's (X2)."""

    def __len__(self) -> int:
        return len(self.offsets)

    def record(self, index: int) -> ConsumedRecord:
        fields = self.offsets[index], self.timestamps_ms[index], self.keys[index], self.values[index]
        return ConsumedRecord(self.topic, self.partition, *fields, tuple(self.headers[index]))

    def __getitem__(self, part: slice) -> ConsumedRecords:
        if part.indices(len(self)) == (0, len(self), 1):
            return self
        columns = self.offsets[part], self.timestamps_ms[part], self.keys[part], self.values[part], self.headers[part]
        return ConsumedRecords(self.topic, self.partition, *columns, self.partitions_count)

    def may_name_schemas(self) -> bool:
        """Return False if no key or value has a schema id, which is either behind a first byte 0 or in a header."""
        lowest = min(filter(None, chain(self.keys, self.values)), default=b"")
        return lowest.startswith(b"\0") or any(name in _SCHEMA_HEADERS for name, _ in chain.from_iterable(self.headers))

    def select(self, are_wanted: Sequence[bool]) -> ConsumedRecords:
        """Return the records for which `are_wanted` is true."""
        if all(are_wanted):
            return self
        return ConsumedRecords(
            self.topic,
            self.partition,
            list(compress(self.offsets, are_wanted)),
            list(compress(self.timestamps_ms, are_wanted)),
            list(compress(self.keys, are_wanted)),
            list(compress(self.values, are_wanted)),
            list(compress(self.headers, are_wanted)),
            self.partitions_count,
        )


Formatter = Callable[[ConsumedRecords], bytes]
_Field = Callable[[ConsumedRecords], Iterable[bytes]]

PLAIN: Final = "%v\\n"
WIDE: Final = "%t\\t%p\\t%o\\t%T\\t%k\\t%v\\n"
_FIELDS: Final[dict[str, _Field]] = {
    "t": lambda records: [records.topic.encode()] * len(records),
    "p": lambda records: [b"%d" % records.partition] * len(records),
    "o": lambda records: _decimals(records.offsets),
    "T": lambda records: _decimals(records.timestamps_ms),
    "k": lambda records: _without_nulls(records.keys),
    "v": lambda records: _without_nulls(records.values),
    "s": lambda records: _without_nulls(records.values),  # as in kcat
    "K": lambda records: _lengths(records.keys),
    "V": lambda records: _lengths(records.values),
    "S": lambda records: _lengths(records.values),
    "h": lambda records: map(_headers_text, records.headers) if any(records.headers) else [b""] * len(records),
}
_ESCAPES: Final = {"n": b"\n", "t": b"\t", "r": b"\r", "0": b"\0", "\\": b"\\"}
_TOKEN: Final = re.compile(r"%(?P<field>.?)|\\x(?P<hex>[0-9a-fA-F]{2})|\\(?P<escape>.?)", re.DOTALL)


def template(text: str, *, is_for_terminal: bool = False) -> Formatter:
    r"""Compile a `-f` template to a formatter. Raise ValueError, naming the mistake, if the template is invalid.

    With `is_for_terminal`, control characters in records become escapes such as `\x1b`, so that the terminal does not
    obey them.
    """
    pieces: list[bytes | _Field] = []
    position = 0
    for match in _TOKEN.finditer(text):
        pieces.append(text[position : match.start()].encode())
        piece = _piece(match)
        pieces.append(piece if isinstance(piece, bytes) or not is_for_terminal else _printable(piece))
        position = match.end()
    pieces.append(text[position:].encode())
    return partial(_join, [piece for piece in pieces if piece != b""])


def _printable(field: _Field) -> _Field:
    return lambda records: map(printable_lines, field(records))


def _piece(match: re.Match[str]) -> bytes | _Field:
    if match["hex"] is not None:
        return bytes.fromhex(match["hex"])
    if (escape := match["escape"]) is not None:
        if escape not in _ESCAPES:
            raise ValueError(f"\\{escape} is none of \\n \\t \\r \\0 \\\\ \\xNN")
        return _ESCAPES[escape]
    name = match["field"]
    if name == "%":
        return b"%"
    if name not in _FIELDS:
        raise ValueError(f"%{name} is none of " + " ".join(f"%{known}" for known in _FIELDS) + " %%")
    return _FIELDS[name]


def _join(pieces: Sequence[bytes | _Field], records: ConsumedRecords) -> bytes:
    parts = [piece if isinstance(piece, bytes) else b"" for piece in pieces] * len(records)
    for index, piece in enumerate(pieces):
        if not isinstance(piece, bytes):
            parts[index :: len(pieces)] = piece(records)
    return b"".join(parts)


def _decimals(numbers: Iterable[int]) -> Iterable[bytes]:
    return map(b"%d".__mod__, numbers)


def _without_nulls(contents: Contents) -> Sequence[bytes]:
    return cast("Sequence[bytes]", contents) if all(contents) else [content or b"" for content in contents]


def _lengths(contents: Contents) -> Iterable[bytes]:
    return _decimals([-1 if content is None else len(content) for content in contents])


def _headers_text(headers: Headers) -> bytes:
    return b",".join(name.encode() + b"=" + (value or b"") for name, value in headers)


def json_document(record: ConsumedRecord) -> bytes:
    """Return the record as one line of JSON. Keys and values that are not UTF-8 become `{"base64": ...}`."""
    document = {
        "topic_name": record.topic,
        "partition_id": record.partition,
        "offset": record.offset,
        "timestamp": record.timestamp_ms,
        "key": json_value(record.key),
        "value": json_value(record.value),
        "headers": json_headers(record.headers),
    }
    return json_text(document).encode()


def json_documents(records: ConsumedRecords, separator: str, more: Sequence[str] = ()) -> bytes:
    """Return what `json_document` gives for each record, joined by the separator. This is faster for many records.

    `more` has further fields for each record, as JSON with a comma before each field.
    """
    location = json_text({"topic_name": records.topic, "partition_id": records.partition}).removesuffix("}")
    form = location.replace("%", "%%") + ', "offset": %d, "timestamp": %d, "key": %s, "value": %s, "headers": %s%s'
    form += "}" if records.partitions_count is None else f', "partitions_count": {records.partitions_count}}}'
    headers = map(json_text, map(json_headers, records.headers)) if any(records.headers) else repeat("[]")
    keys = _json_texts(records.keys)
    values = _json_texts(records.values)
    columns = records.offsets, records.timestamps_ms, keys, values, headers, more or repeat("")
    documents = map(form.__mod__, zip(*columns, strict=False))
    return escape_late_controls(separator.join(documents)).encode()


def _json_texts(contents: Contents) -> list[str]:
    if contents.count(None) == len(contents):
        return ["null"] * len(contents)
    if JsonBytes in map(type, contents):
        return [
            content.decode() if isinstance(content, JsonBytes) else json_text(json_value(content))
            for content in contents
        ]
    try:
        return list(map(encode_basestring, map(bytes.decode, cast("Sequence[bytes]", contents))))
    except (TypeError, UnicodeDecodeError):  # a null, or bytes that are no text
        return [json_text(json_value(content)) for content in contents]


def json_headers(headers: Headers) -> list[dict[str, Any]]:
    """Return the headers as a list of `{"name": ..., "value": ...}`, ready to be encoded as JSON."""
    return [{"name": name, "value": json_value(value)} for name, value in headers]


def json_value(content: bytes | None) -> Any:
    """Return a key or value for JSON output: a string if it is UTF-8, else `{"base64": ...}`. None stays None."""
    if content is None:
        return None
    try:
        return content.decode()
    except UnicodeDecodeError:
        return {"base64": base64.b64encode(content).decode()}


def parse_records(topic: str, partition: int, columns: Columns) -> ConsumedRecords:
    """Convert the records of one partition in a node's response."""
    headers = columns.by_record(zip(columns.header_names, columns.header_values, strict=True))
    fields = columns.all_offsets(), columns.timestamps, columns.keys, columns.values, headers
    return ConsumedRecords(topic, partition, *fields)
