"""The records of one partition as columns: a list of keys, a list of values, and so on.

Kraft's own client and command get the columns as they are, in MessagePack. Every other shape of a response is built
from them (`record_shapes.py`).
"""

from collections.abc import Sequence
from itertools import chain
from typing import Self

from msgspec import Struct, structs

from api.http.reads.batch_records import LOG_APPEND_TIME, RecordRuns
from api.http.reads.record_rendering import FramedBytes, SchemaDataType

Contents = list[bytes | None]


class Decoding(Struct, gc=False, frozen=True, forbid_unknown_fields=True):
    """What `format=schema` has made of keys or values that were written with a schema."""

    type: SchemaDataType | None
    """The type of the schema that has decoded them to JSON. If it is null, they are the stored bytes."""
    schema_id: int | None
    error: str | None
    """Why they could not be decoded."""


class RecordColumns(Struct, gc=False, forbid_unknown_fields=True, omit_defaults=True):
    """Records of one partition, with a list for each field. An empty list is left out."""

    first_offset: int = 0
    """The offset of the first record."""
    offsets: list[int] = []
    """The offset of each record. It may be left out if the offsets follow `first_offset` without a gap."""
    timestamps: list[int] = []
    """The time of each record, in milliseconds since the epoch."""
    are_log_append_times: list[bool] = []
    """For each record, whether the partition's leader has set its timestamp. It may be left out if none has that."""
    keys: Contents = []
    values: Contents = []
    header_counts: list[int] = []
    """How many items of `header_names` and `header_values` each record has. It may be left out if none has any."""
    header_names: list[str] = []
    header_values: Contents = []
    decodings: list[Decoding] = []
    """With `format=schema`: the different outcomes for the keys and values that were written with a schema."""
    key_decodings: list[int | None] = []
    """For each key its index in `decodings`, or null if it has no schema. It may be left out if no key has one."""
    value_decodings: list[int | None] = []
    """For each value its index in `decodings`, or null if it has no schema. It may be left out if no value has one."""

    @classmethod
    def of(cls, runs: RecordRuns) -> Self:
        """Return the columns of parsed records."""
        records = list(chain.from_iterable(some for _, some in runs))
        if not records:
            return cls()
        offsets, timestamps, keys, values, headers = map(list, zip(*records, strict=True))
        columns = cls(first_offset=offsets[0], timestamps=timestamps, keys=keys, values=values)
        if offsets[-1] - offsets[0] >= len(offsets):
            columns.offsets = offsets
        if any(timestamp_type == LOG_APPEND_TIME for timestamp_type, _ in runs):
            columns.are_log_append_times = [kind == LOG_APPEND_TIME for kind, some in runs for _ in some]
        if any(headers):
            columns.header_counts = list(map(len, headers))
            columns.header_names, columns.header_values = map(list, zip(*chain.from_iterable(headers), strict=True))
        return columns

    def __len__(self) -> int:
        return len(self.values)

    def all_offsets(self) -> Sequence[int]:
        return self.offsets or range(self.first_offset, self.first_offset + len(self.values))

    def part(self, start: int, end: int) -> "RecordColumns":
        """Return the records from the index `start` up to `end`."""
        if start == 0 and end >= len(self.values):
            return self
        if start >= end:
            return RecordColumns()
        header_counts = self.header_counts[start:end]
        headers_start = sum(self.header_counts[:start])
        headers_end = headers_start + sum(header_counts)
        return RecordColumns(
            first_offset=self.all_offsets()[start],
            offsets=self.offsets[start:end],
            timestamps=self.timestamps[start:end],
            are_log_append_times=self.are_log_append_times[start:end],
            keys=self.keys[start:end],
            values=self.values[start:end],
            header_counts=header_counts,
            header_names=self.header_names[headers_start:headers_end],
            header_values=self.header_values[headers_start:headers_end],
            decodings=self.decodings,
            key_decodings=self.key_decodings[start:end],
            value_decodings=self.value_decodings[start:end],
        )

    def marked(self) -> "RecordColumns":
        """Return these records with `FramedBytes` for each key and value that has a decoding."""
        if not self.decodings:
            return self
        keys = self._marked(self.keys, self.key_decodings)
        return structs.replace(self, keys=keys, values=self._marked(self.values, self.value_decodings))

    def _marked(self, contents: Contents, indexes: list[int | None]) -> Contents:
        if not indexes:
            return contents
        return [
            content if index is None or content is None else _framed(content, self.decodings[index])
            for content, index in zip(contents, indexes, strict=True)
        ]


def _framed(content: bytes, decoding: Decoding) -> FramedBytes:
    framed = FramedBytes(content)
    framed.data_type = decoding.type
    framed.schema_id = decoding.schema_id
    framed.error = decoding.error
    return framed


class FetchedColumns(Struct, gc=False, forbid_unknown_fields=True):
    records: RecordColumns
    next_offset: int
    high_watermark: int
    last_stable_offset: int
    log_start_offset: int
