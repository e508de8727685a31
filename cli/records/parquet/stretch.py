"""Makes the Parquet files of `kraft consume --to`."""

import io
from collections.abc import Iterator

import pyarrow as pa
import pyarrow.parquet as pq

from cli.records.exporting.export_files import File
from cli.records.exporting.export_folder import ExportFolder
from cli.records.outputs.record_format import ConsumedRecords
from cli.records.parquet.folder_columns import FolderColumns
from cli.records.parquet.tables import ParquetTable, ParquetTables


class ParquetFiles:
    """The files of one topic's folder."""

    def __init__(self, tables: ParquetTables, folder: ExportFolder) -> None:
        self.columns = FolderColumns(folder)
        self._tables = tables
        self._topic = folder.topic

    def new_table(self, earlier: pa.DataType) -> ParquetTable:
        return self._tables.new_table([self._topic], earlier, is_portable=self.columns.is_portable)

    def new_stretch(self) -> "ParquetStretch":
        return ParquetStretch(self)

    def end_step(self) -> bytes:
        row = self.columns.written
        if row == pa.null():  # without files, the folder shows the columns that its first file would have
            with self.new_table(row) as table:
                row = table.row_type()
        return self.columns.stage(row)


class ParquetStretch:
    """One file for records of a partition, or several if their types conflict.

    A record goes to the first table that takes it. So two versions that alternate, as during a deployment, make two
    files and not one for each change. Only the first table begins with the folder's columns.
    """

    def __init__(self, files: ParquetFiles) -> None:
        self._files = files
        self._tables = [files.new_table(files.columns.written)]

    def add(self, records: ConsumedRecords) -> None:
        index = 0
        while records:
            if index == len(self._tables):
                self._tables.append(self._files.new_table(pa.null()))
            records = self._tables[index].add_fitting(records)
            index += 1

    def finish(self) -> Iterator[File]:
        for table in self._tables:
            content = io.BytesIO()
            with table:
                if table.first_offset is None:
                    continue
                table.write(content)
            self._files.columns.add(pq.read_metadata(pa.BufferReader(content.getbuffer())))
            yield File(table.first_offset, content.getbuffer())
