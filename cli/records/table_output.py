"""`kraft consume --format csv` and `--json-values`: records for spreadsheets, pandas and DuckDB.

Invariants: numbers keep their digits. No cell begins like a spreadsheet formula, unless `--exact-cells` is given. If a
field of a JSON value has no column of its own, it stays in the column `value`, so nothing is left out.
"""

import base64
import re
from collections.abc import Callable
from dataclasses import replace
from typing import Final

import msgspec

from cli.records.record_format import ConsumedRecords, JsonBytes, json_headers
from cli.terminal.plain_text import printable_lines
from cli.terminal.rendering import count, json_text

RECORD_COLUMNS: Final = ("topic_name", "partition_id", "offset", "timestamp", "key", "value", "headers")
FIELD_COLUMNS_MAX: Final = 1_000
_FORMULA: Final = re.compile(r"[\t\r]|\s*[=+\-@\uff1d\uff0b\uff0d\uff20].", re.DOTALL)
"""Matches a cell that a spreadsheet would run as a formula. In East Asia, the full-width signs begin formulas too."""
_NUMBER: Final = re.compile(r" *[+-][\d.,]*\d\.?([eE][+-]?\d+)?%? *", re.ASCII)
_NEEDS_QUOTES: Final = re.compile(r'[",;\t\r\n]|\A\Z')
"""Matches a cell that needs quotes. That includes the empty text, so that a reader can distinguish it from null."""
_decode_fields: Final = msgspec.json.Decoder(dict[str, msgspec.Raw]).decode


def with_json_values(records: ConsumedRecords) -> ConsumedRecords:
    """Return the records with each value that is valid JSON put on one line and marked as `JsonBytes`."""
    return replace(records, values=list(map(_as_json, records.values)))


def _as_json(content: bytes | None) -> bytes | None:
    if content is None or isinstance(content, JsonBytes):
        return content
    try:
        return JsonBytes(msgspec.json.format(content.decode(), indent=-1).encode())
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError):
        return content


class CsvTable:
    """Formats records as rows. The fields of the values that are marked as JSON get columns of their own.

    The header is printed before later records are known, so the first records that arrive decide the columns.
    """

    def __init__(self, *, exact_cells: bool, is_for_terminal: bool) -> None:
        self._exact_cells = exact_cells
        self._is_for_terminal = is_for_terminal
        self._fields: list[str] | None = None
        self._changed_cells = 0
        self._wider_records = 0

    def format(self, records: ConsumedRecords) -> bytes:
        objects = [_fields_of(value) for value in records.values]
        rows = [] if self._fields is not None else [self._header(objects)]
        for index, fields in enumerate(objects):
            record = records.record(index)
            cells = [_text_of_json(bytes((fields or {}).pop(name, b"null"))) for name in self._fields or ()]
            value = record.value
            if fields is not None:
                value = msgspec.json.encode(fields) if fields else None
                self._wider_records += bool(fields)
            headers = json_text(json_headers(record.headers)) if record.headers else None
            place = (record.topic, str(record.partition), str(record.offset), str(record.timestamp_ms))
            rows.append(self._row([*place, _text_of(record.key), _text_of(value), headers, *cells]))
        text = "".join(rows).encode()
        return printable_lines(text) if self._is_for_terminal else text

    def finish(self, notice: Callable[[str], None]) -> bytes:
        """Print notices about changed cells and fields without a column.

        Return the header if no row was written yet.
        """
        if self._changed_cells:
            notice(
                f"Put a ' before {count(self._changed_cells, 'cell')} that a spreadsheet would run as a formula. "
                "--exact-cells writes every cell as it is."
            )
        if self._wider_records:
            notice(
                f"The column value has the fields of {count(self._wider_records, 'record')} that have no column, since "
                "the first records lack them. --format ndjson has no such limit."
            )
        return self._header([]).encode() if self._fields is None else b""

    def _header(self, objects: list[dict[str, msgspec.Raw] | None]) -> str:
        self._fields = list(dict.fromkeys(name for fields in objects for name in fields or ()))[:FIELD_COLUMNS_MAX]
        columns: list[str | None] = [*RECORD_COLUMNS]
        taken = set(RECORD_COLUMNS)
        for field in self._fields:
            column = field
            while column.lower() in taken or not column:  # SQL does not distinguish the case of names
                column = f"value.{column}"
            taken.add(column.lower())
            columns.append(column)
        return self._row(columns)

    def _row(self, cells: list[str | None]) -> str:
        return ",".join(["" if cell is None else self._cell(cell) for cell in cells]) + "\n"

    def _cell(self, text: str) -> str:
        if not self._exact_cells and _FORMULA.match(text) and not _NUMBER.fullmatch(text):
            self._changed_cells += 1
            text = f"'{text}"
        return '"' + text.replace('"', '""') + '"' if _NEEDS_QUOTES.search(text) else text


def _fields_of(value: bytes | None) -> dict[str, msgspec.Raw] | None:
    return _decode_fields(value) if isinstance(value, JsonBytes) and value.startswith(b"{") else None


def _text_of_json(content: bytes) -> str | None:
    """Return the cell text of a JSON value: a string without its quotes, None for null, and other JSON unchanged."""
    if content.startswith(b'"'):
        return _text_of(msgspec.json.decode(content, type=str).encode())
    return None if content == b"null" else content.decode()


def _text_of(content: bytes | None) -> str | None:
    """Return the cell text of a key or value, or `{"base64": ...}` if its bytes are not UTF-8 or contain a NUL.

    A NUL is treated as binary because pandas would cut the cell off there.
    """
    if content is None:
        return None
    if isinstance(content, JsonBytes):
        return _text_of_json(content)
    try:
        if b"\0" not in content:
            return content.decode()
    except UnicodeDecodeError:
        pass
    return json_text({"base64": base64.b64encode(content).decode()})
