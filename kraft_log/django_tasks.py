"""A backend for `django.tasks`, which needs Django 6. `django_worker.py` runs the tasks that it enqueues.

    TASKS = {"default": {"BACKEND": "kraft_log.django_tasks.KraftBackend"}}

A queue is a topic, a task is a JSON record, and `run_after` makes a schedule. The client never imports this module.
"""

import datetime as dt
import json
import uuid
from typing import Any

import msgspec
from django.tasks import DEFAULT_TASK_BACKEND_ALIAS, Task, TaskResult, TaskResultStatus
from django.tasks.backends.base import BaseTaskBackend
from django.tasks.signals import task_enqueued
from django.utils import timezone

from kraft_log.client import Client

_clients: dict[str, tuple[dict[str, Any], Client]] = {}
"""The options and the client of each alias. Django makes a backend for each thread and each async request, and all of
these share one client, so that they share its connections and batches."""


class TaskCall(msgspec.Struct, kw_only=True):
    """The value of a task's record. Only `task` is required, so that `kraft schedule create` can make one easily."""

    task: str
    """The task's module and name, such as `shop.tasks.send_receipt`."""
    args: list[Any] = []
    kwargs: dict[str, Any] = {}
    id: str | None = None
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


class KraftBackend(BaseTaskBackend):
    """Writes each task to the topic of its queue.

    `OPTIONS` has the arguments of `Client`, and two more: `topic_prefix` goes before the name of each queue, and
    `imports` lists the modules with tasks that a worker must import besides the `tasks` of each application.
    """

    supports_defer = True
    supports_async_task = True
    supports_get_result = False
    supports_priority = False

    def __init__(self, alias: str, params: dict[str, Any]) -> None:
        """Django calls this with an entry of the setting `TASKS`. It makes no connection."""
        super().__init__(alias, params)
        self._client_options = dict(self.options)
        self.topic_prefix: str = self._client_options.pop("topic_prefix", "")
        self.imports: list[str] = self._client_options.pop("imports", [])

    @property
    def client(self) -> Client:
        """The client through which this process enqueues the backend's tasks."""
        known = _clients.get(self.alias)
        if known is None or known[0] != self._client_options:  # a test may override the setting
            known = _clients[self.alias] = (self._client_options, Client(**self._client_options))
        return known[1]

    def enqueue(self, task: Task, args: Any, kwargs: dict[str, Any]) -> TaskResult:
        """Store a call of the task, and return when all in-sync replicas have it. Raises KraftError."""
        self.validate_task(task)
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
        if (at := task.run_after) is None:
            self.client.send(topic, value)
        else:
            self.client.schedule(topic, value, id=call.id, at=at if timezone.is_aware(at) else at.astimezone())
        task_enqueued.send(type(self), task_result=result)
        return result
