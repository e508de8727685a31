"""Treats a job or an inbox's record as Django treats a request. Only a process that uses Django imports this module.

Otherwise every job would fail after a restart of the database, and would inherit the language of an earlier job. This
must never happen around a direct call, in eager mode or in `drain`, where it could close the caller's transaction.
"""

import inspect
from collections.abc import Awaitable, Callable

from asgiref.sync import ThreadSensitiveContext, sync_to_async
from django.db import connections, reset_queries
from django.utils import timezone, translation

from kraft_log.records import Job


def reset_request_state(*, keeps_queries: bool = False) -> None:
    """Give the present context the default language and time zone, and forget the queries that DEBUG has kept."""
    translation.deactivate()
    timezone.deactivate()
    if not keeps_queries:
        reset_queries()


def close_old_connections(kept: object = None) -> None:
    """Close the thread's connections that are broken or too old, so that their next use connects again."""
    for connection in connections.all(initialized_only=True):
        if connection is not kept:
            connection.close_if_unusable_or_obsolete()


def call_as_request(handler: Callable[[Job], object], job: Job) -> object:
    """Call the handler as under WSGI. Return its result, or a coroutine with the rest of an async task."""
    reset_request_state()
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
    reset_request_state(keeps_queries=True)  # its thread is new, and has none
    async with ThreadSensitiveContext():
        try:
            return await handler(job)
        finally:
            await sync_to_async(connections.close_all)()  # whatever CONN_MAX_AGE says, because the thread ends
