"""Reads a Parquet file from stdin in small batches of rows, with few different Arrow types."""

import os
import shutil
import stat
import tempfile
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from typing import BinaryIO, Final

import pyarrow as pa
import pyarrow.parquet as pq

from cli.records.inputs.line_runs import RUN_RECORDS
from cli.terminal.failure import Failure
from cli.terminal.plain_text import printable

BATCH_BYTES: Final = 1 << 20
_FIRST_BATCH_ROWS: Final = 16
_BUFFER_BYTES: Final = 1 << 16
"""How much of each column is read at once. Without a buffer, pyarrow would read a whole row group."""


class InputFile:
    """A Parquet file. Its methods raise Failure if it is damaged or no such file."""

    def __init__(self, descriptor: int) -> None:
        with _reading():
            self._file = _seekable(descriptor)
            self._parquet = pq.ParquetFile(
                self._file,
                buffer_size=_BUFFER_BYTES,
                pre_buffer=False,
                page_checksum_verification=True,
                coerce_int96_timestamp_unit="us",  # as nanoseconds, a year such as 9999 would overflow unnoticed
            )
            self.type = _plain_type(pa.struct(self._parquet.schema_arrow))
            """The type of a row."""

    def batches(self) -> Iterator[pa.StructArray]:
        """Yield all rows, in batches of about `BATCH_BYTES`.

        The file does not say how large its rows are, because it stores a repeated value once. So each batch decides
        the length of the next.
        """
        read_count = 0
        with self._file, _reading():
            for batch in self._parquet.iter_batches(_FIRST_BATCH_ROWS, use_threads=False):
                batch.validate(full=True)
                fitting_count = len(batch) * BATCH_BYTES // max(1, batch.nbytes)
                self._parquet.reader.set_batch_size(max(1, min(fitting_count, 4 * len(batch), RUN_RECORDS)))
                read_count += len(batch)
                yield batch.to_struct_array().cast(self.type)
            if read_count != (stated_count := self._parquet.metadata.num_rows):
                raise ValueError(f"it has {read_count:,} rows, but says that it has {stated_count:,}")


@contextmanager
def _reading() -> Iterator[None]:
    try:
        yield
    except (pa.ArrowException, OSError, ValueError) as error:
        reason = " ".join(str(error).split())[:300]
        raise Failure(printable(f"the input can't be read as a Parquet file: {reason}")) from None


def _seekable(descriptor: int) -> BinaryIO:
    """Open the input. A pipe is copied to a temporary file first, because a Parquet file is read from its end."""
    file = open(descriptor, "rb", buffering=0, closefd=False)  # noqa: SIM115 - the reader closes it
    if stat.S_ISREG(os.fstat(descriptor).st_mode):
        return file
    copy = tempfile.TemporaryFile()  # noqa: SIM115 - as above
    with file:
        shutil.copyfileobj(file, copy)
    return copy


def _plain_type(arrow: pa.DataType) -> pa.DataType:
    """Return the usual one of the Arrow types that hold the same values. Raise ValueError for a repeated name."""
    types = pa.types
    if arrow in (pa.uuid(), pa.json_()):
        return arrow
    if isinstance(arrow, pa.BaseExtensionType):
        return pa.json_() if isinstance(arrow, pa.JsonType) else _plain_type(arrow.storage_type)
    if types.is_dictionary(arrow):
        return _plain_type(arrow.value_type)
    if types.is_struct(arrow):
        if repeated := [name for name, count in Counter(arrow.names).items() if count > 1]:
            raise ValueError(f"it has several columns with the name {repeated[0]!r}")
        return pa.struct([(field.name, _plain_type(field.type)) for field in arrow])
    if types.is_map(arrow):
        return pa.map_(_plain_type(arrow.key_type), _plain_type(arrow.item_type))
    if types.is_nested(arrow):
        return pa.list_(_plain_type(arrow.value_type))
    if types.is_decimal32(arrow) or types.is_decimal64(arrow):
        return pa.decimal128(arrow.precision, arrow.scale)
    if types.is_large_string(arrow) or types.is_string_view(arrow):
        return pa.string()
    if types.is_large_binary(arrow) or types.is_binary_view(arrow) or types.is_fixed_size_binary(arrow):
        return pa.binary()
    return {pa.float16(): pa.float32(), pa.date64(): pa.date32()}.get(arrow, arrow)
