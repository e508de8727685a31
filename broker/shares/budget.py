"""The limits of one answer with jobs."""


class Budget:
    """What one answer may still take, from all its partitions."""

    __slots__ = ("has_records", "is_busy", "is_plain", "last_delivery_waits", "records", "size_bytes")

    def __init__(self, records: int, size_bytes: int, *, is_plain: bool = False, is_busy: bool = False) -> None:
        """`is_plain`: no compressed batches. `is_busy`: no record at its last delivery."""
        self.records = records
        self.size_bytes = size_bytes
        self.is_plain = is_plain
        self.is_busy = is_busy
        self.has_records = False
        self.last_delivery_waits = False
        """Whether a record was left because the worker is busy."""
