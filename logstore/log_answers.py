"""The results and errors of a partition log's appends and reads.

The results of every append and read are a `Struct`, which compiled code creates without calling the interpreter.
"""

from typing import Final, NamedTuple

from msgspec import Struct

from wire.errors import ErrorCode, RefusedError


class AppendResult(Struct, frozen=True, gc=False):
    """The offsets that an append has assigned.

    `timestamp_ms` is the time of the append if the topic uses LogAppendTime, and otherwise -1, as in Kafka.

    `is_duplicate` means that an idempotent producer has sent these batches before (S13). Nothing was written then,
    `size_bytes` is 0, and the offsets and the time are those of the first append.
    """

    base_offset: int
    last_offset: int
    size_bytes: int
    timestamp_ms: int
    is_duplicate: bool = False


ALL_OFFSETS: Final = 1 << 61
"""The value of a read's `max_offsets` that means no limit on the number of offsets."""
ANY_SIZE: Final = 1 << 61
"""The value of a read's `batch_bytes_max` that allows every batch."""


class LogSlice(Struct, frozen=True, gc=False):
    """The result of a read: whole batches, as they are stored.

    `data` is empty if there is no record between the requested offset and the read's upper bound. The first batch may
    begin below the requested offset. The next read starts at `next_offset`.
    """

    data: bytes | memoryview
    base_offset: int
    next_offset: int
    withheld_bytes: int = 0
    """The size of the next batch if `data` is empty because of the read's `batch_bytes_max`, and otherwise 0."""


class TimestampOffset(NamedTuple):
    """The result of a search by time (ListOffsets): the first record whose timestamp is at least the given time."""

    offset: int
    timestamp_ms: int
    leader_epoch: int


class OpenTransaction(NamedTuple):
    """A transaction that has no commit or abort marker in this log yet. `first_offset` may be below the log start."""

    producer_id: int
    producer_epoch: int
    first_offset: int
    coordinator_epoch: int
    """The coordinator epoch of the producer's last marker, or -1 if the producer has no marker in this log."""
    last_timestamp_ms: int
    open_ms: int
    """How long the transaction has been open, by the monotonic clock (S20).

    The value is exact to about a second, and begins at 0 again when the node restarts.
    """


class NotCachedError(Exception):
    """A read would have to wait for the disk, because these bytes of a file are not in the page cache.

    Only a read with `cached_only` raises it. Such a read has changed nothing, and can be repeated.
    """

    def __init__(self, path: str, *, position: int, size_bytes: int) -> None:
        super().__init__(f"{size_bytes} bytes at {position} of {path} are not in the page cache")
        self.path = path
        self.position = position
        self.size_bytes = size_bytes


class OffsetOutOfRangeError(RefusedError):
    """The refusal OFFSET_OUT_OF_RANGE, for an offset outside the log. The readable offsets are [earliest, latest)."""

    def __init__(self, offset: int, *, earliest: int, latest: int) -> None:
        super().__init__(
            ErrorCode.OFFSET_OUT_OF_RANGE,
            f"offset {offset} is out of range: the earliest is {earliest}, the next to be written is {latest}",
        )
        self.offset = offset
        self.earliest = earliest
        self.latest = latest


class DamagedRangeError(RefusedError):
    """The refusal CORRUPT_MESSAGE, for a read of offsets that are damaged on the disk (S18).

    The offsets [offset, next_offset) are lost. The next read can start at `next_offset`.
    """

    def __init__(self, log_name: str, *, offset: int, next_offset: int) -> None:
        super().__init__(
            ErrorCode.CORRUPT_MESSAGE,
            f"offsets {offset} to {next_offset - 1} of {log_name} are damaged on disk (see `kraft log verify`):"
            f" resume at offset {next_offset}",
        )
        self.offset = offset
        self.next_offset = next_offset


class AwaitedRepairError(RefusedError):
    """The retriable refusal of a read that needs the damaged batch at `offset`, which may still be repaired (S18)."""

    def __init__(self, log_name: str, *, offset: int) -> None:
        super().__init__(
            ErrorCode.REPLICA_NOT_AVAILABLE,
            f"offset {offset} of {log_name} is damaged, and waits for its repair: retry, and see `kraft status`",
        )
