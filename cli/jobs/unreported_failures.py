"""Passes the failures that a process could not report itself, such as its crash, to the process that replaces it.

Only the application's processes have its settings for Sentry and OpenTelemetry, and the command has none.
"""

import threading
from collections.abc import Callable

import msgspec

from kraft_log.core.hosting.messages import ReportFailure
from kraft_log.core.queues.task_labels import task_and_id
from kraft_log.records import Job


class UnreportedFailures:
    """The failures of one process after another. Any thread may call it.

    Few can wait, because no job runs while no process is ready.
    """

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._waiting: list[ReportFailure] = []
        self._report: Callable[[ReportFailure], bool] = lambda _: False

    @property
    def are_waiting(self) -> bool:
        return bool(self._waiting)

    def add(self, job: Job, problem: str) -> None:
        """Have the newest process report the job's failure, or else the next one."""
        task, call_id = task_and_id(job)
        label = msgspec.json.encode({"task": task, "id": call_id})  # the job's data may be what has used up the memory
        failure = ReportFailure(msgspec.structs.replace(job, key=None, value=label), problem)
        with self._lock:
            if not self._report(failure):
                self._waiting.append(failure)

    def pass_to(self, report: Callable[[ReportFailure], bool]) -> None:
        """Give the waiting and all later failures to a new process. `report` returns False if it can't take one."""
        with self._lock:
            self._report = report
            self._waiting = [failure for failure in self._waiting if not report(failure)]
