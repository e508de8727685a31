"""The handler that runs Django's tasks. Importing this module sets Django up, and imports the modules with tasks.

    DJANGO_SETTINGS_MODULE=shop.settings kraft work default -g workers --call kraft_log.django_worker:run

A record can run nothing but a function that `@task` has declared. It can't even cause an import, because importing a
module runs that module's code.
"""

import inspect
import logging
import os
import socket
import sys
import warnings
from dataclasses import replace
from importlib import import_module  # noqa: TID251 - for the user's modules
from traceback import format_exception

import django
from asgiref.sync import async_to_sync
from django.apps import apps
from django.tasks import Task, TaskContext, TaskResult, TaskResultStatus, task_backends
from django.tasks.base import TaskError
from django.tasks.signals import task_finished, task_started
from django.utils import timezone
from django.utils.module_loading import autodiscover_modules

from kraft_log._django_jobs import call_as_request
from kraft_log._django_modules import application_modules, declares_tasks
from kraft_log._hidden_locals import hide_locals
from kraft_log.core.logs import enable_log, escape_traceback, escaped, log
from kraft_log.core.protocol.full_disks import spares_delivery
from kraft_log.core.queues.handlers import deciding_error, job_name, signature_of
from kraft_log.core.tasks.task_calls import bind_arguments, call_task, resolve_call
from kraft_log.core.tasks.task_loop import until_cancelled
from kraft_log.django_tasks import KraftBackend, TaskCall, configured_imports, declared_task
from kraft_log.errors import Reject, Retry
from kraft_log.records import Job

_django_log = logging.getLogger("django.tasks")
_django_log.addFilter(escape_traceback)  # with the setting DEBUG, Django prints this log


def run(job: Job) -> None:
    """Run the task that a job names. The task's exception fails the delivery, so the queue tries the job again."""
    call_as_request(_run, job)


def _run(job: Job) -> None:
    try:
        running = _running_result(job, *resolve_call(job, TaskCall, _find_task))
    except Retry:
        raise  # the job waits for a newer worker, which costs it no delivery
    except Exception as error:
        hide_locals(error)
        # Django logs the failures of a task at its signal, which needs the task. Its errors are mailed to the admins.
        if job.is_last_delivery or isinstance(error, Reject):
            _django_log.exception("Task given up: %s (%s)", escaped(str(error)), job_name(job))
        raise
    call_task(job, lambda: _attempt(running, job))


def _find_task(call: TaskCall) -> tuple[TaskCall, Task]:
    """Return the call with its task. Raises LookupError for an unknown task, and TypeError for unfitting arguments."""
    if (task := declared_task(call.task)) is None:
        raise LookupError(
            f"this worker has no task {call.task!r}: declare it with @task in an installed application, or name its "
            'module in the option "imports" of the backend'
        )
    # A decorator may add or take arguments, so only the outermost function shows for certain what does not fit.
    signature = signature_of(task.func, follow_wrapped=False)
    bind_arguments(call.task, signature, [None, *call.args] if task.takes_context else call.args, call.kwargs)
    return call, task


def _running_result(job: Job, call: TaskCall, task: Task) -> TaskResult:
    """Return Django's description of the attempt that begins. Raises an exception if the backend is unknown."""
    queue_name = job.topic.removeprefix(getattr(task_backends[call.backend], "topic_prefix", ""))
    task = task.using(backend=call.backend, queue_name=queue_name, run_after=call.run_after)
    now = timezone.now()
    return replace(
        call.result_for(task),
        id=escaped(call.id or f"{job.topic}-{job.partition}-{job.offset}"),  # Django logs it
        status=TaskResultStatus.RUNNING,
        started_at=now,
        last_attempted_at=now,
        # Django counts the attempts by this list. A queue does not remember the workers of earlier deliveries.
        worker_ids=["unknown"] * (job.delivery_count - 1) + [f"{socket.gethostname()}:{os.getpid()}"],
    )


def _attempt(running: TaskResult, job: Job) -> None:
    """Call the task between its two signals. A receiver that raises is logged, and does not make the task run again."""
    sender = type(running.task.get_backend())
    task_started.send_robust(sender, task_result=running)
    context = [TaskContext(task_result=running)] if running.task.takes_context else []
    try:
        if inspect.iscoroutinefunction(running.task.func):
            value = async_to_sync(until_cancelled)(job, running.task.acall(*context, *running.args, **running.kwargs))
        else:
            value = running.task.call(*context, *running.args, **running.kwargs)
    except BaseException as error:
        hide_locals(error)  # Django logs it at the signal
        path = f"{type(error).__module__}.{type(error).__qualname__}"
        trace = "".join(format_exception(error))
        errors = [TaskError(exception_class_path=path, traceback=trace)]
        # Django logs FAILED as an error. READY is its status for a task that is to run again.
        cause = deciding_error(error)
        is_retried = isinstance(cause, Retry) and not (job.is_last_delivery and cause.uses_delivery)
        runs_again = (is_retried or spares_delivery(cause)) and not job.is_cancelled
        status = TaskResultStatus.READY if runs_again else TaskResultStatus.FAILED
        failed = replace(running, status=status, finished_at=timezone.now(), errors=errors)
        task_finished.send_robust(sender, task_result=failed)
        raise
    finished = replace(running, status=TaskResultStatus.SUCCESSFUL, finished_at=timezone.now())
    object.__setattr__(finished, "_return_value", value)  # Django has no other way to set it
    task_finished.send_robust(sender, task_result=finished)


def _deletes_finished(topic: str) -> bool:
    """Whether the topic belongs to a backend, and all its backends have `delete_finished`. `kraft work` asks this."""
    backends = [backend for backend in task_backends.all() if isinstance(backend, KraftBackend)]
    choices = [backend.delete_finished for backend in backends if _writes_to(backend, topic)]
    return bool(choices) and all(choices)


def _writes_to(backend: KraftBackend, topic: str) -> bool:
    if not backend.queues:  # Django then allows any name
        return topic.startswith(backend.topic_prefix)
    return any(topic == backend.topic_prefix + name for name in backend.queues)


def _import_tasks() -> None:
    if not apps.ready:
        django.setup()
    autodiscover_modules("tasks")
    for module_name in configured_imports():
        import_module(module_name)
    with warnings.catch_warnings(action="ignore"):  # the parser warns of modules that nobody imports
        found = [name for name in application_modules() if name not in sys.modules and declares_tasks(name)]
    for module_name in found:
        try:
            import_module(module_name)
        except (Exception, SystemExit):  # noqa: BLE001 - it may be a script, or a part of a library that is not used
            enable_log()
            log.exception("the import of %s has failed, so its tasks can't run", module_name)
    # Without this module, the logger would be created only after the setting LOGGING has disabled the existing loggers.
    _django_log.disabled = False


_import_tasks()
