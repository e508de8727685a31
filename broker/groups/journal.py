"""Collects the writes of groups that change in memory first and store the change afterwards.

Pure. A group changes its state, and gives the journal the records of the change and a function that undoes it. All
records of one call of the core become one write. A *repair* is a correction that loading has made to a group.
Invariants:
- After each call, the groups in memory match the end of the log, because a write that the log refuses is undone.
- A repair can't be undone. Its records go first in each write until the log has them, so that nothing is written on top
  of a damaged group.
- An answer that waits with `when_committed` reveals only what the next coordinator will know too (G1).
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
    """One write of the journal, with the functions that undo it and the callbacks that wait for it."""

    records: list[LogRecord]
    undos: list[Undo] = field(default_factory=list)
    on_append: list[OnOutcome] = field(default_factory=list)
    on_commit: list[OnOutcome] = field(default_factory=list)
    failure: ErrorCode = ErrorCode.NONE
    """The error code once the write was refused or has timed out, and NONE until then."""


class Journal:
    """Turns the changes of one call of the core into one write, and undoes them if the log refuses that write.

    All groups of a coordinator share one journal, because their records are committed in order in one log.
    """

    def __init__(self, effects: Effects[Deadline]) -> None:
        self._effects = effects
        self._open: _Entry | None = None  # the write that the current call of the core is collecting
        self._last: _Entry | None = None  # the latest write that is appended but not committed
        self._repairs: list[LogRecord] = []  # the records of repairs that the log does not have yet

    def write(self, records: Iterable[LogRecord], undo: Undo | None = None) -> None:
        """Add records to the write of the current call. `undo` reverts their change in memory.

        If the log refuses the write, all `undo` functions run in reverse order. If the write is longer than one batch,
        the next coordinator may find only its first records.
        """
        entry = self._open or self._begin()
        entry.records += records
        if undo is not None:
            entry.undos.append(undo)

    def repair(self, records: Iterable[LogRecord]) -> None:
        """Write a correction that loading has made to a group. If the log refuses it, later writes repeat it."""
        added = list(records)
        self.write(added)
        self._repairs += added

    def repeat_repairs(self) -> None:
        """Write the refused repairs again. Call this before a write that does not go through the journal."""
        if self._repairs:
            self.write(())

    def when_appended(self, on_outcome: OnOutcome) -> None:
        """Call `on_outcome` when the log has taken or refused the write of the current call.

        It gets NONE if the write was appended, and so can't be undone any more. Otherwise it gets the error code, after
        the write was undone.
        """
        assert self._open is not None
        self._open.on_append.append(on_outcome)

    def when_committed(self, on_outcome: OnOutcome) -> None:
        """Call `on_outcome` once: with NONE when all writes so far are committed, or with an error code if that fails.

        The error code is meant for the client. If no write is under way, `on_outcome` is called at once.
        """
        entry = self._open or self._last
        if entry is None or entry.failure:
            on_outcome(ErrorCode.NONE if entry is None else entry.failure)
        else:
            entry.on_commit.append(on_outcome)

    def _begin(self) -> _Entry:
        entry = self._open = _Entry(self._repairs.copy())

        def appended() -> None:
            self._open = None
            self._last = entry
            entry.undos.clear()
            self._repairs.clear()
            _call_once(entry.on_append, ErrorCode.NONE)

        def committed(_: Now) -> None:
            if self._last is entry:
                self._last = None
            _call_once(entry.on_commit, ErrorCode.NONE)

        def failed(code: ErrorCode, now: Now) -> None:
            entry.failure = code
            # An entry that is still open was never appended, so it is undone. A write that has only timed out is in the
            # log, and its changes must stay.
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
