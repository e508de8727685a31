"""Declares the queue of `kraft work --tasks`, or sets up Django's topics, with the command's own login."""

import threading
from collections.abc import Sequence

from cli.jobs.worker_sessions import ClusterAccess, WorkerSession
from kraft_log.core.queues.finished_jobs import set_up_topic
from kraft_log.core.runtimes.blocking_runtime import run
from kraft_log.core.tasks.task_declaration import Declaration, declare_for_worker, keep_declaring


def declare_task_queue(access: ClusterAccess, wanted: Declaration, stop: threading.Event) -> None:
    """Declare the queue and its periodic tasks, and renew those until `stop`. Raises KraftError."""
    session = WorkerSession(access)
    try:
        is_declared = run(declare_for_worker(session, wanted))
    finally:
        run(session.runtime.close())
    keep_declaring(lambda: WorkerSession(access), wanted, stop, is_declared=is_declared)


def set_up_topics(access: ClusterAccess, topics: Sequence[str], group: str) -> None:
    """Make these topics delete the jobs that the group has finished. Raises KraftError, but only warns of a refusal."""
    session = WorkerSession(access)
    try:
        for topic in topics:
            run(set_up_topic(session, topic, group))
    finally:
        run(session.runtime.close())
