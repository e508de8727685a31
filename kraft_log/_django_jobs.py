"""Treats a worker's job as Django treats a request. Only a process that uses Django imports this module.

Otherwise every job would fail after a restart of the database, and would inherit the language of an earlier job. This
must never happen around a direct call, in eager mode or in `drain`, where it could close the caller's transaction.
"""

import inspect
from collections.abc import Awaitable, Callable

from asgiref.sync import ThreadSensitiveContext, sync_to_async
from django.db import close_old_connections, connections, reset_queries
from django.utils import timezone, translation

from kraft_log.records import Job


def call_as_request(handler: Callable[[Job], object], job: Job) -> object:
    """Call the handler as under WSGI. Return its result, or a coroutine with the rest of an async task."""
    translation.deactivate()
    timezone.deactivate()
    reset_queries()
    close_old_connections()
    try:
        result = handler(job)
    finally:
        close_old_connections()
    return await_as_request(lambda _: result, job) if inspect.iscoroutine(result) else result


async def await_as_request(handler: Callable[[Job], Awaitable[object]], job: Job) -> object:
    """Await the handler as under ASGI, where each request has its own thread for queries.

    In a thread that all jobs share, the end of one job would close the cursor over which another job iterates.
    """
    translation.deactivate()
    timezone.deactivate()
    async with ThreadSensitiveContext():
        try:
            return await handler(job)
        finally:
            await sync_to_async(connections.close_all)()  # whatever CONN_MAX_AGE says, because the thread ends
