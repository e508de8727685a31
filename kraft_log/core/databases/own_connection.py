"""Connections that the application never gets, on which each call has a time limit.

After a failover, a connection may never answer again, and no driver ends such a wait by default. So a call runs in
another thread, or on the event loop of an async engine, and its caller gives it up after the limit.
"""

from __future__ import annotations

import contextlib
import contextvars
import queue
import threading
from concurrent import futures
from typing import TYPE_CHECKING, Any, Final, TypeVar

from kraft_log._clock import monotonic
from kraft_log.core.databases.database import callers_loop
from kraft_log.core.databases.drivers import cut
from kraft_log.core.databases.with_sqlalchemy import start_on_callers_loop

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from kraft_log.core.databases.database import Database, Link, Parameters, Settings

T = TypeVar("T")

TIME_LIMIT_S: Final = 10.0
TIME_LIMIT_S_MAX: Final = 320.0
_STATEMENT_SHARE: Final = 0.8
_LOCK_SHARE: Final = 0.5
"""The server's own limits are shorter. Otherwise each call that is given up would leave a waiting process there."""
_CLOSE_S: Final = 1.0


class OwnConnection:
    """An `Access` on one connection, which is opened at the first call, and again after each error.

    A call that passes its limit raises TimeoutError, and its transaction may still commit. The limit then doubles
    until `reset_time_limit`, so that work which is only large ends at last. One thread at a time may use the object.
    """

    def __init__(self, database: Database, time_limit_s: float | None = None, settings: Settings | None = None) -> None:
        """The settings are for each query and transaction."""
        self._database = database
        self._settings = settings or {}
        self._first_limit_s = time_limit_s or TIME_LIMIT_S
        self._limit_s = self._first_limit_s
        self._worker: _Worker | None = None

    def read(self, statement: str, parameters: Parameters | None = None, /) -> Sequence[Any]:
        def work(link: Link) -> Sequence[Any]:
            return link.execute(statement, parameters)

        return self.call(lambda link: link.transact(work, self._all_settings(), only_reads=True))

    def transact(self, work: Callable[[Link], T], settings: Settings | None = None) -> T:
        return self.call(lambda link: link.transact(work, {**self._all_settings(), **(settings or {})}))

    def call(self, function: Callable[[Link], T], deadline_s: Callable[[], float] | None = None) -> T:
        """Call the function with the connection, outside any transaction.

        `deadline_s` replaces the time limit. It returns a monotonic time, which may move while the function runs.
        """
        if self._worker is None:
            self._worker = _Worker(self._database)
        began_s = monotonic()
        try:
            return self._worker.call(function, deadline_s or (lambda: began_s + self._limit_s))
        except BaseException:
            if monotonic() - began_s >= _STATEMENT_SHARE * self._limit_s:
                self._limit_s = min(2 * self._limit_s, TIME_LIMIT_S_MAX)
            self.close()
            raise

    def reset_time_limit(self) -> None:
        self._limit_s = self._first_limit_s

    def close(self) -> None:
        if (worker := self._worker) is not None:
            self._worker = None
            worker.close()

    def _all_settings(self) -> Settings:
        return {
            **self._settings,
            "statement_timeout": f"'{self._limit_s * _STATEMENT_SHARE * 1000:.0f}'",
            "lock_timeout": f"'{self._first_limit_s * _LOCK_SHARE * 1000:.0f}'",
        }


def call_apart(database: Database, function: Callable[[OwnConnection], T], time_limit_s: float | None = None) -> T:
    """Call the function with a new connection, which no context of the caller has changed, such as a tenant's.

    Blocking code may do this with an async engine too.
    """
    context = contextvars.Context()
    with contextlib.ExitStack() as stack:
        if database.is_async:
            context.run(callers_loop.set, _free_loop(stack))
        connection = OwnConnection(database, time_limit_s)
        stack.callback(context.run, connection.close)
        return context.run(function, connection)


def _free_loop(stack: contextlib.ExitStack) -> Any:
    """Return an event loop that runs while this thread waits: the caller's, or one that ends with the stack."""
    import asyncio  # noqa: PLC0415 - slow to import

    loop = callers_loop.get(None)
    if loop is not None and loop is not asyncio._get_running_loop():  # noqa: SLF001 - asyncio exports it
        return loop
    loop = asyncio.new_event_loop()

    def run() -> None:
        with contextlib.closing(loop):
            loop.run_forever()

    threading.Thread(target=run, name="kraft-database", daemon=True).start()
    stack.callback(loop.call_soon_threadsafe, loop.stop)
    return loop


class _Worker:
    """One connection, with the thread or the event loop that uses it."""

    def __init__(self, database: Database) -> None:
        self._database = database
        self._link: Link | None = None
        self._driver: Any = None
        self._running: futures.Future[Any] | None = None
        self._calls: queue.SimpleQueue[Callable[[], None] | None] = queue.SimpleQueue()
        if not database.is_async:
            threading.Thread(target=self._serve, name="kraft-database", daemon=True).start()

    def call(self, function: Callable[[Link], T], deadline_s: Callable[[], float]) -> T:
        def open_and_call() -> T:
            if self._link is None:
                self._link = self._database.open()
            self._driver = self._link.driver
            return function(self._link)

        began_s = monotonic()
        self._running = running = self._start(open_and_call)
        while not futures.wait([running], deadline_s() - monotonic()).done:
            if monotonic() >= deadline_s():
                raise TimeoutError(f"the database has not responded for {deadline_s() - began_s:.3g} s")
        return running.result()

    def close(self) -> None:
        if self._running is None:
            return
        is_stuck = not self._running.done()
        if is_stuck:
            with contextlib.suppress(Exception):  # the connection may have ended meanwhile
                cut(self._driver)
            self._running.cancel()
        closing = self._start(lambda: self._link and self._link.close())
        self._calls.put(None)
        if not is_stuck:
            futures.wait([closing], _CLOSE_S)

    def _start(self, function: Callable[[], T]) -> futures.Future[T]:
        if self._database.is_async:
            return start_on_callers_loop(function)
        future: futures.Future[T] = futures.Future()
        context = contextvars.copy_context()

        def run() -> None:
            if future.set_running_or_notify_cancel():
                try:
                    future.set_result(context.run(function))
                except BaseException as error:  # noqa: BLE001 - the caller raises it
                    future.set_exception(error)

        self._calls.put(run)
        return future

    def _serve(self) -> None:
        while (run := self._calls.get()) is not None:
            run()
