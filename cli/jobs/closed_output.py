"""Stops `kraft work` when a job fails while nobody reads its output, as after `kraft work ... | head`.

Every job that prints would fail then, until the whole queue had become dead letters. A closed output alone is no reason
to stop, because the jobs may never print.
"""

import os
import select
import stat
from collections.abc import Callable
from typing import Final

from cli.jobs.error_output import STDERR
from cli.terminal.failure import Failure
from kraft_log.core.queues.handlers import GIVE_BACK, Handler, JobOutcome, job_name
from kraft_log.records import Job

STDOUT: Final = 1


class OutputCheck:
    """Wraps a handler, and gives back each job that a closed output may have failed."""

    def __init__(self, handler: Handler, on_failure: Callable[[Failure], object]) -> None:
        """`on_failure` must stop the worker. It is called before the job is given back."""
        self._handler = handler
        self._on_failure = on_failure
        self.flush = handler.flush

    def start(self, job: Job, on_end: Callable[[JobOutcome], None]) -> Callable[[], object]:
        """Begin the job, as the wrapped handler does."""
        return self._handler.start(job, lambda verdict: on_end(self._checked(job, verdict)))

    def _checked(self, job: Job, verdict: JobOutcome) -> JobOutcome:
        if verdict.name in ("accept", "give_back", "snooze"):
            return verdict
        # Only a function writes to the worker's standard error itself, and the worker's log does so without an error.
        if _is_closed(STDOUT) or ((verdict.reason or "").startswith("BrokenPipeError") and _is_closed(STDERR)):
            problem = f"{job_name(job)} has failed while the worker's output is closed, so it was given back"
            self._on_failure(Failure(problem, advice="Send the output to a file, or to a program that keeps reading."))
            return GIVE_BACK
        return verdict


def _is_closed(descriptor: int) -> bool:
    """Whether the reader of a pipe, socket or terminal has left. `check_reader` explains the choice of events."""
    waiting = select.poll()
    waiting.register(descriptor, select.POLLHUP if stat.S_ISFIFO(os.fstat(descriptor).st_mode) else 0)
    return any(events & (select.POLLERR | select.POLLHUP) for _, events in waiting.poll(0))
