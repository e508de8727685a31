"""Decides when a record that has failed runs again, and tells the log and the application's tools of its failure."""

from __future__ import annotations

import itertools
import math
import re
from contextvars import copy_context
from typing import TYPE_CHECKING, Final, NamedTuple

from kraft_log.core.inbox.held_rows import place_of
from kraft_log.core.inbox.series import scope_of
from kraft_log.core.inbox.store import POSTPONED, Verdict
from kraft_log.core.logs import log
from kraft_log.core.problems import first_line
from kraft_log.core.queues.failure_kinds import kind_of_error
from kraft_log.core.queues.failure_texts import stored_reason
from kraft_log.core.queues.handlers import REASON_LENGTH_MAX, deciding_error
from kraft_log.errors import Reject, Retry

if TYPE_CHECKING:
    from collections.abc import Sequence

    from kraft_log.core.inbox.series import Failure
    from kraft_log.records import Record

DOUBTFUL_FAILURES_MAX: Final = 5
"""A record is parked if it fails this often in a row, although the database may be at fault."""
DOUBTFUL_DELAYS_S: Final = (10.0, 20.0, 40.0, 80.0, 160.0, 300.0)
"""When such a record runs again. The last delay repeats."""
_FATAL_ERROR: Final = re.compile(
    r"(?:ChildProcessError: its process has ended while it ran|TimeoutError: the handler ran longer than its time "
    r"limit of \S+ s)(?:, (\d+) times in a row)?"
)
"""The stored error of a record that has hung or killed its process. No column has the number of these failures."""


class RetryRules(NamedTuple):
    delays_s: Sequence[float]
    """The last one repeats."""
    deliveries_max: int | None

    @property
    def prompt_failures_max(self) -> int:
        """After how many failures a record's retry still has no delay, but at least 1."""
        count = len(list(itertools.takewhile(lambda delay_s: delay_s == 0, self.delays_s)))
        return max(1, (self.deliveries_max or 0) if count == len(self.delays_s) else count)


class History(NamedTuple):
    """What is known of a record's earlier failures."""

    failures_count: int = 0
    """Those that have used up a delivery."""
    error: str | None = None
    doubtful_count: int = 0
    """How often in a row, including this time, it has failed in a way that may be the database's fault."""

    def has_had(self, error: BaseException, secrets: Sequence[str]) -> bool:
        """Return whether the last failure was of this kind. After an operator's retry, each error is new."""
        if self.error is None or not (self.failures_count or self.doubtful_count > DOUBTFUL_FAILURES_MAX):
            return False
        former = re.sub(r", \d+ times in a row$", "", self.error)
        return kind_of_error(former) == kind_of_error(_text_of(deciding_error(error), secrets))


def verdict_of(failure: Failure, history: History, rules: RetryRules, secrets: Sequence[str]) -> Verdict:
    error = deciding_error(failure.error)
    text = _text_of(error, secrets)
    if failure.cause != "record":
        parkings_count = min(history.doubtful_count - DOUBTFUL_FAILURES_MAX, len(DOUBTFUL_DELAYS_S) - 1)
        return Verdict(history.failures_count, DOUBTFUL_DELAYS_S[parkings_count], text)
    chosen_s: float | None = getattr(error, "delay_s", None) if isinstance(error, Retry) else None
    if isinstance(error, Retry) and not error.uses_delivery:
        return Verdict(history.failures_count, chosen_s, POSTPONED + text)
    count = history.failures_count + 1
    fatal_count = _fatal_count(history) + 1 if _FATAL_ERROR.fullmatch(text) else 0
    if fatal_count > 1:
        text += f", {fatal_count} times in a row"
    is_used_up = not rules.delays_s or count >= (rules.deliveries_max or math.inf)
    # A record that hangs or kills holds up its whole instance at each try.
    if isinstance(error, Reject) or is_used_up or fatal_count > len(rules.delays_s):
        return Verdict(count, None, text)
    delay_s = rules.delays_s[min(count, len(rules.delays_s)) - 1]
    return Verdict(count, delay_s if chosen_s is None else chosen_s, text)


def _fatal_count(history: History) -> int:
    found = _FATAL_ERROR.fullmatch(history.error or "")
    return 0 if found is None else min(int(found[1] or 1), history.failures_count)


def _text_of(error: BaseException, secrets: Sequence[str]) -> str:
    try:
        text = f"{type(error).__name__}: {str(error)[:REASON_LENGTH_MAX]}".removesuffix(": ")
    except Exception:  # noqa: BLE001 - its `__str__` is the application's
        text = type(error).__name__
    return stored_reason(text, secrets).replace("\0", "\\x00")  # PostgreSQL refuses that character


def report(name: str, record: Record, failure: Failure, run: int, verdict: Verdict | None, *, is_repeat: bool) -> None:
    """Log a failure, with the verdict if that was stored. Unless it is planned or a repeat, it is an error event."""
    if verdict is None:
        fate = "but its position has changed meanwhile"
    elif verdict.delay_s is None:
        fate = "and waits for a person"
    else:
        fate = f"and runs again in {verdict.delay_s:g} s"
    line = f"inbox {name}: {place_of([record])} has failed, {fate}"
    if is_repeat or failure.cause == "lock" or isinstance(deciding_error(failure.error), Reject | Retry):
        log.warning("%s: %s", line, first_line(deciding_error(failure.error)))
    else:
        _report_error(name, record, failure, run, line)


def report_after_commit(name: str, records: Sequence[Record], failure: Failure) -> None:
    """Log the error of a function that has run after the commit of these records."""
    verb = "is" if len(records) == 1 else "are"
    line = (
        f"inbox {name}: {place_of(records)} {verb} applied, but a function has failed after the commit. "
        "It is not retried, and the later functions of that transaction may not have run."
    )
    _report_error(name, records[0], failure, 1, line)


def _report_error(name: str, record: Record, failure: Failure, run: int, line: str) -> None:
    def report_in_context() -> None:
        scope = None if failure.context is not None else scope_of(record, name, run)
        if scope is not None:
            scope.report(failure.error)
        log.error("%s", line, exc_info=failure.error)
        if scope is not None:
            scope.end("accept" if failure.is_after_commit else "release", is_too_late=False)

    (copy_context() if failure.context is None else failure.context).run(report_in_context)
