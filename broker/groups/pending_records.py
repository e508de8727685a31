"""Holds back the records of the offsets topic whose transactions have not ended yet (T5).

Pure. The value of a key is that of its last record in the log that is neither aborted nor pending. The order of the
transactions' markers does not matter, because compaction also keeps the last such record.
"""

from collections.abc import Collection, Hashable, Iterable, Iterator, Mapping
from typing import Generic, TypeVar

Key = TypeVar("Key", bound=Hashable)
Value = TypeVar("Value")


class PendingRecords(Generic[Key, Value]):
    """The records of open transactions. The caller must pass all records and markers in the order of the log."""

    def __init__(self) -> None:
        self._values: dict[Key, dict[int, Value]] = {}
        """The pending values of each key, by producer id. The oldest value comes first."""
        self._keys: dict[int, dict[Key, None]] = {}
        """The keys that each producer's transaction has written, including keys whose value was superseded since."""

    @property
    def keys(self) -> Collection[Key]:
        """The keys that have a pending value, which the commit of a transaction would apply."""
        return self._values.keys()

    @property
    def producer_ids(self) -> Collection[int]:
        """The producers whose transactions have records here, and have not ended."""
        return self._keys.keys()

    def __iter__(self) -> Iterator[tuple[int, Key, Value]]:
        for key, values in self._values.items():
            for producer_id, value in values.items():
                yield producer_id, key, value

    def add(self, producer_id: int, records: Mapping[Key, Value]) -> None:
        """Hold these records back until the producer's transaction ends."""
        for key, value in records.items():
            values = self._values.setdefault(key, {})
            values.pop(producer_id, None)
            values[producer_id] = value
            self._keys.setdefault(producer_id, {})[key] = None

    def supersede(self, keys: Iterable[Key]) -> None:
        """Drop the pending values of these keys, because a later record outside of a transaction has replaced them."""
        for key in keys:
            self._values.pop(key, None)

    def end(self, producer_id: int, *, commits: bool) -> dict[Key, Value]:
        """End the producer's transaction, and return the records that take effect. An abort returns none."""
        committed = {}
        for key in self._keys.pop(producer_id, ()):
            values = self._values.get(key, {})
            if producer_id not in values:
                continue
            if commits:
                committed[key] = values[producer_id]
                # Values that other transactions wrote earlier in the log can't take effect after this value.
                while (oldest := next(iter(values))) != producer_id:
                    del values[oldest]
            del values[producer_id]
            if not values:
                del self._values[key]
        return committed
