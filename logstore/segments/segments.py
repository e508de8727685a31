"""The segments of one log, in order.

Invariants: the base offsets strictly increase, and each segment ends at or before the base offset of the next segment.
The last segment is the active segment.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator, Sequence

from logstore.files.deletion import hide_files
from logstore.files.disk import Disk
from logstore.segments.gaps import LogGap
from logstore.segments.segment import Segment


class Segments:
    __slots__ = ("_segments", "wanted_search")

    def __init__(self, segments: list[Segment]) -> None:
        self._segments = segments
        self.wanted_search: tuple[int, int] | None = None
        """The offset from which `log/untimed_batches.py` should search, and the time from which records are new."""

    def __len__(self) -> int:
        return len(self._segments)

    def __iter__(self) -> Iterator[Segment]:
        return iter(self._segments)

    def __getitem__(self, index: int) -> Segment:
        return self._segments[index]

    @property
    def active(self) -> Segment | None:
        return self._segments[-1] if self._segments else None

    @property
    def size_bytes(self) -> int:
        return sum(segment.size_bytes for segment in self._segments)

    def gaps(self) -> tuple[LogGap, ...]:
        return tuple([gap for segment in self._segments for gap in segment.gaps])

    def add(self, segment: Segment) -> None:
        assert not self._segments or segment.base_offset >= self._segments[-1].next_offset
        self._segments.append(segment)

    def from_offset(self, offset: int) -> Iterator[Segment]:
        """Yield the segment that may hold `offset`, and those after it."""
        segments = self._segments
        if segments and offset >= segments[-1].base_offset:
            yield segments[-1]
            return
        index = max(bisect_right(segments, offset, key=lambda segment: segment.base_offset) - 1, 0)
        # A slice would cost as much as the log has segments, also for a caller that takes only the first.
        while index < len(segments):
            yield segments[index]
            index += 1

    def holds(self, run: Sequence[Segment]) -> bool:
        """Return whether the list still contains these very segment objects, one after the other."""
        index = bisect_left(self._segments, run[0].base_offset, key=lambda segment: segment.base_offset)
        found = self._segments[index : index + len(run)]
        return len(found) == len(run) and all(segment is other for segment, other in zip(found, run, strict=True))

    def replace(self, run: Sequence[Segment], segment: Segment) -> None:
        """Replace `run`, consecutive segments of the list, by `segment`, which covers the same offsets."""
        assert self.holds(run)
        assert segment.base_offset == run[0].base_offset
        assert segment.next_offset == run[-1].next_offset
        index = self._segments.index(run[0])
        self._segments[index : index + len(run)] = [segment]

    def replace_first(self, rest: Segment) -> None:
        """Replace the first segment by `rest`, a shortened copy that begins later and ends at the same offset."""
        assert self._segments[0].base_offset < rest.base_offset < rest.next_offset == self._segments[0].next_offset
        self._segments[0] = rest

    def remove_first(self, count: int) -> list[Segment]:
        removed, self._segments[:count] = self._segments[:count], []
        return removed

    def remove_from(self, offset: int) -> list[Segment]:
        """Remove and return the segments whose base offset is at or beyond `offset`."""
        index = len(self._segments)
        while index and self._segments[index - 1].base_offset >= offset:
            index -= 1
        removed, self._segments[index:] = self._segments[index:], []
        return removed


def discard_segments(disk: Disk, segments: Iterable[Segment]) -> None:
    """Delete segments: rename their files to `.deleted` now, in the given order, and unlink them in the background."""
    disk.unlink_later(hide_files(disk.storage, close_segments(segments)))


def close_segments(segments: Iterable[Segment]) -> list[str]:
    """Close the segments, and return the paths of their files in the order in which the files must be deleted."""
    paths: list[str] = []
    for segment in segments:
        segment.close()
        # Two indexes go first. If a crash left them behind, a later segment of this name would use the index of
        # aborts, and the time index would show a lost segment (`log/lost_files.py`).
        paths += (segment.aborts.path, segment.time_index.path, segment.file.path, segment.offset_index.path)
    return paths
