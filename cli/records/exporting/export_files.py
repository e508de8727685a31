"""Formats a stretch of one partition's records as complete files."""

import io
from collections.abc import Callable, Iterator
from typing import BinaryIO, Final, NamedTuple, Protocol

from cli.records.exporting.export_folder import ExportFolder
from cli.records.outputs.printer import Printer
from cli.records.outputs.record_format import ConsumedRecords

RECORD_BYTES: Final = 100
"""About what a record adds to a file beside its key, value and headers."""


class File(NamedTuple):
    first_offset: int
    content: memoryview


class FormattedStretch(Protocol):
    """Records that follow each other in one partition, on their way into files."""

    def add(self, records: ConsumedRecords) -> None: ...

    def finish(self) -> Iterator[File]:
        """Yield files that together have each record once."""
        ...


class TopicFiles(Protocol):
    """Formats the files of one topic's folder."""

    def new_stretch(self) -> FormattedStretch: ...

    def end_step(self) -> bytes:
        """Stage what the step's files need beside them, and return what the folder keeps as `ExportState.columns`."""
        ...


class FileFormat(NamedTuple):
    extension: str
    open: Callable[[ExportFolder], TopicFiles]
    """Takes a folder that is loaded."""


class PrintedFiles:
    """Files that do not depend on each other."""

    def __init__(self, new_printer: Callable[[BinaryIO], Printer]) -> None:
        self._new_printer = new_printer

    def new_stretch(self) -> FormattedStretch:
        return PrintedStretch(self._new_printer)

    def end_step(self) -> bytes:
        return b""


class PrintedStretch:
    """One file with what the command would print for the records."""

    def __init__(self, new_printer: Callable[[BinaryIO], Printer]) -> None:
        self._content = io.BytesIO()
        self._printer = new_printer(self._content)
        self._first_offset: int | None = None

    def add(self, records: ConsumedRecords) -> None:
        if self._first_offset is None:
            self._first_offset = records.offsets[0]
        self._printer.write(records)

    def finish(self) -> Iterator[File]:
        self._printer.close()
        if self._first_offset is not None and self._content.tell():  # a template may print nothing
            yield File(self._first_offset, self._content.getbuffer())


def size_of(records: ConsumedRecords) -> int:
    """Return about how many bytes the records take in a file that is not compressed."""
    contents_bytes = sum(map(len, filter(None, records.keys))) + sum(map(len, filter(None, records.values)))
    headers = (header for some in filter(None, records.headers) for header in some)
    headers_bytes = sum(len(name) + len(value or b"") for name, value in headers)
    return contents_bytes + headers_bytes + RECORD_BYTES * len(records)
