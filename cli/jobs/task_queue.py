"""Declares the queue of `kraft work --tasks`, with the command's own login."""

from cli.jobs.worker_sessions import ClusterAccess, WorkerSession
from kraft_log.core.runtimes.blocking_runtime import run
from kraft_log.core.tasks.task_declaration import Declaration, declare_for_worker


def declare_task_queue(access: ClusterAccess, wanted: Declaration) -> None:
    """Declare the queue and its periodic tasks. Raises KraftError."""
    session = WorkerSession(access)
    try:
        run(declare_for_worker(session, wanted))
    finally:
        run(session.runtime.close())
