"""`kraft produce --input csv`: converts each row to a JSON object with the field names of the header or `--columns`.

Only a piece of the file is in memory at a time. This module finds the rows, and `csv_records.py` converts their
cells. Invariant: a row whose number of cells does not match the header is refused, because its cells may have moved
into the wrong columns.

Rows that need no attention are converted in blocks. A block with any other row is read again row by row, which gives
the same records, and alone reports errors.
"""

import csv
import re
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from functools import lru_cache
from itertools import islice
from typing import Final

import msgspec

from cli.records.csv_cells import EXACT_HEADER_START
from cli.records.inputs.csv_layout import (
    BLANKS,
    Columns,
    Row,
    check_for_title,
    choose_separator,
    column_names,
    extent,
    has_no_empty_row,
    quoted_empty_cells,
    sample_rows,
)
from cli.records.inputs.csv_records import CellOptions, CsvRecords, Origin
from cli.records.inputs.later_headers import HeaderWatch, Likeness
from cli.records.inputs.line_runs import InputRun, Line
from cli.records.inputs.needed_options import CORRECTED
from cli.records.inputs.text_input import RECORD_CHARACTERS_MAX, Records, TextInput
from cli.terminal.failure import Failure
from kraft_log.core.access.saved_text import BYTE_ORDER_MARK

SAMPLE_LINES: Final = 100
FAINT_HEADERS_MAX: Final = 5
_BLOCK_LINES: Final = 200
INDEX_NAME: Final = "column_1"
"""The field name for the first column if the header leaves it empty, as pandas does for its index."""
_SEPARATOR_LINE: Final = re.compile(r'"?sep=([^"\r\n])"?[,;\t]*\s*')
"""Matches a first line such as `sep=;`, with which a file declares its separator to Excel."""
_NUMBER: Final = re.compile(r"-?\d[\d.,]*")
_NEEDLESS_QUOTES: Final = re.compile(r'(?:^|\t)"[^"\t,]+"(?:\t|\r?$)')
"""Matches a cell between tabs whose quotes a spreadsheet would not have written, so they may belong to the text."""
_NO_QUOTES: Final = "If quotes are ordinary characters in this file, add --no-quotes"
_EXPORT_SIGNS: Final = frozenset({"topic_name", "partition_id", "offset", "key", "value"})
"""The columns by which a file of `kraft consume --format csv` is recognised, even after it was edited."""
_TOTAL: Final = re.compile(r"\s*(grand )?(totals?|sum|summe|gesamt):?\s*", re.IGNORECASE)
_encode_lines: Final = msgspec.json.Encoder().encode_lines


@dataclass(frozen=True, slots=True, kw_only=True)
class CsvOptions:
    columns: tuple[str, ...]
    """The names of the columns if the input has no header, and otherwise empty."""
    separator: str | None
    skip_lines: int
    quotes: bool | None
    """Whether quotes enclose cells. With None they do, but quotes that may be ordinary characters are reported."""
    header_lines: frozenset[int]
    has_one_header: bool
    """Whether a row that looks like a header is read as a row all the same, unless it is in `header_lines`."""
    cells: CellOptions


class _Lines:
    """The lines of the input with their ends, which may be LF, CRLF or CR."""

    def __init__(self, source: TextInput) -> None:
        self.waiting: deque[str] = deque()
        self.taken = 0
        self.row_lines: list[str] = []
        """The lines that the present row has so far."""
        self.has_byte_order_mark = False
        """Whether the present row began with a byte-order mark, as a further file in the input may."""
        self._source = source
        self._rest = ""
        self._row_number = 1
        self._row_characters = 0

    def fill(self) -> None:
        """Wait for the next piece of the input, and add its complete lines to `waiting`."""
        # Unlike a text, bytes are not also split at form feeds and at Unicode's separators.
        lines = list(map(bytes.decode, (self._rest + self._source.read()).encode().splitlines(keepends=True)))
        # A CR at the end of a piece may be the first half of a CRLF.
        self._rest = lines.pop() if lines and not lines[-1].endswith("\n") and not self._source.is_over else ""
        if len(self._rest) > RECORD_CHARACTERS_MAX:
            raise Failure(f"line {self.taken + len(self.waiting) + 1} is longer than {RECORD_CHARACTERS_MAX >> 20} MiB")
        self.waiting += lines

    def skip(self, count: int) -> None:
        """Consume lines that were read straight from `waiting`."""
        for _ in range(count):
            self.waiting.popleft()
        self.taken += count

    def begin_row(self) -> int:
        """Start a new row, whose length is counted from 0, and return the number of its first line."""
        self._row_number = self.taken + 1
        self._row_characters = 0
        self.row_lines = []
        self.has_byte_order_mark = bool(self.waiting) and self.waiting[0].startswith(BYTE_ORDER_MARK)
        if self.has_byte_order_mark:
            self.waiting[0] = self.waiting[0][1:]
        return self._row_number

    def __iter__(self) -> Iterator[str]:
        return self

    def __next__(self) -> str:
        while not self.waiting:
            if self._source.is_over:
                raise StopIteration
            self.fill()
        line = self.waiting.popleft()
        self.taken += 1
        self.row_lines.append(line)
        self._row_characters += len(line)
        if self._row_characters > RECORD_CHARACTERS_MAX:
            limit = f"{RECORD_CHARACTERS_MAX >> 20} MiB"
            raise Failure(
                f"line {self._row_number}: the row is longer than {limit}: is a quote in it never closed? {_NO_QUOTES}",
                needed_options=[CORRECTED, "--no-quotes"],
            )
        return line


class CsvReader:
    """Converts one CSV input to records. Each record gets the number of the line in which its row begins."""

    def __init__(self, source: TextInput, options: CsvOptions, notice: Callable[[str], None]) -> None:
        self._source = source
        self._options = options
        self._notice = notice
        self._lines = _Lines(source)
        self._records = CsvRecords(options.cells, notice)
        self._separator = ","
        self._names: list[str] = []
        self._has_quotes = options.quotes is not False
        self._watch: HeaderWatch | None = None
        self._header_width = self._width_max = 0
        self._header_has_quotes = False
        self._noticed: set[str] = set()
        self._faint_headers_count = 0
        self._unusual_end = 0
        """The last line of the last block that must be read row by row."""

    def records(self) -> Records:
        csv.field_size_limit(2**31 - 1)  # `_Lines` has the limit
        sample = self._read_sample()
        self._records.doubts_points = self._separator != ","
        rows = sample_rows(sample, self._lines.taken + 1, self._separator, has_quotes=self._has_quotes)
        if self._options.columns:
            self._take_names(list(self._options.columns), len(self._options.columns), "--columns")
            if len(rows) > 1 and extent(rows[0].cells) == 1 < extent(rows[1].cells):
                self._notice(f"line {rows[0].number} has only one value: if it is a title, skip it with --skip-lines")
        elif rows:
            check_for_title(self._of_first_file(rows))
        # People who type a blank after each comma do so in the header too. In other files blanks belong to the cell.
        has_header = rows and not self._options.columns
        header_text = sample[rows[0].number - self._lines.taken - 1].rstrip() if has_header else ""
        has_blanks = 0 < header_text.count(self._separator) == header_text.count(self._separator + " ")
        last = None
        for row in self._rows(skips_blanks=has_blanks):
            if row is None:
                yield None
            elif not self._is_header(row):
                self._check_width(row)
                yield self._record(row, skips_blanks=has_blanks)
                last = row
                while columns := self._usual_columns(skips_blanks=has_blanks):
                    yield self._run_of(columns)
                    last = Row(self._lines.taken, [column[-1] for column in columns])
        if last is not None and _TOTAL.fullmatch(last.cells[0]):
            self._notice(f"line {last.number} looks like a row of totals, and becomes a record like the others")

    def _read_sample(self) -> list[str]:
        """Skip the lines above the header, choose the separator, and return the next lines without consuming them."""
        lines = self._lines
        source = self._source
        separator = self._options.separator
        while lines.taken < self._options.skip_lines:
            lines.begin_row()
            if next(lines, None) is None:
                raise Failure(f"--skip-lines {self._options.skip_lines}: the input has only {lines.taken} lines")
        # A pipe that pauses is judged by the lines that it has sent so far.
        while not source.is_over and len(lines.waiting) < SAMPLE_LINES and (len(lines.waiting) < 2 or source.has_more):
            lines.fill()
        if lines.waiting and (declared := _SEPARATOR_LINE.fullmatch(lines.waiting[0])):
            separator = separator or declared[1]
            next(lines)
        sample = list(lines.waiting)[:SAMPLE_LINES]
        if re.match(r'\s*(\[\s*)?\{\s*"', "".join(sample)):
            raise Failure("the input is JSON, not CSV: use --input json")
        self._separator = separator or choose_separator(sample, lines.taken + 1, has_quotes=self._has_quotes)
        return sample

    def _of_first_file(self, rows: list[Row]) -> list[Row]:
        """Return the rows above the next header, because a wider file below would make the first look like a title."""
        watch = HeaderWatch([cell.strip(BLANKS) for cell in rows[0].cells[: extent(rows[0].cells)]])
        for index, row in enumerate(rows[1:], 1):
            has_mark = row.cells[0].startswith(BYTE_ORDER_MARK)
            is_header = watch.likeness(row.cells, has_byte_order_mark=has_mark) is Likeness.STRONG and index > 1
            if is_header or row.number in self._options.header_lines:
                return rows[:index]
        return rows

    def _rows(self, *, skips_blanks: bool) -> Iterator[Row | None]:
        """Yield the rows that are not empty, and None before each wait for input."""
        lines = self._lines
        reader = self._reader(lines, skips_blanks=skips_blanks)
        checks_quotes = self._options.quotes is None
        while lines.waiting or not self._source.is_over:
            if not lines.waiting:
                yield None
                lines.fill()
                continue
            number = lines.begin_row()
            try:
                cells = next(reader)
            except csv.Error as error:
                cause = "is never closed" if "end of data" in str(error) else "has more text after its closing quote"
                raise Failure(
                    f'line {number}: a cell in quotes {cause}; a quote inside such a cell is "". {_NO_QUOTES}',
                    needed_options=[CORRECTED, "--no-quotes"],
                ) from None
            if not extent(cells) and not self._has_empty_text(cells, skips_blanks=skips_blanks):
                continue
            if checks_quotes and self._names and (len(lines.row_lines) > 1 or self._separator == "\t"):
                self._check_quotes(Row(number, cells))
            yield Row(number, cells)

    def _has_empty_text(self, cells: list[str], *, skips_blanks: bool) -> bool:
        """Return whether a row without any text is a record all the same, because one of its cells is `""`."""
        is_row = len(cells) == len(self._names) and self._options.cells.null_marker != ""
        return is_row and bool(self._quoted_empty(cells, skips_blanks=skips_blanks))

    def _quoted_empty(self, cells: list[str], *, skips_blanks: bool) -> set[str]:
        """Return the columns in which the present row has `""`, if that differs from an empty cell for this input."""
        if not (self._has_quotes and self._records.tells_empty_from_null and "" in cells):
            return set()
        indexes = quoted_empty_cells("".join(self._lines.row_lines), cells, skips_blanks=skips_blanks)
        return {self._names[index] for index in indexes if index < len(self._names)}

    def _reader(self, lines: Iterable[str], *, skips_blanks: bool) -> Iterator[list[str]]:
        quoting: Final = csv.QUOTE_MINIMAL if self._has_quotes else csv.QUOTE_NONE
        return csv.reader(lines, delimiter=self._separator, skipinitialspace=skips_blanks, strict=True, quoting=quoting)

    def _usual_columns(self, *, skips_blanks: bool) -> Columns:
        """Take the next waiting lines and return their cells, if each is a row that needs no check or conversion."""
        options = self._options
        lines = self._lines
        if lines.taken < self._unusual_end or not self._records.keeps_cells or "" in self._names or not lines.waiting:
            return []
        texts = list(islice(lines.waiting, _BLOCK_LINES))
        self._unusual_end = lines.taken + len(texts)
        text = "".join(texts)
        has_header = any(lines.taken < number <= self._unusual_end for number in options.header_lines)
        has_doubtful_quotes = self._separator == "\t" and '"' in text
        if has_header or has_doubtful_quotes or BYTE_ORDER_MARK in text or len(text) > RECORD_CHARACTERS_MAX:
            return []
        if not (columns := self._columns_of(texts, text, skips_blanks=skips_blanks)):
            return []
        assert self._watch is not None
        if not (has_no_empty_row(columns) if options.has_one_header else self._watch.are_usual(columns)):
            return []
        lines.skip(len(texts))
        return columns

    def _columns_of(self, texts: list[str], text: str, *, skips_blanks: bool) -> Columns:
        """Return the cells of lines that `text` joins, or nothing unless each line is a row of the header's width."""
        width = len(self._names)
        separator = self._separator
        if skips_blanks or (self._has_quotes and '"' in text):
            try:
                rows = list(self._reader(texts, skips_blanks=skips_blanks))
            except csv.Error:
                return []
            return list(zip(*rows, strict=True)) if list(map(len, rows)) == [width] * len(texts) else []
        # Without quotes, the reader would only split the lines, but look at each character for that.
        ended = text.replace("\r\n", "\n").replace("\r", "\n") if "\r" in text else text
        cells = ended.removesuffix("\n").replace("\n", f"{separator}\n{separator}").split(separator)
        cells.append("\n")
        step = width + 1  # each line's end has become a cell
        if len(cells) != step * len(texts) or cells[width::step].count("\n") != len(texts):
            return []
        return [cells[index::step] for index in range(width)]

    def _run_of(self, columns: Columns) -> InputRun:
        """Return the records of the rows that `_usual_columns` has just taken, as `_record` would."""
        values = _encode_lines(list(map(_row_type(tuple(self._names)), *columns))).split(b"\n")[:-1]
        numbers = range(self._lines.taken - len(values) + 1, self._lines.taken + 1)
        if (key_field := self._options.cells.key_field) is None:
            return InputRun(numbers, None, values)
        keys = list(map(str.encode, columns[self._names.index(key_field)]))
        if all(keys):
            return InputRun(numbers, keys, values)
        return InputRun.of(list(map(Line, numbers, [key or None for key in keys], values)))

    def _check_quotes(self, row: Row) -> None:
        """Report quotes that may be ordinary characters, as they are in many files with tabs or `|`.

        Two such quotes would merge all rows between them into one cell. With commas and semicolons, quotes are the
        rule, so a cell that only resembles several rows gets a notice and not a refusal.
        """
        texts = self._lines.row_lines
        separator = self._separator
        choice = "--no-quotes reads quotes as ordinary characters, and --quotes as the ends of a cell"
        if len(texts) == 1:
            if '"' in texts[0] and not self._header_has_quotes and _NEEDLESS_QUOTES.search(texts[0]):
                self._notice_once("quotes", f"line {row.number}: the quotes around a cell are removed. {choice}")
            return
        location = f"line {row.number}: a quote joins the lines up to {row.number + len(texts) - 1} into one row"
        widths = {text.count(separator) + 1 for text in texts if text.strip(BLANKS)}
        if separator not in ",;" and any(separator in cell for cell in row.cells):
            if min(widths) >= len(self._names):
                needed = ["--no-quotes", "--quotes"]
                raise Failure(f"{location}, but they look like rows of their own. {choice}", needed_options=needed)
            self._notice_once("joined", f"{location}, and a cell has the separator in it. {choice}")
        elif widths == {len(self._names)}:
            self._notice_once("joined", f"{location}, although each has the header's number of cells. {choice}")

    def _notice_once(self, subject: str, text: str) -> None:
        if subject not in self._noticed:
            self._noticed.add(subject)
            self._notice(text)

    def _notice_faint_header(self, text: str) -> None:
        """Print the first few of these notices, so that an ordinary row does not hide a header below it."""
        self._faint_headers_count += 1
        if self._faint_headers_count < FAINT_HEADERS_MAX:
            self._notice(text)
        elif self._faint_headers_count == FAINT_HEADERS_MAX:
            self._notice(f"{text}. Further such lines are not named")

    def _is_header(self, row: Row) -> bool:
        """Return whether the row is a header, and if so use it for the next rows. Raise Failure if that is unclear."""
        options = self._options
        number = row.number
        if self._watch is None or number in options.header_lines:
            self._take_header(row)
            return True
        if options.has_one_header or not extent(row.cells):
            return False
        likeness = self._watch.likeness(row.cells, has_byte_order_mark=self._lines.has_byte_order_mark)
        if likeness is Likeness.NONE:
            return False
        choice = f"--header-at {number} reads it as the header of the rows below, and --one-header as a row"
        if likeness is Likeness.STRONG:
            problem = f"line {number} looks like the header of another file, with other columns. {choice}"
            raise Failure(problem, needed_options=[f"--header-at {number}", "--one-header"])
        if likeness is Likeness.FAINT:
            if len(row.cells) >= len(self._names) >= extent(row.cells):  # otherwise its width is refused
                self._notice_faint_header(f"line {number} becomes a record, but may be another header. {choice}")
            return False
        how = "and is skipped" if likeness is Likeness.SAME else "in another order, which the rows below it follow"
        title = "; --skip-lines does not skip a title above it" if options.skip_lines else ""
        self._notice(f"line {number} repeats the header, {how}{title}")
        self._take_header(row)
        return True

    def _take_names(self, names: list[str], width: int, origin: str) -> None:
        self._names = names
        self._watch = HeaderWatch(names)
        self._header_width = width
        self._width_max = 0
        options = self._options.cells
        time_field = None if options.time_field is None else options.time_field.name
        for option, name in (("--key-field", options.key_field), ("--time-field", time_field)):
            if name is not None and name not in (names[0] or INDEX_NAME, *filter(None, names)):
                raise Failure(f"{option} {name}: {origin} has only {_listed(names)}")

    def _take_header(self, header: Row) -> None:
        names = column_names(header)
        self._records.origin = Origin.OTHER
        if set(names) >= _EXPORT_SIGNS:
            is_exact = self._lines.row_lines[0].startswith(EXACT_HEADER_START + ",partition_id")
            self._records.origin = Origin.EXACT_EXPORT if is_exact else Origin.EXPORT
        self._take_names(names, len(header.cells), f"the header in line {header.number}")
        self._header_has_quotes = '"' in self._lines.row_lines[0]
        key_field = self._options.cells.key_field
        if any(map(_NUMBER.fullmatch, self._names)):
            taken = f"line {header.number} is taken for the header, although it has numbers: {_listed(self._names)!r}"
            self._notice_once("numbers", f"{taken}. If the file has no header, name its columns with --columns")
        if self._records.origin is not Origin.OTHER:
            export = (
                f"line {header.number} is the header of kraft consume --format csv, and each row would become a new "
                "value, in JSON. For an exact copy, use --format ndjson and --input ndjson"
            )
            if key_field is None:
                raise Failure(f"{export}. To write the rows all the same, with their keys, add --key-field key")
            self._notice_once("export", export.replace("would become", "becomes"))

    def _check_width(self, row: Row) -> None:
        cells = len(row.cells)
        columns = len(self._names)
        # Some programs end each row with a separator, but not the header.
        self._width_max = self._width_max or max(self._header_width, cells)
        if columns <= cells <= self._width_max and (cells == columns or extent(row.cells) <= columns):
            return
        cause = "some are missing" if cells < columns else f"a cell with {self._separator!r} in it needs quotes"
        needed = None
        if self._has_quotes and cells < columns and '"' in self._lines.row_lines[0]:
            cause += f". {_NO_QUOTES}"
            needed = [CORRECTED, "--no-quotes"]
        elif cells > columns > 1 and row.cells[-1] == self._names[-1]:
            cause = "it ends like the header, so a line break may be missing between two files that were joined"
        elif not any(map(_NUMBER.match, row.cells)):
            cause += f". If it is the header of another file, add --header-at {row.number}"
            needed = [CORRECTED, f"--header-at {row.number}"]
        is_named = tuple(self._names) == self._options.columns
        wanted = f"a cell for each of the {columns} names in --columns" if is_named else f"the header's {columns} cells"
        raise Failure(f"line {row.number} does not have {wanted}, but {cells}: {cause}", needed_options=needed)

    def _record(self, row: Row, *, skips_blanks: bool) -> Line:
        cells = dict(zip(self._names, row.cells, strict=False))
        if "" in cells:
            cells = self._without_unnamed(row, cells)
        return self._records.record(row.number, cells, self._quoted_empty(row.cells, skips_blanks=skips_blanks))

    def _without_unnamed(self, row: Row, cells: dict[str, str]) -> dict[str, str]:
        """Return the cells without the columns that the header leaves unnamed.

        A value in an unnamed first column is kept as INDEX_NAME. A value in any other unnamed column raises Failure.
        """
        del cells[""]
        for index, name in enumerate(self._names):
            if name or not row.cells[index].strip(BLANKS):
                continue
            if index or INDEX_NAME in cells:
                raise Failure(f"line {row.number} has a value in column {index + 1}: give it a name in the header")
            self._notice_once("index", f"the first column has no name, so its field is {INDEX_NAME}")
            cells = {INDEX_NAME: row.cells[0], **cells}
        return cells


@lru_cache(maxsize=1)
def _row_type(names: tuple[str, ...]) -> Callable[..., object]:
    """Return what makes an object with these names of a row's cells, for msgspec to encode."""
    fields = {f"cell_{index}": name for index, name in enumerate(names)}
    try:
        return msgspec.defstruct("Cells", list(fields), rename=fields, gc=False)
    except ValueError:  # a struct is faster, but its names can't have a quote, a backslash or a control character
        return lambda *cells: dict(zip(names, cells, strict=True))


def _listed(names: list[str]) -> str:
    return ", ".join(filter(None, names))[:200]
