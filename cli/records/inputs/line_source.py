"""Reads delimited records from a file descriptor, in runs. A run ends when it fills a batch or when the input pauses.

Invariant: without `--encoding`, a record is exactly the bytes between two delimiters. The last record needs no
delimiter after it. Messages number the records from 1.
"""

import os
import select
import sys
import time
from collections.abc import Callable, Iterable, Iterator
from itertools import repeat
from operator import itemgetter
from typing import Final, NamedTuple, Protocol

from cli.records.inputs.file_kinds import PRINTED_RECORD, read_head
from cli.records.inputs.line_runs import InputRun, Line, RunScale, RunSplitter
from cli.records.inputs.text_encoding import advice, not_text
from cli.terminal.failure import ExitCode, Failure
from kraft_log.core.access.saved_text import Converter, encoding_of
from wire.file_magics import binary_file_of

READ_BYTES: Final = 1 << 20
LINE_BYTES_MAX: Final = 64 << 20  # above every topic's max.message.bytes
LINGER_S: Final = 0.005
NEWLINE: Final = b"\n"
BINARY_DELIMITER_BYTES_MIN: Final = 4
"""A delimiter of this length hardly occurs by chance, so the records may be compressed or binary files."""
_BLOCK_LINES: Final = 500
"""How many lines are parsed at once."""
_SMALL_BLOCK_LINES: Final = 12
"""A block with an unusual line is parsed again in blocks of this size, so that few lines are parsed singly."""


class Parser(Protocol):
    """Converts one piece of the input, usually a line, to a record."""

    def parse(self, number: int, text: bytes) -> Line | None:
        """Return the record for `text`, or None if the text holds none.

        Raise Failure, naming the line, if it is invalid.
        """

    def parse_block(self, first_number: int, texts: list[bytes]) -> InputRun | None:
        """Return the records that `parse` would return for these texts, but faster, or None if one needs `parse`."""

    def advice(self, first: bytes, delimiter: bytes, encoding: str | None) -> str | None:
        """Return a hint at an option that the input seems to need, judging by its first text, or else None."""


class LineFormat(NamedTuple):
    """How a line becomes key and value."""

    key: bytes | None = None
    key_separator: bytes | None = None
    null_marker: bytes | None = None
    skips_blank_lines: bool = False
    """Whether to skip blank lines even without a key separator. `--schema` sets it, because JSON is never blank."""

    def parse(self, number: int, text: bytes) -> Line | None:
        """Return the record of one line, or None for a blank line that is skipped.

        If a key separator is set, a line without it is skipped if it is blank, and otherwise raises Failure.
        """
        key = self.key
        value = text
        if self.key_separator is not None:
            key, found, value = text.partition(self.key_separator)
            if not found:
                if not text.strip():
                    return None
                separator = self.key_separator.decode(errors="replace")
                raise Failure(f"line {number} has no key separator {separator!r}: {text[:60].decode(errors='replace')}")
        elif self.skips_blank_lines and not text.strip() and text != self.null_marker:
            return None
        if self.null_marker is not None:
            return Line(number, None if key == self.null_marker else key, None if value == self.null_marker else value)
        return Line(number, key, value)

    def parse_block(self, first_number: int, texts: list[bytes]) -> InputRun | None:
        """Parse many lines at once into a plain run, which is faster than calling `parse` for each line.

        Return None if any line needs `parse`, because it has the null marker, lacks the separator or must be skipped.
        """
        if self.skips_blank_lines and not all(map(bytes.strip, texts)):
            return None
        keys = None if self.key is None else [self.key] * len(texts)
        values = texts
        if self.key_separator is not None:
            pairs = list(map(bytes.partition, texts, repeat(self.key_separator)))
            if not all(map(itemgetter(1), pairs)):
                return None
            keys = list(map(itemgetter(0), pairs))
            values = list(map(itemgetter(2), pairs))
        if self.null_marker is not None and (self.null_marker in values or self.null_marker in (keys or ())):
            return None
        return InputRun(range(first_number, first_number + len(texts)), keys, values)

    def advice(self, first: bytes, delimiter: bytes, encoding: str | None) -> str | None:
        """Return a hint at an option that the input seems to need, judging by its first line, or else None."""
        if PRINTED_RECORD.match(first):
            return "the lines are records of kraft consume, kcat or a stream: --input ndjson converts them back"
        if first.strip() == b"[":
            return "the lines are pieces of a JSON array: --input json writes a record for each element"
        if binary_file_of(first):
            return "the first record is a compressed or binary file: if that is the whole input, unpack it first"
        return advice(first, delimiter, encoding)


class Splitter:
    """Splits a stream of bytes at a delimiter, in linear time however small the pieces are."""

    def __init__(self, delimiter: bytes) -> None:
        self.rest_bytes = 0
        self._delimiter = delimiter
        self._rest: list[bytes] = []
        self._last = b""  # the end of the rest, which may begin a delimiter

    def feed(self, piece: bytes) -> list[bytes]:
        """Add a piece of the stream, and return the delimited texts that are complete with it."""
        seen = self._last + piece
        self._rest.append(piece)
        texts: list[bytes] = []
        if self._delimiter in seen:
            texts = b"".join(self._rest).split(self._delimiter)
            seen = texts.pop()
            self._rest = [seen]
            self.rest_bytes = len(seen)
        else:
            self.rest_bytes += len(piece)
        overlap = len(self._delimiter) - 1
        self._last = seen[-overlap:] if overlap else b""
        return texts

    def finish(self) -> list[bytes]:
        """The text after the last delimiter, if there is one."""
        return [b"".join(self._rest)] if self.rest_bytes else []


class Input:
    """Reads delimited texts from a file descriptor."""

    def __init__(
        self, descriptor: int | None, ahead: Iterable[bytes], delimiter: bytes, encoding: str | None, *, is_text: bool
    ) -> None:
        """With `is_text`, a byte-order mark names the encoding. Otherwise the texts are records, which stay bytes."""
        self._ahead = iter(ahead)
        self._next_piece = next(self._ahead, b"")
        self.is_over = False
        self._is_text = is_text
        self._descriptor = descriptor
        self._checks_head = len(delimiter) < BINARY_DELIMITER_BYTES_MIN
        self._splitter = Splitter(delimiter)
        self._converter = None if encoding is None else Converter(encoding)

    def read(self) -> list[bytes]:
        """Wait for input, and return the texts that it completes. Raise Failure for a file that is not text."""
        piece = self._read_piece()
        if self._checks_head and self._converter is None and (marked := encoding_of(piece)) != "utf-8":
            if not self._is_text:  # splitting it at single bytes would give garbage
                raise Failure(f"the input is text in {marked.upper()}: --encoding {marked} converts it to UTF-8")
            self._converter = Converter(marked)
        self._checks_head = False
        self.is_over = not piece
        texts = self._splitter.feed(piece if self._converter is None else self._converter.convert(piece))
        return texts + self._splitter.finish() if self.is_over and self.fault is None else texts

    def _read_piece(self) -> bytes:
        if self._next_piece or self._descriptor is None:
            piece = self._next_piece
            self._next_piece = next(self._ahead, b"")
            return piece
        return read_head(self._descriptor, READ_BYTES) if self._checks_head else os.read(self._descriptor, READ_BYTES)

    @property
    def has_more(self) -> bool:
        """Whether more input arrives within LINGER_S."""
        if self._next_piece or self._descriptor is None:
            return bool(self._next_piece)
        return not self.is_over and bool(select.select([self._descriptor], [], [], LINGER_S)[0])

    @property
    def fault(self) -> str | None:
        """The reason why the next text can't be read, phrased to follow "line N". None if there is no fault."""
        if self._converter is not None and self._converter.is_broken:
            return not_text(self._converter.encoding)
        if self._splitter.rest_bytes > LINE_BYTES_MAX:
            return f"is longer than {LINE_BYTES_MAX >> 20} MiB"
        return None


def runs(
    descriptor: int | None,
    parser: Parser,
    *,
    ahead: Iterable[bytes] = (),
    delimiter: bytes = NEWLINE,
    encoding: str | None = None,
    notice: Callable[[str], None] = lambda _: None,
    scale: RunScale | None = None,
) -> Iterator[InputRun]:
    """Yield the records of the input in order, grouped into runs. All records before a Failure are yielded.

    The input is the pieces `ahead`, and then what the descriptor has. If `encoding` is given, the input is converted
    from it to UTF-8. `notice` is called with a hint if the input seems to need another option.
    """
    source = Input(descriptor, ahead, delimiter, encoding, is_text=not isinstance(parser, LineFormat))
    splitter = RunSplitter(scale or RunScale())
    count = 0
    while not source.is_over:
        texts = source.read()
        if texts and count == 0 and (hint := parser.advice(texts[0], delimiter, encoding)) is not None:
            notice(hint)
        try:
            for start in range(0, len(texts), _BLOCK_LINES):
                for records in _parse(parser, count + start + 1, texts[start : start + _BLOCK_LINES]):
                    yield from splitter.add(records)
        except Failure:
            if not splitter.is_empty:
                yield splitter.take()
            raise
        count += len(texts)
        fault = source.fault
        is_overdue = time.monotonic() > splitter.scale.due_s
        if not splitter.is_empty and (fault is not None or is_overdue or not source.has_more):
            yield splitter.take()
        if fault is not None:
            raise Failure(f"line {count + 1} {fault}")


def _parse(parser: Parser, first_number: int, texts: list[bytes]) -> Iterator[InputRun]:
    """Yield the records of the texts. If a text is invalid, yield the records before it and then raise its Failure."""
    if (block := parser.parse_block(first_number, texts)) is not None:
        yield block
        return
    lines: list[Line] = []
    try:
        for start in range(0, len(texts), _SMALL_BLOCK_LINES):
            some = texts[start : start + _SMALL_BLOCK_LINES]
            if (block := parser.parse_block(first_number + start, some)) is not None:
                lines += block
                continue
            for number, text in enumerate(some, first_number + start):
                if (line := parser.parse(number, text)) is not None:
                    lines.append(line)
    except Failure:
        yield InputRun.of(lines)
        raise
    if lines:
        yield InputRun.compact(lines)


def one_by_one(texts: Iterable[bytes], parser: Parser) -> Iterator[InputRun]:
    """Yield a run for each text."""
    for number, text in enumerate(texts, 1):
        if (line := parser.parse(number, text)) is not None:
            yield InputRun.of([line])


def stdin_descriptor() -> int:
    """The descriptor of stdin; raises Failure if it is closed."""
    if sys.stdin is None:
        raise Failure("stdin is closed: give the lines as a file or a pipe", ExitCode.USAGE)
    return sys.stdin.fileno()


def whole_files(paths: Iterable[str], encoding: str | None, notice: Callable[[str], None]) -> Iterator[bytes]:
    """Yield each file as one text; `-` is stdin."""
    for path in paths:
        try:
            with open(stdin_descriptor() if path == "-" else path, "rb", closefd=path != "-") as file:
                content = file.read(LINE_BYTES_MAX + 1)
        except OSError as error:
            raise Failure(f"-f {path}: {error.strerror}", ExitCode.USAGE) from None
        if len(content) > LINE_BYTES_MAX:
            raise Failure(f"-f {path}: one record can't be larger than {LINE_BYTES_MAX >> 20} MiB")
        if encoding is not None:
            converter = Converter(encoding)
            content = converter.convert(content, is_last=True)
            if converter.is_broken:
                raise Failure(f"-f {path}: it {not_text(encoding)}")
        elif (hint := advice(content, None, encoding)) is not None:
            notice(hint)
        yield content
