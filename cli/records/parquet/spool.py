"""Keeps the records of a future file on disk, because a Parquet file must know its columns before its first row."""

from __future__ import annotations

import contextlib
import tempfile
from itertools import chain
from typing import TYPE_CHECKING, Final

import msgspec

from cli.records.exporting.export_files import size_of
from cli.terminal.failure import Failure

if TYPE_CHECKING:
    from collections.abc import Iterator

    from cli.records.outputs.record_format import ConsumedRecords

CHUNK_BYTES: Final = 1 << 20
_LENGTH_BYTES: Final = 8


class Chunk(msgspec.Struct, array_like=True):
    """Records that are converted together, as a list for each of their fields."""

    topics: list[str]
    partitions: list[int]
    partitions_counts: list[int | None]
    offsets: list[int]
    timestamps_ms: list[int]
    keys: list[bytes | None]
    values: list[bytes | None]
    headers: list[tuple[tuple[str, bytes | None], ...]]

    def __len__(self) -> int:
        return len(self.offsets)

    def __getitem__(self, part: slice) -> Chunk:
        return Chunk(*(column[part] for column in msgspec.structs.astuple(self)))


_decode: Final = msgspec.msgpack.Decoder(Chunk).decode


class Spool:
    """A temporary file of records. It has no name, so it is gone even after `kill -9`."""

    def __init__(self) -> None:
        self._parts_count = 0
        try:
            self._file = tempfile.TemporaryFile()  # noqa: SIM115 - it lives as long as the spool
        except OSError as error:
            raise _failure(error) from None

    def add(self, records: ConsumedRecords) -> None:
        """Keep the records. Raise Failure if there is no space."""
        count = len(records)
        if size_of(records) > CHUNK_BYTES and count > 1:
            self.add(records[: count // 2])
            self.add(records[count // 2 :])
            return
        own = records.offsets, records.timestamps_ms, records.keys, records.values, records.headers
        shared = records.topic, records.partition, records.partitions_count
        packed = msgspec.msgpack.encode([*([field] * count for field in shared), *map(list, own)])
        try:
            self._file.write(len(packed).to_bytes(_LENGTH_BYTES) + packed)
            self._file.flush()
        except OSError as error:
            raise _failure(error) from None
        self._parts_count += 1

    def chunks(self, records_max: int) -> Iterator[Chunk]:
        """Yield all records in their order, in chunks of about `CHUNK_BYTES` and at most `records_max` records."""
        self._file.seek(0)
        parts: list[Chunk] = []
        size_bytes = 0
        for left in reversed(range(self._parts_count)):
            packed = self._file.read(int.from_bytes(self._file.read(_LENGTH_BYTES)))
            parts.append(_decode(packed))
            size_bytes += len(packed)
            if size_bytes >= CHUNK_BYTES // 2 or not left:
                columns = zip(*map(msgspec.structs.astuple, parts), strict=True)
                joined = Chunk(*(list(chain.from_iterable(column)) for column in columns))
                parts = []
                size_bytes = 0
                yield from (joined[start : start + records_max] for start in range(0, len(joined), records_max))

    def close(self) -> None:
        with contextlib.suppress(OSError):  # on a full disk, closing tries the failed write again
            self._file.close()


def _failure(error: OSError) -> Failure:
    return Failure(
        "the export is not complete, because its records wait in a temporary file until all columns are known: "
        f"{error.strerror}. Set TMPDIR to a folder with enough space"
    )
