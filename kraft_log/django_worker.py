"""The handler that runs Django's tasks. Importing this module sets Django up, and imports the modules with tasks.

    DJANGO_SETTINGS_MODULE=shop.settings kraft work default -g workers --call kraft_log.django_worker:run

A record can run nothing but a function that `@task` has declared. It can't even cause an import, because importing a
module runs that module's code.
"""

import os
import socket
import sys
from dataclasses import replace
from importlib import import_module  # noqa: TID251 - for the user's modules
from traceback import format_exception

import django
from django.apps import apps
from django.db import close_old_connections, reset_queries
from django.tasks import Task, TaskContext, TaskResult, TaskResultStatus, task_backends
from django.tasks.base import TaskError
from django.tasks.signals import task_finished, task_started
from django.utils import timezone
from django.utils.module_loading import autodiscover_modules

from kraft_log.django_tasks import KraftBackend, TaskCall
from kraft_log.errors import Reject
from kraft_log.records import Job


def run(job: Job) -> None:
    """Run the task that a job names. The task's exception fails the delivery, so the queue tries the job again."""
    try:
        call = job.json(TaskCall)
    except ValueError as error:
        raise Reject(f"the record is not a call of a Django task: {error}") from None
    backend = task_backends[call.backend]
    queue_name = job.topic.removeprefix(getattr(backend, "topic_prefix", ""))
    task = _declared_task(call.task).using(backend=call.backend, queue_name=queue_name, run_after=call.run_after)
    now = timezone.now()
    running = replace(
        call.result_for(task),
        id=call.id or f"{job.topic}-{job.partition}-{job.offset}",
        status=TaskResultStatus.RUNNING,
        started_at=now,
        last_attempted_at=now,
        # Django counts the attempts by this list. A queue does not remember the workers of earlier deliveries.
        worker_ids=["unknown"] * (job.delivery_count - 1) + [f"{socket.gethostname()}:{os.getpid()}"],
    )
    # Django does this around each request. Without it, every job would fail after a restart of the database.
    reset_queries()
    close_old_connections()
    try:
        _attempt(type(backend), running)
    finally:
        close_old_connections()


def _declared_task(path: str) -> Task:
    module_name, _, name = path.rpartition(".")
    # `getattr` could run a module's `__getattr__`, and `isinstance` would evaluate a lazy object.
    found = getattr(sys.modules.get(module_name), "__dict__", {}).get(name)
    if not issubclass(type(found), Task):
        # The job is tried again, because during a deployment a newer worker may know the task.
        raise LookupError(  # noqa: TRY004 - usually the name is missing
            f"this worker has no task {path!r}: declare it with @task in the module `tasks` of an application, or "
            'name its module in the option "imports" of the backend'
        )
    return found


def _attempt(sender: type, running: TaskResult) -> None:
    """Call the task between its two signals. A receiver that raises is logged, and does not make the task run again."""
    task_started.send_robust(sender, task_result=running)
    context = [TaskContext(task_result=running)] if running.task.takes_context else []
    try:
        value = running.task.call(*context, *running.args, **running.kwargs)
    except BaseException as error:
        path, trace = f"{type(error).__module__}.{type(error).__qualname__}", "".join(format_exception(error))
        errors = [TaskError(exception_class_path=path, traceback=trace)]
        failed = replace(running, status=TaskResultStatus.FAILED, finished_at=timezone.now(), errors=errors)
        task_finished.send_robust(sender, task_result=failed)
        raise
    finished = replace(running, status=TaskResultStatus.SUCCESSFUL, finished_at=timezone.now())
    object.__setattr__(finished, "_return_value", value)  # Django has no other way to set it
    task_finished.send_robust(sender, task_result=finished)


def _import_tasks() -> None:
    if not apps.ready:
        django.setup()
    autodiscover_modules("tasks")
    for backend in task_backends.all():
        for module_name in backend.imports if isinstance(backend, KraftBackend) else ():
            import_module(module_name)


_import_tasks()
