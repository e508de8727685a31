"""Records of the offsets topic whose transactions have not ended yet (T5).

Pure. A key has the value of its last record in the log that is not aborted or pending, whatever the order of the
markers: that is the record which compaction keeps.
"""

from collections.abc import Collection, Hashable, Iterable, Iterator, Mapping
from typing import Generic, TypeVar

Key = TypeVar("Key", bound=Hashable)
Value = TypeVar("Value")


class PendingRecords(Generic[Key, Value]):
    """Takes records and markers in the order of the log."""

    def __init__(self) -> None:
        self._values: dict[Key, dict[int, Value]] = {}
        """By key and producer id, oldest first."""
        self._keys: dict[int, dict[Key, None]] = {}
        """By producer id; also keys whose value is superseded."""

    @property
    def keys(self) -> Collection[Key]:
        """The keys that have a pending value, which the commit of a transaction would apply."""
        return self._values.keys()

    def __iter__(self) -> Iterator[tuple[int, Key, Value]]:
        for key, values in self._values.items():
            for producer_id, value in values.items():
                yield producer_id, key, value

    def add(self, producer_id: int, records: Mapping[Key, Value]) -> None:
        """Take records of the producer's transaction."""
        for key, value in records.items():
            values = self._values.setdefault(key, {})
            values.pop(producer_id, None)
            values[producer_id] = value
            self._keys.setdefault(producer_id, {})[key] = None

    def supersede(self, keys: Iterable[Key]) -> None:
        """Take records outside of transactions."""
        for key in keys:
            self._values.pop(key, None)

    def end(self, producer_id: int, *, commits: bool) -> dict[Key, Value]:
        """Take a marker; returns the records that take effect."""
        committed = {}
        for key in self._keys.pop(producer_id, ()):
            values = self._values.get(key, {})
            if producer_id not in values:
                continue
            if commits:
                committed[key] = values[producer_id]
                while (oldest := next(iter(values))) != producer_id:
                    del values[oldest]
            del values[producer_id]
            if not values:
                del self._values[key]
        return committed
