"""Makes the Parquet files of one folder a single table, although a file never changes and schemas do.

Each new file begins with the columns of the earlier ones. DuckDB, pandas, Polars and Spark take a folder's types from
its first file by name, and convert the other files to them. So the folder has a *columns file* without rows, whose name
sorts first. When the columns change, a file with a lower number replaces it.

Invariant (X3): before a file gets its name, the columns file has all its columns, with types that hold its values
unchanged. Where no other type does, that is text, or bytes for a field that has been both text and bytes.
"""

import asyncio
import io
from typing import Final

import msgspec
import pyarrow as pa
import pyarrow.parquet as pq

from archive.store import MissingFileError
from cli.backups.arguments import run_with_store
from cli.records.exporting.export_folder import PART, ExportFolder
from cli.records.parquet import record_columns
from cli.records.parquet.arrow_types import Path, common_type, leaves_of, map_leaves
from cli.records.parquet.rounding import EXACT_INTEGER_MAX
from cli.records.parquet.tables import file_schema

_FIRST_NUMBER: Final = 10**12 - 1
_FOOTERS_AT_ONCE: Final = 32
_MAGIC: Final = b"PAR1"
_LENGTH_BYTES: Final = 4


class _Stored(msgspec.Struct):
    """`ExportState.columns`."""

    is_portable: bool
    written: bytes = b""
    large: list[Path] = []
    number: int = _FIRST_NUMBER + 1
    """The number of the columns file."""
    shown: bytes = b""
    """The type of the columns file."""


class FolderColumns:
    """What one folder has seen. Its methods raise Failure."""

    def __init__(self, folder: ExportFolder) -> None:
        state = folder.state
        is_of_old_release = state is not None and not state.columns
        stored = _Stored(is_portable=not is_of_old_release)
        if state is not None and state.columns:
            stored = msgspec.msgpack.decode(state.columns, type=_Stored)
        self.is_portable = stored.is_portable
        """False for a folder that 0.15.0 has begun, whose new files keep the columns and types of that release."""
        self.written = _unpack(stored.written)
        """The type that a row of any file fits, or null if there was no file. See `add` for `_key` and `_value`."""
        self._large = set(stored.large)
        """The columns in which a file has integers that a double may round."""
        self._folder = folder
        self._stored = stored
        self._has_new_files = False
        if is_of_old_release:
            run_with_store(self._add_present_files())

    def add(self, metadata: pq.FileMetaData) -> None:
        """Take note of a file. A `_key` or `_value` of text that has only nulls says nothing about their type."""
        row = pa.struct(metadata.schema.to_arrow_schema())
        groups = list(map(metadata.row_group, range(metadata.num_row_groups)))
        unused = set()
        for index, (leaf, path) in enumerate(leaves_of(row)):
            is_content = leaf == pa.string() and len(path) == 1 and path[0] in record_columns.CONTENT.values()
            if not is_content and leaf != pa.int64():
                continue
            statistics = [group.column(index).statistics for group in groups]
            if is_content and all(own is not None and not own.num_values for own in statistics):
                unused.add(path[0])
            elif not is_content and any(map(_has_large_integers, statistics)):
                self._large.add(path)
        row = pa.struct(
            [
                field.with_type(pa.null()) if field.name in unused and field.type == pa.string() else field
                for field in row
            ]
        )
        self.written = common_type(self.written, row, "", _shown_for_conflict)
        self._has_new_files = True

    def stage(self, row: pa.DataType) -> bytes:
        """Stage a columns file for this type if the folder needs one, and return `ExportState.columns`."""
        stored = self._stored
        shown = map_leaves(
            row, lambda leaf, path: pa.string() if leaf == pa.float64() and path in self._large else leaf
        )
        former = _name(stored.number)
        # The user may have moved it away with the other files.
        if shown != _unpack(stored.shown) or (self._has_new_files and not self._folder.has_file(former)):
            content = io.BytesIO()
            pq.ParquetWriter(content, file_schema(shown)).close()
            self._folder.stage(_name(stored.number - 1), content.getbuffer(), replaces=former if stored.shown else None)
            stored.number -= 1
            stored.shown = _pack(shown)
        if self._has_new_files:
            stored.written = _pack(self.written)
            stored.large = sorted(self._large)
            self._has_new_files = False
        return msgspec.msgpack.encode(stored)

    async def _add_present_files(self) -> None:
        """Read the footers of all files, which is needed once for a folder whose state lacks its columns."""
        sizes = await self._folder.store.sizes(self._folder.prefix)
        keys = sorted(key for key in sizes if key.startswith(self._folder.prefix + PART) and key.endswith(".parquet"))
        for start in range(0, len(keys), _FOOTERS_AT_ONCE):
            footers = (self._read_footer(key, sizes[key]) for key in keys[start : start + _FOOTERS_AT_ONCE])
            for metadata in await asyncio.gather(*footers):
                if metadata is not None:
                    self.add(metadata)

    async def _read_footer(self, key: str, size: int) -> pq.FileMetaData | None:
        """Return None for a file that was just moved away, or that is damaged, and so gives no reader any types."""
        store = self._folder.store
        length_at = max(0, size - _LENGTH_BYTES - len(_MAGIC))
        try:
            length = int.from_bytes((await store.read(key, length_at))[:_LENGTH_BYTES], "little")
            return pq.read_metadata(pa.BufferReader(_MAGIC + await store.read(key, max(0, length_at - length))))
        except (MissingFileError, pa.ArrowInvalid, OSError):
            return None


def _shown_for_conflict(first: pa.DataType, second: pa.DataType, _: str) -> pa.DataType:
    """Readers convert other types to text, but not all bytes are text."""
    return pa.binary() if {first, second} == {pa.string(), pa.binary()} else pa.string()


def _has_large_integers(statistics: pq.Statistics | None) -> bool:
    return (
        statistics is not None and statistics.has_min_max and max(-statistics.min, statistics.max) > EXACT_INTEGER_MAX
    )


def _name(number: int) -> str:
    return f"columns-{number:012}.parquet"


def _pack(row: pa.DataType) -> bytes:
    return bytes(pa.schema(row).serialize())


def _unpack(packed: bytes) -> pa.DataType:
    return pa.struct(pa.ipc.read_schema(pa.py_buffer(packed))) if packed else pa.null()
