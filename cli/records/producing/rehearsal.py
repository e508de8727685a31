"""Goes through the input of `kraft produce --input ndjson` without writing, so that a refusal leaves no partial copy.

Invariant (C5, X2): an export of the console, of a stream or of kcat is checked whole, as far as it can be read ahead.
Another file is parsed twice only if a search has found something that may be refused.
"""

from bisect import bisect_left
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack
from dataclasses import dataclass
from functools import partial

from cli.records.inputs.document_checks import DocumentChecks
from cli.records.inputs.line_runs import InputRun, RunScale
from cli.records.inputs.line_source import runs
from cli.records.inputs.read_ahead import ReadAhead
from cli.records.inputs.record_documents import DocumentFormat
from cli.records.producing.producer import Producer
from cli.terminal.failure import ExitCode, Failure
from cli.terminal.invocation import current


@dataclass(frozen=True, slots=True)
class Rehearsal:
    checks: DocumentChecks
    stages: Sequence[Callable[[Iterator[InputRun]], Iterator[InputRun]]]
    """The steps between the input's records and the producer."""
    producer: Producer

    def checked_runs(
        self, descriptor: int, delimiter: bytes, encoding: str | None, scale: RunScale
    ) -> Iterator[InputRun]:
        """Yield the runs of the input. Raise Failure before the first one if what can be read ahead is refused."""
        read = partial(runs, delimiter=delimiter, encoding=encoding)
        notice = current().notice
        with ExitStack() as cleanup:
            ahead = ReadAhead(descriptor, cleanup)
            parsed = read(None, DocumentFormat(checks=self.checks), ahead=ahead.pieces())
            try:
                if ahead.is_foreign:
                    self._check_records(parsed)
                elif ahead.is_file and self.checks.may_refuse(ahead.pieces()):
                    deque(parsed, maxlen=0)
            except Failure as failure:
                # Other inputs are written up to an invalid line. The last line of an open pipe may be incomplete.
                if failure.exit_code is not ExitCode.FAILURE or (ahead.is_foreign and ahead.is_complete):
                    raise
            taken = () if ahead.is_file else ahead.pieces()
            yield from read(descriptor, DocumentFormat(notice, self.checks), ahead=taken, notice=notice, scale=scale)

    def _check_records(self, parsed: Iterator[InputRun]) -> None:
        first = self.producer.resume_point().first
        unwritten: Iterator[InputRun] = filter(None, (run[bisect_left(run.numbers, first) :] for run in parsed))
        for stage in self.stages:
            unwritten = stage(unwritten)
        for run in unwritten:
            self.producer.check_partitions(run)
