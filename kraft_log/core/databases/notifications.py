"""Waits for PostgreSQL's notifications, which each driver delivers in another way."""

from __future__ import annotations

import selectors
import threading
from typing import TYPE_CHECKING, Any

from kraft_log.core.databases.drivers import kind_of

if TYPE_CHECKING:
    from kraft_log.core.databases.database import Link


class Listener:
    """Notices the notifications of one connection. It may wait in any thread, while the connection is idle."""

    def __init__(self, driver: Any) -> None:
        self._driver = driver
        self._kind = kind_of(driver)
        self._notified = threading.Event()

    def wait(self, seconds: float) -> bool:
        """Return whether a notification has come since the last call, or comes within this time."""
        if self._kind == "asyncpg":  # it reads on its event loop
            self._notified.wait(seconds)
        elif not self._has_notification():
            with selectors.DefaultSelector() as selector:
                selector.register(self._driver.fileno(), selectors.EVENT_READ)
                if selector.select(seconds):
                    self._receive()
        is_notified = self._has_notification()
        if is_notified:
            self._notified.clear()
        return is_notified

    def note(self, *_: object) -> None:
        self._notified.set()

    def _receive(self) -> None:
        if self._kind == "psycopg2":
            self._driver.poll()
            return
        self._driver.pgconn.consume_input()
        while self._driver.pgconn.notifies():
            self.note()

    def _has_notification(self) -> bool:
        if self._kind == "psycopg2" and self._driver.notifies:
            self._driver.notifies.clear()
            self.note()
        return self._notified.is_set()


def listen(link: Link, channel: str) -> Listener | None:
    """Listen on a link from `Database.open`. Return None if the driver can't, or if a pooler is in between.

    A pooler gives each transaction to another session, which must be left without any state. It shows itself by
    announcing another process than the one that runs the statements.
    """
    driver = link.driver
    if (library := kind_of(driver)) is None:
        return None
    announced = driver.get_server_pid() if library == "asyncpg" else driver.info.backend_pid
    if link.in_transaction(lambda: link.execute("SELECT pg_backend_pid()"), only_reads=True)[0][0] != announced:
        return None
    listener = Listener(driver)
    if library == "asyncpg":
        link.connection.connection.dbapi_connection.run_async(lambda _: driver.add_listener(channel, listener.note))
        return listener
    if library == "psycopg":
        driver.add_notify_handler(listener.note)
    link.execute_alone(f"LISTEN {channel}")
    return listener
