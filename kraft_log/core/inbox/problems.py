"""Shows what holds an instance up in the log, and in the health check if it lasts. Any thread may note a problem."""

from __future__ import annotations

import math
from dataclasses import dataclass
from typing import Final

from kraft_log._clock import monotonic
from kraft_log._hidden_locals import hide_locals
from kraft_log.core.queues.handlers import escaped, log
from kraft_log.core.vitals import note_problem

LASTING_S: Final = 10.0
REMINDER_S: Final = 60.0
_LINE_LENGTH_MAX: Final = 500


def first_line(error: BaseException) -> str:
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


class Problems:
    """The present problems of one instance, each under the name of what it holds up."""

    def __init__(self, name: str) -> None:
        self._name = name
        self._problems: dict[str, _Problem] = {}

    def note(self, subject: str, text: str, error: BaseException | None = None, *, is_usual: bool = False) -> None:
        """Note that a problem has begun or goes on. One that `is_usual` is logged only if it lasts.

        Without an error it does not pass by itself, so the health check shows it at once. That check never gets the
        error's text, which may quote a record.
        """
        now_s = monotonic()
        problem = self._problems.setdefault(subject, _Problem(now_s))
        problem.error = error
        problem.is_usual = is_usual
        if error is not None:
            hide_locals(error)
        is_lasting = error is None or now_s >= problem.since_s + LASTING_S
        if is_lasting:
            note_problem(f"{self._name} {subject}", text if error is None else f"{text} ({type(error).__name__})")
        if (is_lasting or not is_usual) and now_s >= problem.logged_s + REMINDER_S:
            problem.logged_s = now_s
            log.error("inbox %s: %s%s", self._name, text, "" if error is None else f": {first_line(error)}")

    def end(self, subject: str, news: str | None = None) -> None:
        """Forget a problem if there is one, and log the `news` if the problem was logged."""
        if (problem := self._problems.pop(subject, None)) is None:
            return
        note_problem(f"{self._name} {subject}", None)
        if news is not None and problem.logged_s > -math.inf:
            log.info("inbox %s: %s", self._name, news)

    def end_all(self) -> None:
        for subject in list(self._problems):
            self.end(subject)

    def raise_lasting(self, limit_s: float) -> None:
        """Raise the error of a problem that is not usual, or that has lasted for this long."""
        for problem in list(self._problems.values()):
            error = problem.error
            if error is not None and (not problem.is_usual or monotonic() > problem.since_s + limit_s):
                raise error
