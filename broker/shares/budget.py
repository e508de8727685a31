"""The limits of one answer with jobs."""

from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Callable

SPANS_MAX: Final = 2_000
"""The most separate ranges of offsets that a request locks in one iteration of the event loop.

The limit is on ranges and not on records, because a single retried record costs as much as a range of new records. In
an ordered queue, reading keys and blocking jobs are charged to it too.
"""
UNCOUNTED_BYTES_MAX: Final = 64 * 1024
"""An answer up to this size needs no memory of the node's limit before it is sent."""


class AcquireBudget:
    """The number of records and bytes that one answer to a worker may still take, over all its partitions."""

    __slots__ = (
        "has_records",
        "is_busy",
        "is_plain",
        "last_delivery_waits",
        "lock_number",
        "must_run_alone",
        "records",
        "renews_first",
        "reserve",
        "size_bytes",
        "spans",
        "taken_bytes",
        "withheld_bytes",
    )

    def __init__(self, records: int, size_bytes: int, *, is_plain: bool = False, is_busy: bool = False) -> None:
        """Begin an answer of at most `records` records and `size_bytes` bytes.

        With `is_plain`, the worker takes no compressed batches. With `is_busy`, the worker runs other jobs, and so
        takes no record that must run alone.
        """
        self.records = records
        self.size_bytes = size_bytes
        self.spans = SPANS_MAX
        self.taken_bytes = 0
        self.reserve: Callable[[int], bool] | None = None
        """Gets the answer's new size before records are locked, and returns whether the node has that memory."""
        self.withheld_bytes = 0
        """The size that `reserve` has refused, or 0."""
        self.is_plain = is_plain
        self.is_busy = is_busy
        self.renews_first = False
        """Whether the worker renews the lock of each job before it begins the job."""
        self.lock_number: int | None = None
        """The number that the worker has chosen for its locks, if any."""
        self.has_records = False
        self.must_run_alone = False
        """Whether the answer has a record that must run alone, which is then its only record."""
        self.last_delivery_waits = False
        """Whether a record that must run alone was left out of the answer because the worker is busy."""

    def take_bytes(self, size_bytes: int) -> bool:
        """Count the bytes of more records, or return False if they do not fit. The first may exceed `size_bytes`."""
        total = self.taken_bytes + size_bytes
        if size_bytes > self.size_bytes and self.has_records:
            return False
        if total > UNCOUNTED_BYTES_MAX and self.reserve is not None and not self.reserve(total):
            self.withheld_bytes = total
            return False
        self.size_bytes = self.size_bytes - size_bytes
        self.taken_bytes = total
        return True

    def after_pause(self) -> None:
        """Allow `SPANS_MAX` further ranges of offsets, after a pause in which other requests have had their turn."""
        self.spans = SPANS_MAX
