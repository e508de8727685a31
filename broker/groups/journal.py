"""The writes of groups that change first and store the change afterwards.

Pure. A group changes its state, and hands the records of the change to the journal with a function that undoes it. All
records of one call of the core make one write. Invariants:
- after each call the groups are what the log says at its end: a refused write is undone;
- a repair can't be undone, so it leads each write until the log has it: nothing is written on top of a damaged group;
- an answer that waits with `when_committed` reveals only what the next coordinator will know too (G1).
"""

from collections.abc import Callable, Iterable
from dataclasses import dataclass, field

from broker.coordination.effects import Effects, LogRecord, Now, Write
from broker.groups.group import Deadline
from wire.errors import ErrorCode

Undo = Callable[[Now], None]
OnOutcome = Callable[[ErrorCode], None]


@dataclass(eq=False, slots=True)
class _Entry:
    records: list[LogRecord]
    undos: list[Undo] = field(default_factory=list)
    on_append: list[OnOutcome] = field(default_factory=list)
    on_commit: list[OnOutcome] = field(default_factory=list)
    failure: ErrorCode = ErrorCode.NONE
    """Set once the write is overdue."""


class Journal:
    """One for all groups of a coordinator, since its log commits their records in order."""

    def __init__(self, effects: Effects[Deadline]) -> None:
        self._effects = effects
        self._open: _Entry | None = None  # of the present call
        self._last: _Entry | None = None  # appended, and not committed yet
        self._repairs: list[LogRecord] = []  # not appended yet

    def write(self, records: Iterable[LogRecord], undo: Undo | None = None) -> None:
        """Add to the write of this call. If it is refused, the functions run in reverse order.

        The next coordinator may have only the first records of a write that is longer than a batch.
        """
        entry = self._open or self._begin()
        entry.records += records
        if undo is not None:
            entry.undos.append(undo)

    def repair(self, records: Iterable[LogRecord]) -> None:
        """Write what loading has corrected in the groups, however often the log refuses it."""
        added = list(records)
        self.write(added)
        self._repairs += added

    def repeat_repairs(self) -> None:
        """Try the refused repairs again, ahead of a write that does not go through the journal."""
        if self._repairs:
            self.write(())

    def when_appended(self, on_outcome: OnOutcome) -> None:
        """Call with NONE when the write of this call can no longer be undone, or with the reason after it was."""
        assert self._open is not None
        self._open.on_append.append(on_outcome)

    def when_committed(self, on_outcome: OnOutcome) -> None:
        """Call once: with NONE when all writes so far are committed, else with the error code for the client."""
        entry = self._open or self._last
        if entry is None or entry.failure:
            on_outcome(ErrorCode.NONE if entry is None else entry.failure)
        else:
            entry.on_commit.append(on_outcome)

    def _begin(self) -> _Entry:
        entry = self._open = _Entry(self._repairs.copy())

        def appended() -> None:
            self._open, self._last = None, entry
            entry.undos.clear()
            self._repairs.clear()
            _call_once(entry.on_append, ErrorCode.NONE)

        def committed(_: Now) -> None:
            if self._last is entry:
                self._last = None
            _call_once(entry.on_commit, ErrorCode.NONE)

        def failed(code: ErrorCode, now: Now) -> None:
            entry.failure = code
            if self._open is entry:
                self._open = None
                for undo in reversed(entry.undos):
                    undo(now)
                _call_once(entry.on_append, code)
            _call_once(entry.on_commit, code)

        self._effects.writes.append(Write(entry.records, committed, failed, appended))
        return entry


def _call_once(waiting: list[OnOutcome], code: ErrorCode) -> None:
    called = waiting.copy()
    waiting.clear()
    for on_outcome in called:
        on_outcome(code)
