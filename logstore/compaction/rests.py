"""Decide when the cleaner's thread may pause, so that the node's loop gets the interpreter.

The cleaner's time goes into bytes and into records. A batch may have thousands of records, even in few bytes if it is
compressed, so the pauses also fall within a batch.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import chain
from typing import Final, TypeVar

REST_BYTES: Final = 32 << 10
"""The most bytes between two calls of `rest`, unless one batch is larger."""
REST_RECORDS: Final = 400
"""About how many records are parsed, looked up or copied between two calls, which takes up to a millisecond."""

Item = TypeVar("Item")


class Rests:
    """Counts the work of one cleaning, and calls `rest` regularly, which decides by the clock whether to pause."""

    def __init__(self, rest: Callable[[], object]) -> None:
        self._rest = rest
        self._size_bytes = self._records = 0

    def count(self, *, size_bytes: int = 0, records: int = 0) -> None:
        self._size_bytes += size_bytes
        self._records += records
        if self._size_bytes >= REST_BYTES or self._records >= REST_RECORDS:
            self._size_bytes = self._records = 0
            self._rest()

    def paced(self, items: Sequence[Item], /) -> Iterable[Item]:
        """Iterate over one item for each record, with pauses. Use it for loops that do real work for each record."""
        if len(items) > REST_RECORDS:
            return chain.from_iterable(self._runs(items))
        self.count(records=len(items))
        return items

    def _runs(self, items: Sequence[Item]) -> Iterator[Sequence[Item]]:
        for first in range(0, len(items), REST_RECORDS):
            run = items[first : first + REST_RECORDS]
            self.count(records=len(run))
            yield run
