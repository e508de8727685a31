"""Kraft's client: send and read records, consume in a group, work on a queue, and call every route.

    from kraft_log import Client

    with Client("127.0.0.1:8082") as kraft:
        kraft.send("orders", {"id": 1}, key="alice")
        for record in kraft.read("orders"):
            print(record.json())

`AsyncClient` has the same methods for asyncio. The public API consists of the names in `__all__` and the modules
`api_types`, `tasks`, `outbox`, `inbox`, `testing`, `django_outbox`, `django_inbox`, `django_tasks` and `django_worker`.
docs/guides/python.md explains them.

This package imports no other package of Kraft. Each name is imported at its first use, so that a program loads only the
client that it uses. Both clients pass their work on to the private folder `core/`. `celery/` is the transport
that makes Kraft a broker for Celery. `django_outbox/` and `django_inbox/` are applications of Django.
"""

from importlib import import_module  # noqa: TID251 - the checkers see the same imports below
from typing import TYPE_CHECKING

from kraft_log.core import release as _release

if TYPE_CHECKING:
    from kraft_log.async_client import AsyncBatch, AsyncClient, AsyncConsumer, AsyncRecords
    from kraft_log.client import Batch, Client, Consumer, Records
    from kraft_log.errors import KraftError, OutcomeUnknown, Progress, Refused, Reject, Retry, Unavailable
    from kraft_log.records import Job, JobCounts, JobStatus, Message, Receipt, Record, Schedule, ScheduledMessage

__version__ = _release.VERSION

__all__ = [
    "AsyncBatch",
    "AsyncClient",
    "AsyncConsumer",
    "AsyncRecords",
    "Batch",
    "Client",
    "Consumer",
    "Job",
    "JobCounts",
    "JobStatus",
    "KraftError",
    "Message",
    "OutcomeUnknown",
    "Progress",
    "Receipt",
    "Record",
    "Records",
    "Refused",
    "Reject",
    "Retry",
    "Schedule",
    "ScheduledMessage",
    "Unavailable",
]

_MODULES = {
    **dict.fromkeys(("AsyncBatch", "AsyncClient", "AsyncConsumer", "AsyncRecords"), "async_client"),
    **dict.fromkeys(("Batch", "Client", "Consumer", "Records"), "client"),
    **dict.fromkeys(("Job", "JobCounts", "JobStatus"), "records"),
    **dict.fromkeys(("Message", "Receipt", "Record", "Schedule", "ScheduledMessage"), "records"),
}

if not TYPE_CHECKING:  # a type checker would otherwise accept every misspelt name

    def __getattr__(name: str) -> object:
        if name not in __all__:
            raise AttributeError(f"module 'kraft_log' has no attribute {name!r}")
        value = globals()[name] = getattr(import_module(f"kraft_log.{_MODULES.get(name, 'errors')}"), name)
        return value

    def __dir__() -> list[str]:
        return __all__
