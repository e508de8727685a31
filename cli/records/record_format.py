"""The formats of `kraft consume`: `-f` templates, JSON documents and plain values.

Templates print values as bytes, without decoding them. Invariant: `record_documents.py` converts a document of
`json_document` back to the same record, byte for byte.
"""

import base64
import re
from collections.abc import Callable, Iterable
from typing import Any, Final, NamedTuple

from cli.terminal.plain_text import printable_lines
from cli.terminal.rendering import json_text


class ConsumedRecord(NamedTuple):
    """A record read from the cluster."""

    topic: str
    partition: int
    offset: int
    timestamp_ms: int
    key: bytes | None
    value: bytes | None
    headers: tuple[tuple[str, bytes | None], ...]


Formatter = Callable[[ConsumedRecord], bytes]

PLAIN: Final = "%v\\n"
WIDE: Final = "%t\\t%p\\t%o\\t%T\\t%k\\t%v\\n"
_FIELDS: Final[dict[str, Formatter]] = {
    "t": lambda record: record.topic.encode(),
    "p": lambda record: b"%d" % record.partition,
    "o": lambda record: b"%d" % record.offset,
    "T": lambda record: b"%d" % record.timestamp_ms,
    "k": lambda record: record.key or b"",
    "v": lambda record: record.value or b"",
    "s": lambda record: record.value or b"",  # as in kcat
    "K": lambda record: b"%d" % (-1 if record.key is None else len(record.key)),
    "V": lambda record: b"%d" % (-1 if record.value is None else len(record.value)),
    "S": lambda record: b"%d" % (-1 if record.value is None else len(record.value)),
    "h": lambda record: b",".join(name.encode() + b"=" + (value or b"") for name, value in record.headers),
}
_ESCAPES: Final = {"n": b"\n", "t": b"\t", "r": b"\r", "0": b"\0", "\\": b"\\"}
_TOKEN: Final = re.compile(r"%(?P<field>.?)|\\x(?P<hex>[0-9a-fA-F]{2})|\\(?P<escape>.?)", re.DOTALL)


def template(text: str, *, is_for_terminal: bool = False) -> Formatter:
    r"""Compile a `-f` template; raises ValueError that names what is wrong with it.

    `is_for_terminal`: what records hold gets escapes such as `\x1b`, so that it does not command the terminal.
    """
    pieces: list[bytes | Formatter] = []
    position = 0
    for match in _TOKEN.finditer(text):
        pieces.append(text[position : match.start()].encode())
        piece = _piece(match)
        pieces.append(piece if isinstance(piece, bytes) or not is_for_terminal else _printable(piece))
        position = match.end()
    pieces.append(text[position:].encode())
    return _join([piece for piece in pieces if piece != b""])


def _printable(field: Formatter) -> Formatter:
    return lambda record: printable_lines(field(record))


def _piece(match: re.Match[str]) -> bytes | Formatter:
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


def _join(pieces: list[bytes | Formatter]) -> Formatter:
    value = _FIELDS["v"]
    if pieces == [value, b"\n"]:
        return lambda record: (record.value or b"") + b"\n"
    return lambda record: b"".join(piece if isinstance(piece, bytes) else piece(record) for piece in pieces)


def json_document(record: ConsumedRecord) -> bytes:
    """One JSON document on one line: text as text, other bytes as `{"base64": ...}`."""
    document = {
        "topic_name": record.topic,
        "partition_id": record.partition,
        "offset": record.offset,
        "timestamp": record.timestamp_ms,
        "key": json_value(record.key),
        "value": json_value(record.value),
        "headers": [{"name": name, "value": json_value(value)} for name, value in record.headers],
    }
    return json_text(document).encode()


def json_value(content: bytes | None) -> Any:
    """Text as text, other bytes as `{"base64": ...}`."""
    if content is None:
        return None
    try:
        return content.decode()
    except UnicodeDecodeError:
        return {"base64": base64.b64encode(content).decode()}


def parse_records(topic: str, records: Iterable[dict[str, Any]]) -> list[ConsumedRecord]:
    """Parse the records in an answer of the HTTP API."""
    return [
        ConsumedRecord(
            topic,
            record["partition_id"],
            record["offset"],
            record["timestamp"],
            _data(record["key"]),
            _data(record["value"]),
            tuple((header["name"], _decode_base64(header["value"])) for header in record["headers"]),
        )
        for record in records
    ]


def _data(data: dict[str, Any] | None) -> bytes | None:
    if data is None or data["data"] is None:
        return None
    text: str = data["data"]
    return text.encode() if data["type"] == "STRING" else base64.b64decode(text)


def _decode_base64(text: str | None) -> bytes | None:
    return None if text is None else base64.b64decode(text)
