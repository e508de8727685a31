"""Declares the queue of `kraft work --tasks`, with the command's own login."""

import threading
from typing import Final

from cli.jobs.worker_sessions import ClusterAccess, WorkerSession
from kraft_log.core.blocking_runtime import run
from kraft_log.core.handlers import log
from kraft_log.core.queues.task_declaration import Declaration, cancel_removed_tasks, declare_tasks
from kraft_log.errors import KraftError

SEARCH_WAIT_S: Final = 5.0
"""How long jobs wait for the search for removed periodic tasks, which takes longer the more jobs are delayed."""


def declare_task_queue(access: ClusterAccess, wanted: Declaration, is_declared: threading.Event) -> None:
    """Declare the queue, and set `is_declared` as soon as jobs may run. Raises KraftError."""
    session, timer = WorkerSession(access), threading.Timer(SEARCH_WAIT_S, is_declared.set)
    timer.daemon = True
    try:
        run(declare_tasks(session, wanted))
        timer.start()
        try:
            run(cancel_removed_tasks(session, wanted))
        except KraftError as error:  # the queue's other tasks must run nevertheless
            log.warning("queue %s may still schedule periodic tasks that this code lacks: %s", wanted.name, error)
        is_declared.set()
    finally:
        timer.cancel()
        run(session.runtime.close())
