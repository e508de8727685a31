"""Writes the records of `kraft consume` in the format that the command line has chosen."""

import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import TYPE_CHECKING, BinaryIO, NamedTuple

import click

from cli.records.outputs.record_format import (
    PLAIN,
    WIDE,
    ConsumedRecords,
    Formatter,
    JsonBytes,
    json_documents,
    template,
)
from cli.terminal.interruption import Interruption
from cli.terminal.invocation import Invocation
from cli.terminal.output import check_reader

if TYPE_CHECKING:
    from cli.records.outputs.table_output import CsvTable


class TableOptions(NamedTuple):
    """The options for `--format csv`."""

    exact_cells: bool = False
    bom: bool = False
    is_whole: bool = False
    """Whether the rows wait until the last record is read, so that every field gets a column."""


class Printer:
    """Writes records to `out` or stdout as bytes, and flushes them at once."""

    def __init__(
        self,
        invocation: Invocation,
        template_text: str | None,
        table: TableOptions | None = None,
        *,
        json_values: bool = False,
        out: BinaryIO | None = None,
    ) -> None:
        self._out = out
        is_csv = invocation.format == "csv"
        table = table or TableOptions()
        if template_text is not None and (is_csv or json_values):
            raise click.UsageError("-f can't be combined with --format csv or --json-values.")
        if json_values and not (is_csv or invocation.is_machine_readable):
            raise click.UsageError("--json-values needs --format json, ndjson or csv.")
        if (table.exact_cells or table.bom) and not is_csv:
            raise click.UsageError(f"{'--bom' if table.bom else '--exact-cells'} is for --format csv.")
        self._notice = invocation.notice
        self._table: CsvTable | None = None
        self._is_array = invocation.format == "json" and template_text is None
        self._written = False
        self._interruption = Interruption()
        self._format: Formatter
        if is_csv:
            from cli.records.outputs import table_output  # noqa: PLC0415 - other formats are printed sooner without it

            self._table = table_output.CsvTable(
                exact_cells=table.exact_cells,
                is_for_terminal=out is None and sys.stdout.isatty(),
                is_whole=table.is_whole,
                has_byte_order_mark=table.bom,
            )
            self._format = self._table.format
        elif template_text is None and invocation.is_machine_readable:
            self._format = _array_items if self._is_array else _document_lines
        else:
            try:
                text = template_text or (WIDE if invocation.format == "wide" else PLAIN)
                self._format = template(text, is_for_terminal=out is None and sys.stdout.isatty())
            except ValueError as error:
                raise click.UsageError(f"-f: {error}") from None
        if json_values:
            from cli.records.outputs.table_output import with_json_values  # noqa: PLC0415 - as above

            format_marked = self._format
            self._format = lambda records: format_marked(with_json_values(records))

    def write(self, records: ConsumedRecords) -> None:
        """Print records; raises OutputClosed if the reader of stdout has left."""
        out = self._out or sys.stdout.buffer
        with self._interruption.deferred():
            if self._is_array:
                out.write(b",\n" if self._written else b"[")
            out.write(self._format(records))
            out.flush()
            self._written = True
        check_reader()

    @contextmanager
    def printing(self) -> Iterator[None]:
        """Close the JSON array or the table at the end of the block, also after a failure, Ctrl-C or SIGTERM."""
        if self._table is None and not self._is_array:
            yield
            return
        with self._interruption:
            try:
                yield
            finally:
                with self._interruption.deferred():
                    self.close()

    def close(self) -> None:
        """Write the end of the JSON array or the table, if the format has one."""
        out = self._out or sys.stdout.buffer
        if self._table is not None:
            out.writelines(self._table.finish(self._notice))
        elif self._is_array:
            out.write(b"]\n" if self._written else b"[]\n")
        out.flush()


def _array_items(records: ConsumedRecords) -> bytes:
    return json_documents(records, ",\n", _schema_labels(records))


def _document_lines(records: ConsumedRecords) -> bytes:
    return json_documents(records, "\n", _schema_labels(records)) + b"\n"


def _schema_labels(records: ConsumedRecords) -> Sequence[str]:
    """Return for each record the fields that name its schemas, or nothing if no record has any."""
    if not records.may_name_schemas() and JsonBytes not in map(type, records.keys):
        return ()
    from cli.records.outputs.export_labels import ExportLabels  # noqa: PLC0415 - other records are printed sooner without it

    return ExportLabels.of_command().texts(records)
