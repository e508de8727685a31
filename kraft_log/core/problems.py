"""What holds a worker, a relay or an inbox up: its pauses, its reminders in the log, and its health.

Any thread may note a problem.
"""

from __future__ import annotations

import logging
import math
from dataclasses import dataclass
from typing import Final

from kraft_log._clock import monotonic
from kraft_log._hidden_locals import hide_locals
from kraft_log.core import vitals
from kraft_log.core.logs import escaped, log

QUIET_S: Final = 5.0
"""For how long a usual problem stays out of the log, because a failover may end it."""
REMINDER_S: Final = 60.0
_LINE_LENGTH_MAX: Final = 500


def first_line(error: BaseException) -> str:
    """Return the error's type and first line. SQLAlchemy's further lines have the statement."""
    try:
        text = str(error).partition("\n")[0][:_LINE_LENGTH_MAX]
    except Exception:  # noqa: BLE001 - its `__str__` may be the application's
        text = ""
    return escaped(f"{type(error).__name__}: {text}".removesuffix(": "))


@dataclass(slots=True)
class _Problem:
    since_s: float
    error: BaseException | None = None
    is_usual: bool = False
    logged_s: float = -math.inf
    pause_s: float = 0.0
    paused_until_s: float = -math.inf


class Problems:
    """The present problems of one worker, relay or inbox, each under the name of what it holds up."""

    def __init__(self, prefix: str = "", level: int = logging.ERROR) -> None:
        """Each line in the log has this level, and begins with `prefix`."""
        self._prefix = prefix
        self._level = level
        self._problems: dict[str, _Problem] = {}
        self._reminded_s: dict[str, float] = {}

    def __contains__(self, subject: str) -> bool:
        return subject in self._problems

    def note(
        self,
        subject: str,
        text: str,
        error: BaseException | None = None,
        *,
        is_usual: bool = False,
        bars_readiness: bool = False,
    ) -> None:
        """Note that a problem has begun or continues. One that `is_usual` is logged only if it lasts.

        The health check never gets the error's text, which may quote a record.
        """
        now_s = monotonic()
        problem = self._problems.setdefault(subject, _Problem(now_s))
        problem.error = error
        problem.is_usual = is_usual
        if error is not None:
            hide_locals(error)
        shown = text if error is None else f"{text} ({type(error).__name__})"
        vitals.problems[self._name_of(subject)] = vitals.Problem(shown, problem.since_s, bars_readiness)
        if (not is_usual or now_s >= problem.since_s + QUIET_S) and now_s >= problem.logged_s + REMINDER_S:
            problem.logged_s = now_s
            log.log(self._level, "%s%s%s", self._prefix, text, "" if error is None else f": {first_line(error)}")

    def pause(self, subject: str, first_s: float, pause_s_max: float) -> float:
        """Begin the next pause for a problem that was noted, and return its length. Each is twice the last one."""
        problem = self._problems[subject]
        problem.pause_s = min(max(first_s, 2 * problem.pause_s), pause_s_max)
        problem.paused_until_s = monotonic() + problem.pause_s
        return problem.pause_s

    def last_pause_s(self, subject: str) -> float:
        problem = self._problems.get(subject)
        return 0.0 if problem is None else problem.pause_s

    def is_paused(self, subject: str) -> bool:
        problem = self._problems.get(subject)
        return problem is not None and monotonic() < problem.paused_until_s

    @property
    def has_pauses(self) -> bool:
        """Whether some work has failed, and is retried after pauses."""
        return any(problem.pause_s for problem in self._problems.copy().values())

    def end(self, subject: str, news: str | None = None) -> None:
        """Forget a problem if there is one, and log the `news` if the problem was logged."""
        if (problem := self._problems.pop(subject, None)) is None:
            return
        vitals.problems.pop(self._name_of(subject), None)
        if news is not None and problem.logged_s > -math.inf:
            log.warning("%s%s", self._prefix, news)  # a log without it would end with the problem

    def end_all(self) -> None:
        for subject in list(self._problems):
            self.end(subject)

    def take_reminder(self, subject: str) -> bool:
        """Return whether the log may repeat some advice now. Advice is no problem, and leaves the health as it is."""
        if is_due := monotonic() >= self._reminded_s.get(subject, -math.inf) + REMINDER_S:
            self._reminded_s[subject] = monotonic()
        return is_due

    def raise_lasting(self, limit_s: float) -> None:
        """Raise the error of a problem that is not usual, or that has lasted for this long."""
        for problem in list(self._problems.values()):
            error = problem.error
            if error is not None and (not problem.is_usual or monotonic() >= problem.since_s + limit_s):
                raise error

    def _name_of(self, subject: str) -> str:
        return f"{id(self)} {subject}"  # one process may have several workers
