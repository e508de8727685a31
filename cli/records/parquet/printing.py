"""Prints one Parquet file to stdout, once all its records are read."""

import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager

import pyarrow as pa

from cli.client.http_client import HttpClient
from cli.records.outputs.printer import Printer, TableOptions
from cli.records.outputs.record_format import ConsumedRecords
from cli.records.parquet.tables import ParquetTables
from cli.terminal.failure import ExitCode, Failure
from cli.terminal.invocation import Invocation
from cli.terminal.output import check_reader


class ParquetPrinter(Printer):
    """Takes the records within `printing`, and writes them at its end."""

    def __init__(
        self,
        invocation: Invocation,
        client: HttpClient,
        topics: Sequence[str],
        table: TableOptions,
        *,
        json_values: bool,
    ) -> None:
        super().__init__(invocation, None, table, json_values=json_values)  # it refuses the options of other formats
        if sys.stdout.isatty():
            raise Failure("Parquet is not text: add > FILE, or --to FOLDER", ExitCode.USAGE)
        self._tables = ParquetTables(client, invocation.notice)
        self._topics = topics

    def write(self, records: ConsumedRecords) -> None:
        """Keep the records for the file. Raise Failure if the types of any do not fit its columns."""
        with self._interruption.deferred():
            others = self._records.add_fitting(records)
        if others:
            raise Failure(
                f"one file can't hold offset {others.offsets[0]} of {records.topic}-{records.partition} "
                f"too: {self._records.conflict}. The output is not complete. --to FOLDER writes several files"
            )
        check_reader()

    @contextmanager
    def printing(self) -> Iterator[None]:
        """Write the file at the end of the block, also after a failure, Ctrl-C or SIGTERM."""
        self._records = self._tables.new_table(self._topics, pa.null())
        with self._interruption, self._records:
            try:
                yield
            finally:
                with self._interruption.deferred():
                    self._records.write(sys.stdout.buffer, may_be_large=True)
                    sys.stdout.buffer.flush()
                    self._tables.report()
