"""A backend for `django.tasks`, which needs Django 6. `django_worker.py` runs the tasks that it enqueues.

    TASKS = {"default": {"BACKEND": "kraft_log.django_tasks.KraftBackend"}}

A queue is a topic, a task is a JSON record, and `run_after` makes a schedule. The client never imports this module.
"""

import dataclasses
import datetime as dt
import functools
import inspect
import json
import sys
import uuid
import warnings
from typing import Any

import msgspec
from asgiref.sync import sync_to_async
from django.apps import apps
from django.core import checks
from django.core.exceptions import ImproperlyConfigured
from django.db import connections
from django.tasks import DEFAULT_TASK_BACKEND_ALIAS, Task, TaskResult, TaskResultStatus, task_backends
from django.tasks.backends.base import BaseTaskBackend
from django.tasks.exceptions import InvalidTask
from django.tasks.signals import task_enqueued
from django.utils import timezone

from kraft_log._django_modules import declares_tasks
from kraft_log._hidden_locals import methods_hide_locals
from kraft_log.client import Client
from kraft_log.core.access.secret import with_hidden_login
from kraft_log.core.databases.access import database_of
from kraft_log.core.outbox.rows import JobQueue, NewRow, row_id_of
from kraft_log.core.outbox.store import Store
from kraft_log.core.queues.adoption import FirstJobs
from kraft_log.core.queues.finished_jobs import resolve_delete_finished, settings_for
from kraft_log.core.runtimes.blocking_runtime import run
from kraft_log.core.tasks.task_calls import TaskRecord
from kraft_log.core.tasks.task_declaration import Declaration
from kraft_log.core.tasks.task_sends import ref_of, retry_for_space, send_call
from kraft_log.outbox import Outbox
from kraft_log.records import CancelOutcome, JobStatus, Message

_CLIENT_OPTIONS = tuple(inspect.signature(Client).parameters)
_clients: dict[str, tuple[dict[str, Any], Client]] = {}
"""The options and the client of each alias. Django makes a backend for each thread and each async request, and all of
these share one client, so that they share its connections and batches."""
_checked_modules: set[str] = set()
_first_jobs = FirstJobs()


class TaskCall(TaskRecord, kw_only=True):
    """The record of a Django task, in which `task` is the dotted path, such as `shop.tasks.send_receipt`."""

    backend: str = DEFAULT_TASK_BACKEND_ALIAS
    enqueued_at: dt.datetime | None = None
    run_after: dt.datetime | None = None

    def result_for(self, task: Task) -> TaskResult:
        """Return Django's description of this call before its first attempt. Raises TypeError for other than JSON."""
        return TaskResult(
            task=task,
            id=self.id,
            status=TaskResultStatus.READY,
            enqueued_at=self.enqueued_at,
            started_at=None,
            finished_at=None,
            last_attempted_at=None,
            args=self.args,
            kwargs=self.kwargs,
            backend=self.backend,
            errors=[],
            worker_ids=[],
        )


@dataclasses.dataclass(frozen=True, slots=True, kw_only=True)
class EnqueuedResult(TaskResult):
    """The `TaskResult` that `enqueue` returns."""

    ref: str
    """The job's reference, a text for `KraftBackend.state` and `KraftBackend.cancel`."""


@methods_hide_locals
class KraftBackend(BaseTaskBackend):
    """Writes each task to the topic of its queue.

    `OPTIONS` has the arguments of `Client`, and five more: `topic_prefix` goes before the name of each queue, and
    `group` is the workers' queue, to which the first task adds its topic.
    `imports` lists the modules with tasks that a worker must import besides those of the installed applications.
    With `delete_finished`, or else `KRAFT_DELETE_FINISHED`, a worker makes its topics delete the finished tasks.
    `outbox` is the alias of a database, in whose current transaction `enqueue` then only inserts the task.
    """

    supports_defer = True
    supports_async_task = True
    supports_get_result = False
    supports_priority = False

    def __init__(self, alias: str, params: dict[str, Any]) -> None:
        """Django calls this with an entry of the setting `TASKS`. It makes no connection."""
        super().__init__(alias, params)
        self._client_options = with_hidden_login(self.options)
        self.topic_prefix: str = self._client_options.pop("topic_prefix", "")
        self.group: str | None = self._client_options.pop("group", None)
        self.imports: list[str] = self._client_options.pop("imports", [])
        self._outbox_alias: str | None = self._client_options.pop("outbox", None)
        if self._outbox_alias is not None and self._outbox_alias not in connections:
            raise ImproperlyConfigured(
                f"outbox in TASKS[{alias!r}] must be the alias of a database, such as 'default'."
            )
        delete_finished = self._client_options.pop("delete_finished", None)
        if not isinstance(delete_finished, bool | None):
            raise TypeError(f"delete_finished in TASKS[{alias!r}] must be True or False, not {delete_finished!r}")
        self.delete_finished: bool = resolve_delete_finished(option=delete_finished)
        # Django calls `check` only if `django.tasks` is imported before the checks begin. A view imports it too late.
        for error in self.check():
            warnings.warn(f"{error.msg} {error.hint}", RuntimeWarning, stacklevel=1)

    def check(self, **_: Any) -> list[checks.Error]:
        """Return an error for each unknown option. `manage.py check` calls this."""
        hint = f"The options are topic_prefix, group, imports, delete_finished, outbox, {', '.join(_CLIENT_OPTIONS)}."
        return [
            checks.Error(f"TASKS[{self.alias!r}] has the unknown option {name!r}.", hint=hint, id="kraft.E001")
            for name in self._client_options
            if name not in _CLIENT_OPTIONS
        ]

    @property
    def client(self) -> Client:
        """The client through which this process enqueues the backend's tasks."""
        known = _clients.get(self.alias)
        if known is None or known[0] != self._client_options:  # a test may override the setting
            known = _clients[self.alias] = (self._client_options, Client(**self._client_options))
        return known[1]

    @property
    def outbox(self) -> Outbox:
        """The outbox in the database of the option `outbox`, with this backend's client."""
        if self._outbox_alias is None:
            raise ImproperlyConfigured(f'TASKS[{self.alias!r}] has no option "outbox".')
        outbox = Outbox(connections[self._outbox_alias], client=self.client)
        outbox._store = self._outbox_store  # noqa: SLF001 - so that it does not look for its tables again
        return outbox

    @functools.cached_property
    def _outbox_store(self) -> Store:
        return Store.of(database_of(connections[self._outbox_alias]))

    def enqueue(self, task: Task, args: Any, kwargs: dict[str, Any]) -> EnqueuedResult:
        """Store a call of the task, and return when all in-sync replicas have it, or when the outbox has its row.

        Raises KraftError, or InvalidTask for a task that no worker could find.
        """
        self.validate_task(task)
        _check_path(task)
        call = TaskCall(
            task=task.module_path,
            args=args,
            kwargs=kwargs,
            id=uuid.uuid4().hex,
            backend=self.alias,
            enqueued_at=timezone.now(),
            run_after=task.run_after,
        )
        result = call.result_for(task)
        # msgspec would turn NaN into null without a word, and would refuse Django's subclasses of str.
        fields = msgspec.structs.asdict(call) | {"args": result.args, "kwargs": result.kwargs}
        value = json.dumps(fields, allow_nan=False, ensure_ascii=False, default=dt.datetime.isoformat)
        topic = self.topic_prefix + task.queue_name
        due = task.run_after
        if due is not None and timezone.is_naive(due):
            due = due.astimezone()
        if self._outbox_alias is None:
            ref = self._store(topic, value, result.id, due)
        else:
            queue = JobQueue(Declaration(self.group or "", [topic], None, {}, delete_finished=self.delete_finished))
            row = NewRow(result.id, topic, Message(value), at=due, queue=queue)
            ref = row.insert(connections[self._outbox_alias], self._outbox_store.place)
        given = {field.name: getattr(result, field.name) for field in dataclasses.fields(result) if field.init}
        enqueued = EnqueuedResult(**given, ref=ref)
        task_enqueued.send(type(self), task_result=enqueued)
        return enqueued

    def state(self, ref: str) -> JobStatus:
        """Return the state of the job with this reference, as `Client.job_state` does. It needs the option `group`."""
        group = self._required_group()
        return self.client.job_state(group, ref) if row_id_of(ref) is None else self.outbox.state(ref)

    def cancel(self, ref: str) -> CancelOutcome:
        """Cancel the job with this reference, as `Client.cancel_job` does. It needs the option `group`."""
        group = self._required_group()
        return self.client.cancel_job(group, ref) if row_id_of(ref) is None else self.outbox.cancel(ref)

    async def astate(self, ref: str) -> JobStatus:
        """Do the same as `state`, but wait in a thread."""
        if row_id_of(ref) is not None:
            return await self.outbox.astate(ref)  # it closes the thread's connection
        status: JobStatus = await sync_to_async(self.state, thread_sensitive=False)(ref)
        return status

    async def acancel(self, ref: str) -> CancelOutcome:
        """Do the same as `cancel`, but wait in a thread."""
        if row_id_of(ref) is not None:
            return await self.outbox.acancel(ref)
        outcome: CancelOutcome = await sync_to_async(self.cancel, thread_sensitive=False)(ref)
        return outcome

    def _required_group(self) -> str:
        if not self.group:
            raise ImproperlyConfigured(
                f'TASKS[{self.alias!r}] needs the option "group", which names the workers\' queue.'
            )
        return self.group

    def _store(self, topic: str, value: str, call_id: str, due: dt.datetime | None) -> str:
        """Send a task's record to the cluster, and return its reference."""
        client = self.client
        if due is None:
            ref = retry_for_space(client, lambda: send_call(client, topic, Message(value)))
        else:
            ref = ref_of(retry_for_space(client, lambda: client.schedule(topic, value, id=call_id, at=due)))
        self._enlist(topic)
        return ref

    def _enlist(self, topic: str) -> None:
        """Add the topic to the workers' queue, or else have it keep its tasks until a worker does that."""
        if _first_jobs.is_due(self.group, topic):
            wanted = settings_for(self.group) if self.group and self.delete_finished else {}
            run(_first_jobs.enlist(self.client._parts.session, self.group, topic, wanted))  # noqa: SLF001 - as in `Queue`


def declared_task(path: str) -> Task | None:
    """Return the task with this dotted path, if its module is imported. No code of that module runs."""
    module_name, _, name = path.rpartition(".")
    # `getattr` could run a module's `__getattr__` or load a lazy module, and `isinstance` would evaluate a lazy object.
    found = inspect.getattr_static(sys.modules.get(module_name), name, None)
    return found if issubclass(type(found), Task) else None


def configured_imports() -> list[str]:
    """Return the modules that the option `imports` names, in all of Kraft's backends."""
    return [name for backend in task_backends.all() if isinstance(backend, KraftBackend) for name in backend.imports]


def _check_path(task: Task) -> None:
    """Raise InvalidTask if a worker can't find the task by its path. Warn once if workers do not import its module."""
    path = task.module_path
    module_name = task.func.__module__
    if module_name in ("__main__", "__mp_main__"):
        raise InvalidTask(f"A worker can't import the task {path}: move it to a module of an installed application.")
    if (found := declared_task(path)) is None or found.func is not task.func:
        raise InvalidTask(
            f"A worker could not find this task, because {path} is something else: declare it with @task as the "
            "outermost decorator of a function, and do not use that function's name again in the module."
        )
    if module_name in _checked_modules or not apps.apps_ready:
        return
    _checked_modules.add(module_name)
    usual = [f"{application.name}.tasks" for application in apps.get_app_configs()]
    if module_name not in usual + configured_imports() and not declares_tasks(module_name):
        warnings.warn(
            f"Workers do not import {module_name}, so they may not know the task {path}: name that module in the "
            'option "imports" of the backend.',
            RuntimeWarning,
            stacklevel=5,  # the caller of `Task.enqueue`
        )
