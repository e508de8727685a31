"""Reads a Parquet file from stdin in small batches of rows, with few different Arrow types."""

import os
import shutil
import stat
import tempfile
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, nullcontext
from itertools import accumulate
from typing import BinaryIO, Final

import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq

from cli.records.inputs.line_runs import RUN_RECORDS
from cli.records.parquet.arrays import members_of
from cli.terminal.failure import Failure
from cli.terminal.plain_text import printable

BATCH_BYTES: Final = 1 << 20
_BATCH_BYTES_MAX: Final = 16 << 20
_FIRST_BATCH_ROWS: Final = 1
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

    def batches(self, names: Sequence[str] | None = None) -> Iterator[pa.StructArray]:
        """Yield all rows, in batches of about `BATCH_BYTES`, with only the columns `names` if they are given.

        The file is closed after a read of all columns.

        The file's sizes may be far too low, because it stores a repeated value once. So they are only a limit, and each
        batch decides the length of the next.
        """
        metadata = self._parquet.metadata
        read_count = 0
        with self._file if names is None else nullcontext(), _reading():
            groups = map(metadata.row_group, range(metadata.num_row_groups))
            limits = (
                group.num_rows * _BATCH_BYTES_MAX // max(1, group.total_byte_size) for group in groups if group.num_rows
            )
            rows_max = min([RUN_RECORDS, *limits])
            for batch in self._parquet.iter_batches(_FIRST_BATCH_ROWS, columns=names, use_threads=False):
                batch.validate(full=True)
                fitting_count = len(batch) * BATCH_BYTES // max(1, batch.nbytes)
                self._parquet.reader.set_batch_size(max(1, min(fitting_count, 8 * len(batch), rows_max)))
                read_count += len(batch)
                yield _as_type(batch.to_struct_array(), pa.struct(map(self.type.field, batch.schema.names)))
            if read_count != metadata.num_rows:
                raise ValueError(f"it has {read_count:,} rows, but says that it has {metadata.num_rows:,}")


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


def _as_type(array: pa.Array, plain: pa.DataType) -> pa.Array:
    """Return the array with its `_plain_type`. A nested cast of pyarrow gives columns of nulls a wrong length."""
    if array.type == plain:
        return array
    if isinstance(array, pa.ExtensionArray) and plain != pa.json_():
        return _as_type(array.storage, plain)
    if not pa.types.is_nested(plain):
        return array.cast(plain)
    mask = array.is_null()
    if pa.types.is_struct(plain):
        children = [_as_type(child, field.type) for child, field in zip(array.flatten(), plain, strict=True)]
        return pa.StructArray.from_arrays(children, fields=list(plain), mask=mask)
    if pa.types.is_map(plain):
        members, offsets = members_of(array)
        keys, items = members.flatten()
        return pa.MapArray.from_arrays(
            offsets, _as_type(keys, plain.key_type), _as_type(items, plain.item_type), mask=mask
        )
    offsets = pa.array(accumulate(pc.list_value_length(array).fill_null(0).to_pylist(), initial=0), pa.int32())
    return pa.ListArray.from_arrays(offsets, _as_type(array.flatten(), plain.value_type), mask=mask)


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
