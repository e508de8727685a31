"""Declares the queue of `kraft work --tasks`, or sets up Django's topics, with the command's own login."""

from collections.abc import Sequence

from cli.jobs.worker_sessions import ClusterAccess, WorkerSession
from kraft_log.core.queues.finished_jobs import set_up_topic
from kraft_log.core.runtimes.blocking_runtime import run
from kraft_log.core.tasks.task_declaration import Declaration, declare_for_worker


def declare_task_queue(access: ClusterAccess, wanted: Declaration) -> None:
    """Declare the queue and its periodic tasks. Raises KraftError."""
    session = WorkerSession(access)
    try:
        run(declare_for_worker(session, wanted))
    finally:
        run(session.runtime.close())


def set_up_topics(access: ClusterAccess, topics: Sequence[str], group: str) -> None:
    """Make these topics delete the jobs that the group has finished. Raises KraftError, but only warns of a refusal."""
    session = WorkerSession(access)
    try:
        for topic in topics:
            run(set_up_topic(session, topic, group))
    finally:
        run(session.runtime.close())
