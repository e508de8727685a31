"""Builds the writes of one queue, and decides whether a write has the whole state or only what has changed. Pure.

Invariant (Q5): a change is based only on a write that the coordinator has confirmed. After any doubt the next write has
the whole state, so a lost write can't leave a hole. Each write has a sequence of its own, so a late write can't pass
for the base of a change.
"""

from typing import Final

from broker.groups.share.state import ShareState
from broker.shares.letter_book import LetterBook
from broker.shares.partition import Form, SharePartition

CLOCK_JUMP_MS: Final = 100
"""How far the wall clock may move against the monotonic clock, until the ends of all delays are stored again."""


class NextWrite:
    """Remembers what the coordinator is known to have of one queue."""

    __slots__ = ("_base", "_clock_offset_ms", "sequence")

    def __init__(self, opened: ShareState, now_ms: float, wall_ms: int) -> None:
        self.sequence = opened.sequence
        """The sequence of the last write that was built."""
        self._base: int | None = opened.sequence
        """The sequence of the write on which a change can be based, or None if the whole state must be written."""
        self._clock_offset_ms = wall_ms - now_ms

    def build(
        self,
        core: SharePartition,
        letters: LetterBook,
        times_ms: tuple[float, int],
        *,
        sequence: int,
        log_epoch: int,
    ) -> tuple[ShareState, int | None]:
        """Return the whole state and None, or a change and the sequence of its base.

        `times_ms` has the monotonic time, and the wall time. The write gets a higher sequence than `sequence` if an
        earlier write has had that one.
        """
        now_ms, wall_ms = times_ms
        base, self._base = self._base, None
        if (
            base is None
            or letters.has_changed_unsealed
            or abs(wall_ms - now_ms - self._clock_offset_ms) > CLOCK_JUMP_MS
        ):
            form = Form.WHOLE
            self._clock_offset_ms = wall_ms - now_ms
        else:
            form = Form.CHANGE
        is_change = form is Form.CHANGE
        self.sequence = max(sequence, self.sequence + 1)
        state = core.stored(now_ms, sequence=self.sequence, log_epoch=log_epoch, wall_ms=wall_ms, form=form)
        letters.forget_reasons(core.finished, core.is_unfinished)
        state = letters.stored_in(state, is_change=is_change)
        core.forget_changes()
        letters.forget_changes()
        return state, base if is_change else None

    def on_saved(self, sequence: int) -> None:
        if sequence == self.sequence:
            self._base = sequence
