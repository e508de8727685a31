"""Reads one Parquet file in small batches of rows, with few different Arrow types."""

import io
import os
import re
import shutil
import stat
import tempfile
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, nullcontext, suppress
from pathlib import Path
from typing import BinaryIO, Final

import pyarrow as pa
import pyarrow.parquet as pq

from cli.records.inputs.line_runs import RUN_RECORDS
from cli.records.parquet.json_rows import UnfitValueError
from cli.records.parquet.reading.logical_types import converters_of, unknown_type
from cli.records.parquet.reading.pandas_columns import FrameIndex
from cli.terminal.failure import Failure
from cli.terminal.plain_text import printable

BATCH_BYTES: Final = 1 << 20
_BATCH_BYTES_MAX: Final = 16 << 20
_FIRST_BATCH_ROWS: Final = 1
_BUFFER_BYTES: Final = 1 << 16
"""How much of each column is read at once. Without a buffer, pyarrow would read a whole row group."""
_MAGIC: Final = b"PAR1"
"""A file begins and ends with it. Before the last one are the footer, and four bytes with the footer's length."""
_TAIL_BYTES: Final = 8
_JOINT: Final = re.compile(_MAGIC * 2)


class InputFile:
    """A Parquet file, which is open only while it is read. Its methods raise Failure if it can't be imported."""

    def __init__(self, source: Path | BinaryIO, name: str, path_columns: Mapping[str, pa.Scalar]) -> None:
        """`name` is for messages, and is empty for stdin. The file's own columns win over `path_columns`."""
        self.name = name
        self._source = source
        with self._reading() as file:
            _check_is_one_file(file)
            parquet = _open(file, "us")
            self.rows_count: int = parquet.metadata.num_rows
            self.names: list[str] = []
            """The names of the columns. A file without rows has none."""
            if self.rows_count:
                converters_of(parquet)
                self._index = FrameIndex(parquet.schema_arrow, self.rows_count, path_columns)
                levels = {*self._index.left_out, *self._index.renamed}
                own = [name for name in parquet.schema_arrow.names if name not in levels]
                own = list(dict.fromkeys([*self._index.ranges, *self._index.renamed.values(), *own]))
                self._path_columns = {name: cell for name, cell in path_columns.items() if name not in own}
                self.names = [*own, *self._path_columns]

    def batches(self, names: Sequence[str] | None = None) -> Iterator[pa.StructArray]:
        """Yield all rows, with only the columns `names` if they are given. The types of two batches may differ."""
        start = 0
        with self._reading() as file:
            parquet = _open(file, "us")
            converters = converters_of(parquet)
            renamed = self._index.renamed
            stored = None if names is None else [name for name in converters if renamed.get(name, name) in names]
            has_int96 = any(parquet.schema.column(at).physical_type == "INT96" for at in range(len(parquet.schema)))
            for batch, *twins in _read([parquet, _open(file, "ns")] if has_int96 else [parquet], stored):
                twin = twins[0] if twins else batch
                columns = {name: converters[name](batch[name], twin[name]) for name in batch.schema.names}
                columns = self._index.apply(columns, start, len(batch))
                columns |= {name: pa.repeat(cell, len(batch)) for name, cell in self._path_columns.items()}
                start += len(batch)
                wanted = self.names if names is None else names
                if not wanted:
                    raise UnfitValueError("the file has rows, but no columns")
                yield pa.StructArray.from_arrays([columns[name] for name in wanted], wanted)
            if start != self.rows_count:
                raise ValueError(f"it has {start:,} rows, but says that it has {self.rows_count:,}")

    def loses_index(self) -> bool:
        """Return whether `batches` leaves out an index of pandas that is not just 0, 1, 2 and so on."""
        levels = [level for level, name in self._index.left_out.items() if name is None]
        if not levels:
            return self._index.loses_range
        start = 0
        with self._reading() as file:
            for (batch,) in _read([_open(file, "us")], levels):
                numbers = list(range(start, start + len(batch)))
                if any(level.to_pylist() != numbers for level in batch.columns):
                    return True
                start += len(batch)
        return False

    def failure(self, problem: str) -> Failure:
        """Return a failure whose message names the file."""
        return Failure(printable(f"{self.name}: {problem}" if self.name else problem))

    @contextmanager
    def _reading(self) -> Iterator[BinaryIO]:
        source = self._source
        try:
            with source.open("rb", buffering=0) if isinstance(source, Path) else nullcontext(source) as file:
                yield file
        except UnfitValueError as error:
            raise self.failure(str(error)) from None
        except (pa.ArrowException, OSError, ValueError, OverflowError, RecursionError) as error:
            reason = " ".join(str(error).split())[:300]
            raise Failure(printable(f"{self.name or 'the input'} can't be read as a Parquet file: {reason}")) from None


def seekable(source: Path | int, cleanup: ExitStack) -> Path | BinaryIO:
    """Return a source for `InputFile`. A pipe is copied to a temporary file, because Parquet is read from its end."""
    is_regular = stat.S_ISREG(os.stat(source).st_mode)  # noqa: PTH116 - it may be a descriptor
    if is_regular and isinstance(source, Path):
        return source
    file = cleanup.enter_context(io.FileIO(source, closefd=isinstance(source, Path)))
    if is_regular:
        return file
    copy = cleanup.enter_context(tempfile.TemporaryFile())  # noqa: SIM115 - the stack closes it
    shutil.copyfileobj(file, copy)
    copy.flush()
    return copy


def _open(file: BinaryIO, int96_unit: str) -> pq.ParquetFile:
    try:
        return pq.ParquetFile(
            file,
            buffer_size=_BUFFER_BYTES,
            pre_buffer=False,
            page_checksum_verification=True,
            coerce_int96_timestamp_unit=int96_unit,
        )
    except pa.ArrowNotImplementedError:
        # pyarrow refuses Arrow's schema if Polars has put 128-bit integers into it. Parquet's own says where they are.
        schema = _footer_before(file, os.fstat(file.fileno()).st_size).schema
        for leaf in map(schema.column, range(len(schema))):
            if leaf.length == 16 and leaf.logical_type.type == "NONE":
                raise unknown_type(leaf.path, "Int128") from None
        raise


def _read(readers: Sequence[pq.ParquetFile], names: Sequence[str] | None) -> Iterator[Sequence[pa.RecordBatch]]:
    """Yield the same rows from each reader of one file, in batches of about `BATCH_BYTES`.

    The file's sizes may be far too low, because it stores a repeated value once. So they are only a limit, and each
    batch decides the length of the next.
    """
    metadata = readers[0].metadata
    groups = map(metadata.row_group, range(metadata.num_row_groups))
    limits = (group.num_rows * _BATCH_BYTES_MAX // max(1, group.total_byte_size) for group in groups if group.num_rows)
    rows_max = min([RUN_RECORDS, *limits])
    streams = (reader.iter_batches(_FIRST_BATCH_ROWS, columns=names, use_threads=False) for reader in readers)
    for batches in zip(*streams, strict=True):
        batch = batches[0]
        fitting_count = len(batch) * BATCH_BYTES // max(1, batch.nbytes)
        for reader in readers:
            reader.reader.set_batch_size(max(1, min(fitting_count, 8 * len(batch), rows_max)))
        yield batches


def _check_is_one_file(file: BinaryIO) -> None:
    """Refuse files that follow each other. pyarrow would read the first one's rows with the last one's footer."""
    for position in range(0, os.fstat(file.fileno()).st_size, BATCH_BYTES):
        for joint in _JOINT.finditer(os.pread(file.fileno(), BATCH_BYTES + 2 * len(_MAGIC) - 1, position)):
            with suppress(pa.ArrowException, OSError):  # a value may have these bytes too
                _footer_before(file, position + joint.start() + len(_MAGIC))
                raise UnfitValueError("the input is several Parquet files in a row: give their names as arguments")


def _footer_before(file: BinaryIO, end: int) -> pq.FileMetaData:
    """Parse the footer of a file that ends at `end`, without Arrow's schema. Raise ArrowException or OSError."""
    size_bytes = int.from_bytes(os.pread(file.fileno(), 4, max(0, end - _TAIL_BYTES)), "little") + _TAIL_BYTES
    footer = os.pread(file.fileno(), size_bytes, end - size_bytes) if size_bytes <= end else b""
    return pq.read_metadata(pa.BufferReader(footer.replace(b"ARROW:schema", b"ARROW:unread")))
