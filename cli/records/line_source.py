"""Reads records from a file descriptor, in runs: a run ends when it fills a batch or when the writer pauses.

Invariant: without an encoding a record is exactly the bytes between two delimiters; the last one needs no delimiter.
Messages number the records from 1.
"""

import os
import re
import select
import sys
from collections.abc import Callable, Iterable, Iterator
from typing import Final, NamedTuple, Protocol

from cli.records.text_encoding import Converter, advice
from cli.terminal.failure import ExitCode, Failure

READ_BYTES: Final = 1 << 20
RUN_BYTES: Final = 512 * 1024  # well below Kafka's default max.message.bytes of 1 MiB
RUN_RECORDS: Final = 10_000
LINE_BYTES_MAX: Final = 64 << 20  # above every topic's max.message.bytes
LINGER_S: Final = 0.005
NEWLINE: Final = b"\n"
_PRINTED_RECORD: Final = re.compile(rb'\{"(topic_name": ?"|topic":"[\w.-]+","partition":|event":"start","id":"\d)')


class Line(NamedTuple):
    """One record to write."""

    number: int
    key: bytes | None
    value: bytes | None
    headers: tuple[tuple[str, bytes | None], ...] = ()
    timestamp_ms: int | None = None
    """None: the time at which it is sent."""
    partition: int | None = None
    """None: chosen by its key."""


class Parser(Protocol):
    """Converts a text of the input to a record."""

    def parse(self, number: int, text: bytes) -> Line | None:
        """The record, or None for an empty text; raises Failure that names the line."""

    def advice(self, first: bytes, delimiter: bytes, encoding: str | None) -> str | None:
        """A hint at an option that the first text seems to need."""


class LineFormat(NamedTuple):
    """How a line becomes key and value."""

    key: bytes | None = None
    key_separator: bytes | None = None
    null_marker: bytes | None = None

    def parse(self, number: int, text: bytes) -> Line | None:
        """The record of one line. Without the key separator a blank line has none, and another raises Failure."""
        key, value = self.key, text
        if self.key_separator is not None:
            key, found, value = text.partition(self.key_separator)
            if not found:
                if not text.strip():
                    return None
                separator = self.key_separator.decode(errors="replace")
                raise Failure(f"line {number} has no key separator {separator!r}: {text[:60].decode(errors='replace')}")
        if self.null_marker is not None:
            return Line(number, None if key == self.null_marker else key, None if value == self.null_marker else value)
        return Line(number, key, value)

    def advice(self, first: bytes, delimiter: bytes, encoding: str | None) -> str | None:
        """A hint at an option that the first line seems to need."""
        if _PRINTED_RECORD.match(first):
            return "the lines are records of kraft consume, kcat or a stream: --input ndjson converts them back"
        return advice(first, delimiter, encoding)


class Splitter:
    """Splits a stream of bytes at a delimiter, in linear time however small the pieces are."""

    def __init__(self, delimiter: bytes) -> None:
        self.rest_bytes = 0
        self._delimiter = delimiter
        self._rest: list[bytes] = []
        self._last = b""  # the end of the rest, which may begin a delimiter

    def feed(self, piece: bytes) -> list[bytes]:
        """Add a piece; returns the texts that it completes."""
        seen = self._last + piece
        self._rest.append(piece)
        texts: list[bytes] = []
        if self._delimiter in seen:
            *texts, seen = b"".join(self._rest).split(self._delimiter)
            self._rest, self.rest_bytes = [seen], len(seen)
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

    def __init__(self, descriptor: int, delimiter: bytes, encoding: str | None) -> None:
        self.is_over = False
        self._descriptor = descriptor
        self._splitter = Splitter(delimiter)
        self._converter = None if encoding is None else Converter(encoding)

    def read(self) -> list[bytes]:
        """Wait for input, and return the texts that it completes."""
        piece = os.read(self._descriptor, READ_BYTES)
        self.is_over = not piece
        texts = self._splitter.feed(piece if self._converter is None else self._converter.convert(piece))
        return texts + self._splitter.finish() if self.is_over and self.fault is None else texts

    @property
    def has_more(self) -> bool:
        """Whether more input arrives within LINGER_S."""
        return not self.is_over and bool(select.select([self._descriptor], [], [], LINGER_S)[0])

    @property
    def fault(self) -> str | None:
        """Why the next text can't be read, or None."""
        if self._converter is not None and self._converter.is_broken:
            return f"is not text in {self._converter.encoding}: name the encoding that it has"
        if self._splitter.rest_bytes > LINE_BYTES_MAX:
            return f"is longer than {LINE_BYTES_MAX >> 20} MiB"
        return None


def runs(
    descriptor: int,
    parser: Parser,
    *,
    delimiter: bytes = NEWLINE,
    encoding: str | None = None,
    notice: Callable[[str], None] = lambda _: None,
) -> Iterator[list[Line]]:
    """Yield the input's records in order, in runs.

    `encoding` is converted to UTF-8. `notice` gets a hint if the input seems to need another option.
    """
    source = Input(descriptor, delimiter, encoding)
    number, waiting, waiting_bytes = 0, list[Line](), 0
    while not source.is_over:
        for text in source.read():
            number += 1
            if number == 1 and (hint := parser.advice(text, delimiter, encoding)) is not None:
                notice(hint)
            line = parser.parse(number, text)
            if line is None:
                continue
            waiting.append(line)
            waiting_bytes += len(line.value or b"") + len(line.key or b"")
            if waiting_bytes >= RUN_BYTES or len(waiting) >= RUN_RECORDS:
                yield waiting
                waiting, waiting_bytes = [], 0
        fault = source.fault
        if waiting and (fault is not None or not source.has_more):
            yield waiting
            waiting, waiting_bytes = [], 0
        if fault is not None:
            raise Failure(f"line {number + 1} {fault}")


def one_by_one(texts: Iterable[bytes], parser: Parser) -> Iterator[list[Line]]:
    """Yield a run for each text."""
    for number, text in enumerate(texts, 1):
        if (line := parser.parse(number, text)) is not None:
            yield [line]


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
            content = converter.convert(content) + (b"" if converter.is_broken else converter.convert(b""))
            if converter.is_broken:
                raise Failure(f"-f {path}: it is not text in {encoding}: name the encoding that it has")
        elif (hint := advice(content, None, encoding)) is not None:
            notice(hint)
        yield content
