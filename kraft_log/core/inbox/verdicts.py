"""Decides when a record that has failed runs again, and tells the log and the application's tools of its failure."""

from __future__ import annotations

from contextvars import copy_context
from typing import TYPE_CHECKING, Final

from kraft_log.core.inbox.held_rows import place_of
from kraft_log.core.inbox.problems import first_line
from kraft_log.core.inbox.series import scope_of
from kraft_log.core.inbox.store import Verdict
from kraft_log.core.queues.failure_texts import stored_reason
from kraft_log.core.queues.handlers import REASON_LENGTH_MAX, deciding_error, log
from kraft_log.errors import Reject, Retry

if TYPE_CHECKING:
    from collections.abc import Sequence

    from kraft_log.core.inbox.series import Failure
    from kraft_log.records import Record

DOUBTFUL_FAILURES_MAX: Final = 5
"""A record is parked if it fails this often in a row, although the database may be at fault."""
DOUBTFUL_DELAYS_S: Final = (10.0, 20.0, 40.0, 80.0, 160.0, 300.0)
"""When such a record runs again. The last delay repeats."""


def verdict_of(
    failure: Failure, earlier_count: int, doubtful_count: int, delays_s: Sequence[float], secrets: Sequence[str]
) -> Verdict:
    """`earlier_count` is the number of the record's failures that have used up a retry."""
    error = deciding_error(failure.error)
    text = _text_of(error, secrets)
    if failure.cause != "record":
        parkings_count = min(doubtful_count - DOUBTFUL_FAILURES_MAX, len(DOUBTFUL_DELAYS_S) - 1)
        return Verdict(earlier_count, DOUBTFUL_DELAYS_S[parkings_count], text)
    chosen_s: float | None = getattr(error, "delay_s", None) if isinstance(error, Retry) else None
    if isinstance(error, Retry) and not error.uses_delivery:
        return Verdict(earlier_count, chosen_s, text)
    if isinstance(error, Reject) or earlier_count >= len(delays_s):
        return Verdict(earlier_count + 1, None, text)
    return Verdict(earlier_count + 1, delays_s[earlier_count] if chosen_s is None else chosen_s, text)


def _text_of(error: BaseException, secrets: Sequence[str]) -> str:
    try:
        text = f"{type(error).__name__}: {str(error)[:REASON_LENGTH_MAX]}".removesuffix(": ")
    except Exception:  # noqa: BLE001 - its `__str__` is the application's
        text = type(error).__name__
    return stored_reason(text, secrets).replace("\0", "\\x00")  # PostgreSQL refuses that character


def report(name: str, record: Record, failure: Failure, run: int, verdict: Verdict | None) -> None:
    """Log a failure, with the verdict if that was stored. Unless the handler has planned it, it is an error event."""
    if verdict is None:
        fate = "but its position has changed meanwhile"
    elif verdict.delay_s is None:
        fate = "and waits for a person"
    else:
        fate = f"and runs again in {verdict.delay_s:g} s"
    line = f"inbox {name}: {place_of([record])} has failed, {fate}"
    if failure.cause == "lock" or isinstance(deciding_error(failure.error), Reject | Retry):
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
