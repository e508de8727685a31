"""What a partition log returns: results of appends and reads, open transactions, and errors with readable offsets."""

from typing import Final, NamedTuple

from wire.errors import ErrorCode, RefusedError


class AppendResult(NamedTuple):
    """The offsets of an append. `timestamp_ms` is the append time under LogAppendTime, else -1, as in Kafka.

    `is_duplicate`: an idempotent producer sent these batches again (S13). Nothing was written, `size_bytes` is 0, and
    offsets and time are those of the first append.
    """

    base_offset: int
    last_offset: int
    size_bytes: int
    timestamp_ms: int
    is_duplicate: bool = False


ALL_OFFSETS: Final = 1 << 61
"""As `max_offsets` of a read: only its bytes limit it."""


class LogSlice(NamedTuple):
    """Whole batches as stored; empty if there is no record between the offset and the upper bound.

    The first batch may begin below the requested offset. The next read starts at `next_offset`.
    """

    data: bytes | memoryview
    base_offset: int
    next_offset: int


class TimestampOffset(NamedTuple):
    """The first record at or after a timestamp (ListOffsets)."""

    offset: int
    timestamp_ms: int
    leader_epoch: int


class OpenTransaction(NamedTuple):
    """A transaction without a marker in this log. `first_offset` may be below the log start."""

    producer_id: int
    producer_epoch: int
    first_offset: int
    coordinator_epoch: int
    """Of the producer's last marker; -1 if there is none."""
    last_timestamp_ms: int
    open_ms: int
    """For how long it has been open, by the monotonic clock (S20) and to a second; a restart begins at 0."""


class OffsetOutOfRangeError(RefusedError):
    """OFFSET_OUT_OF_RANGE; the readable offsets are [earliest, latest)."""

    def __init__(self, offset: int, *, earliest: int, latest: int) -> None:
        super().__init__(
            ErrorCode.OFFSET_OUT_OF_RANGE,
            f"offset {offset} is out of range: the earliest is {earliest}, the next to be written is {latest}",
        )
        self.offset = offset
        self.earliest = earliest
        self.latest = latest


class DamagedRangeError(RefusedError):
    """CORRUPT_MESSAGE: the offsets [offset, next_offset) are lost (S18); the next read can start at `next_offset`."""

    def __init__(self, log_name: str, *, offset: int, next_offset: int) -> None:
        super().__init__(
            ErrorCode.CORRUPT_MESSAGE,
            f"offsets {offset} to {next_offset - 1} of {log_name} are damaged on disk (see `kraft log verify`):"
            f" read on at offset {next_offset}",
        )
        self.offset = offset
        self.next_offset = next_offset
