"""Parses the responses in which a node sends records as columns: a list of keys, a list of values, and so on. No I/O.

Every read of the client and the command asks for columns, because they need no object for a record until it is used.
"""

from __future__ import annotations

from itertools import islice, repeat
from typing import TYPE_CHECKING, Any, Final, NamedTuple, TypeVar

import msgspec
from msgspec import Struct, field

from kraft_log.core.protocol.error_codes import RETRIABLE
from kraft_log.errors import KraftError, Refused, Unavailable
from kraft_log.records import Header, Record

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from kraft_log.core.protocol.calls import Answer

COLUMNS: Final = "application/vnd.kraft.columns+msgpack"
Item = TypeVar("Item")


class Fields(NamedTuple):
    """Records of one partition with rising offsets. Each sequence has one item for each record."""

    offsets: Sequence[int]
    timestamps: Sequence[int]
    keys: Sequence[bytes | None]
    values: Sequence[bytes | None]
    headers: Sequence[Any]


class Decoding(Struct, gc=False):
    """What a node has made of keys or values that were written with a schema. Without `error`, they are JSON."""

    type: str | None
    schema_id: int | None
    error: str | None


class Columns(Struct, gc=False):
    """The records of one partition as a node sends them. It leaves out each list that says nothing."""

    first_offset: int = 0
    offsets: list[int] = []
    timestamps: list[int] = []
    keys: list[bytes | None] = []
    values: list[bytes | None] = []
    header_counts: list[int] = []
    header_names: list[str] = []
    header_values: list[bytes | None] = []
    decodings: list[Decoding] = []
    key_decodings: list[int | None] = []
    value_decodings: list[int | None] = []

    def __len__(self) -> int:
        return len(self.values)

    def all_offsets(self) -> Sequence[int]:
        return self.offsets or range(self.first_offset, self.first_offset + len(self))

    def by_record(self, headers: Iterator[Item]) -> list[tuple[Item, ...]]:
        """Divide the headers of all records, in whatever form, into a tuple for each record."""
        counts = self.header_counts
        if not counts:
            return [()] * len(self)
        if counts[0] and counts.count(counts[0]) == len(counts):  # this is usual, and takes a third of the time
            return list(zip(*[headers] * counts[0], strict=True))
        return list(map(tuple, map(islice, repeat(headers), counts)))

    def fields(self) -> Fields:
        """Return the fields from which a `Record` is made."""
        headers = self.by_record(map(Header, self.header_names, self.header_values))
        return Fields(self.all_offsets(), self.timestamps, self.keys, self.values, headers)

    def records(self, topic: str, partition: int) -> list[Record]:
        return list(map(Record, repeat(topic), repeat(partition), *self.fields())) if self.values else []


class PartitionColumns(Struct, gc=False):
    """One partition in a response, with its records or its error. Only a poll of a group names the topic."""

    partition_id: int = -1
    topic_name: str = ""
    records: Columns = field(default_factory=Columns)
    next_offset: int = -1
    high_watermark: int = -1
    last_stable_offset: int = -1
    log_start_offset: int = -1
    error_code: int | None = None
    message: str = ""
    cause: str | None = None

    def error(self) -> KraftError:
        """Return the partition's error, as a request for this partition alone raises it."""
        assert self.error_code is not None
        kind = Unavailable if self.error_code == RETRIABLE else Refused
        error = kind(self.message, self.error_code // 100, {"error_code": self.error_code, "message": self.message})
        error.details.update({"partition_id": self.partition_id, "next_offset": self.next_offset})
        if self.cause is not None:
            error.details["cause"] = self.cause
        return error


class _Partitions(Struct, gc=False):
    partition_data_list: list[PartitionColumns]


_decode_partition: Final = msgspec.msgpack.Decoder(PartitionColumns).decode
_decode_partitions: Final = msgspec.msgpack.Decoder(_Partitions).decode


def partition_in(answer: Answer) -> PartitionColumns:
    """Parse the response to a fetch from one partition."""
    return _decode_partition(answer.body)


def partitions_in(answer: Answer) -> list[PartitionColumns]:
    """Parse the response to a read of several partitions."""
    return _decode_partitions(answer.body).partition_data_list
