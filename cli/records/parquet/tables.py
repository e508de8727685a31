"""`kraft consume --format parquet`: collects records, and writes them as one Parquet file.

A table first keeps its records on disk, and only learns their types. So a late record can still add a column. The file
is then written in row groups, of which only one is in memory.
"""

from __future__ import annotations

import gc
import io
import json
from contextlib import contextmanager
from functools import cache
from itertools import accumulate, chain, product
from operator import itemgetter, not_
from typing import TYPE_CHECKING, BinaryIO, Final, Self

import pyarrow as pa
import pyarrow.parquet as pq

from cli.records.parquet import record_columns
from cli.records.parquet.arrow_types import TypeConflictError, columns_count
from cli.records.parquet.contents import ContentColumns
from cli.records.parquet.decoding import Decoders
from cli.records.parquet.misfits import Misfits
from cli.records.parquet.spool import Chunk, Spool
from cli.terminal.failure import Failure
from cli.terminal.plain_text import printable

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Sequence

    from cli.client.http_client import HttpClient
    from cli.records.outputs.record_format import ConsumedRecords
    from cli.records.parquet.decoding import Decoder

ROW_GROUP_BYTES: Final = 32 << 20
CHUNK_RECORDS_MAX: Final = 10_000
CHUNK_CELLS_MAX: Final = 500_000
"""Limits the records of a chunk if the table is wide, because a null of one byte takes far more as a cell."""
DICTIONARY_BYTES_MAX: Final = 64 << 10
"""A column with more different values gets no dictionary. For ids and times, a larger one costs both time and space."""
FOOTER_ENTRIES_MAX: Final = 80_000
"""The footer has an entry for each column of each row group, which takes about 1 KB of memory until the file ends."""
_PARTS: Final = ("key", "value")


class ParquetTables:
    """What the tables of one command share: the schemas, and the counts of what is not in its columns."""

    def __init__(self, client: HttpClient, notice: Callable[[str], None]) -> None:
        self._notice = notice
        self._decoders = {is_portable: Decoders(client, is_portable=is_portable) for is_portable in (False, True)}
        self._misfits = Misfits()

    def new_table(self, topics: Sequence[str], earlier: pa.DataType, *, is_portable: bool = True) -> ParquetTable:
        """Return a table with the columns of the topics' schemas, and those of `earlier`, which may be null."""
        return ParquetTable(self._decoders[is_portable], self._misfits, topics, earlier)

    def report(self) -> None:
        """Say what the typed columns of the written tables lack."""
        for text in self._misfits.texts():
            self._notice(printable(text))


class ParquetTable:
    """The records of one file. Its methods raise Failure if the registry can't be asked, or if the disk is full."""

    def __init__(self, decoders: Decoders, misfits: Misfits, topics: Sequence[str], earlier: pa.DataType) -> None:
        self.conflict = ""
        """Why `add_fitting` has returned its first record."""
        self.first_offset: int | None = None
        self._misfits = misfits
        self._topics = topics
        # DuckDB and Polars would refuse a folder of 0.15.0 whose new files have more columns.
        self._left_out = (
            () if decoders.is_portable else (record_columns.PARTITIONS_COUNT, *record_columns.ABSENT.values())
        )
        self._columns = {part: ContentColumns(decoders, part, earlier) for part in _PARTS}
        for topic, part in product(topics, _PARTS):
            decoders.registered(topic, part)  # now, because the file is written even if the cluster goes away
        self._spool = Spool()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        self._spool.close()

    def add_fitting(self, records: ConsumedRecords) -> ConsumedRecords:
        """Take the records whose types fit the table's, and return the others.

        The keys and values must be the stored bytes. An empty table without earlier columns takes the first record.
        """
        of_keys = self._columns["key"].new_decoders(records.topic, records.keys, records.headers)
        of_values = self._columns["value"].new_decoders(records.topic, records.values, records.headers)
        are_taken = [True] * len(records)
        include = cache(self._include)
        for index in sorted(of_keys.keys() | of_values.keys()):
            are_taken[index] = include(of_keys.get(index), of_values.get(index))
        if taken := records.select(are_taken):
            self._spool.add(taken)
            self.first_offset = taken.offsets[0] if self.first_offset is None else self.first_offset
        return records.select(list(map(not_, are_taken)))

    def _include(self, key: Decoder | None, value: Decoder | None) -> bool:
        """Add the schemas of a record to the table's types, and return True. If either conflicts, add neither."""
        additions = [(self._columns[part], own) for part, own in zip(_PARTS, (key, value), strict=True) if own]
        for columns, decoder in additions:
            try:
                columns.shape_with(decoder)
            except TypeConflictError as conflict:
                self.conflict = self.conflict or printable(f"with schema {decoder.schema_id}, {conflict}")
                return False
        for columns, decoder in additions:
            columns.include(decoder)
        return True

    def row_type(self) -> pa.DataType:
        """Return the type of the file's rows. No records may be added afterwards."""
        for columns in self._columns.values():
            columns.include_registered(self._topics)
        return pa.struct(self._batch(Chunk([], [], [], [], [], [], [], [])).schema)

    def write(self, file: BinaryIO, *, may_be_large: bool = False) -> None:
        """Decode the records, and write a complete file. After an error it lacks its footer, so nobody reads it.

        With `may_be_large`, raise Failure if the footer outgrows its share of the memory.
        """
        sink = _Sink(file)
        schema = file_schema(self.row_type())
        width = columns_count(pa.struct(schema))
        with pq.ParquetWriter(
            sink, schema, compression="zstd", write_page_checksum=True, dictionary_pagesize_limit=DICTIONARY_BYTES_MAX
        ) as writer:
            try:
                for number, row_group in enumerate(self._row_groups(width), 1):
                    if may_be_large and number * width > FOOTER_ENTRIES_MAX:
                        raise Failure("the records are too many for one file with their columns: use --to FOLDER")  # noqa: TRY301 - the sink must be abandoned
                    writer.write_table(pa.Table.from_batches(row_group))
                    row_group.clear()
            except BaseException:
                sink.is_abandoned = True
                raise

    def _row_groups(self, width: int) -> Iterator[list[pa.RecordBatch]]:
        batches = []
        size_bytes = 0
        for chunk in self._spool.chunks(max(1, min(CHUNK_RECORDS_MAX, CHUNK_CELLS_MAX // width))):
            with _without_collections():
                batches.append(self._batch(chunk))
            size_bytes += batches[-1].get_total_buffer_size()
            if size_bytes >= ROW_GROUP_BYTES:
                yield batches
                batches = []
                size_bytes = 0
        if batches:
            yield batches

    def _batch(self, chunk: Chunk) -> pa.RecordBatch:
        keys = self._columns["key"].convert(chunk.topics, chunk.keys, chunk.headers)
        values = self._columns["value"].convert(chunk.topics, chunk.values, chunk.headers)
        self._misfits.add("key", chunk, keys)
        self._misfits.add("value", chunk, values)
        times_ms: list[int | None] = list(chunk.timestamps_ms)
        if min(chunk.timestamps_ms, default=0) < 0:  # such a record has no timestamp
            times_ms = [time_ms if time_ms >= 0 else None for time_ms in chunk.timestamps_ms]
        arrays = {
            record_columns.TOPIC: pa.array(chunk.topics, pa.string()),
            record_columns.PARTITION: pa.array(chunk.partitions, pa.int32()),
            record_columns.OFFSET: pa.array(chunk.offsets, pa.int64()),
            record_columns.TIMESTAMP: pa.array(times_ms, pa.timestamp("ms", "UTC")),
            record_columns.HEADERS: _headers(chunk),
            record_columns.TOMBSTONE: pa.array([value is None for value in chunk.values], pa.bool_()),
            record_columns.PARTITIONS_COUNT: pa.array(chunk.partitions_counts, pa.int32()),
        }
        arrays = values.arrays | keys.arrays | arrays
        return pa.record_batch({name: array for name, array in arrays.items() if name not in self._left_out})


def file_schema(row: pa.DataType) -> pa.Schema:
    """Return the schema of a file with such rows. The fields come first, and a key or value without a type is text."""
    fields = sorted(row, key=lambda field: field.name in record_columns.NAMES)
    unknown = [pa.field(name, pa.null()) for name in record_columns.CONTENT.values()]
    # Without this metadata, pandas reads a column of integers that has a null as doubles, which round the large ones.
    nullable = {pa.int64(): "Int64", pa.uint64(): "UInt64"}
    columns = [
        {
            "name": field.name,
            "field_name": field.name,
            "pandas_type": str(field.type),
            "numpy_type": numpy_type,
            "metadata": None,
        }
        for field in fields
        if pa.types.is_integer(field.type)
        and (numpy_type := nullable.get(field.type))
        and field.name != record_columns.OFFSET
    ]
    return pa.schema(
        [field.with_type(pa.string()) if field in unknown else field for field in fields],
        {"pandas": json.dumps({"index_columns": [], "column_indexes": [], "columns": columns})},
    )


@contextmanager
def _without_collections() -> Iterator[None]:
    """Pause the garbage collector, which would take a third of the time to search a chunk's cells for cycles."""
    gc.disable()
    try:
        yield
    finally:
        gc.enable()


def _headers(chunk: Chunk) -> pa.Array:
    """Return the headers as lists, and not as maps, because a record may have a name twice."""
    headers = list(chain.from_iterable(chunk.headers))
    names = pa.array(list(map(itemgetter(0), headers)), pa.string())
    values = pa.array(list(map(itemgetter(1), headers)), pa.binary())
    offsets = pa.array(list(accumulate(map(len, chunk.headers), initial=0)), pa.int32())
    return pa.ListArray.from_arrays(offsets, pa.StructArray.from_arrays([names, values], ["name", "value"]))


class _Sink(io.RawIOBase):
    """Passes bytes on to a file until it is abandoned, because pyarrow writes the footer even after an error."""

    def __init__(self, file: BinaryIO) -> None:
        self.is_abandoned = False
        self._file = file

    def writable(self) -> bool:
        return True

    def write(self, data: bytes) -> int:  # type: ignore[override]  # pyarrow passes only bytes
        if not self.is_abandoned:
            self._file.write(data)
        return len(data)
