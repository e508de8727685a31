"""The cancelled jobs of one queue that its runs can't express. Pure, and a part of `SharePartition` (Q2).

These are the jobs that the queue has not reached, and the running jobs. The last finished ones are remembered too, so
that no replay runs them, and a repeated cancel gets the same response as the first, even from the next leader.
"""

from bisect import bisect_left, insort
from typing import Final

from broker.groups.share.endings import Endings
from broker.groups.share.state import CancelKind, ShareState, StoredRange

AHEAD_MAX: Final = 10_000
"""The most cancelled jobs of a partition that its queue has not reached."""
REMEMBERED_MAX: Final = 200


class Cancels:
    """The kind of cancel for each offset, with the changes since the last write."""

    __slots__ = ("_endings", "_kinds", "_remembered", "ahead", "changed", "is_used", "requested")

    def __init__(self, stored: ShareState, endings: Endings) -> None:
        self._endings = endings
        self.is_used = bool(stored.cancels)
        self.ahead: list[int] = []
        """The sorted offsets that the queue has not reached."""
        self.requested: dict[int, None] = {}
        """The offsets of the running jobs."""
        self.changed: dict[int, None] = {}
        self._kinds = {entry.first_offset: CancelKind(entry.state) for entry in stored.cancels}
        self._remembered: dict[int, None] = {}
        """The finished jobs that the queue has passed, the oldest first."""
        for offset, kind in list(self._kinds.items()):
            if kind is CancelKind.REQUESTED:
                self.requested[offset] = None
            elif offset >= stored.next_offset:
                self.ahead.append(offset)
            else:
                self._on_passed(offset)

    def kind_at(self, offset: int) -> CancelKind | None:
        return self._kinds.get(offset)

    def is_by_reference(self, offset: int) -> bool:
        """Return whether this job is known to be cancelled by its reference, so that it must not run again."""
        return self._kinds.get(offset) in (CancelKind.FINISHED, CancelKind.REQUESTED)

    def finished_ahead_count(self, end: int) -> int:
        """Return how many of the offsets below `end` that the queue has not reached are counted as cancelled."""
        if not self.ahead:
            return 0
        return sum(self._kinds[offset] is CancelKind.FINISHED for offset in self.ahead[: bisect_left(self.ahead, end)])

    def add_ahead(self, offset: int, kind: CancelKind) -> None:
        assert offset not in self._kinds, offset
        insort(self.ahead, offset)
        self._put(offset, kind)

    def pop_ahead(self) -> tuple[int, CancelKind]:
        """Note that the queue has reached the first offset of `ahead`, and return that offset with its kind."""
        offset = self.ahead.pop(0)
        kind = self._kinds[offset]
        self._on_passed(offset)
        return offset, kind

    def request(self, offset: int) -> None:
        self.forget(offset)
        self.requested[offset] = None
        self._put(offset, CancelKind.REQUESTED)

    def finish(self, offset: int) -> None:
        """Note that a job whose cancel was requested has ended without success."""
        del self.requested[offset]
        self._put(offset, CancelKind.FINISHED)
        self._on_passed(offset)

    def forget(self, offset: int) -> None:
        """Remove an offset that is not in `ahead`, if it is known."""
        if self._kinds.pop(offset, None) is not None:
            self.requested.pop(offset, None)
            self._remembered.pop(offset, None)
            self.changed[offset] = None

    def truncate(self, end: int) -> None:
        """Forget the offsets from `end` on, because other records get them."""
        del self.ahead[bisect_left(self.ahead, end) :]
        for offset in [offset for offset in self._kinds if offset >= end]:
            self.forget(offset)

    def stored(self, *, is_change: bool) -> list[StoredRange]:
        """Return the entries for `ShareState.cancels`: all of them, or only the changed ones."""
        return [
            StoredRange(offset, 1, state=int(self._kinds[offset])) if offset in self._kinds else StoredRange(offset)
            for offset in sorted(self.changed if is_change else self._kinds)
        ]

    def _put(self, offset: int, kind: CancelKind) -> None:
        self.is_used = True
        self._kinds[offset] = kind
        self.changed[offset] = None

    def _on_passed(self, offset: int) -> None:
        if self._kinds[offset] is CancelKind.REJECTED:
            self.forget(offset)
            return
        self._remembered[offset] = None
        if len(self._remembered) > REMEMBERED_MAX:
            oldest = next(iter(self._remembered))
            self.forget(oldest)
            self._endings.on_cancel_forgotten(oldest)
