"""Declares the queue of `kraft work --tasks`, with the command's own login."""

from cli.jobs.worker_sessions import ClusterAccess, WorkerSession
from kraft_log.core.blocking_runtime import run
from kraft_log.core.handlers import log
from kraft_log.core.queues.task_declaration import Declaration, cancel_removed_tasks, declare_tasks
from kraft_log.errors import KraftError


def declare_task_queue(access: ClusterAccess, wanted: Declaration) -> None:
    """Declare the queue and its periodic tasks. Raises KraftError."""
    session = WorkerSession(access)
    try:
        run(declare_tasks(session, wanted))
        try:
            run(cancel_removed_tasks(session, wanted))
        except KraftError as error:  # the queue's other tasks must run nevertheless
            log.warning("queue %s may still schedule periodic tasks that this code lacks: %s", wanted.name, error)
    finally:
        run(session.runtime.close())
