"""Goes through the file of `kraft produce --input ndjson` without writing, so that a refusal leaves no partial copy.

Invariant (C5, X2): a file with an export of the console, of a stream or of kcat is checked whole. Another file is
parsed twice only if a search has found something that may be refused. A pipe is not checked beforehand.
"""

import os
import stat
from bisect import bisect_left
from codecs import BOM_UTF8
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass

from cli.records.inputs.document_checks import DocumentChecks
from cli.records.inputs.line_runs import InputRun
from cli.records.inputs.line_source import READ_BYTES, Input, runs
from cli.records.inputs.record_documents import DocumentFormat, begins_other_export
from cli.records.producing.producer import Producer
from cli.terminal.failure import ExitCode, Failure


@dataclass(frozen=True, slots=True)
class Rehearsal:
    checks: DocumentChecks
    stages: Sequence[Callable[[Iterator[InputRun]], Iterator[InputRun]]]
    """The steps between the input's records and the producer."""
    producer: Producer

    def checked_runs(
        self, input_runs: Iterator[InputRun], descriptor: int, delimiter: bytes, encoding: str | None
    ) -> Iterator[InputRun]:
        """Yield the runs of the descriptor's input. Raise Failure before the first one if its file is refused."""
        if stat.S_ISREG(os.fstat(descriptor).st_mode):
            self._check_file(descriptor, delimiter, encoding)
        yield from input_runs

    def _check_file(self, descriptor: int, delimiter: bytes, encoding: str | None) -> None:
        parser = DocumentFormat(checks=self.checks)
        parsed = runs(None, parser, ahead=_pieces(descriptor), delimiter=delimiter, encoding=encoding)
        if begins_other_export(_first_line(descriptor, delimiter, encoding)):
            self._check_records(parsed)
        elif self.checks.may_refuse(_pieces(descriptor)):
            try:
                deque(parsed, maxlen=0)
            except Failure as failure:
                if failure.exit_code is not ExitCode.FAILURE:  # such a file is written up to an invalid line
                    raise

    def _check_records(self, parsed: Iterator[InputRun]) -> None:
        first = self.producer.resume_point().first
        unwritten: Iterator[InputRun] = filter(None, (run[bisect_left(run.numbers, first) :] for run in parsed))
        for stage in self.stages:
            unwritten = stage(unwritten)
        for run in unwritten:
            self.producer.check_partitions(run)


def _pieces(descriptor: int) -> Iterator[bytes]:
    """Yield the rest of a file. The position of its descriptor stays as it is."""
    position = os.lseek(descriptor, 0, os.SEEK_CUR)
    while piece := os.pread(descriptor, READ_BYTES, position):
        yield piece
        position += len(piece)


def _first_line(descriptor: int, delimiter: bytes, encoding: str | None) -> bytes:
    """Return the file's first line that is not blank, in UTF-8. It is empty if there is none."""
    source = Input(None, _pieces(descriptor), delimiter, encoding, is_text=True)
    while not source.is_over and source.fault is None:
        for text in source.read():
            if text.removeprefix(BOM_UTF8).strip():
                return text
    return b""
