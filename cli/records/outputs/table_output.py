"""`kraft consume --format csv` and `--json-values`: records for spreadsheets, pandas and DuckDB.

Invariants: numbers keep their digits. No cell begins like a spreadsheet formula, unless `--exact-cells` is given. If a
field of a JSON value has no column of its own, it stays in the column `value`, so nothing is left out.
"""

import re
import tempfile
from collections.abc import Callable, Iterator
from dataclasses import replace
from typing import Final, cast

import msgspec

from cli.records.csv_cells import EXACT_HEADER_START, plain_texts, spelled
from cli.records.outputs.record_format import ConsumedRecords, Contents, JsonBytes, json_headers
from cli.terminal.failure import Failure
from cli.terminal.plain_text import printable_lines
from cli.terminal.rendering import count, json_text
from kraft_log.core.access.saved_text import BYTE_ORDER_MARK

RECORD_COLUMNS: Final = ("topic_name", "partition_id", "offset", "timestamp", "key", "value", "headers")
FIELD_COLUMNS_MAX: Final = 1_000
_IN_MEMORY_BYTES_MAX: Final = 1 << 20
_LENGTH_BYTES: Final = 8
_NEEDS_QUOTES: Final = re.compile(r'[",;\t\r\n]|\A\Z')
"""Matches a cell that needs quotes. That includes the empty text, so that a reader can distinguish it from null."""
_decode_fields: Final = msgspec.json.Decoder(dict[str, msgspec.Raw]).decode
_decode_group: Final = msgspec.msgpack.Decoder(tuple[int, list[str]]).decode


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


class _KeptRows:
    """The rows that wait for the header, in a temporary file. They are kept in groups that have the same columns."""

    def __init__(self) -> None:
        self._file = tempfile.SpooledTemporaryFile(_IN_MEMORY_BYTES_MAX)  # noqa: SIM115 - reading the rows closes it
        self._groups_count = 0

    def add(self, fields_count: int, rows: list[str]) -> None:
        """Keep rows that have cells for the first `fields_count` fields. Raise Failure if there is no space."""
        packed = msgspec.msgpack.encode((fields_count, rows))
        try:
            self._file.write(len(packed).to_bytes(_LENGTH_BYTES) + packed)
            self._file.flush()
        except OSError as error:
            raise Failure(
                f"the export is not complete, because its rows wait in a temporary file until all columns are known: "
                f"{error.strerror}. Set TMPDIR to a folder with enough space, or use --format ndjson"
            ) from None
        self._groups_count += 1

    def __iter__(self) -> Iterator[tuple[int, list[str]]]:
        with self._file as file:
            file.seek(0)
            for _ in range(self._groups_count):
                yield _decode_group(file.read(int.from_bytes(file.read(_LENGTH_BYTES))))


class CsvTable:
    """Formats records as rows. The fields of the values that are marked as JSON get columns of their own.

    The header comes first, but any record can add a column. So a table that `is_whole` keeps its rows in a temporary
    file until `finish`. Any other table prints its rows at once, and the first records decide its columns.
    """

    def __init__(self, *, exact_cells: bool, is_for_terminal: bool, is_whole: bool, has_byte_order_mark: bool) -> None:
        self._exact_cells = exact_cells
        self._is_for_terminal = is_for_terminal
        self._start = BYTE_ORDER_MARK if has_byte_order_mark else ""
        self._kept_rows = _KeptRows() if is_whole else None
        self._fields: dict[str, None] = {}
        self._has_header = False
        self._changed_cells = 0
        self._wider_records = 0

    def format(self, records: ConsumedRecords) -> bytes:
        """Return what can be printed now, which is nothing for a table that is whole."""
        values, fields = self._split_values(records)
        headers = [json_text(json_headers(some)).encode() if some else None for some in records.headers]
        columns = [
            self._cells([records.topic.encode()] * len(records)),
            [str(records.partition)] * len(records),
            list(map(str, records.offsets)),
            list(map(str, records.timestamps_ms)),
            *map(self._cells, (_contents_of(records.keys), values, headers, *fields)),
        ]
        rows = list(map(",".join, zip(*columns, strict=True)))
        if self._kept_rows is None:
            return self._header() + self._lines(rows)
        self._kept_rows.add(len(self._fields), rows)
        return b""

    def _split_values(self, records: ConsumedRecords) -> tuple[Contents, list[Contents]]:
        """Return what stays in the column `value`, and the contents of each field's column."""
        if JsonBytes not in map(type, records.values):
            return records.values, [[None] * len(records)] * len(self._fields)
        objects = [_fields_of(value) for value in records.values]
        if not self._has_header:
            for name in (name for fields in objects for name in fields or ()):
                if len(self._fields) < FIELD_COLUMNS_MAX:
                    self._fields[name] = None
        columns: list[Contents] = [
            [_content_of_json(bytes(fields.pop(name, b"null"))) if fields else None for fields in objects]
            for name in self._fields
        ]
        self._wider_records += sum(map(bool, objects))
        rests = [msgspec.json.encode(fields) if fields else None for fields in objects]
        wholes = zip(records.values, objects, rests, strict=True)
        return [_content_of(value) if fields is None else rest for value, fields, rest in wholes], columns

    def finish(self, notice: Callable[[str], None]) -> Iterator[bytes]:
        """Yield what is not printed yet, and then print notices about changed cells and fields without a column."""
        yield self._header()
        for fields_count, rows in self._kept_rows or ():
            # Columns are only ever added at the end, so an early row lacks just its last cells.
            yield self._lines(rows, padding="," * (len(self._fields) - fields_count))
        if self._changed_cells:
            notice(
                f"Put a ' before {count(self._changed_cells, 'cell')} that a spreadsheet would run as a formula. "
                "kraft produce removes it again, and --exact-cells writes every cell as it is."
            )
        if self._wider_records:
            is_full = len(self._fields) == FIELD_COLUMNS_MAX
            reason = f"only {FIELD_COLUMNS_MAX:,} fields get one" if is_full else "the first records lack them"
            notice(
                f"The column value has the fields of {count(self._wider_records, 'record')} that have no column, since "
                f"{reason}. --format ndjson has no such limit."
            )

    def _header(self) -> bytes:
        """Return the header at the first call, and nothing at later calls."""
        if self._has_header:
            return b""
        self._has_header = True
        columns = list(RECORD_COLUMNS)
        taken = set(RECORD_COLUMNS)
        for field in self._fields:
            column = field
            while column.lower() in taken or not column:  # SQL does not distinguish the case of names
                column = f"value.{column}"
            taken.add(column.lower())
            columns.append(column)
        header = ",".join(self._cells(list(map(str.encode, columns))))
        if self._exact_cells:
            header = EXACT_HEADER_START + header.removeprefix(RECORD_COLUMNS[0])
        return self._start.encode() + self._lines([header])

    def _lines(self, rows: list[str], padding: str = "") -> bytes:
        text = f"{padding}\n".join([*rows, ""]).encode()
        return printable_lines(text) if self._is_for_terminal else text

    def _cells(self, contents: Contents) -> list[str]:
        """Return the cell for each content. Most columns need no change, which one search of their text shows."""
        if not all(contents) or (texts := plain_texts(cast("list[bytes]", contents))) is None:
            return ["" if content is None else self._cell(content) for content in contents]
        return list(map(_quoted, texts)) if _NEEDS_QUOTES.search("".join(texts)) else texts

    def _cell(self, content: bytes) -> str:
        text, is_escaped = spelled(content, is_exact=self._exact_cells)
        self._changed_cells += is_escaped
        return _quoted(text)


def _quoted(text: str) -> str:
    return '"' + text.replace('"', '""') + '"' if _NEEDS_QUOTES.search(text) else text


def _fields_of(value: bytes | None) -> dict[str, msgspec.Raw] | None:
    return _decode_fields(value) if isinstance(value, JsonBytes) and value.startswith(b"{") else None


def _content_of_json(document: bytes) -> bytes | None:
    """Return what a cell shows of a JSON value: a string without quotes, None for null, and other JSON unchanged."""
    if document.startswith(b'"'):
        return msgspec.json.decode(document, type=str).encode()
    return None if document == b"null" else document


def _content_of(content: bytes | None) -> bytes | None:
    return _content_of_json(content) if isinstance(content, JsonBytes) else content


def _contents_of(contents: Contents) -> Contents:
    return list(map(_content_of, contents)) if JsonBytes in map(type, contents) else contents
