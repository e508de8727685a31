"""Logs one structured record for each delivery, and lets `kraft work` keep a log of JSON lines free of plain text."""

import contextlib
import datetime as dt
import json
import logging
import sys
from typing import Final

from kraft_log.core.logs import escaped, jobs_log
from kraft_log.core.queues.handlers import job_name
from kraft_log.core.queues.task_labels import FIELD_LENGTH_MAX, task_and_id
from kraft_log.records import Job

_LINE: Final = "%s: %s after %.3f s"


def _delivery_name(job: Job, task: str | None) -> str:
    return job_name(job) if task is None else f"{task if task.isprintable() else escaped(task)} ({job_name(job)})"


def delivery_line(job: Job, outcome: str, duration_s: float) -> str:
    """Return the message that `log_delivery` would log."""
    return _LINE % (_delivery_name(job, task_and_id(job)[0]), outcome, duration_s)


def log_delivery(job: Job, outcome: str, duration_s: float) -> None:
    """Log how a delivery has ended, with the facts in the record's attribute `job`. They never include arguments."""
    if not jobs_log.isEnabledFor(logging.INFO):
        return
    task, job_id = task_and_id(job)
    facts = {
        "task": task,
        "id": job_id,
        "topic": job.topic,
        "partition": job.partition,
        "offset": job.offset,
        "key": None if job.key is None else job.key[:FIELD_LENGTH_MAX].decode(errors="backslashreplace"),
        "delivery_count": job.delivery_count,
        "is_overdue": job.is_overdue,
        "outcome": outcome,
        "duration_s": round(duration_s, 6),
    }
    with contextlib.suppress(Exception):  # the job needs its verdict, whatever the application's handlers do
        jobs_log.info(_LINE, _delivery_name(job, task), outcome, duration_s, extra={"job": facts})


class JsonFormatter(logging.Formatter):
    """Formats a record as one line of JSON."""

    def format(self, record: logging.LogRecord) -> str:
        fields = {
            "time": dt.datetime.fromtimestamp(record.created, dt.UTC).isoformat(timespec="milliseconds"),
            "level": record.levelname,
            "logger": record.name,
            "message": record.getMessage(),
            "job": getattr(record, "job", None),
            "traceback": self.formatException(record.exc_info) if record.exc_info else record.exc_text,
        }
        return json.dumps({name: value for name, value in fields.items() if value})


def application_prints_json() -> bool:
    """Return whether the application's logging prints the worker's records as JSON. This formats one, unprinted."""
    logger: logging.Logger | None = jobs_log
    while logger is not None:
        for handler in logger.handlers:
            with contextlib.suppress(Exception):  # the filters and the formatter are the application's
                if getattr(handler, "stream", None) in (sys.stdout, sys.stderr):
                    sample = jobs_log.makeRecord(jobs_log.name, logging.INFO, "", 0, "a", (), None, extra={"job": {}})
                    handler.filter(sample)  # a filter may add fields that the formatter needs
                    if isinstance(json.loads(handler.format(sample)), dict):
                        return True
        logger = logger.parent if logger.propagate else None
    return False
