"""The limits of one answer with jobs."""

from typing import Final

SPANS_MAX: Final = 2_000
"""How many separate runs of offsets are locked in one turn of the loop. Each costs as much as a run of new records."""


class Budget:
    """What one answer may still take, from all its partitions."""

    __slots__ = ("has_records", "is_busy", "is_plain", "last_delivery_waits", "records", "size_bytes", "spans")

    def __init__(self, records: int, size_bytes: int, *, is_plain: bool = False, is_busy: bool = False) -> None:
        """`is_plain`: no compressed batches. `is_busy`: no record at its last delivery."""
        self.records = records
        self.size_bytes = size_bytes
        self.spans = SPANS_MAX
        self.is_plain = is_plain
        self.is_busy = is_busy
        self.has_records = False
        self.last_delivery_waits = False
        """Whether a record was left because the worker is busy."""

    def after_pause(self) -> None:
        """Allow further runs of offsets, since other requests have had their turn."""
        self.spans = SPANS_MAX
