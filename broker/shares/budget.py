"""The limits of one answer with jobs."""

from typing import Final

SPANS_MAX: Final = 2_000
"""The most separate ranges of offsets that a request locks in one iteration of the event loop.

The limit is on ranges and not on records, because a single retried record costs as much as a range of new records. In
an ordered queue, reading keys and blocking jobs are charged to it too.
"""


class Budget:
    """The number of records and bytes that one answer to a worker may still take, over all its partitions."""

    __slots__ = (
        "has_records",
        "is_busy",
        "is_plain",
        "last_delivery_waits",
        "must_run_alone",
        "records",
        "renews_first",
        "size_bytes",
        "spans",
    )

    def __init__(self, records: int, size_bytes: int, *, is_plain: bool = False, is_busy: bool = False) -> None:
        """Begin an answer of at most `records` records and `size_bytes` bytes.

        With `is_plain`, the worker takes no compressed batches. With `is_busy`, the worker runs other jobs, and so
        takes no record that must run alone.
        """
        self.records = records
        self.size_bytes = size_bytes
        self.spans = SPANS_MAX
        self.is_plain = is_plain
        self.is_busy = is_busy
        self.renews_first = False
        """Whether the worker renews the lock of each job before it begins the job."""
        self.has_records = False
        self.must_run_alone = False
        """Whether the answer has a record that must run alone, which is then its only record."""
        self.last_delivery_waits = False
        """Whether a record that must run alone was left out of the answer because the worker is busy."""

    def after_pause(self) -> None:
        """Allow `SPANS_MAX` further ranges of offsets, after a pause in which other requests have had their turn."""
        self.spans = SPANS_MAX
