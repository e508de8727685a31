"""An immutable sorted sequence of ranges in pages, so that a change of a large queue state copies only a few. Pure.

A coordinator keeps the former state of each change for an undo. With a plain list, each job that a worker finishes
would copy the ranges of 100,000 waiting retries (Q5).
"""

from bisect import bisect_right
from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from itertools import accumulate, chain
from typing import Final, Self, overload

from broker.groups.share.state import StoredRange

PAGE_RANGES: Final = 512

Replace = Callable[[list[StoredRange], list[StoredRange]], list[StoredRange]]
"""Returns a new list with the first list's ranges, after the changes in the second list."""


class RangePages(Sequence[StoredRange]):
    """Ranges in the order of their offsets. No page is empty, and no page changes."""

    __slots__ = ("_ends", "_firsts", "_pages")

    def __init__(self, pages: list[list[StoredRange]], firsts: list[int]) -> None:
        self._pages = pages
        self._firsts = firsts
        """The first offset of each page."""
        self._ends = list(accumulate(map(len, pages)))
        """The number of ranges up to the end of each page."""

    @classmethod
    def of(cls, ranges: list[StoredRange]) -> Self:
        pages = _paged(ranges)
        return cls(pages, [page[0].first_offset for page in pages])

    def changed(self, changes: list[StoredRange], replace: Replace) -> "RangePages":
        """Return the sequence after these changes. It shares all other pages with this one, which must not be empty."""
        by_page = defaultdict[int, list[StoredRange]](list)
        for change in changes:
            by_page[max(0, bisect_right(self._firsts, change.first_offset) - 1)].append(change)
        pages = self._pages.copy()
        firsts = self._firsts.copy()
        for index in sorted(by_page, reverse=True):
            ranges = replace(pages[index], by_page[index])
            end = index + 1
            if len(ranges) < PAGE_RANGES // 2 and end < len(pages):  # or a long life would leave many tiny pages
                ranges = ranges + pages[end]
                end += 1
            pages[index:end] = parts = _paged(ranges)
            firsts[index:end] = [part[0].first_offset for part in parts]
        return RangePages(pages, firsts)

    def __len__(self) -> int:
        return self._ends[-1] if self._ends else 0

    def __iter__(self) -> Iterator[StoredRange]:
        return chain.from_iterable(self._pages)

    @overload
    def __getitem__(self, index: int) -> StoredRange: ...
    @overload
    def __getitem__(self, index: slice) -> list[StoredRange]: ...
    def __getitem__(self, index: int | slice) -> StoredRange | list[StoredRange]:
        if isinstance(index, slice):
            return list(self)[index]
        position = range(len(self))[index]
        page = bisect_right(self._ends, position)
        return self._pages[page][position - self._ends[page]]


def _paged(ranges: list[StoredRange]) -> list[list[StoredRange]]:
    """Divide the ranges into pages. A page may grow to twice its usual size before it is divided."""
    if 0 < len(ranges) < 2 * PAGE_RANGES:
        return [ranges]
    return [ranges[start : start + PAGE_RANGES] for start in range(0, len(ranges), PAGE_RANGES)]
