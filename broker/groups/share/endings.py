"""How the jobs of one queue have ended without success, and how far back the queue knows them all. Pure.

Invariant (Q11): a job from `known_from` on has succeeded if it has ended, and neither this record nor `Cancels` names
it. Successes leave no entry, so they never move that offset. At the limit, the lowest range is forgotten.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterable
from operator import attrgetter
from typing import Final

from msgspec import structs

from broker.groups.share.state import NOT_RECORDED, EndedJobs, Ending, ShareState

ENDINGS_MAX: Final = 200
"""The most ranges of consecutive jobs with the same ending that a partition keeps. Each old partition has so many."""
_first_offset: Final[Callable[[EndedJobs], int]] = attrgetter("first_offset")


class Endings:
    """The ending of each such job, with the changes since the last write. It records nothing before `begin`."""

    __slots__ = ("cancels_known_from", "changed", "known_from", "ranges")

    def __init__(self, stored: ShareState) -> None:
        self.known_from = stored.endings_known_from
        self.cancels_known_from = stored.cancels_known_from
        self.ranges = list(stored.endings)
        self.changed: dict[int, EndedJobs] = {}
        """The changed ranges by their first offset. A removed range has a count of 0."""

    @property
    def has_begun(self) -> bool:
        return self.known_from != NOT_RECORDED

    def begin(self, state: ShareState) -> None:
        """Begin to record. Nothing is known of the jobs that have ended in this whole `state`."""
        self.known_from = max(0, state.start_offset)
        self.cancels_known_from = state.forgotten_cancels_end
        firsts = [self.known_from, *(jobs.first_offset + jobs.count for jobs in state.ranges)]
        ends = [*(jobs.first_offset for jobs in state.ranges), state.next_offset]
        self.note_all(zip(firsts, ends, strict=True), Ending.UNKNOWN)

    def at(self, offset: int) -> Ending | None:
        """Return how a job has ended that `Cancels` does not name, or None if it has succeeded."""
        ending = self._noted_at(offset)
        if ending in (Ending.DEAD, Ending.DISCARDED, Ending.RESENT):
            return ending
        if offset < self.cancels_known_from:  # a skip or a loss may have passed a job that was cancelled before
            return Ending.UNKNOWN
        if ending is None and offset < self.known_from:
            return Ending.UNKNOWN
        return ending

    def _noted_at(self, offset: int) -> Ending | None:
        index = bisect_right(self.ranges, offset, key=_first_offset) - 1
        if index < 0 or offset >= self.ranges[index].end_offset:
            return None
        return Ending(self.ranges[index].ending)

    def note(self, first: int, end: int, ending: Ending | None) -> None:
        """Set the ending of the offsets [first, end). None is for offsets that are jobs again."""
        if first >= end or not self.has_begun:
            return
        # The neighbours are replaced too, because they may be joined.
        low = max(0, bisect_left(self.ranges, first, key=_first_offset) - 1)
        high = bisect_right(self.ranges, end, key=_first_offset)
        touched = self.ranges[low:high]
        parts = [_part(jobs, jobs.first_offset, first) for jobs in touched]
        if ending is not None:
            parts.append(EndedJobs(first, end - first, int(ending)))
        parts += [_part(jobs, end, jobs.end_offset) for jobs in touched]
        self._replace(low, high, _joined(parts))
        while len(self.ranges) > ENDINGS_MAX:
            self.known_from = max(self.known_from, self.ranges[0].end_offset)
            self._replace(0, 1, [])

    def note_all(self, spans: Iterable[tuple[int, int]], ending: Ending) -> None:
        """Do `note` for sorted pairs of `first` and `end`, but skip the work for those that would be forgotten."""
        if not self.has_begun:
            return
        joined: list[tuple[int, int]] = []
        for first, end in spans:
            if first >= end:
                continue
            if joined and joined[-1][1] == first:
                joined[-1] = (joined[-1][0], end)
            else:
                joined.append((first, end))
        if len(joined) > ENDINGS_MAX:
            _, forgotten_end = joined[-ENDINGS_MAX - 1]
            self.known_from = max(self.known_from, forgotten_end)
        for first, end in joined[-ENDINGS_MAX:]:
            self.note(first, end, ending)

    def discard_letters(self) -> None:
        """Note that no dead letter waits any more."""
        discarded = int(Ending.DISCARDED)
        ranges = [
            structs.replace(jobs, ending=discarded) if jobs.ending == Ending.DEAD else jobs for jobs in self.ranges
        ]
        self._replace(0, len(self.ranges), _joined(ranges))

    def on_cancel_forgotten(self, offset: int) -> None:
        if self.has_begun:
            self.cancels_known_from = max(self.cancels_known_from, offset + 1)

    def truncate(self, end: int) -> None:
        """Forget the offsets from `end` on, because they are new jobs."""
        self.known_from = min(self.known_from, end)
        self.cancels_known_from = min(self.cancels_known_from, end)
        if self.ranges:
            self.note(end, self.ranges[-1].end_offset, None)

    def stored_in(self, state: ShareState) -> ShareState:
        """Return `state` with this whole record."""
        return structs.replace(
            state,
            endings=list(self.ranges),
            endings_known_from=self.known_from,
            cancels_known_from=self.cancels_known_from,
        )

    def _replace(self, low: int, high: int, ranges: list[EndedJobs]) -> None:
        former = {jobs.first_offset: jobs for jobs in self.ranges[low:high]}
        for jobs in ranges:
            if former.pop(jobs.first_offset, None) != jobs:
                self.changed[jobs.first_offset] = jobs
        for first in former:
            self.changed[first] = EndedJobs(first)
        self.ranges[low:high] = ranges


def _part(jobs: EndedJobs, first: int, end: int) -> EndedJobs:
    """Return the part of the range that lies in [first, end), which may be empty."""
    first = max(first, jobs.first_offset)
    return EndedJobs(first, max(0, min(end, jobs.end_offset) - first), jobs.ending)


def _joined(ranges: list[EndedJobs]) -> list[EndedJobs]:
    """Return the sorted ranges without the empty ones, and with one range for neighbours that have the same ending."""
    joined: list[EndedJobs] = []
    for jobs in ranges:
        if not jobs.count:
            continue
        if joined and joined[-1].end_offset == jobs.first_offset and joined[-1].ending == jobs.ending:
            joined[-1] = structs.replace(joined[-1], count=joined[-1].count + jobs.count)
        else:
            joined.append(jobs)
    return joined
