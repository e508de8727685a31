"""Makes the Parquet files of `kraft consume --to`."""

import io
from collections.abc import Iterator

from cli.records.exporting.export_files import File
from cli.records.outputs.record_format import ConsumedRecords
from cli.records.parquet.tables import ParquetTable, ParquetTables


class ParquetStretch:
    """One file for records of a partition, or several if their types conflict.

    A record goes to the first table that takes it. So two versions that alternate, as during a deployment, make two
    files and not one for each change.
    """

    def __init__(self, tables: ParquetTables) -> None:
        self._tables = tables
        self._open: list[tuple[int, ParquetTable]] = []
        """Each table, with its first offset."""

    def add(self, records: ConsumedRecords) -> None:
        index = 0
        while records:
            if index == len(self._open):
                self._open.append((records.offsets[0], self._tables.new_table()))
            records = self._open[index][1].add_fitting(records)
            index += 1

    def finish(self) -> Iterator[File]:
        for first_offset, table in self._open:
            content = io.BytesIO()
            with table:
                table.write(content)
            yield File(first_offset, content.getbuffer())
